//! Decides which masters are *slow*, so that a waiter goes on without their answers.
//!
//! A master is slow if it is much farther away than a quorum, or if it is *erratic*: its replies are
//! overdue again and again, as with packet loss or stalls, which its shortest round trip hides.
//!
//! Invariants:
//! 1. The judgement decides only whom a client waits for. A slow master gets every request, and each
//!    of its votes that arrives counts.
//! 2. The masters that are not slow make a quorum. So when a prompt one fails, or when all are late
//!    because this process is overloaded, the others are waited for.
//! 3. A reply is overdue only if this process has seen it missing. Its own pause says nothing about
//!    the masters that had a request under way.

use super::{Members, Moment, quorum_of};
use std::time::Duration;

/// A round trip below this costs a hand-over little, and is common on a busy host.
const NEAR: Duration = Duration::from_millis(5);
const SAMPLES: usize = 8;
/// A reply is overdue this long after twice the shortest round trip. That is below Linux's minimum
/// retransmission timeout, so each lost packet shows.
pub(super) const OVERDUE_AFTER: Duration = Duration::from_millis(100);
/// How long an overdue reply is remembered. It spans the gaps between a sick master's faults, and
/// bounds the time for which handles disagree on a master that has recovered.
const MEMORY: Duration = Duration::from_secs(10);

/// How promptly one master has answered lately.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Latency {
    samples: [Duration; SAMPLES],
    count: usize,
    wait: Wait,
    /// When the latest overdue wait ended.
    overdue_at: Option<Moment>,
    erratic_until: Option<Moment>,
}

/// The wait for the oldest unanswered request.
///
/// It has two checks (invariant 3). A pause can delay a request's write until after the first, and the
/// second leaves the master time to answer then.
#[derive(Clone, Copy, Debug, Default)]
enum Wait {
    #[default]
    None,
    FirstCheck(Moment),
    SecondCheck(Moment),
    Overdue,
}

impl Latency {
    /// The request that was sent at `sent_at` is now the oldest without a reply.
    pub(crate) fn begin_wait(&mut self, sent_at: Moment) {
        let expected = sent_at.plus(self.shortest().saturating_mul(2));
        self.wait = Wait::FirstCheck(expected.plus(OVERDUE_AFTER / 2));
    }

    /// When to call [`handle_time`](Self::handle_time), after the replies that have arrived.
    pub(crate) fn poll_timeout(&self) -> Moment {
        match self.wait {
            Wait::FirstCheck(due) | Wait::SecondCheck(due) => due,
            Wait::None | Wait::Overdue => Moment::MAX,
        }
    }

    pub(crate) fn handle_time(&mut self, now: Moment) {
        self.wait = match self.wait {
            Wait::FirstCheck(due) if due <= now => Wait::SecondCheck(now.plus(OVERDUE_AFTER / 2)),
            Wait::SecondCheck(due) if due <= now => Wait::Overdue,
            Wait::None | Wait::FirstCheck(_) | Wait::SecondCheck(_) | Wait::Overdue => self.wait,
        };
    }

    pub(crate) fn handle_reply(&mut self, sent_at: Moment, now: Moment) {
        self.handle_end_of_wait(sent_at, now);
        self.samples[self.count % SAMPLES] = now.since(sent_at);
        self.count = self.count.wrapping_add(1);
    }

    /// The wait for a reply has ended, because it came or because its socket was given up.
    pub(crate) fn handle_end_of_wait(&mut self, sent_at: Moment, now: Moment) {
        if !matches!(std::mem::take(&mut self.wait), Wait::Overdue) {
            return;
        }

        // One stall delays every request that is under way, and counts once.
        if self.overdue_at.is_some_and(|previous| sent_at < previous) {
            return;
        }

        // A single one may be a server's fork. Few handles would notice it, so a second queue would
        // be of no use to them.
        let previous = self.overdue_at.replace(now);
        if previous.is_some_and(|previous| sent_at.since(previous) < MEMORY) {
            self.erratic_until = Some(now.plus(MEMORY));
        }
    }

    pub(super) fn is_overdue(&self) -> bool {
        matches!(self.wait, Wait::Overdue)
    }

    pub(super) fn has_samples(&self) -> bool {
        self.count > 0
    }

    /// Zero before the first reply.
    pub(crate) fn latest(&self) -> Duration {
        self.samples[self.count.wrapping_sub(1) % SAMPLES]
    }

    /// The shortest of the latest round trips, which a busy client does not inflate. Zero before the
    /// first reply.
    pub(super) fn shortest(&self) -> Duration {
        let samples = self.samples.iter().take(self.count);
        samples.min().copied().unwrap_or_default()
    }

    fn is_erratic(&self, now: Moment) -> bool {
        self.erratic_until.is_some_and(|until| now < until)
    }
}

/// The judgement of all masters at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Slowness {
    /// The masters that need not be waited for.
    pub(crate) slow: Members,
    /// Those whose replies were overdue. Unlike a distance, other handles may not have noticed that.
    pub(crate) erratic: Members,
    /// Even the nearest quorum is far away, so handles elsewhere may judge differently.
    pub(crate) is_quorum_distant: bool,
}

impl Slowness {
    /// `latencies` has one entry per master. Those that are not `usable` count as slow too.
    pub(crate) fn judge(usable: Members, latencies: &[&Latency], now: Moment) -> Self {
        let masters = latencies.len();
        let quorum = quorum_of(masters);
        let shortest = |master: usize| latencies[master].shortest();

        // Erratic masters are left out only if the rest make a quorum (invariant 2).
        let is_steady = |master: &usize| !latencies[*master].is_erratic(now);
        let steady = Members::from_iter(usable.iter().filter(is_steady));
        let candidates = match steady.len() >= quorum {
            true => steady,
            false => usable,
        };

        let mut round_trips = Vec::from_iter(candidates.iter().map(shortest));
        round_trips.sort_unstable();
        round_trips.truncate(quorum);
        let quorum_round = round_trips.pop().unwrap_or_default();

        let limit = quorum_round.saturating_mul(2).saturating_add(NEAR);
        let is_slow = |master: &usize| !candidates.contains(*master) || shortest(*master) > limit;
        Self {
            slow: match candidates.len() >= quorum {
                true => (0..masters).filter(is_slow).collect(),
                false => Members::NONE,
            },
            erratic: usable.without(steady),
            is_quorum_distant: quorum_round > NEAR,
        }
    }
}

#[cfg(test)]
impl Slowness {
    /// The judgement of steady masters with these round trips.
    pub(crate) fn of_round_trips(millis: &[u64]) -> Self {
        let latencies = Vec::from_iter(millis.iter().map(|millis| tests::after(&[(0, *millis)])));
        let all = Members::from_iter(0..millis.len());
        Self::judge(all, &Vec::from_iter(&latencies), Moment::ZERO)
    }
}

#[cfg(test)]
mod tests;
