//! Decides which masters are *slow*, so that a waiter goes on without their answers.
//!
//! A master is slow if it is much farther away than a quorum, or if it is *erratic*: its replies are
//! overdue again and again, as with packet loss or stalls, which its shortest round trip hides.
//!
//! A waiter skips a late master whatever the cause, but an operator must hear only of faults. So an
//! overdue reply is also *unexplained* if neither the way to a group's replicas, nor a large transfer,
//! nor a route that has become longer accounts for it. Only the log and the metrics read that.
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
const OVERDUE_AFTER: Duration = Duration::from_millis(100);
/// How long an overdue reply is remembered. It spans the gaps between a sick master's faults, and
/// bounds the time for which handles disagree on a master that has recovered.
const MEMORY: Duration = Duration::from_secs(10);
/// A backlog of this weight may fill TCP's initial congestion window.
const INITIAL_WINDOW: usize = 8;

/// How promptly one master has answered lately.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Latency {
    samples: [Duration; SAMPLES],
    count: usize,
    wait: Wait,
    /// When the latest overdue wait ended.
    overdue_at: Option<Moment>,
    erratic_until: Option<Moment>,
    /// The latest round trip that included a group's replicas.
    full_round_trip: Option<Duration>,
    /// When the current wait becomes unexplained. The first reply may take any time.
    explained_until: Option<Moment>,
    answered_at: Option<Moment>,
    /// The start and end of the latest overlapping waits that were long, for whatever reason.
    delay: Option<(Moment, Moment)>,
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
    /// Overdue, and still missing at `explained_until`.
    Unexplained,
}

impl Latency {
    /// The batch that was sent at `sent_at`, as part of this `backlog`, is now the oldest without a reply.
    pub(crate) fn begin_wait(&mut self, sent_at: Moment, backlog: usize) {
        self.wait = Wait::FirstCheck(self.prompt_until(sent_at));

        // After an idle time, TCP's slow start takes a round trip for each doubling of the data.
        let round_trips = 2 + (backlog / INITIAL_WINDOW + 1).ilog2();
        self.explained_until = (self.full_round_trip).map(|each| {
            sent_at
                .plus(each.saturating_mul(round_trips))
                .plus(OVERDUE_AFTER)
        });
    }

    /// When to call [`handle_time`](Self::handle_time), after the replies that have arrived.
    pub(crate) fn poll_timeout(&self) -> Moment {
        match self.wait {
            Wait::FirstCheck(due) | Wait::SecondCheck(due) => due,
            Wait::Overdue => self.explained_until.unwrap_or(Moment::MAX),
            Wait::None | Wait::Unexplained => Moment::MAX,
        }
    }

    pub(crate) fn handle_time(&mut self, now: Moment) {
        if now < self.poll_timeout() {
            return;
        }

        let is_explained = self.explained_until.is_none_or(|until| now < until);
        self.wait = match self.wait {
            Wait::FirstCheck(_) => Wait::SecondCheck(now.plus(OVERDUE_AFTER / 2)),
            Wait::SecondCheck(_) | Wait::Overdue if is_explained => Wait::Overdue,
            Wait::SecondCheck(_) | Wait::Overdue => Wait::Unexplained,
            Wait::None | Wait::Unexplained => self.wait,
        };
    }

    /// A reply `skips_replicas` if it has not waited for them, although others of its master do.
    pub(crate) fn handle_reply(&mut self, sent_at: Moment, skips_replicas: bool, now: Moment) {
        self.handle_end_of_wait(sent_at, now);
        self.samples[self.count % SAMPLES] = now.since(sent_at);
        self.count = self.count.wrapping_add(1);

        self.answered_at = Some(now);
        if !skips_replicas {
            self.full_round_trip = Some(now.since(sent_at));
        }
    }

    /// The wait for a reply has ended, because it came or because its socket was given up.
    pub(crate) fn handle_end_of_wait(&mut self, sent_at: Moment, now: Moment) {
        if self.prompt_until(sent_at) <= now {
            let overlapping = self.delay.filter(|(_, end)| sent_at <= *end);
            self.delay = Some((overlapping.map_or(sent_at, |(start, _)| start), now));
        }

        let was_overdue = self.is_overdue();
        self.wait = Wait::None;
        if !was_overdue {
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

    /// Whether the current wait is overdue for no harmless reason.
    pub(crate) fn is_unexplained(&self) -> bool {
        matches!(self.wait, Wait::Unexplained)
    }

    /// Whether more of `others` were prompt than delayed from `since` on, which shows that this
    /// process and its network were working.
    pub(crate) fn were_prompt<'a>(
        others: impl Iterator<Item = &'a Self>,
        since: Moment,
        now: Moment,
    ) -> bool {
        // A busy host delays some reply during any long stall, but that does not explain the stall.
        let comparable = now.since(since) / 2;
        let is_comparable =
            |(start, end): (Moment, Moment)| end.since(start.max(since)) >= comparable;

        let mut prompt = 0;
        let mut delayed = 0;
        for other in others {
            if other.is_overdue() || other.delay.is_some_and(is_comparable) {
                delayed += 1;
            } else if other.answered_at >= Some(since) {
                prompt += 1;
            }
        }
        prompt > delayed
    }

    fn is_overdue(&self) -> bool {
        matches!(self.wait, Wait::Overdue | Wait::Unexplained)
    }

    fn prompt_until(&self, sent_at: Moment) -> Moment {
        let expected = sent_at.plus(self.shortest().saturating_mul(2));
        expected.plus(OVERDUE_AFTER / 2)
    }

    /// Zero before the first reply.
    pub(crate) fn latest(&self) -> Duration {
        self.samples[self.count.wrapping_sub(1) % SAMPLES]
    }

    /// The shortest of the latest round trips, which a busy client does not inflate. Zero before the
    /// first reply.
    fn shortest(&self) -> Duration {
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
