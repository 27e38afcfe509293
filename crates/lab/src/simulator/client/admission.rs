//! A client's connections, admission state and pending deletes.
//!
//! A master is *admitted* once its marker key shows that it may vote: it has not lost data, or its
//! restart quarantine is over. The library's `Admission` machine decides that. A `slot` is an index
//! into the client's list of masters.

use super::super::environment::Environment;
use super::super::master::{Master, admission_config};
use super::super::message::{Call, Command, MarkerRequest, Reply, Scheduled};
use super::Client;
use crate::history::{RequestKind, TokenId};
use crate::plan::{ClientPlan, List, LockStrategy, MAX_MASTERS, Setting};
use crate::rules::Rules;
use crate::time::Time;
use quorumlock::quorum::{
    self, Admission, CleanupQueue, Drift, Known, Marker, MarkerEditor, Moment, Observation,
    Remembered, RestartPolicy, ServerTime, Verdict,
};
use std::time::Duration;

/// The minimum and maximum reconnect delay.
const RECONNECT: (Duration, Duration) = (Duration::from_millis(10), Duration::from_millis(50));
/// When to ask again after a master has rejected an admission request.
const RETRY_AFTER: Duration = RECONNECT.1;

/// What a client concluded from a master's reply to an admission request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AdmissionResult {
    /// The index of the event in which the reply arrived.
    pub(crate) event: usize,
    pub(crate) master: u8,
    pub(crate) eligibility: Eligibility,
}

/// Whether a master may vote, in true time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Eligibility {
    MayVote,
    QuarantinedUntil(Time),
    InRollCallUntil(Time),
    Undecided,
}

impl<R: Rules> Client<R> {
    /// Records the conclusion from the reply that was just handled.
    pub(super) fn record_admission(&self, env: &mut Environment, slot: usize) {
        let now = self.now(env);
        let Some(annotations) = &mut env.annotations else {
            return;
        };

        let admission = &self.masters.admission;
        let is_fresh = matches!(admission.view(slot).known, Known::Fresh(_));
        let eligibility = match admission.verdict(slot, now) {
            Verdict::Counts | Verdict::Unwatched => Eligibility::MayVote,
            Verdict::Undecided { until: Some(end) } if end <= now => Eligibility::Undecided,
            Verdict::Undecided { until: Some(end) } if is_fresh => {
                Eligibility::InRollCallUntil(self.clock.when(end.as_nanos()))
            }
            // A master with an unknown past waits out the same period.
            Verdict::QuarantinedUntil(end) | Verdict::Undecided { until: Some(end) } => {
                Eligibility::QuarantinedUntil(self.clock.when(end.as_nanos()))
            }
            Verdict::Undecided { until: None } | Verdict::Away | Verdict::BadMarker(_) => {
                Eligibility::Undecided
            }
        };

        annotations.admissions.push(AdmissionResult {
            event: env.events.len().saturating_sub(1),
            master: self.plan.list.master(slot),
            eligibility,
        });
    }
}

/// What a client knows of its masters.
pub(super) struct Masters<R: Rules> {
    admission: Admission<R::Admission>,
    editor: MarkerEditor<R::Admission>,
    /// It outlives connections, so that a master that this client has used is not taken for a new one.
    remembered: [Remembered; MAX_MASTERS],
    /// The marker that each master stored at the last reading on this connection, if there was one.
    last_read: [Option<Option<Marker>>; MAX_MASTERS],
    /// Whether the holder's latest check found another.
    has_changed: [bool; MAX_MASTERS],
    /// Numbers the admission requests to each master, so that a recheck can ignore earlier replies.
    generations: [u16; MAX_MASTERS],
    /// The masters to which a connection has been attempted.
    tried: quorum::Members,
    /// The admission machine has new input and must be polled.
    is_due: bool,
    next_due: Moment,
    /// The deadline of each in-flight admission request.
    asked_until: [Option<Moment>; MAX_MASTERS],
    /// When to begin again with each master that has rejected one.
    retry_at: [Option<Moment>; MAX_MASTERS],
    /// For each master, the admission (identified by its time) after which its fencing counter was
    /// last restored.
    restored: [Option<ServerTime>; MAX_MASTERS],
    /// Each master's unacknowledged deletes, by attempt number.
    pub(super) cleanup: [CleanupQueue<u16, RequestKind>; MAX_MASTERS],
}

impl<R: Rules> Masters<R> {
    /// Starts either fully connected, with all markers read, or disconnected.
    pub(super) fn new(
        setting: &Setting,
        own: &ClientPlan,
        masters: &[Master],
        now: Moment,
    ) -> Self {
        let list = &own.list;
        let mut config = admission_config(setting, list.len(), Drift::default());
        // Naive clients ignore markers.
        if !R::QUARANTINE || own.recipe != LockStrategy::Quorumlock {
            config.policy = RestartPolicy::Off;
        }
        let mut admission = Admission::new(config);
        let connected = if own.connects.is_zero() {
            list.len()
        } else {
            0
        };
        (0..connected).for_each(|slot| admission.handle_connected(slot));
        let mut known = Self {
            admission,
            editor: MarkerEditor::new(config, None),
            remembered: Default::default(),
            last_read: [None; MAX_MASTERS],
            has_changed: [false; MAX_MASTERS],
            generations: [0; MAX_MASTERS],
            tried: (0..connected).collect(),
            is_due: setting.is_new,
            next_due: Moment::MAX,
            asked_until: [None; MAX_MASTERS],
            retry_at: [None; MAX_MASTERS],
            restored: [None; MAX_MASTERS],
            cleanup: Default::default(),
        };
        for slot in 0..connected {
            if known.admission.poll(slot, now).is_some() {
                let master = &masters[usize::from(list.master(slot))];
                known.handle_reading(slot, &master.observation(Time::ZERO), now);
            }
        }
        known
    }

    fn handle_reading(&mut self, slot: usize, seen: &Observation, now: Moment) {
        self.last_read[slot] = Some(seen.marker);
        let reading = self.editor.read(seen, &mut self.remembered[slot], now);
        self.admission.handle_answer(slot, &reading);
    }

    /// The master has answered a request under the marker that admitted it.
    pub(super) fn handle_contact(&mut self, slot: usize, now: Moment) {
        if self.admitted_since(slot).is_some() {
            self.remembered[slot].handle_contact(now);
        }
    }

    /// Whether this client writes markers.
    pub(super) fn can_object(&self) -> bool {
        matches!(
            self.editor.config().policy,
            RestartPolicy::Usual | RestartPolicy::Strict
        )
    }

    /// Whether a holder that finds this marker has reason to look for its keys.
    pub(super) fn may_be_emptied(&mut self, slot: usize, stored: Option<Marker>) -> bool {
        self.has_changed[slot] = self.last_read[slot].is_some_and(|read| read != stored);
        self.remembered[slot].must_examine(self.has_changed[slot])
    }

    /// Takes the result of that search: until when a lost lock is valid, if there is one.
    pub(super) fn handle_examined(&mut self, slot: usize, lost_until: Option<Moment>) {
        let remembered = &mut self.remembered[slot];
        remembered.handle_examined(remembered.unexamined_losses, lost_until);

        if self.has_changed[slot] || lost_until.is_some() {
            self.recheck(slot);
        }
    }

    /// Suspends the vote of a connected master until its marker has been read again.
    pub(super) fn recheck(&mut self, slot: usize) {
        if self.admission.view(slot).known != Known::Away {
            self.forget_reading(slot);
            self.admission.handle_connected(slot);
        }
    }

    fn forget_reading(&mut self, slot: usize) {
        self.generations[slot] = self.generations[slot].wrapping_add(1);
        self.asked_until[slot] = None;
        self.last_read[slot] = None;
        self.is_due = true;
    }

    /// The time in the marker by which this master was admitted, unless it has none.
    pub(super) fn admitted_since(&self, slot: usize) -> Option<ServerTime> {
        Some(self.admission.admitted(slot, Moment::MAX)?.since)
    }

    pub(super) fn may_vote(&self, slot: usize, now: Moment) -> bool {
        matches!(
            self.admission.verdict(slot, now),
            Verdict::Counts | Verdict::Unwatched
        )
    }

    /// The masters whose grants count for an attempt that begins now.
    pub(super) fn votes(&self, now: Moment) -> quorum::Members {
        self.admission.votes(now)
    }

    /// When a quorum will be out of quarantine, if only time is missing.
    pub(super) fn votes_from(&self, now: Moment) -> Option<Moment> {
        let lacks_quorum = self.votes(now).is_empty();
        lacks_quorum
            .then(|| self.admission.votes_from(now))
            .flatten()
    }

    /// Whether a quorum is admitted, or no connection attempt or admission request is pending.
    pub(super) fn is_ready(&self, masters: usize, now: Moment) -> bool {
        let is_idle = !self.is_due && self.asked_until.iter().all(Option::is_none);
        self.tried.len() == masters && is_idle || !self.votes(now).is_empty()
    }

    /// Whether only the end of a roll call is missing for a quorum.
    pub(super) fn awaits_roll_call(&self, now: Moment) -> bool {
        self.admission.awaits_roll_call(now)
    }

    /// The masters whose fencing counters still need restoring, with their admission times. A time
    /// of zero means that the master never lost data.
    pub(super) fn unrestored(&self, list: &List, now: Moment) -> Vec<(usize, ServerTime)> {
        let since = |slot: usize| Some(self.admission.admitted(slot, now)?.since);
        (0..list.len())
            .filter_map(|slot| Some((slot, since(slot)?)))
            .filter(|(slot, since)| {
                *since != ServerTime::ZERO && self.restored[*slot] != Some(*since)
            })
            .collect()
    }

    pub(super) fn note_restored(&mut self, slot: usize, since: ServerTime) {
        self.restored[slot] = Some(since);
    }

    pub(super) fn handle_marker(&mut self, slot: usize, call: Call, reply: Reply, now: Moment) {
        if call.round != self.generations[slot] || self.asked_until[slot].take().is_none() {
            return;
        }

        if let Reply::Marker(seen) = reply {
            self.handle_reading(slot, &seen, now);
        } else {
            // As in the library, the connection stays: a full master still extends and deletes keys.
            self.admission.handle_disconnected(slot);
            self.retry_at[slot] = Some(now.plus(RETRY_AFTER));
        }
        self.is_due = true;
    }

    pub(super) fn handle_broken(&mut self, slot: usize) {
        self.forget_reading(slot);
        self.retry_at[slot] = None;
        self.admission.handle_disconnected(slot);
    }

    /// A new connection is up, and every unacknowledged delete is due on it.
    pub(super) fn handle_connected(&mut self, slot: usize) {
        self.admission.handle_connected(slot);
        self.tried.insert(slot);
        self.is_due = true;
        if R::REPEATS_UNDOS {
            self.cleanup[slot].handle_disconnected();
        } else {
            self.cleanup[slot] = CleanupQueue::default();
        }
    }

    /// A connection was tried, and may have failed.
    pub(super) fn note_tried(&mut self, slot: usize) {
        self.is_due |= !self.tried.contains(slot);
        self.tried.insert(slot);
    }

    /// Whether admission may proceed for this master.
    fn may_poll(&self, slot: usize, masters: usize) -> bool {
        !self.admission.view(slot).awaits_others() || self.tried.len() == masters
    }

    /// Removes a delete from the master's cleanup queue.
    pub(super) fn acknowledge_delete(&mut self, slot: usize, token: TokenId) {
        self.cleanup[slot].handle_acknowledged(token.attempt);
    }

    /// Sends admission requests, and times out unanswered ones.
    pub(super) fn poll(
        &mut self,
        env: &mut Environment,
        me: u8,
        list: &List,
        timeout: Duration,
        now: Moment,
    ) {
        if !self.is_due && now < self.next_due {
            return;
        }
        for slot in 0..list.len() {
            if self.asked_until[slot].is_some_and(|until| now >= until) {
                self.forget_reading(slot);
                self.admission.handle_disconnected(slot);
                drop_connection(env, me, slot);
            }
            if self.retry_at[slot].take_if(|at| now >= *at).is_some() {
                self.admission.handle_connected(slot);
            }
        }

        self.is_due = false;
        for slot in 0..list.len() {
            while self.may_poll(slot, list.len())
                && let Some(order) = self.admission.poll(slot, now)
            {
                let token = TokenId {
                    client: me,
                    attempt: 0,
                };
                let call = Call {
                    round: self.generations[slot],
                    ..Call::new(token, RequestKind::Admit)
                };
                if env.send(
                    me,
                    slot,
                    list.master(slot),
                    call,
                    Command::Admit(Box::new(MarkerRequest {
                        order,
                        config: self.editor.config(),
                        remembered: self.remembered[slot],
                        sent: now,
                    })),
                ) {
                    self.asked_until[slot] = Some(now.plus(timeout));
                }
            }
        }
        let timers = self.asked_until.into_iter().chain(self.retry_at);
        let due = timers.chain([self.admission.next_due(now)]).flatten().min();
        self.next_due = due.unwrap_or(Moment::MAX);
    }

    /// The next timer deadline.
    pub(super) fn next_due(&self, now: Moment) -> Moment {
        if self.is_due { now } else { self.next_due }
    }
}

/// Closes the connection and schedules a reconnect.
pub(super) fn drop_connection(env: &mut Environment, me: u8, slot: usize) {
    let link = env.link(me, slot);
    link.is_up = false;
    reconnect(env, me, slot);
}

/// Schedules a connection attempt after a random delay.
pub(crate) fn reconnect(env: &mut Environment, me: u8, slot: usize) {
    let at = env.now.plus(env.draws.span(RECONNECT.0, RECONNECT.1));
    let slot = u8::try_from(slot).unwrap_or(u8::MAX);
    env.at(at, Scheduled::Connect(me, slot));
}
