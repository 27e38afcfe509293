//! Interprets a stored marker in the light of other evidence, and computes its replacement.
//!
//! A marker alone does not reveal every data loss. [`MarkerEditor`] hides one that the evidence
//! contradicts, so that [`Admission`](super::Admission) sees an ordinary restart. The driver stores
//! each result by compare-and-set.
//!
//! A quarantine counts from the start of the server's process, unless the uptime does not show when the
//! data was lost:
//! - A promotion may have happened long after that start.
//! - Statistics that show a flush, delete or eviction do not say when that happened.
//! - If the marker is missing and another master has expiring keys, the address may have led to another
//!   server until a moment ago, and those keys may be locks that it granted.
//! - A client that was using the previous process may have been granted locks there after the new
//!   process had started.
//! - Strict mode relies on the uptime only if no master has been admitted.

use super::objection::Grounds;
use super::{
    AdmissionConfig, Attendance, Full, Identity, Marker, MarkerState, MarkerStatus, Order,
    Postponed, Remembered, RestartPolicy, Rules, ServerFacts, ServerTime, Write,
};
use crate::quorum::Moment;
use std::marker::PhantomData;
use std::time::Duration;

/// What one connection reports about its server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Observation {
    /// The server's identity, clock and uptime.
    pub server: ServerFacts,
    /// The stored marker.
    pub marker: Option<Marker>,
    /// The server's statistics show that this process has never deleted or evicted a key.
    pub never_deleted: bool,
    /// The server was promoted, or may have been replaced, since its marker was written.
    pub lineage_changed: bool,
    /// The server has keys with an expiry, which may be locks.
    pub has_expiring_keys: bool,
    /// The server has a replica, or was one.
    pub replicated: bool,
    /// `masters start` has said that the server was never used.
    pub is_declared_new: bool,
    /// What it shows of its process.
    pub identity: Identity,
    /// The age of its ledger, if it has an evicting policy.
    pub ledger_age: Option<Duration>,
    /// The holders in that ledger's roll call, unless its end is recorded or the client cannot count.
    pub ledger_attendance: Option<Attendance>,
    /// The holders in the roll call of its *fresh* marker, counted after that was read.
    pub attendance: Attendance,
    /// It is the process that this client knew, and has not been promoted since.
    pub is_known_term: bool,
    /// This client can subscribe, and finds no trace of a holder that cannot.
    pub are_holders_subscribed: bool,
    /// Its statistics show evictions, against which the ledger protects every holder, and no flush.
    pub has_only_evicted: bool,
    /// Set for the primary of a replicated group.
    pub(crate) group: Option<GroupEvidence>,
}

/// What is known about a replicated group beside its marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GroupEvidence {
    /// An operator has recorded that it was never used, or it has no replication.
    pub(crate) may_be_new: bool,
    /// The age of its youngest replication link, unless its data may have moved between groups, or
    /// clients have used it as a plain server until now.
    pub(crate) link_age: Option<Duration>,
}

impl Observation {
    /// An observation without further evidence.
    pub fn new(server: ServerFacts, marker: Option<Marker>) -> Self {
        Self {
            server,
            marker,
            never_deleted: false,
            lineage_changed: false,
            has_expiring_keys: false,
            replicated: false,
            is_declared_new: false,
            identity: Identity {
                run_id: Some(server.run_id),
                ..Identity::default()
            },
            ledger_age: None,
            ledger_attendance: None,
            attendance: Attendance::default(),
            is_known_term: false,
            are_holders_subscribed: false,
            has_only_evicted: false,
            group: None,
        }
    }

    /// The marker, if it was written for the running process.
    pub fn live_marker(&self) -> Option<Marker> {
        self.marker
            .filter(|marker| marker.run_id == self.server.run_id)
    }

    /// The marker of the running process, if it is that of a roll call.
    pub fn roll_call(&self) -> Option<Marker> {
        self.live_marker().filter(Marker::is_roll_call)
    }
}

/// Translates between stored markers and the [`Admission`](super::Admission) machine.
#[derive(Clone, Copy, Debug)]
pub struct MarkerEditor<R: Rules = Full> {
    pub(super) config: AdmissionConfig,
    /// The current and the next maximum TTL.
    pub(super) accepted: [Duration; 2],
    pub(super) is_watchful: bool,
    rules: PhantomData<R>,
}

impl<R: Rules> MarkerEditor<R> {
    /// Creates an editor that also accepts markers with `next_max_ttl`.
    pub fn new(mut config: AdmissionConfig, next_max_ttl: Option<Duration>) -> Self {
        let current = config.max_ttl;
        let next = next_max_ttl.unwrap_or(current);
        config.max_ttl = if R::QUARANTINE_COVERS_BOTH_TTLS {
            current.max(next)
        } else {
            next
        };
        Self {
            config,
            accepted: [current, next],
            is_watchful: false,
            rules: PhantomData,
        }
    }

    /// The settings for the machine, with the longer of the two maximum TTLs.
    pub fn config(&self) -> AdmissionConfig {
        self.config
    }

    /// The same editor under another policy.
    #[must_use]
    pub fn with_policy(mut self, policy: RestartPolicy) -> Self {
        self.config.policy = policy;
        self
    }

    /// The same editor for a client that objects whenever a master that it knew loses its marker.
    #[must_use]
    pub fn watchful(mut self, is_watchful: bool) -> Self {
        self.is_watchful = is_watchful;
        self
    }

    /// The same editor for a dry run, which shows the outcome of a roll call without objections.
    #[must_use]
    pub fn without_roll_call(mut self) -> Self {
        self.config.roll_call = Duration::ZERO;
        self
    }

    /// Whether a marker with this maximum TTL is valid.
    pub fn accepts(&self, max_ttl: Duration) -> bool {
        self.accepted.contains(&max_ttl)
    }

    /// The marker to report to the machine.
    pub(super) fn interpret(&self, seen: &Observation, grounds: Grounds) -> MarkerStatus {
        // The machine must see another maximum TTL as it is, to report the conflict.
        if let Some(marker) = seen.marker.filter(|marker| !self.accepts(marker.max_ttl)) {
            return MarkerStatus::OtherTtl(marker);
        }

        // A missing marker is judged only after the other masters have answered, and a silent one can
        // take until the roll call is over. So a holder reports a restart, which needs no other master.
        let is_sole = self.config.masters == 1;
        let Some(mut marker) = seen.marker.filter(|it| !self.rejects(*it, seen, grounds)) else {
            return match grounds.has_lost_lock && grounds.membership.is_some() && !is_sole {
                true => MarkerStatus::Inherited,
                false => MarkerStatus::Missing,
            };
        };

        // The machine knows only one of the accepted values.
        marker.max_ttl = self.config.max_ttl;
        if seen.live_marker().is_some() && !(R::LINEAGE && seen.lineage_changed) {
            return MarkerStatus::Own(marker);
        }

        // The `compat` of 0.2 grants locks during a roll call, and its clients may exit before the end.
        // So on the only master, an earlier process's roll call shows a restart as its admission would.
        match marker.state {
            MarkerState::Member => MarkerStatus::Inherited,
            MarkerState::Fresh if is_sole && seen.group.is_none() => MarkerStatus::Inherited,
            MarkerState::Fresh | MarkerState::Seen => MarkerStatus::Missing,
        }
    }

    /// The stored marker, if it validly admits the running process.
    pub fn membership(
        &self,
        seen: &Observation,
        remembered: &Remembered,
        now: Moment,
    ) -> Option<Marker> {
        let grounds = self.grounds(seen, remembered, now);
        let own = self.interpret(seen, grounds).own()?;
        seen.marker.filter(|_| own.state == MarkerState::Member)
    }

    /// Clears [`never_deleted`](Observation::never_deleted) in `seen` if one of the `others` may
    /// hold a lock, so that an [`edit`](Self::edit) does not trust the server's uptime.
    ///
    /// An empty server may have taken over its address only now, whatever its uptime. That matters
    /// only if its predecessor voted for a lock, which would still have a key on another master.
    pub fn corroborate(
        &self,
        mut seen: Observation,
        others: impl IntoIterator<Item = Observation>,
    ) -> Observation {
        let may_be_replaced = others.into_iter().any(|other| other.has_expiring_keys);
        seen.never_deleted &= !(R::REPLACED_IS_YOUNG && may_be_replaced);
        seen
    }

    /// The marker that `order` stores on `master`, or `None` if it changes nothing.
    pub fn edit(
        &self,
        master: usize,
        mut order: Order,
        seen: &Observation,
        remembered: &[Remembered],
        now: Moment,
    ) -> Option<Marker> {
        let grounds = remembered.get(master);
        let grounds = grounds.map_or_default(|known| self.grounds(seen, known, now));

        // Nothing shows whether the only master is a new group, or one that has lost its marker
        // with its data. Replicas copy an empty primary, and restarts erase all statistics (R31).
        let sole_group = seen.group.filter(|_| self.config.masters == 1);
        let had_members =
            self.objects(seen, grounds) || sole_group.is_some_and(|group| !group.may_be_new);
        if had_members && matches!(order.write, Write::Claim | Write::Seen | Write::DeclareNew) {
            order.write = Write::Quarantine;
        }

        // The uptime says nothing if the process may have been flushed, or may have been running
        // while this client still used its predecessor, or while its group followed another primary.
        let mut server = seen.server;
        let was_unmarked = seen.marker.is_none() || order.write == Write::Commit;
        if grounds.membership.is_some()
            || grounds.has_lost_lock
            || seen.group.is_some()
            || R::FLUSHED_IS_YOUNG && was_unmarked && !seen.never_deleted
        {
            server.uptime = Duration::ZERO;
        }

        if order.write == Write::Commit && self.postponement(seen, now).is_some() {
            return None;
        }

        let current = self.interpret(seen, grounds);
        let mut marker = order.apply::<R>(current, &server)?;

        // A master that is known to be new needs no roll call.
        if order.write == Write::Claim && marker.state == MarkerState::Fresh && seen.is_declared_new
        {
            marker.since = ServerTime::ZERO;
        }

        // With no other master to restore from, the operator vouches for all data. Running clients
        // would take `ZERO` for the mistake of a client that saw a new server.
        if order.write == Write::AdmitByHand && sole_group.is_some() {
            marker.since = marker.since.min(ServerTime::LONG_AGO);
        }
        if Some(marker) == current.own() {
            return None;
        }

        // A new process can have lost only locks from before its start, and a group's new primary
        // only those from before it took the lead. So the quarantine may count from then, but not
        // from `ZERO`, which would say that nothing was lost.
        if R::QUARANTINE_FROM_START
            && order.write == Write::Quarantine
            && self.config.policy != RestartPolicy::Strict
            && current.own().is_none()
        {
            let led_since = self
                .led_since(seen)
                .filter(|_| grounds.membership.is_none());
            let since = led_since.unwrap_or(server.intact_since::<R>());
            marker.since = since.max(ServerTime::LONG_AGO);
        }

        // `current` has the machine's maximum TTL, which during a change may not be the stored one.
        let stored_ttl = seen
            .marker
            .map(|stored| stored.max_ttl)
            .filter(|ttl| self.accepts(*ttl));
        marker.max_ttl = stored_ttl.unwrap_or_else(|| self.prevailing_ttl(remembered));
        Some(marker)
    }

    /// Why the roll call of a *fresh* marker outlasts its fixed time, if it does.
    pub(super) fn postponement(&self, seen: &Observation, now: Moment) -> Option<Postponed> {
        let age = seen.roll_call()?.since.until(seen.server.time);
        seen.attendance.postponement::<R>(age, &self.config, now)
    }

    /// Since when a group's primary has had its majority, according to its links. Without a marker
    /// they prove nothing, because a flush leaves them old.
    pub(super) fn led_since(&self, seen: &Observation) -> Option<ServerTime> {
        let previous = seen
            .marker
            .filter(|marker| marker.state == MarkerState::Member)?;

        // The age has whole seconds, and includes a handshake that may have stalled (A7).
        let margin = self.config.max_ttl.saturating_add(Duration::from_secs(1));
        let led_for = seen.group?.link_age?.saturating_sub(margin);

        // A new admission must differ from the previous one.
        let earliest = previous
            .since
            .max(ServerTime::LONG_AGO)
            .plus(Duration::from_millis(1));
        Some(
            seen.server
                .time
                .minus(led_for)
                .max(earliest)
                .min(seen.server.time),
        )
    }

    /// The maximum TTL for a new marker: the next one once any master was seen to have it.
    fn prevailing_ttl(&self, remembered: &[Remembered]) -> Duration {
        let [current, next] = self.accepted;
        let mut markers = remembered.iter().filter_map(|known| known.membership);
        match markers.any(|marker| marker.max_ttl == next) {
            true => next,
            false => current,
        }
    }
}
