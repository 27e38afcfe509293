//! Keeps one socket's subscriptions and traces in line with what its handle may hold.
//!
//! `quorum/admission/presence.rs` has the rules. The commands share the socket's queue with the locks', so
//! they take no round trip of their own.
//!
//! Invariant: a subscription or a trace is queued before the attempt that it covers, and the trace of a
//! detached lock before the socket leaves or answers.

use super::batch::Command;
use crate::master::commands::parse::into_result;
use crate::master::restart::roll::Roll;
use crate::master::{Fault, FaultKind, Group};
use crate::quorum::{Channel, Full, Moment, Presence, Trace};
use redis::Value;
use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

/// When to repeat a command that the server has rejected, as it does while a script keeps it busy.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// How long a trace is not loaded again. `SCRIPT FLUSH` may have removed it.
const RELOAD_DETACHED_AFTER: Duration = Duration::from_secs(1);
const RELOAD_UNSUBSCRIBED_AFTER: Duration = Duration::from_secs(60);

/// Names one uninterrupted subscription, so that a check applies only to the one that it began in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stay {
    number: u64,
    pub(crate) since: Moment,
}

#[derive(Default)]
pub(crate) struct Attendant {
    group: Arc<Group>,
    /// `None` without a socket, and for a handle that takes no part in roll calls.
    roll: Option<Roll>,
    presence: Presence,
    stay: Option<Stay>,
    stays: u64,
    /// The channels whose latest command may have failed.
    unsure: Vec<Channel>,
    retry_at: Option<Moment>,
    /// The latest expiry of a detached lock. A new socket loads its trace again.
    detached_until: Moment,
    /// The same for the locks of a socket that cannot subscribe.
    unsubscribed_until: Moment,
    /// The latest trace on this socket, with its period, and when to load it again.
    loaded: Option<(Trace, u64, Moment)>,
    unanswered_traces: usize,
    commands: VecDeque<Command>,
}

impl Attendant {
    pub(super) fn new(group: &Arc<Group>) -> Self {
        Self {
            group: Arc::clone(group),
            ..Self::default()
        }
    }

    /// The socket's roll, if it may subscribe and count.
    pub(crate) fn roll(&self) -> Option<&Roll> {
        self.roll.as_ref().filter(|roll| roll.may_attend)
    }

    /// The socket's roll, if it may count the subscribers.
    pub(crate) fn countable_roll(&self) -> Option<&Roll> {
        self.roll.as_ref().filter(|roll| roll.may_count)
    }

    /// `None` unless the socket is subscribed.
    pub(crate) fn stay(&self) -> Option<Stay> {
        self.stay
    }

    /// `None` unless the socket may subscribe.
    pub(crate) fn presence(&self) -> Option<Presence> {
        self.roll().map(|_| self.presence)
    }

    /// Whether no roll call can have ended without this socket.
    pub(crate) fn is_unbroken(&self) -> bool {
        self.presence().is_some_and(|it| it.is_unbroken::<Full>())
    }

    /// Starts over on a new socket, or without one.
    pub(super) fn handle_socket(&mut self, roll: Option<Roll>, now: Moment) {
        *self = Self {
            roll,
            stays: self.stays,
            detached_until: self.detached_until,
            ..Self::new(&self.group)
        };
        self.leave_trace(now);
    }

    /// Shows that the handle may hold a lock, at most `until` then if it sends nothing more.
    pub(super) fn attend(&mut self, is_ahead: bool, until: Moment, now: Moment) {
        if self.roll().is_some() {
            self.change(now, |presence| presence.attend(is_ahead));
            self.repeat_rejected(now);
        } else {
            self.unsubscribed_until = until;
            self.leave_trace(now);
        }
    }

    pub(super) fn leave(&mut self, now: Moment) {
        self.change(now, Presence::leave);
    }

    /// Covers a lock that is valid `until` then, and for which no handle answers any more.
    pub(super) fn handle_detached(&mut self, until: Moment, now: Moment) {
        self.detached_until = self.detached_until.max(until);
        self.leave_trace(now);
    }

    /// Answers a roll call, for keys that were examined during `stay`.
    pub(crate) fn answer(&mut self, stay: Stay, channel: Channel, now: Moment) {
        if self.is_current(stay) {
            self.change(now, |presence| presence.answer(channel));
        }
    }

    /// All keys were found during `stay`, under a membership.
    pub(crate) fn handle_keys_seen(&mut self, stay: Stay) {
        if self.is_current(stay) {
            self.presence.handle_keys_seen();
        }
    }

    pub(crate) fn handle_gap(&mut self) {
        self.presence.handle_gap();
    }

    fn is_current(&self, stay: Stay) -> bool {
        self.stay == Some(stay) && self.unsure.is_empty()
    }

    /// Takes the reply to one of its commands. Other failures than an error reply end the socket.
    pub(super) fn handle_reply(
        &mut self,
        command: &Command,
        reply: Result<Value, Fault>,
        now: Moment,
    ) {
        match *command {
            Command::Subscription(_, channel, _) => match reply {
                Err(fault) if fault.is_server_answer() => {
                    self.handle_rejected(channel, &fault, now)
                }
                _ => {}
            },
            _ => self.handle_traced(reply, now),
        }
    }

    fn handle_rejected(&mut self, channel: Channel, fault: &Fault, now: Moment) {
        self.presence.handle_gap();
        if fault.kind() == FaultKind::NoPermission {
            // The ACL has changed since the probe.
            self.roll
                .iter_mut()
                .for_each(|roll| roll.may_attend = false);
            return self.leave(now);
        }

        if !self.unsure.contains(&channel) {
            self.unsure.push(channel);
        }
        self.retry_at.get_or_insert(now.plus(RETRY_AFTER));
    }

    fn handle_traced(&mut self, reply: Result<Value, Fault>, now: Moment) {
        self.unanswered_traces = self.unanswered_traces.saturating_sub(1);
        let replies = reply.ok().and_then(|reply| reply.into_sequence().ok());
        let results = replies
            .into_iter()
            .flatten()
            .map(|it| into_result(Some(it)));

        match (results.collect::<Result<Vec<_>, _>>(), &mut self.roll) {
            // The server's clock may be in another period than was estimated.
            (Ok(replies), Some(roll)) => {
                roll.handle_time(replies.last().unwrap_or(&Value::Nil));
                self.leave_trace(now);
            }
            (Err(fault), _) if fault.has_code("BUSY") => {
                self.loaded = None;
                self.retry_at.get_or_insert(now.plus(RETRY_AFTER));
            }
            _ => {}
        }
    }

    pub(super) fn handle_time(&mut self, now: Moment) {
        if self.retry_at.take_if(|due| *due <= now).is_some() {
            self.leave_trace(now);
            self.repeat_rejected(now);
        }
    }

    pub(super) fn poll_timeout(&self) -> Moment {
        self.retry_at.unwrap_or(Moment::MAX)
    }

    pub(super) fn poll_command(&mut self) -> Option<Command> {
        self.commands.pop_front()
    }

    /// How many traces `close` must wait for.
    pub(super) fn unanswered_traces(&self) -> usize {
        self.roll().map_or(0, |_| self.unanswered_traces)
    }

    /// Applies `change`, and sends the difference.
    fn change(&mut self, now: Moment, change: impl FnOnce(&mut Presence)) {
        let before = self.presence;
        change(&mut self.presence);
        let after = self.presence;
        if after == before {
            return;
        }

        let only_in = |own: Presence, other: Presence| {
            (own.channels()).filter(move |channel| !other.channels().any(|it| it == *channel))
        };
        only_in(before, after)
            .rev()
            .for_each(|channel| self.send(channel, false));
        only_in(after, before).for_each(|channel| self.send(channel, true));

        if after.is_present() != before.is_present() {
            self.stays += 1;
            let number = self.stays;
            self.stay = after.is_present().then_some(Stay { number, since: now });
        }
    }

    /// Sends what is due now, which need not be what was rejected.
    fn repeat_rejected(&mut self, now: Moment) {
        if self.unsure.is_empty() {
            return;
        }

        for channel in mem::take(&mut self.unsure) {
            self.send(channel, self.presence.channels().any(|it| it == channel));
        }
        self.stays += 1;
        let number = self.stays;
        self.stay = self.stay.map(|_| Stay { number, since: now });
    }

    fn send(&mut self, channel: Channel, is_on: bool) {
        if let Some(roll) = &self.roll {
            let cmd = Box::new(roll.subscription(channel, is_on));
            self.commands
                .push_back(Command::Subscription(cmd, channel, is_on));
        }
    }

    /// Loads the trace that is due, unless this socket has just done so.
    fn leave_trace(&mut self, now: Moment) {
        let Some(roll) = &self.roll else {
            return;
        };
        let (trace, until, reload_after) = match roll.may_attend {
            true => (Trace::Detached, self.detached_until, RELOAD_DETACHED_AFTER),
            false => (
                Trace::Unsubscribed,
                self.unsubscribed_until,
                RELOAD_UNSUBSCRIBED_AFTER,
            ),
        };
        if until <= now {
            return;
        }

        let period = trace.period_of(roll.time_after(now.until(until)));
        let is_loaded = |(kind, number, due)| (kind, number) == (trace, period) && now < due;
        if !self.loaded.is_some_and(is_loaded) {
            self.loaded = Some((trace, period, now.plus(reload_after)));
            self.unanswered_traces += 1;
            let commands = roll.leave_trace(trace, period, &self.group.marker_key());
            self.commands.push_back(Command::Trace(commands));
        }
    }
}
