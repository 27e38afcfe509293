//! Gathers the evidence for a [`Judgement`] of the only master, and keeps its flush record.

use super::{AdmissionDriver, State};
use crate::engine::shared::{Clearance, Sighting};
use crate::master::commands::parse;
use crate::master::restart::snapshot::Snapshot;
use crate::master::{FLUSH_KEY, Fault, FaultKind, QuarantineCause as Cause, ask};
use crate::quorum::{
    ErasureEvidence, InvalidMarker, Judgement, Known, Marker, MarkerState, Moment, Origin, Process,
    RestartPolicy, ServerTime,
};
use crate::sys::clock;
use std::time::Duration;

pub(super) const MASTER: usize = 0;

impl AdmissionDriver {
    /// Judges the process in `sighting`, by a reading that begins after this call.
    pub(crate) async fn clearance(
        &self,
        sighting: Sighting,
        given: Option<Clearance>,
    ) -> Clearance {
        let asked = clock::now();
        let mut latest = self.latest_clearance.lock().await;
        let is_current = |latest: &&Clearance| latest.began > asked && latest.sighting == sighting;
        if let Some(shared) = latest.as_ref().filter(is_current) {
            return shared.clone();
        }

        let earlier = given.iter().chain(&*latest).max_by_key(|known| known.began);
        let mut clearance = Clearance::new(sighting, earlier, clock::now());
        if let Err(fault) = self.judge(&mut clearance).await {
            if let Known::BadMarker(InvalidMarker::OtherTtl(other)) = self.known() {
                clearance.other_max_ttl = Some(other);
            }
            clearance.is_watched &= self.known() != Known::Unreadable;
            let config = self.engine.core.settings.markers.config();
            clearance.handle_fault(fault, earlier, &config, self.waives());
        }
        latest.insert(clearance).clone()
    }

    async fn judge(&self, clearance: &mut Clearance) -> Result<(), Fault> {
        if self.known() == Known::Unreadable {
            self.recheck_admission(MASTER);
        }
        self.settle().await;
        let before = self.admitted();
        if self.known() == Known::Unreadable {
            return before.map(drop);
        }

        // Admission's own reading may be older than this call, so take another.
        let fresh = self.read_marker(MASTER, true).await;
        if fresh.is_err() {
            self.recheck_admission(MASTER);
            self.settle().await;
        }
        let fresh = fresh?;
        let refusal = fresh.refusal.as_ref();
        clearance.lacks_lineage = refusal.is_some_and(Fault::forbids_lineage);

        // What the caller knows of its server must not quarantine another.
        check_process(clearance, fresh.process(), fresh.process())?;

        // Have admission read the marker again if it may be missing something that is known here.
        let seen = fresh.observation();
        let mut earlier = clearance.judgement;
        let marker =
            earlier.and_then(|judged| judged.marker_to_remember(&fresh.process(), clock::now()));
        let knows_of_a_loss = before.as_ref().is_ok_and(|(old, _)| records_a_loss(old));
        match before {
            // The caller outlives handles, and this one may treat a restarted server as new.
            _ if marker.is_some() && !knows_of_a_loss => {
                self.state.borrow_mut().object(marker);
                self.recheck_admission(MASTER);
            }
            Ok((old, own)) if fresh.process().continues(&own.process) => {
                // A restart while the caller was idle must not be confused with a later erasure.
                if earlier.is_some_and(|judged| !own.process.continues(&judged.process)) {
                    earlier = Some(own);
                }

                if self.waives() && disregards_erasures(&fresh) {
                    let known = earlier.unwrap_or(own);
                    clearance.is_waived = known.has_lost_marker(seen.marker, self.quarantine());
                } else if fresh.stored[0] != old.stored[0] || seen.lineage_changed {
                    self.recheck_admission(MASTER);
                }
            }
            _ => self.recheck_admission(MASTER),
        }
        self.settle().await;

        let (snapshot, mut judgement) = self.admitted()?;
        check_process(clearance, fresh.process(), judgement.process)?;
        judgement.erasures = fresh.erasures();

        if self.waives() && judgement.from > clock::now() {
            let cause = snapshot.cause;
            let reading = Snapshot { cause, ..fresh };
            judgement = self
                .waive(judgement, earlier, &reading, clearance.began)
                .await;
            clearance.is_waived = !judgement.is_restart;
        }

        // A database without a marker has nothing to add, but its clients must learn of a restart.
        let theirs = clearance.sighting.marker;
        let is_waiting = judgement.is_restart && judgement.from > clock::now();
        clearance.is_misdirected = theirs != seen.marker && (theirs.is_some() || is_waiting);
        clearance.judgement = Some(judgement.following(earlier));
        self.state.borrow_mut().cleared_roll_call = judgement.roll_call(clock::now());
        Ok(())
    }

    async fn waive(
        &self,
        judgement: Judgement,
        earlier: Option<Judgement>,
        reading: &Snapshot,
        began: Moment,
    ) -> Judgement {
        let quarantine = self.quarantine();
        let key = FLUSH_KEY.as_bytes();
        if !self.may_set(MASTER, key).await {
            return waive(judgement, earlier, reading, None, quarantine, began).0;
        }

        let reply = self.engine.query(MASTER, ask(&[b"GET", key])).await;
        let recorded = reply.as_ref().ok().and_then(parse::text);
        let (waived, record) = waive(judgement, earlier, reading, recorded, quarantine, began);
        if let Some(record) = record {
            self.write_flush_record(&record).await;
        }
        waived
    }

    /// Spares external locks the quarantine in `new`, if this handle has begun it only because an
    /// erasure took one of its locks. On a young server, no other client could rule out a restart.
    pub(super) async fn record_erasure(&self, new: &Snapshot) {
        let is_erasure = self.waives() && self.state.borrow().objects_to_an_erasure(new);
        if let Some(marker) = new.observation().marker
            && is_erasure
            && !marker.is_open_to_objection()
            && self.may_set(MASTER, FLUSH_KEY.as_bytes()).await
        {
            let record = format!("{}0", subject_of(marker));
            self.write_flush_record(&record).await;
        }
    }

    async fn write_flush_record(&self, record: &str) {
        let ttl = self.quarantine().as_millis().to_string();
        let set = ["SET", FLUSH_KEY, record, "PX", &ttl].map(str::as_bytes);
        // Without it, a new client only has less evidence.
        drop(self.engine.query(MASTER, ask(&set)).await);
    }

    fn admitted(&self) -> Result<(Snapshot, Judgement), Fault> {
        let state = self.state.borrow();
        state.judgement().ok_or_else(|| {
            let refusal = self.engine.links().check_voter(MASTER, clock::now()).err();
            let refusal = refusal.filter(|_| self.known() != Known::Unreadable);
            let fault = refusal.or(state.fault(MASTER));
            fault.unwrap_or(Fault::new(FaultKind::NotAdmitted))
        })
    }

    async fn settle(&self) {
        let limit = self.engine.core.settings.connect_timeout;
        self.engine.settled(limit).await;
    }

    fn known(&self) -> Known {
        self.state.borrow().machine.view(MASTER).known
    }

    fn quarantine(&self) -> Duration {
        self.engine.core.settings.markers.config().quarantine()
    }

    fn waives(&self) -> bool {
        let settings = &self.engine.core.settings;
        settings.admission.policy == RestartPolicy::Usual && !settings.watchful
    }
}

impl State {
    /// Objects to a roll call, since the caller knew the server by `marker` before a restart.
    pub(super) fn object(&mut self, marker: Option<Marker>) {
        self.remember(marker);
        self.remembered[MASTER].lost_until = Some(Moment::MAX);
    }

    /// The caller has been using the server under this `membership`.
    pub(super) fn remember(&mut self, membership: Option<Marker>) {
        self.remembered[MASTER].membership = membership;
        self.remembered[MASTER].handle_contact(clock::now());
    }

    /// Remembers a cleared roll call as a membership, if `snapshot` shows a loss before its end.
    pub(super) fn follow_roll_call(&mut self, snapshot: &Snapshot) {
        let Some(marker) = self.cleared_roll_call else {
            return;
        };
        let stored = snapshot.observation().marker;
        let quarantine = self.editor.config().quarantine();

        if marker.was_lost(stored, quarantine) || !snapshot.identity().is_process_of(marker) {
            self.remember(Some(marker.as_granting()));
            self.cleared_roll_call = None;
        } else if stored != Some(marker) {
            self.cleared_roll_call = None;
        }
    }

    /// Whether the only master has lost a lock of this handle, but is the process that was voting.
    fn objects_to_an_erasure(&self, reading: &Snapshot) -> bool {
        let quarantine = self.editor.config().quarantine();
        let was_voting = |before: Marker| {
            reading.identity().is_process_of(before)
                && before.since.plus(quarantine) <= reading.report.facts.time
        };

        // An observer holds no lock, and a server with replication may have failed over.
        let is_plain = self.masters.len() == 1 && !reading.is_group && !reading.report.replicated;
        is_plain
            && !self.is_observer
            && self.remembered[MASTER].lost_until.is_some()
            && self.remembered[MASTER].membership.is_some_and(was_voting)
    }

    /// Admission's latest reading and its judgement. Only in strict mode do external locks wait
    /// because of a roll call.
    pub(super) fn judgement(&self) -> Option<(Snapshot, Judgement)> {
        let config = self.editor.config();
        let from = match self.machine.view(MASTER).known {
            Known::Member(from) | Known::Seen(from) => from,
            Known::Fresh(_) if config.policy == RestartPolicy::Strict => {
                clock::now().plus(config.quarantine())
            }
            Known::Fresh(_) => Moment::ZERO,
            _ => return None,
        };

        // That wait is no evidence of a restart, and so no reason to object.
        let snapshot = self.snapshot(MASTER)?;
        let marker = snapshot.observation().marker;
        let judgement = Judgement {
            process: snapshot.process(),
            from,
            is_restart: marker
                .is_none_or(|marker| marker.as_granting().origin() != Origin::RollCall),
            marker,
            erasures: 0,
        };
        Some((snapshot.clone(), judgement))
    }
}

/// Fails unless both the caller's process and the one that was `read` are the `judged` one.
fn check_process(clearance: &mut Clearance, read: Process, judged: Process) -> Result<(), Fault> {
    let mut seen = clearance.sighting.process.iter().chain([&read]);
    if seen.all(|process| process.continues(&judged)) {
        return Ok(());
    }
    clearance.is_misdirected = true;
    let detail = "its address has led to two processes";
    Err(Fault::with_detail(FaultKind::NotAdmitted, detail))
}

/// Applies [`Judgement::waive`], given the flush record. Also returns the new record, if any.
pub(super) fn waive(
    judgement: Judgement,
    earlier: Option<Judgement>,
    reading: &Snapshot,
    record: Option<&str>,
    quarantine: Duration,
    began: Moment,
) -> (Judgement, Option<String>) {
    // The server's time is from between `began` and `now`. Conversions err on the late side.
    let server = reading.report.facts;
    let now = clock::now();

    // A record counts only for the marker that it names.
    let subject = judgement.marker.map(subject_of);
    let recorded = record.and_then(|text| text.strip_prefix(subject.as_ref()?)?.parse().ok());
    let evidence = ErasureEvidence {
        marker_was_lost: matches!(
            reading.cause,
            Some(Cause::Flush | Cause::Eviction | Cause::FlushOrEviction | Cause::MissingMarker)
        ),
        had_predecessor: reading.cause == Some(Cause::Restart),
        after_start: (!server.promoted).then(|| now.plus(quarantine.saturating_sub(server.uptime))),
        recorded: recorded.map(|end| now.plus(server.time.until(ServerTime::from_millis(end)))),
    };
    let (waived, is_news) = judgement.waive(earlier, evidence, now);

    let end = match waived.from > now {
        true => server.time.plus(began.until(waived.from)),
        false => ServerTime::ZERO,
    };
    let record = subject.map(|subject| format!("{subject}{}", end.as_millis()));
    (waived, record.filter(|_| is_news))
}

/// The start of a flush record about `marker`.
fn subject_of(marker: Marker) -> String {
    format!("{} {} ", marker.run_id, marker.since.as_millis())
}

/// An erasure counts only with replication, or once it is recorded.
pub(super) fn disregards_erasures(snapshot: &Snapshot) -> bool {
    !snapshot.report.replicated && !records_a_loss(snapshot)
}

/// Whether there is a marker other than that of a new server or a roll call.
fn records_a_loss(snapshot: &Snapshot) -> bool {
    snapshot.observation().marker.is_some_and(|marker| {
        marker.run_id != snapshot.report.facts.run_id
            || marker.state != MarkerState::Fresh
                && matches!(marker.origin(), Origin::Vouched | Origin::Loss)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::master::restart::snapshot::tests::group;
    use crate::quorum::{AdmissionConfig, Drift, MarkerEditor, ROLL_CALL};

    fn state(masters: usize) -> State {
        let config = AdmissionConfig {
            masters,
            max_ttl: Duration::from_secs(60),
            drift: Drift::default(),
            policy: RestartPolicy::Usual,
            roll_call: ROLL_CALL,
        };
        State::new(MarkerEditor::new(config, None))
    }

    /// A reading of the plain server `a`, whose clock shows 1,000,000,000.
    fn reading(stored: &str) -> Snapshot {
        let mut snapshot = group("", &[stored]);
        snapshot.is_group = false;
        snapshot
    }

    fn marker(text: &str) -> Option<Marker> {
        Marker::parse(text.as_bytes()).ok()
    }

    /// External locks skip the quarantine of such an objection, so it must not stand for a restart or a failover.
    #[test]
    fn only_a_lock_that_a_voting_plain_server_has_lost_shows_an_erasure() {
        type Change = fn(&mut State, &mut Snapshot);

        #[rustfmt::skip]
        let cases: [(&str, usize, Change, bool); 9] = [
            ("a flush",              1, |_, _| (), true),
            ("a restart",            1, |it, _| it.remembered[MASTER].membership = marker("member b 0 60000"), false),
            ("a running quarantine", 1, |it, _| it.remembered[MASTER].membership = marker("member a 999999000 60000"), false),
            ("an unknown server",    1, |it, _| it.remembered[MASTER].membership = None, false),
            ("no lost lock",         1, |it, _| it.remembered[MASTER].lost_until = None, false),
            ("an observer",          1, |it, _| it.is_observer = true, false),
            ("replication",          1, |_, it| it.report.replicated = true, false),
            ("a group",              1, |_, it| it.is_group = true, false),
            ("several masters",      3, |_, _| (), false),
        ];
        for (case, masters, change, expected) in cases {
            let (mut state, mut snapshot) = (state(masters), reading(""));
            state.remembered[MASTER].membership = marker("member a 0 60000");
            state.remembered[MASTER].lost_until = Some(Moment::MAX);

            change(&mut state, &mut snapshot);
            assert_eq!(state.objects_to_an_erasure(&snapshot), expected, "{case}");
        }
    }

    /// External locks were granted during it, so it counts like a membership in the next roll call.
    #[test]
    fn a_cleared_roll_call_is_remembered_if_it_is_lost_before_its_end() {
        const OWN: &str = "fresh a 999999000 60000";
        const INHERITED: &str = "fresh b 999999000 60000";

        #[rustfmt::skip]
        let cases = [
            ("it goes on",                OWN,       OWN,                         false),
            ("it has ended",              OWN,       "member a 999938398 060000", false),
            ("a flush",                   OWN,       "",                          true),
            ("a restart from a snapshot", INHERITED, INHERITED,                   true),
        ];
        for (case, cleared, stored, is_remembered) in cases {
            let mut state = state(1);
            state.cleared_roll_call = marker(cleared);
            state.restart(MASTER);
            state.machine.poll(MASTER, Moment::ZERO).unwrap();
            state.handle_result(MASTER, Ok(reading(stored)), Moment::ZERO);

            let granting = marker(cleared).map(Marker::as_granting);
            assert_eq!(
                state.remembered[MASTER].membership == granting,
                is_remembered,
                "{case}"
            );

            let is_pending = stored == cleared && !is_remembered;
            assert_eq!(state.cleared_roll_call.is_some(), is_pending, "{case}");
        }
    }

    #[test]
    fn only_a_quarantine_or_the_marker_of_another_process_records_a_loss() {
        for (stored, expected) in [
            ("", false),
            ("fresh a 5000 60000", false),
            ("member a 0 60000", false),
            ("member a 5000 060000", false),
            ("member a 5000 60000", true),
            ("seen a 5000 60000", true),
            ("member b 0 60000", true),
        ] {
            assert_eq!(records_a_loss(&reading(stored)), expected, "{stored}");
        }
    }
}
