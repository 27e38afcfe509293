//! Gathers the evidence for a [`Judgement`] of the only master, and keeps its flush record.

use super::AdmissionDriver;
use crate::engine::shared::{Clearance, Sighting};
use crate::master::commands::parse;
use crate::master::restart::snapshot::Snapshot;
use crate::master::{Fault, FaultKind, QuarantineCause as Cause, ask};
use crate::quorum::{
    ErasureEvidence, InvalidMarker, Judgement, Known, MarkerState, Moment, Process, RestartPolicy,
    ServerFacts, ServerTime,
};
use crate::sys::clock;

/// Holds `RUN_ID SINCE END`: for external locks, that marker's quarantine ends at the server time `END`.
const FLUSH_KEY: &[u8] = b"quorumlock:flushed";
const MASTER: usize = 0;

impl AdmissionDriver {
    /// Judges the process in `sighting`, by a reading that begins after this call.
    pub(crate) async fn clearance(
        &self,
        sighting: Sighting,
        given: Option<Clearance>,
    ) -> Clearance {
        let asked = clock::now();
        let mut latest = self.latest_clearance.lock().await;
        let answers = |it: &&Clearance| it.began > asked && it.sighting == sighting;
        if let Some(shared) = latest.as_ref().filter(answers) {
            return shared.clone();
        }
        let earlier = given.iter().chain(&*latest).max_by_key(|it| it.began);
        let mut clearance = Clearance {
            judgement: earlier.and_then(|it| it.judgement),
            sighting,
            began: clock::now(),
            is_watched: sighting.process.is_some(),
            is_waived: false,
            fault: None,
            other_max_ttl: None,
        };
        if let Err(fault) = self.judge(&mut clearance).await {
            if let Known::Spoilt(InvalidMarker::OtherTtl(other)) = self.known() {
                clearance.other_max_ttl = Some(other);
            }
            clearance.is_watched &= self.known() != Known::Unreadable;
            if let Some(process) = sighting.process {
                let (earlier, waives) = (clearance.judgement, self.waives());
                let quarantine = self.engine.core.settings.markers.config().quarantine();
                clearance.judgement = Some(Judgement::without_admission(
                    process,
                    sighting.marker,
                    earlier,
                    waives,
                    quarantine,
                    clock::now(),
                ));
            }
            clearance.fault = Some(fault);
        }
        latest.insert(clearance).clone()
    }

    async fn judge(&self, clearance: &mut Clearance) -> Result<(), Fault> {
        self.settle().await;
        let before = self.admitted();
        if self.known() == Known::Unreadable {
            return before.map(drop);
        }
        let fresh = self.read_marker(MASTER, true).await;
        if fresh.is_err() {
            self.recheck_admission(MASTER);
            self.settle().await;
        }
        let fresh = fresh?;
        let (seen, mut earlier) = (fresh.observation(), clearance.judgement);
        let marker = earlier.and_then(|it| it.marker_to_remember(&fresh.process(), clock::now()));
        let knows_of_a_loss = before.as_ref().is_ok_and(|(old, _)| records_a_loss(old));
        match before {
            // The caller outlives handles, and this one may take a restarted server for new.
            _ if marker.is_some() && !knows_of_a_loss => {
                self.state.borrow_mut().remembered[MASTER] = marker;
                self.recheck_admission(MASTER);
            }
            Ok((old, own)) if fresh.process().continues(&own.process) => {
                // A restart while the caller was idle must not be confused with a later erasure.
                if earlier.is_some_and(|it| !own.process.continues(&it.process)) {
                    earlier = Some(own);
                }
                // As for this handle's own grants, an erasure counts only with replication.
                if self.waives() && !fresh.report.replicated && !records_a_loss(&fresh) {
                    clearance.is_waived = seen.marker.is_none();
                } else if fresh.stored[0] != old.stored[0] || seen.lineage_changed {
                    self.recheck_admission(MASTER);
                }
            }
            _ => self.recheck_admission(MASTER),
        }
        self.settle().await;
        let (snapshot, mut judgement) = self.admitted()?;
        let is_judged = |it| Process::continues(&it, &judgement.process);
        if !is_judged(fresh.process()) || !clearance.sighting.process.is_none_or(is_judged) {
            let detail = "its address has led to two processes";
            return Err(Fault::with_detail(FaultKind::NotAdmitted, detail));
        }
        judgement.erasures = fresh.erasures();
        if self.waives() && judgement.from > clock::now() {
            let (server, cause) = (seen.server, snapshot.cause);
            judgement = self
                .waive(judgement, earlier, server, cause, clearance.began)
                .await;
            clearance.is_waived = !judgement.is_restart;
        }
        // An erasure that was disregarded still explains the next marker.
        if let Some(same) = earlier.filter(|it| it.marker == judgement.marker) {
            judgement.erasures = same.erasures;
        }
        clearance.judgement = Some(judgement);
        Ok(())
    }

    async fn waive(
        &self,
        judgement: Judgement,
        earlier: Option<Judgement>,
        server: ServerFacts,
        cause: Option<Cause>,
        began: Moment,
    ) -> Judgement {
        // The server's time is from between `began` and `now`. Conversions err on the late side.
        let now = clock::now();
        let quarantine = self.engine.core.settings.markers.config().quarantine();
        let mut subject = None;
        if let Some(marker) = judgement.marker
            && self.may_set(MASTER, FLUSH_KEY).await
        {
            subject = Some(format!("{} {} ", marker.run_id, marker.since.as_millis()));
        }
        let recorded = async {
            let subject = subject.as_ref()?;
            let reply = self.engine.query(MASTER, ask(&[b"GET", FLUSH_KEY])).await;
            let end = parse::text(&reply.ok()?)?.strip_prefix(subject)?.parse();
            Some(now.plus(server.time.until(ServerTime::from_millis(end.ok()?))))
        };
        let evidence = ErasureEvidence {
            marker_was_lost: matches!(
                cause,
                Some(
                    Cause::Flush | Cause::Eviction | Cause::FlushOrEviction | Cause::MissingMarker
                )
            ),
            had_predecessor: cause == Some(Cause::Restart),
            after_start: (!server.promoted)
                .then(|| now.plus(quarantine.saturating_sub(server.uptime))),
            recorded: recorded.await,
        };
        let (waived, is_news) = judgement.waive(earlier, evidence, now);
        if let Some(subject) = subject.filter(|_| is_news) {
            let end = match waived.from > now {
                true => server.time.plus(began.until(waived.from)),
                false => ServerTime::ZERO,
            };
            let mut record = ask(&[b"SET", FLUSH_KEY]);
            record.arg(format!("{subject}{}", end.as_millis()));
            record.arg("PX").arg(quarantine.as_millis().to_string());
            // Without it, a new client only has less evidence.
            drop(self.engine.query(MASTER, record).await);
        }
        waived
    }

    /// Admission's latest reading and its judgement.
    fn admitted(&self) -> Result<(Snapshot, Judgement), Fault> {
        let state = self.state.borrow();
        let (Known::Member(from) | Known::Seen(from), Some(snapshot)) =
            (self.known(), state.snapshot(MASTER))
        else {
            let refusal = self.engine.links().check_voter(MASTER, clock::now()).err();
            let fault = refusal.or(state.fault(MASTER));
            return Err(fault.unwrap_or(Fault::new(FaultKind::NotAdmitted)));
        };
        let judgement = Judgement {
            process: snapshot.process(),
            from,
            is_restart: true,
            marker: snapshot.observation().marker,
            erasures: 0,
        };
        Ok((snapshot.clone(), judgement))
    }

    async fn settle(&self) {
        let limit = self.engine.core.settings.connect_timeout;
        self.engine.settled(limit).await;
    }

    fn known(&self) -> Known {
        self.state.borrow().machine.view(MASTER).known
    }

    fn waives(&self) -> bool {
        let settings = &self.engine.core.settings;
        settings.admission.policy == RestartPolicy::Usual && !settings.watchful
    }
}

/// Whether there is a marker other than that of a new server.
fn records_a_loss(snapshot: &Snapshot) -> bool {
    snapshot.observation().marker.is_some_and(|it| {
        it.run_id != snapshot.report.facts.run_id
            || it.state != MarkerState::Fresh && it.since != ServerTime::ZERO
    })
}
