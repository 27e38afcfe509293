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
//! 1. The judgement is only reported. `quorum/latency.rs` says which replies were overdue.
//! 2. Only replies change it, so it needs no timer, and silence is never taken for a recovery.

use crate::quorum::Moment;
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
const MAX_GAP: Duration = Duration::from_mins(2);

/// One master's overdue replies, with few prompt ones in between. By default there are none.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Streak {
    /// When the first and the latest came.
    span: Option<(Moment, Moment)>,
    overdue: u32,
    /// The prompt samples since the latest.
    samples: u32,
    sampled_at: Option<Moment>,
    /// Whether the previous run of prompt samples was a lull.
    follows_lull: bool,
}

impl Streak {
    pub(super) fn is_erratic(&self) -> bool {
        let has_lasted = |(first, latest): (Moment, Moment)| latest.since(first) >= MIN_DURATION;
        self.overdue >= MIN_OVERDUE && self.span.is_some_and(has_lasted)
    }

    /// A reply was overdue. It `is_alone` if the other masters were prompt.
    pub(super) fn handle_overdue(&mut self, is_alone: bool, now: Moment) {
        if self.is_erratic() {
            // A master has not recovered just because the others have become late too.
            if self.samples > 0 {
                self.follows_lull = self.samples >= LULL;
            }
        } else if is_alone {
            let earlier = self.span.filter(|(_, latest)| now.since(*latest) < MAX_GAP);
            self.span = Some((earlier.map_or(now, |(first, _)| first), now));
            self.overdue = earlier.map_or(1, |_| self.overdue.saturating_add(1));
        } else {
            return;
        }

        self.samples = 0;
        self.sampled_at = Some(now);
    }

    /// Any other reply counts as prompt. That includes one that this process may have delayed, or a
    /// busy host would join unrelated forks into a streak.
    pub(super) fn handle_prompt(&mut self, now: Moment) {
        let is_due = |sampled_at| now.since(sampled_at) >= SAMPLE_INTERVAL;
        if !self.sampled_at.is_some_and(is_due) {
            return;
        }
        self.samples += 1;
        self.sampled_at = Some(now);

        let needed = match self.is_erratic() {
            true if self.follows_lull => LULL,
            true => 2 * LULL,
            false => SAMPLES_TO_FORGET,
        };
        if self.samples >= needed {
            *self = Self::default();
        }
    }
}

#[cfg(test)]
mod tests;
