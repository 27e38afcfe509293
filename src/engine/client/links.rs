//! The links to all masters: which may vote, which have capacity, and which can share a pipeline.

use super::batch::{Encoded, Replay};
use super::operations::Id;
use super::{Link, Voter};
use crate::answer::Answer;
use crate::engine::shared::{Advisory, Settings};
use crate::master::{Fault, FaultKind};
use crate::quorum::{Latency, Members, Moment, Slowness, Verdict, probe_master};
use crate::telemetry::{MasterHealth, Telemetry};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

/// A master with this many unanswered requests is busy.
const BUSY: usize = 64;
/// How long new requests wait for a quorum that is not busy. Larger batches cost both sides less CPU
/// time, but a distant master must not cost them a further round trip.
const MAX_BATCH_DELAY: Duration = Duration::from_millis(1);

pub(crate) struct Links {
    links: Vec<Link>,
    /// Admission's verdict on each master's current socket.
    voters: Vec<Voter>,
    /// Whether admission has no request pending.
    admission_idle: bool,
    /// Whether only the end of a roll call is missing for a quorum.
    in_roll_call: bool,
    quorum: usize,
    /// When the first tries to connect began.
    started: Moment,
    /// The master whose socket is served first.
    lead: usize,
    /// When the requests that are being held back are written at the latest.
    held_until: Moment,
}

impl Links {
    pub(super) fn new(
        settings: &Settings,
        advisory: &Arc<Advisory>,
        telemetry: &Arc<Telemetry>,
        now: Moment,
    ) -> Self {
        let quorum_config = settings.quorum_config;
        let link = |index| {
            let health = MasterHealth::new(telemetry, index);
            Link::new(index, &settings.groups[index], health, advisory)
        };
        Self {
            links: (0..quorum_config.masters).map(link).collect(),
            voters: vec![Voter::UNKNOWN; quorum_config.masters],
            admission_idle: true,
            in_roll_call: false,
            quorum: quorum_config.quorum(),
            started: now,
            lead: 0,
            held_until: Moment::MAX,
        }
    }

    /// The masters whose link satisfies `test`.
    pub(crate) fn matching(&self, test: impl Fn(&Link) -> bool) -> Members {
        let matching = self.iter().filter(|link| test(link));
        matching.map(|link| link.index).collect()
    }

    /// The masters that are connected and admitted.
    pub(crate) fn voters(&self, now: Moment) -> Members {
        self.matching(|link| link.is_up() && self.is_admitted(link, now))
    }

    /// The [voters](Self::voters) that are not stalled.
    pub(crate) fn usable(&self, now: Moment) -> Members {
        self.matching(|link| link.is_responsive() && self.is_admitted(link, now))
    }

    fn is_admitted(&self, link: &Link, now: Moment) -> bool {
        self.voters[link.index].is_admitted(now)
            && link.ledger.refusal().is_none()
            && !link.is_in_doubt()
    }

    /// Whether no master is still on its first try to connect or to be admitted.
    pub(crate) fn is_settled(&self) -> bool {
        let is_pending =
            |link: &Link| link.is_connecting() || link.is_responsive() && link.is_in_doubt();
        self.admission_idle && !self.iter().any(is_pending)
    }

    /// Whether a master is about to be admitted. Each ends its own roll call, a little after another's.
    pub(crate) fn may_gain_a_voter(&self) -> bool {
        !self.is_settled() || self.voters.iter().any(|voter| voter.is_in_roll_call)
    }

    /// Whether a quorum is connected, or all masters have been tried.
    pub(crate) fn is_reachable(&self) -> bool {
        let is_current = |link: &Link| link.is_up() && !link.doubts.successor;
        self.is_settled() || self.matching(is_current).len() >= self.quorum
    }

    /// Whether a quorum may vote, or all masters have been tried.
    pub(crate) fn is_ready(&self, now: Moment) -> bool {
        self.is_settled() || self.voters(now).len() >= self.quorum
    }

    pub(crate) fn is_in_roll_call(&self) -> bool {
        self.in_roll_call
    }

    /// Whether admission has an outcome, and is not just reading a master of a roll call again.
    pub(crate) fn is_past_roll_call(&self, now: Moment) -> bool {
        !self.in_roll_call && self.is_ready(now)
    }

    /// Returns why `master` cannot vote now, if so.
    pub(crate) fn check_voter(&self, master: usize, now: Moment) -> Result<(), Fault> {
        self[master].check(Replay::Never)?;
        if self[master].is_in_doubt() {
            return Err(match self[master].is_responsive() {
                true => Fault::pending_admission(),
                false => Fault::new(FaultKind::Timeout),
            });
        }
        if let Some(refusal) = self[master].ledger.refusal() {
            return Err(refusal.clone());
        }

        // The marker of a group cannot be read while its replicas are silent.
        let cause = |fault: Fault| match fault.kind() {
            FaultKind::Redirected => fault,
            _ => self[master].unconfirmed.clone().unwrap_or(fault),
        };
        if self.is_being_admitted(master) {
            return Err(cause(Fault::pending_admission()));
        }
        self.voters[master].check(now).map_err(cause)
    }

    /// Whether admission is still at work, and has found nothing against `master` so far.
    pub(super) fn is_being_admitted(&self, master: usize) -> bool {
        let voter = &self.voters[master];
        self[master].is_in_doubt()
            || !self.admission_idle
                && voter.fault.is_none()
                && matches!(
                    voter.verdict,
                    Verdict::Away | Verdict::Undecided { until: None }
                )
    }

    /// What is known of a master that has not answered a request: that it cannot vote, that it has
    /// been silent for `timeout`, or nothing. A first connection gets as much time as a request.
    pub(super) fn state(&self, master: usize, timeout: Duration, now: Moment) -> Answer {
        let link = &self[master];
        let is_silent = !link.is_responsive() || link.is_silent_for(timeout, now);
        let is_connecting = link.is_starting() && now.since(self.started) < timeout;
        let is_being_admitted = !is_silent && self.is_being_admitted(master);
        match self.check_voter(master, now) {
            Err(_) if is_connecting => Answer::Unanswered,
            Err(fault) if is_being_admitted && fault.kind() == FaultKind::NotAdmitted => {
                Answer::Unanswered
            }
            Err(fault) => Answer::Failed(fault),
            Ok(()) if is_silent => Answer::Failed(Fault::new(FaultKind::Timeout)),
            Ok(()) => Answer::Unanswered,
        }
    }

    /// Each master's [state](Self::state), if too many have failed for a quorum.
    pub(super) fn outage(&self, timeout: Duration, now: Moment) -> Option<Vec<Answer>> {
        let answers =
            Vec::from_iter((0..self.len()).map(|master| self.state(master, timeout, now)));
        let usable = answers
            .iter()
            .filter(|answer| answer.fault_kind().is_none());
        (usable.count() < self.quorum).then_some(answers)
    }

    /// Another entry of the master list that leads to the same server process (R2).
    pub(crate) fn duplicate_of(&self, master: usize) -> Option<usize> {
        let run_id = self[master].run_id.as_ref()?;
        self.iter()
            .position(|other| other.index != master && other.run_id.as_ref() == Some(run_id))
    }

    /// Which masters to wait for, in a request that the `usable` ones can answer.
    pub(super) fn slowness(&self, usable: Members, now: Moment) -> Slowness {
        let latencies = Vec::from_iter(self.iter().map(|link| &link.latency));
        Slowness::judge(usable, &latencies, now)
    }

    /// The masters whose votes are not worth waiting for.
    pub(super) fn slow_voters(&self, now: Moment) -> Members {
        self.slowness(self.usable(now), now).slow
    }

    /// Reports the unexplained waits that have ended, and whether the other masters were prompt.
    pub(super) fn report_overdue(&mut self, now: Moment) {
        for master in 0..self.len() {
            let Some(sent_at) = self[master].unexplained_since.take() else {
                continue;
            };

            // A master that hangs is always overdue, and must not hide the stalls of another.
            let others = self
                .iter()
                .filter(|link| link.index != master && link.is_responsive())
                .map(|link| &link.latency);
            let is_alone = Latency::were_prompt(others, sent_at, now);
            self[master].health.handle_overdue(is_alone, now);
        }
    }

    /// Whether a quorum may vote, but too few of them have lately answered within `timeout`.
    pub(super) fn is_lagging(&self, timeout: Duration, now: Moment) -> bool {
        let late = self.matching(|link| !link.is_timely(timeout, now));
        !late.is_empty() && {
            let voters = self.voters(now);
            voters.len() >= self.quorum && voters.without(late).len() < self.quorum
        }
    }

    pub(super) fn voter(&self, master: usize) -> &Voter {
        &self.voters[master]
    }

    /// Whether a quorum has a backlog below `limit`, or too few masters respond for waiting to help.
    pub(super) fn has_capacity(&self, limit: usize) -> bool {
        let responsive = || self.iter().filter(|link| link.is_responsive());
        responsive().filter(|link| link.backlog() < limit).count() >= self.quorum
            || responsive().count() < self.quorum
    }

    /// The master that all clients of `key` probe first, unless it is slow or unusable (R13).
    pub(super) fn probe_target(&self, key: &[u8], now: Moment) -> Option<usize> {
        let prompt = self.usable(now).without(self.slow_voters(now));
        probe_master(key, prompt, self.len())
    }

    /// When a quorum's grants will count, if they do not yet and only time is missing.
    pub(super) fn quorum_at(&self, now: Moment) -> Option<Moment> {
        let verdicts = self.voters.iter().map(|voter| voter.verdict);
        Verdict::votes_from(verdicts, self.quorum, now)
    }

    pub(super) fn set_voters(&mut self, voters: Vec<Voter>, idle: bool, in_roll_call: bool) {
        self.in_roll_call = in_roll_call;
        self.voters = voters;
        self.admission_idle = idle;
        if idle {
            self.iter_mut().for_each(|link| link.erased = None);
        }
    }

    /// Serves first the master that the waiters for `key` probe, whose notification wakes them (R13).
    pub(super) fn lead_with(&mut self, key: &[u8]) {
        self.lead = probe_master(key, self.matching(|_| true), self.len()).unwrap_or(0);
    }

    /// Lets all sockets write what is queued, unless that is held back for a larger batch.
    pub(super) fn flush(&mut self, now: Moment) {
        let busy = self.iter().filter(|link| link.unanswered() >= BUSY);
        if busy.count() > self.len() - self.quorum && self.iter().any(Link::has_unwritten) {
            self.held_until = self.held_until.min(now.plus(MAX_BATCH_DELAY));
            if now < self.held_until {
                return;
            }
        }
        self.held_until = Moment::MAX;
        self.iter_mut().for_each(Link::flush);
    }

    pub(super) fn poll_timeout(&self) -> Moment {
        self.iter()
            .map(Link::poll_timeout)
            .fold(self.held_until, Moment::min)
    }

    pub(super) fn poll_wake(&mut self) -> Option<usize> {
        let mut order = (self.lead..self.len()).chain(0..self.lead);
        order.find(|master| self.links[*master].poll_wake())
    }

    /// Takes the next batch of `master`. It is encoded only if no other master was just sent the same.
    pub(super) fn poll_batch(
        &mut self,
        master: usize,
        is_running: impl Fn(Id) -> bool,
        now: Moment,
    ) -> Option<Arc<Encoded>> {
        let mut requests = self[master].take_batch(is_running)?;
        let check = self.voters[master].grant_check.as_ref();
        requests
            .iter_mut()
            .for_each(|request| request.update_check(check));

        let own = &self[master];
        let same = self
            .iter()
            .find_map(|link| link.encoded(&requests, own, now));
        let encoded = same.unwrap_or_else(|| Arc::new(Encoded::new(&requests, own, now)));
        self[master].handle_written(requests, Arc::clone(&encoded), now);
        Some(encoded)
    }
}

impl Deref for Links {
    type Target = [Link];

    fn deref(&self) -> &[Link] {
        &self.links
    }
}

impl DerefMut for Links {
    fn deref_mut(&mut self) -> &mut [Link] {
        &mut self.links
    }
}
