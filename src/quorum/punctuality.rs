//! Decides when to tell the operator that a master is *erratic*: its replies have been overdue again
//! and again for about a minute, while the other masters were prompt.
//!
//! A rate cannot show that. A leader that only extends meets a master's constant stalls about as
//! often as a busy service meets its harmless forks. They differ in the prompt replies in between.
//!
//! A *streak* starts with a reply that was overdue while the other masters were prompt, and each further
//! one continues it. In between, prompt replies are *sampled*, at most one per [`SAMPLE_INTERVAL`].
//!
//! The streak is reported once it has [`MIN_OVERDUE`] overdue replies, which span [`MIN_DURATION`].
//!
//! Until then it ends easily: after [`SAMPLES_TO_FORGET`] prompt samples in a row, or if its next
//! overdue reply comes only after [`MAX_GAP`].
//!
//! Once it is reported, it ends only after two [lulls](LULL) in succession. Any overdue reply then
//! restarts the current lull, even if the other masters were late too.
//!
//! Invariants:
//! 1. The judgement is only reported. `latency.rs` decides whom a waiter waits for.
//! 2. Only replies change it, so it needs no timer, and silence is never taken for a recovery.

use super::Moment;
use std::time::Duration;

/// A streak of overdue replies is reported once it has lasted this long, and has this many.
const MIN_DURATION: Duration = Duration::from_secs(55);
const MIN_OVERDUE: u32 = 3;
/// Prompt replies count at most this often, since a busy client gets many between any two stalls.
/// TCP also repairs most of its lost packets quickly, so at a loss of 5% a reply is overdue only
/// every few seconds.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(4);
/// This many prompt samples in a row end a streak. With the default TTL, a leader takes as many
/// between the most frequent snapshots of Redis's default configuration, which are a minute apart.
const SAMPLES_TO_FORGET: u32 = 5;
/// This many prompt samples in a row are a *lull*. A streak that was reported ends after two, since
/// random loss has single ones by chance. Overdue replies may separate the two, since Redis stalls
/// whenever it forks for a snapshot, and that would otherwise prolong the streak for ever.
const LULL: u32 = 12;
/// Overdue replies that are farther apart are unrelated, as when a firewall drops idle sockets.
const MAX_GAP: Duration = Duration::from_secs(120);

/// How a wait for a reply compares with the master's usual round trip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timing {
    Prompt,
    /// It was long, but this process or a longer route may be why.
    Delayed,
    /// This process was running, and saw the reply missing.
    Overdue,
}

/// One master's record of prompt and overdue replies.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Punctuality {
    /// When the latest wait ended.
    answered_at: Option<Moment>,
    /// The start and end of the latest overlapping waits that were not prompt.
    delay: Option<(Moment, Moment)>,
    /// When an overdue request was sent that is still to be compared with the other masters.
    unjudged: Option<Moment>,
    streak: Option<Streak>,
}

/// Overdue replies with few prompt ones in between.
#[derive(Clone, Copy, Debug)]
struct Streak {
    began: Moment,
    latest: Moment,
    overdue: u32,
    /// The prompt samples since `latest`.
    samples: u32,
    next_sample: Moment,
    /// Whether the previous run of prompt samples was a lull.
    follows_lull: bool,
}

impl Streak {
    fn is_erratic(&self) -> bool {
        self.overdue >= MIN_OVERDUE && self.latest.since(self.began) >= MIN_DURATION
    }

    /// An overdue reply ends the run of prompt samples, if there is one.
    fn restart_samples(&mut self) {
        if self.samples > 0 {
            self.follows_lull = self.samples >= LULL;
            self.samples = 0;
        }
    }
}

impl Punctuality {
    pub(crate) fn is_erratic(&self) -> bool {
        self.streak.as_ref().is_some_and(Streak::is_erratic)
    }

    /// The wait for a request has ended, with its reply or with its socket.
    pub(crate) fn handle_end_of_wait(&mut self, timing: Timing, sent_at: Moment, now: Moment) {
        self.answered_at = Some(now);
        if timing != Timing::Prompt {
            let overlapping = self.delay.filter(|(_, end)| sent_at <= *end);
            self.delay = Some((overlapping.map_or(sent_at, |(start, _)| start), now));
        }

        match timing {
            Timing::Prompt | Timing::Delayed => self.sample(now),
            Timing::Overdue => {
                self.unjudged = Some(sent_at);
                // A master has not recovered just because the others have become late too.
                if let Some(streak) = self.streak.as_mut().filter(|streak| streak.is_erratic()) {
                    streak.restart_samples();
                }
            }
        }
    }

    /// Takes the start of an overdue wait. If the other masters [were prompt](Self::were_prompt)
    /// since then, call [`handle_overdue`](Self::handle_overdue).
    pub(crate) fn poll_unjudged(&mut self) -> Option<Moment> {
        self.unjudged.take()
    }

    /// Whether more of `others` were prompt than delayed from `since` on, which shows that this
    /// process and its network were working. Each comes with whether its reply is overdue right now.
    pub(crate) fn were_prompt<'a>(
        others: impl Iterator<Item = (&'a Self, bool)>,
        since: Moment,
        now: Moment,
    ) -> bool {
        // A busy host delays some reply during any long stall, but that does not explain the stall.
        let comparable = now.since(since) / 2;

        let mut prompt = 0;
        let mut delayed = 0;
        for (other, is_overdue) in others {
            if is_overdue || other.delay_since(since) >= comparable {
                delayed += 1;
            } else if other.answered_at >= Some(since) {
                prompt += 1;
            }
        }
        prompt > delayed
    }

    /// A reply was overdue while the other masters were prompt.
    pub(crate) fn handle_overdue(&mut self, now: Moment) {
        let continues = |streak: &Streak| streak.is_erratic() || now.since(streak.latest) < MAX_GAP;
        let earlier = self.streak.filter(continues);
        self.streak = Some(Streak {
            began: earlier.map_or(now, |streak| streak.began),
            latest: now,
            overdue: earlier.map_or(1, |streak| streak.overdue.saturating_add(1)),
            samples: 0,
            next_sample: now.plus(SAMPLE_INTERVAL),
            follows_lull: earlier.is_some_and(|streak| streak.follows_lull),
        });
    }

    /// How much of the latest delay came after `since`.
    fn delay_since(&self, since: Moment) -> Duration {
        self.delay
            .map_or(Duration::ZERO, |(start, end)| end.since(start.max(since)))
    }

    /// Counts a reply as prompt. That includes one that this process may have delayed, or a busy
    /// host would join unrelated forks into a streak.
    fn sample(&mut self, now: Moment) {
        let Some(streak) = &mut self.streak else {
            return;
        };

        if streak.next_sample <= now {
            streak.samples += 1;
            streak.next_sample = now.plus(SAMPLE_INTERVAL);
        }

        let needed = match streak.is_erratic() {
            true if streak.follows_lull => LULL,
            true => 2 * LULL,
            false => SAMPLES_TO_FORGET,
        };
        if streak.samples >= needed {
            self.streak = None;
        }
    }
}

#[cfg(test)]
mod tests;
