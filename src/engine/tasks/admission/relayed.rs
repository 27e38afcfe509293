//! Judges a server without a connection: the caller relays a reading, and stores the result.
//!
//! Invariant: the rules are those of a connected handle. This runs its state machine on a copy of the
//! marker, and the earlier [`Clearance`] stands in for its memory.

use super::State;
use super::clearance::{MASTER, disregards_erasures, waive};
use crate::engine::shared::{Clearance, Sighting};
use crate::master::restart::snapshot::Snapshot;
use crate::master::{
    CAUSE_KEY, FLUSH_KEY, Fault, FaultKind, LINEAGE_KEY, QuarantineCause, ServerReport,
};
use crate::quorum::{
    Judgement, MARKER_KEY, Marker, MarkerEditor, MarkerState, Moment, RestartPolicy, RunId,
};
use crate::sys::clock;
use redis::Value;
use std::time::Duration;

/// A key, its new value, and its TTL in milliseconds or an empty text.
type Record = [String; 3];

/// What the caller has read through its own connection.
pub(crate) struct RelayedReading<'a> {
    snapshot: Snapshot,
    cause_record: &'a str,
    flush_record: Option<&'a str>,
    began: Moment,
}

impl<'a> RelayedReading<'a> {
    /// [`Builder::clearance`](crate::Builder::clearance) lists the replies.
    pub(crate) fn parse(replies: [Option<&'a str>; 7], began: Moment) -> Result<Self, Fault> {
        let [info, seconds, micros, marker, lineage, cause, flush_record] = replies;
        let bytes = |text: Option<&str>| Vec::from(text.unwrap_or_default());
        let value = |text| Value::BulkString(bytes(text));
        let time = Value::Array(vec![value(seconds), value(micros)]);
        let report = ServerReport::parse_all(value(info), time)?;
        let mut keys = vec![MARKER_KEY.into()];
        keys.extend((report.has_lineage && lineage.is_some()).then(|| LINEAGE_KEY.into()));
        let stored = [marker, lineage, None, None].map(bytes);
        Ok(Self {
            snapshot: Snapshot::new(report, keys, stored, false),
            cause_record: cause.unwrap_or_default(),
            flush_record,
            began,
        })
    }

    /// Accepts the marker of a user without `INFO`, if the caller has judged this process before.
    /// Otherwise only that user's script could show whose marker it is, and no caller relays that.
    pub(crate) fn recognize(&mut self, earlier: Option<&Clearance>) {
        let process = self.snapshot.process();
        let judged = earlier.and_then(|earlier| earlier.judgement);
        let marker = self.snapshot.observation().marker;

        if judged.is_some_and(|judged| process.continues(&judged.process))
            && marker.is_some_and(|marker| marker.run_id == RunId::HIDDEN)
        {
            self.snapshot.report.facts.run_id = RunId::HIDDEN;
        }
    }

    /// The maximum TTL that the server records, or did before it lost its marker.
    pub(crate) fn max_ttl(&self, earlier: Option<&Clearance>) -> Option<Duration> {
        let remembered = || Some(earlier?.judgement?.marker?.max_ttl);
        self.snapshot.max_ttl().or_else(remembered)
    }

    /// Returns the clearance, and the records on which it depends.
    ///
    /// `waives` is set in the default mode, where a flush or an eviction starts no quarantine.
    /// `may_write` is unset once the server has refused the records of an earlier call.
    pub(crate) fn judge(
        &self,
        editor: MarkerEditor,
        waives: bool,
        may_write: bool,
        previous: Option<&Clearance>,
    ) -> (Clearance, Vec<Record>) {
        let stored = &self.snapshot;
        let process = stored.process();
        let marker = stored.observation().marker;
        let config = editor.config();
        let now = clock::now();

        let sighting = Sighting {
            process: Some(process),
            marker,
        };
        let mut clearance = Clearance::new(sighting, previous, self.began);
        clearance.lacks_lineage = stored.report.has_lineage && stored.keys.len() == 1;
        let earlier = clearance.judgement;
        let of_same_process = earlier.filter(|judged| process.continues(&judged.process));

        // Strict mode waits one quarantine for each process that no handle has judged. Later
        // readings of that process continue the wait instead of starting it again.
        if config.policy == RestartPolicy::Strict {
            let running = of_same_process.and(previous).map(|known| known.not_before);
            clearance.not_before = running.unwrap_or(now.plus(config.quarantine()));
        }

        // A process that was already allowed to grant has not restarted, so a missing marker means
        // a flush or an eviction. A new marker would only quarantine it for other clients.
        let was_cleared =
            of_same_process.filter(|judged| judged.marker.is_some() && judged.from <= now);
        if let Some(cleared) = was_cleared
            && waives
            && disregards_erasures(stored)
            && !stored.is_invalid()
        {
            clearance.is_waived = cleared.has_lost_marker(marker, config.quarantine());
            return (clearance, Vec::new());
        }

        // An admission counts only if other clients will reach the same result, which usually takes
        // its records. After a restart, the uptime alone shows them that the quarantine is over.
        let is_inherited = marker.is_some_and(|found| found.run_id != stored.report.facts.run_id);
        let counts = |(admitted, judgement): &(Snapshot, Judgement)| {
            may_write || admitted.stored == stored.stored || is_inherited && judgement.from <= now
        };
        let Some((admitted, mut judgement)) = self.admit(editor, earlier, now).filter(counts)
        else {
            let fault = Fault::new(FaultKind::NotAdmitted);
            clearance.handle_fault(fault, previous, &config, waives);
            return (clearance, Vec::new());
        };
        let mut records = self.changes(&admitted, judgement.from > now);
        judgement.erasures = stored.erasures();

        // The marker's quarantine stands for the library's own locks. The flush record tells other
        // callers how much of it applies to theirs.
        if waives && judgement.from > now {
            let span = config.quarantine();
            let recorded = self.flush_record;
            let (waived, record) = waive(judgement, earlier, &admitted, recorded, span, self.began);
            let ttl = span.as_millis().to_string();
            records.extend(record.map(|value| [FLUSH_KEY.into(), value, ttl]));
            clearance.is_waived = !waived.is_restart;
            judgement = waived;
        }

        clearance.judgement = Some(judgement.following(earlier));
        (clearance, records)
    }

    /// Runs admission to its end. `None` if the marker is invalid.
    fn admit(
        &self,
        editor: MarkerEditor,
        earlier: Option<Judgement>,
        now: Moment,
    ) -> Option<(Snapshot, Judgement)> {
        let mut state = State::new(editor);
        let mut old = self.snapshot.clone();
        let process = old.process();
        let marker = old.observation().marker;
        old.cause = marker.and_then(|found| QuarantineCause::from_record(self.cause_record, found));

        // Give the machine what a connected handle would remember.
        if let Some(earlier) = earlier {
            let is_member = |kept: &Marker| kept.state == MarkerState::Member;
            match earlier.marker_to_remember(&process, now).filter(is_member) {
                known @ Some(_) => state.object(known),
                None => state.remember(earlier.marker.filter(is_member)),
            }
            state.cleared_roll_call = earlier.roll_call(now);

            // This shows a promotion even if the server has refused the record of the lineage.
            old.may_be_replaced = earlier.marker == marker && !process.continues(&earlier.process);
        }

        state.restart(MASTER);
        state.handle_copy(MASTER, Ok(old), now);
        state.run_on_copies(now);
        state.judgement()
    }

    /// The records of an admission, if it is not the stored one. The marker is the first.
    fn changes(&self, new: &Snapshot, is_quarantined: bool) -> Vec<Record> {
        if new.stored == self.snapshot.stored {
            return Vec::new();
        }
        let text = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).into_owned();
        let cause = (new.cause.zip(new.observation().marker))
            .filter(|_| is_quarantined)
            .and_then(|(cause, marker)| Some((CAUSE_KEY.into(), cause.record(marker)?)));
        let admission = new.keys.iter().map(text).zip(new.stored.iter().map(text));
        let lasting = |(key, value)| [key, value, String::new()];
        admission.chain(cause).map(lasting).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(run_id: &str, marker: &'static str) -> RelayedReading<'static> {
        let info = format!("run_id:{run_id}\r\nsecond_repl_offset:-1\r\n").leak();
        let replies = [info, "1000000", "0", marker, "", "", ""].map(Some);
        RelayedReading::parse(replies, clock::now()).unwrap()
    }

    /// A restart from a snapshot brings such a marker back.
    #[test]
    fn a_marker_without_a_run_id_is_accepted_only_on_the_process_that_was_judged() {
        const HIDDEN: &str = "member - 0 60000";

        let judged = reading("a", HIDDEN).snapshot;
        let sighting = Sighting {
            process: Some(judged.process()),
            marker: judged.observation().marker,
        };
        let mut earlier = Clearance::new(sighting, None, clock::now());
        earlier.judgement = Some(Judgement {
            process: judged.process(),
            from: Moment::ZERO,
            is_restart: false,
            marker: judged.observation().marker,
            erasures: 0,
        });

        for (run_id, earlier, is_accepted) in [
            ("a", Some(&earlier), true),
            ("b", Some(&earlier), false),
            ("a", None, false),
        ] {
            let mut reading = reading(run_id, HIDDEN);
            reading.recognize(earlier);
            let live = reading.snapshot.observation().live_marker();
            assert_eq!(live.is_some(), is_accepted, "{run_id}");
        }
    }
}
