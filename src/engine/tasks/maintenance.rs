//! An operator's work on restart markers: diagnosis, manual admission and a new maximum TTL.

use super::TaskContext;
use super::admission::{AdmissionDriver, State};
use super::inspect::explain_timeout;
use super::period::witness_keys;
use super::repair::Repairs;
use crate::answer::Answer;
use crate::engine::client::Replay;
use crate::engine::shared::{Diagnosis, Membership};
use crate::master::commands::period::as_witness;
use crate::master::restart::snapshot::Snapshot;
use crate::master::{Fault, FaultKind, ask};
use crate::quorum::{
    MAX_CLOCK_LEAD, Marker, MarkerEditor, MarkerState, Members, Moment, Order, Origin,
    RestartPolicy, ServerTime, Write,
};
use crate::sys::clock;
use futures_util::future::join_all;
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

pub(super) struct Maintenance {
    pub(super) engine: Rc<TaskContext>,
    pub(super) admission: Rc<AdmissionDriver>,
    pub(super) repairs: Rc<Repairs>,
}

impl Maintenance {
    /// The state of a new client with this `editor` and `policy` that has read every marker.
    async fn survey(&self, editor: MarkerEditor, policy: RestartPolicy) -> State {
        let masters = 0..self.engine.quorum_config.masters;
        let read = async |master| match self.admission.read_marker(master, true).await {
            Ok(snapshot) => Ok(self.admission.with_cause(master, snapshot).await),
            Err(fault) => Err(explain_timeout(&self.engine, master, fault)),
        };
        let results = join_all(masters.clone().map(read)).await;

        let mut state = State::new(editor.with_policy(policy), false);
        masters.for_each(|master| state.restart(master));
        for (master, result) in results.into_iter().enumerate() {
            if self.engine.links()[master].is_up() {
                state.handle_copy(master, result, clock::now());
            } else {
                state.machine.handle_disconnected(master);
            }
        }
        state
    }

    /// Runs the admission under `policy`, writing only to copies of the markers.
    pub(crate) async fn diagnose(&self, policy: RestartPolicy) -> Vec<Diagnosis> {
        self.diagnose_with(self.engine.core.settings.markers, policy)
            .await
    }

    async fn diagnose_with(&self, editor: MarkerEditor, policy: RestartPolicy) -> Vec<Diagnosis> {
        let mut state = self.survey(editor.without_roll_call(), policy).await;
        let masters = 0..self.engine.quorum_config.masters;
        let now = clock::now();

        // Note what is really stored, before the orders edit the copies.
        let marker = |master| state.snapshot(master)?.observation().marker;
        let stored = Vec::from_iter(masters.clone().map(marker));

        state.run_on_copies(now);

        let diagnose = async |master: usize| {
            self.diagnose_master(master, &state, stored[master], now)
                .await
        };
        join_all(masters.map(diagnose)).await
    }

    /// Describes `master` by the `state` in which the admission has ended, and by its `stored` marker.
    async fn diagnose_master(
        &self,
        master: usize,
        state: &State,
        stored: Option<Marker>,
        now: Moment,
    ) -> Diagnosis {
        if let Err(fault) = self.engine.links()[master].check(Replay::Never) {
            return Diagnosis {
                fault: Some(fault),
                ..Diagnosis::default()
            };
        }

        let voter = state.voter(master, now);
        let snapshot = state.snapshot(master);
        let admitted = state.machine.admitted(master, Moment::MAX);
        let is_unconfirmed = voter.fault.as_ref().map(Fault::kind) == Some(FaultKind::Unconfirmed);
        let records_links = || match snapshot {
            Some(snapshot) => snapshot.report.replication.links.is_some(),
            None => self.engine.links()[master].lists_links,
        };

        let ledger = self.engine.links()[master].ledger.clone();
        let refusal = ledger.refusal().cloned();

        Diagnosis {
            membership: match refusal {
                Some(_) => Membership::Unknown,
                None => Membership::of(voter.verdict, now),
            },
            fault: refusal.or(voter.check(now).err()).or(voter.fault),
            keeps_ledger: ledger.key().is_some(),
            max_ttl: stored.map(|marker| marker.max_ttl),
            was_admitted: stored.is_some_and(|marker| marker.state == MarkerState::Member),
            replicated: snapshot.is_some_and(|snapshot| snapshot.report.replicated),
            records_links: self
                .engine
                .group(master)
                .can_have_rival()
                .then(records_links),
            needs_repair: match state.readmission(master) {
                // Its first fenced lock starts the counters at the clock.
                Some(_) if admitted.is_some_and(|it| it.origin() == Origin::RollCall) => false,
                Some(admission) => !self.repairs.is_repaired(master, &admission).await,
                None => false,
            },
            repaired_in_part: match admitted.filter(|_| !is_unconfirmed) {
                Some(marker) => self.repairs.is_repaired_in_part(master, marker).await,
                None => false,
            },
            periods_from: self.periods_from(master, admitted).await,
            // Without its replicas, a further request would only wait for them again.
            bounded: match is_unconfirmed {
                true => None,
                false => self.repairs.is_bounded(master).await,
            },
        }
    }

    /// The earliest start of a period that `master` is a witness for, if it has lost data.
    async fn periods_from(&self, master: usize, marker: Option<Marker>) -> Option<SystemTime> {
        let core = &self.engine.core;
        let marker = marker.filter(Marker::follows_a_loss)?;
        let reads = witness_keys(core, master).map(|key| ask(&[b"GET", &key]));
        let records = self.engine.query_many(master, reads.into()).await;
        let since = Some(as_witness(marker, &records.unwrap_or_default()))
            .filter(|witness| witness.since > ServerTime::LONG_AGO)?
            .since;
        let from = since
            .plus(core.settings.markers.config().quarantine())
            .plus(MAX_CLOCK_LEAD);
        UNIX_EPOCH.checked_add(ServerTime::ZERO.until(from))
    }

    /// Admits `masters` on the operator's word that they lost no lock that is still held.
    ///
    /// That says nothing about fencing counters, except on a group that is the only master.
    pub(crate) async fn admit(&self, masters: Members) -> Vec<Answer> {
        let editor = self.engine.core.settings.markers;
        let is_stated = self.engine.core.settings.is_max_ttl_stated;

        // Another maximum TTL is replaced only if the operator has stated this one.
        let mut before = self.diagnose(RestartPolicy::Usual).await;
        let is_disputed =
            |diagnosis: &Diagnosis| diagnosis.max_ttl.is_some_and(|ttl| !editor.accepts(ttl));
        if before.iter().any(is_disputed) {
            if !is_stated {
                let faults = before
                    .iter()
                    .map(|diagnosis| diagnosis.fault.clone().filter(|_| is_disputed(diagnosis)));
                return faults
                    .map(|fault| fault.map_or(Answer::Unanswered, Answer::Failed))
                    .collect();
            }

            // A marker with another maximum TTL is not judged, and so shows no quarantine. The locks
            // that a master may have lost were taken under the recorded one, so that decides.
            let as_recorded = self.diagnose_as_recorded(&before).await;
            self.replace_max_ttl(masters, &before).await;
            before = self.diagnose(RestartPolicy::Usual).await;
            for (diagnosis, recorded) in before.iter_mut().zip(as_recorded) {
                if recorded.membership != Membership::BadMarker {
                    diagnosis.membership = recorded.membership;
                }
            }
        }

        // If none is a member, the operator also says that they are new.
        let state = self.survey(editor, RestartPolicy::Usual).await;
        let writes: &[Write] = match state.machine.is_new() {
            true => &[Write::DeclareNew, Write::AdmitByHand],
            false => &[Write::AdmitByHand],
        };

        let is_unmarked = |master| {
            state
                .snapshot(master)
                .is_some_and(|it| it.observation().marker.is_none())
        };
        let is_unused = self.engine.core.all_masters().iter().all(is_unmarked);

        let change = async |master, old: &Snapshot| {
            if !is_stated {
                self.check_max_ttl(old)?;
            }
            // Clients would quarantine a promoted server whose marker comes without its lineage.
            if let Some(refusal) = old.refusal.clone().filter(Fault::forbids_lineage) {
                return Err(refusal);
            }

            let orders = writes
                .iter()
                .map(|write| Order::new(*write, None, &editor.config()));
            let apply = |old, order| state.edit(master, order, &old).unwrap_or(old);
            let new = orders.fold(old.clone(), apply);

            if let Some(marker) = new.observation().marker
                && is_unused
                && old.observation().marker.is_none()
                && !marker.follows_a_loss()
                && let Some(marker) = self.repairs.vouch_for_new(master, marker).await?
            {
                return Ok(new.with_marker(marker));
            }

            match new.observation().marker {
                Some(marker)
                    if marker.origin() == Origin::Vouched && self.engine.core.is_sole_group() =>
                {
                    let cause = before[0].fault.as_ref().and_then(Fault::quarantine_cause);
                    Ok(new.with_marker(self.repairs.vouch_for_group(old, marker, cause).await?))
                }
                _ => Ok(new),
            }
        };

        let answers = self.rewrite(masters, change).await;
        self.report_admission(&before, &answers);
        answers
    }

    /// The diagnosis of a client that quarantines for the longest maximum TTL in `seen`.
    async fn diagnose_as_recorded(&self, seen: &[Diagnosis]) -> Vec<Diagnosis> {
        let recorded = || seen.iter().filter_map(|diagnosis| diagnosis.max_ttl);
        let mut config = self.engine.core.settings.markers.config();
        config.max_ttl = recorded().max().unwrap_or(config.max_ttl);

        // It also accepts the shortest, which an earlier admission may have left on some masters.
        let editor = MarkerEditor::new(config, recorded().min());
        self.diagnose_with(editor, RestartPolicy::Usual).await
    }

    /// Records this handle's maximum TTL on those of `masters` that have another, and warns of each
    /// master that had another `before`.
    async fn replace_max_ttl(&self, masters: Members, before: &[Diagnosis]) {
        let editor = self.engine.core.settings.markers;
        // While the maximum TTL is being changed, keep to the value that other masters have.
        let accepted = before
            .iter()
            .filter_map(|diagnosis| diagnosis.max_ttl)
            .find(|ttl| editor.accepts(*ttl));
        let new = accepted.unwrap_or(editor.current_max_ttl());

        let other = |master: usize| before[master].max_ttl.filter(|ttl| !editor.accepts(*ttl));
        let targets = masters.iter().filter(|master| other(*master).is_some());
        let change =
            async |_, old: &Snapshot| Ok(old.with_max_ttl(new).unwrap_or_else(|| old.clone()));
        let answers = self.rewrite(targets.collect(), change).await;

        for (master, answer) in answers.iter().enumerate() {
            let Some(old) = other(master) else { continue };
            let number = master + 1;
            self.engine.notice(match answer.is_granted() {
                true => format!(
                    "warning: the maximum TTL of master {number} has changed from {old:?} to \
                     {new:?}; clients with the old one are unsafe until they reconnect, and are \
                     refused then"
                ),
                false => format!(
                    "warning: master {number} records a maximum TTL of {old:?}, not {new:?}; all \
                     masters and clients need the same"
                ),
            });
        }
    }

    fn report_admission(&self, before: &[Diagnosis], answers: &[Answer]) {
        let admitted = (1..)
            .zip(before)
            .zip(answers)
            .filter(|(_, answer)| answer.is_granted());
        for ((number, diagnosis), _) in admitted {
            if before.iter().all(|diagnosis| diagnosis.max_ttl.is_none()) {
                let max_ttl = self.engine.core.settings.markers.current_max_ttl();
                self.engine.notice(format!(
                    "recorded a maximum TTL of {max_ttl:?}, which all clients must use. The \
                     masters had no restart marker and now count as new; no data was erased. If they \
                     were in use before a restart or flush, they have lost their locks, and one that \
                     is still held can get a second holder"
                ));
            } else if let Membership::Quarantined { left } = diagnosis.membership {
                self.engine.notice(format!(
                    "warning: master {number} had {left:.1?} of its quarantine left; in that time, a \
                     lock that it has lost can get a second holder"
                ));
            }
        }
    }

    fn check_max_ttl(&self, old: &Snapshot) -> Result<(), Fault> {
        let editor = self.engine.core.settings.markers;
        let Some(recorded) = old.max_ttl().filter(|ttl| !editor.accepts(*ttl)) else {
            return Ok(());
        };
        let detail = format!(
            "it records {recorded:?}, which is neither this client's maximum TTL nor its next"
        );
        Err(Fault::with_detail(FaultKind::BadMarker, detail))
    }

    /// Changes the maximum TTL in every marker, and nothing else.
    pub(crate) async fn set_max_ttl(&self, max_ttl: Duration) -> Vec<Answer> {
        let all = self.engine.core.all_masters();
        let change = async |_, old: &Snapshot| {
            self.check_max_ttl(old)?;
            match old.is_invalid() {
                true => Err(Fault::new(FaultKind::BadMarker)),
                false => Ok(old.with_max_ttl(max_ttl).unwrap_or_else(|| old.clone())),
            }
        };
        let changed = self.rewrite(all, change).await;
        if !changed.iter().all(Answer::is_granted) {
            return changed;
        }

        // Read all markers again: a master that restarted meanwhile may have been given the old
        // value, copied from one that was not changed yet.
        let confirm = async |master| {
            if self.admission.read_marker(master, false).await?.max_ttl() == Some(max_ttl) {
                return Ok(());
            }
            let detail = "it has no marker with the new maximum TTL yet; try again";
            Err(Fault::with_detail(FaultKind::NotAdmitted, detail))
        };
        self.engine.on_each(all, confirm).await
    }

    /// Applies `change` to the marker of each of `masters`, until its compare-and-set succeeds.
    async fn rewrite(
        &self,
        masters: Members,
        change: impl AsyncFn(usize, &Snapshot) -> Result<Snapshot, Fault>,
    ) -> Vec<Answer> {
        let rewrite = async |master| loop {
            let old = self.admission.read_marker(master, false).await?;
            let new = change(master, &old).await?;
            if new.observation() == old.observation()
                || self.admission.write_marker(master, &old, &new).await?
            {
                self.admission.recheck_admission(master);
                return Ok(());
            }
        };
        self.engine.on_each(masters, rewrite).await
    }
}
