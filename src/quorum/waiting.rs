//! One caller's wait: when to try next, how to ask, and when to give up (R11, R13, R14).
//!
//! Invariants:
//! 1. No pause goes beyond the caller's deadline, and none follows the last attempt.
//! 2. Whatever is heard or hinted only brings the next attempt nearer; the jittered pause stands.
//! 3. The first attempt and the last ask all masters together, and so does every second that
//!    nothing woke, and one in every [`TOGETHER_AGAIN`] of those that a crowd makes at the same
//!    moment: what one master says alone bars nobody for ever.

mod hints;
mod silence;

pub use hints::{asked_first, expected_free, number_of};

use super::hearing::Hearing;
use super::{Moment, Retry, Tally};
use silence::Silence;
use std::time::Duration;

/// How long before the deadline the last attempt begins at least, so that its answer still arrives.
const LAST_TRY_MARGIN: Duration = Duration::from_millis(10);
/// How long attempts in a row may ask one master first before one asks all together again.
///
/// A key that nobody's quorum stands behind may live on that one master until its TTL. Chance
/// adds as much again, so that not all who wait do it at once.
const TOGETHER_AGAIN: Duration = Duration::from_millis(50);
/// How often in a row a waiter is woken in vain before it stops listening for a while.
///
/// A lock that changes hands every millisecond wakes all who wait each time, and all but one in
/// vain. Looking now and then costs less, and the lock is no longer idle for it.
const VAIN: u32 = 4;
/// How long it does not listen then, and as much again by chance.
const BUSY_FOR: Duration = Duration::from_millis(200);
/// Its pauses meanwhile are as long as after so many refusals.
const BUSY_GROWTH: u32 = 2;

/// How long a caller is ready to wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patience {
    /// One attempt.
    Once,
    /// Attempts until so much time has passed.
    AtMost(Duration),
    /// Attempts until one succeeds.
    Forever,
}

/// What a waiter does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// Pause until this moment, then try again.
    PauseUntil(Moment),
    /// The wait is over.
    GiveUp,
}

/// How an attempt asks the masters (R6, R13).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Approach {
    /// All at the same time.
    Together,
    /// One that is the same for all clients of the resource, and the others once it has granted.
    OneFirst,
}

/// One caller's wait for a lock.
///
/// Calling order: [`begin`](Self::begin); before each attempt [`begin_try`](Self::begin_try);
/// after one that was refused [`handle_refusal`](Self::handle_refusal) says what to do. Whatever
/// is heard meanwhile goes to [`hearing`](Self::hearing), after which [`poll_next`](Self::poll_next) says it
/// anew.
#[derive(Clone, Debug)]
pub struct Waiting {
    retry: Retry,
    once: bool,
    deadline: Option<Moment>,
    refusals: u32,
    /// How long before the deadline the last attempt begins.
    margin: Duration,
    /// Refusals since the last one that something heard had brought about: what the pause grows by.
    growth: u32,
    /// The refusal had other reasons than a holder: nobody will tell when they are gone.
    untold: bool,
    /// The end of the jittered pause.
    pause_until: Moment,
    /// The pause that would have been drawn without a quorum that tells; for when it is lost.
    short_pause: Duration,
    /// When the present lock must have expired on a quorum, as far as it was told.
    hint: Option<Moment>,
    /// A look found nothing that helps; asking again would only cost commands.
    no_hint: bool,
    /// When the last attempt begins, for a bounded wait.
    last_at: Option<Moment>,
    /// The attempt that was just made, or comes next, is the last.
    last: bool,
    /// When the latest attempt began.
    tried_at: Moment,
    /// The attempt that was just made was due to something heard.
    woken: bool,
    /// It came right after a release, so that the lock that it met is too young to be looked at.
    just_told: bool,
    /// Attempts in a row that were due to something heard, and refused.
    vain: u32,
    /// The next attempt asks all together, whatever brings it about.
    together_next: bool,
    /// Until when the lock counts as one that changes hands too often to listen.
    busy_until: Option<Moment>,
    /// The latest attempt that nothing woke asked one master first.
    asked_one: bool,
    /// The first and the latest of a crowd's attempts in a row that asked one master first.
    one_first: Option<(Moment, Moment)>,
    /// How long such a row may last.
    together_again: Duration,
    hearing: Hearing,
    silence: Silence,
}

impl Waiting {
    /// Begins a wait for a lock on so many masters.
    pub fn begin(retry: Retry, patience: Patience, masters: usize, now: Moment) -> Self {
        Self {
            retry,
            once: patience == Patience::Once,
            deadline: match patience {
                Patience::AtMost(span) => Some(now.plus(span)),
                Patience::Once | Patience::Forever => None,
            },
            refusals: 0,
            margin: LAST_TRY_MARGIN,
            growth: 0,
            untold: false,
            pause_until: now,
            short_pause: Duration::MAX,
            hint: None,
            no_hint: false,
            last_at: None,
            last: false,
            tried_at: now,
            woken: false,
            just_told: false,
            vain: 0,
            together_next: false,
            busy_until: None,
            asked_one: false,
            one_first: None,
            together_again: TOGETHER_AGAIN,
            hearing: Hearing::new(masters),
            silence: Silence::default(),
        }
    }

    /// What is heard of releases goes in here, but for a loss.
    pub fn hearing(&mut self) -> &mut Hearing {
        &mut self.hearing
    }

    /// A master's subscription is gone; without a quorum of them the pause is a short one.
    pub fn handle_lost(&mut self, master: usize, now: Moment) {
        let told = self.hearing.is_trusted();
        self.hearing.handle_lost(master);
        if told && !self.hearing.is_trusted() {
            self.pause_until = self.pause_until.min(now.plus(self.short_pause));
            self.silence.end();
        }
    }

    /// An attempt may take this long here: the last one begins early enough for that.
    pub fn handle_pace(&mut self, attempt: Duration) {
        self.margin = attempt.max(LAST_TRY_MARGIN);
    }

    /// An attempt begins now: how it asks.
    pub fn begin_try(&mut self, now: Moment) -> Approach {
        self.tried_at = now;
        let reached = |moment: Option<Moment>| moment.is_some_and(|moment| moment <= now);
        self.woken = reached(self.hearing.due());
        let (expired, busy) = (reached(self.hint), self.is_busy(now));
        let crowd = self.woken || expired || busy;
        if crowd {
            self.growth = 0;
            self.no_hint = false;
        }
        // A subscription that was confirmed says nothing of the present lock.
        let let_go = busy || self.woken && self.hearing.is_let_go();
        if let_go {
            self.silence.end();
        } else if expired {
            self.silence.handle_expired();
        }
        self.silence.begin_try(self.woken);
        if expired || let_go {
            self.hint = None;
        }
        self.just_told = self.woken || busy;
        let alone = self.woken && self.hearing.is_alone();
        self.hearing.begin_try();
        let together = std::mem::take(&mut self.together_next) || alone;
        if !crowd {
            self.one_first = None;
            self.asked_one = !self.asked_one;
        }
        let always = self.refusals == 0 || self.last || together;
        if always || !self.retry.one_first() {
            self.asked_one = false;
            self.one_first = None;
            return Approach::Together;
        }
        if !crowd {
            // What nothing woke would cost every master a command, and those that had not answered
            // yet a rollback; most often one denial tells as much.
            return if self.asked_one {
                Approach::OneFirst
            } else {
                Approach::Together
            };
        }
        let recent = |(_, latest): &(Moment, Moment)| now.since(*latest) < TOGETHER_AGAIN;
        let first = self
            .one_first
            .filter(recent)
            .map_or(now, |(first, _)| first);
        if now.since(first) >= self.together_again {
            self.one_first = None;
            return Approach::Together;
        }
        self.one_first = Some((first, now));
        Approach::OneFirst
    }

    /// Takes in the votes of a refused attempt, before [`handle_refusal`](Self::handle_refusal).
    pub fn handle_votes(
        &mut self,
        tally: &Tally,
        approach: Approach,
        denied_by_probe: bool,
        now: Moment,
    ) {
        if denied_by_probe {
            for master in tally.denied().iter() {
                self.hearing.handle_denied_alone(master, now);
            }
        } else if !tally.is_denied() {
            self.handle_failures();
        }
        if approach == Approach::OneFirst && !tally.granted().is_empty() {
            self.handle_lead_lost();
        }
    }

    /// The master that was asked first granted, and the others had gone to somebody else meanwhile.
    ///
    /// That was no crowd but one who asked all together, and is met in the same way next time.
    pub fn handle_lead_lost(&mut self) {
        self.together_next = true;
    }

    /// What refused the attempt was not a holder, or not alone: masters failed.
    ///
    /// The pause stays a short one then, since no release tells that they are well again.
    pub fn handle_failures(&mut self) {
        self.untold = true;
    }

    /// An attempt was refused: pause, or give up. `draw` is a random number.
    pub fn handle_refusal(&mut self, now: Moment, draw: u64) -> Next {
        self.refusals = self.refusals.saturating_add(1);
        self.growth = self.growth.saturating_add(1);
        if self.once || self.last && !self.fits_another(now) {
            return Next::GiveUp;
        }
        // The bits that matter least to the pause decide how long other things last.
        let share = u32::from(draw.to_le_bytes()[0]);
        self.together_again = TOGETHER_AGAIN.saturating_add(TOGETHER_AGAIN * share / 255);
        self.vain = if self.woken { self.vain + 1 } else { 0 };
        if self.vain >= VAIN {
            self.vain = 0;
            let span = BUSY_FOR.saturating_add(BUSY_FOR * share / 255);
            self.busy_until = Some(now.plus(span));
        }
        if self.is_busy(now) {
            return self.pause(now, BUSY_GROWTH, draw);
        }
        self.busy_until = None;
        self.pause(now, self.growth, draw)
    }

    /// Whether to listen for releases after this refusal.
    pub fn wants_to_listen(&self) -> bool {
        self.busy_until.is_none()
    }

    /// The waiter has stopped listening.
    pub fn handle_deaf(&mut self) {
        self.hearing.forget_confirmed();
    }

    /// This very process holds the lock, so no master is asked: its release is told in the process.
    pub fn handle_held_here(&mut self, now: Moment, draw: u64) -> Next {
        if self.once {
            return Next::GiveUp;
        }
        self.pause(now, u32::MAX, draw)
    }

    /// The masters that denied say when the lock must have expired on a quorum.
    ///
    /// A little chance is added, since all who wait were told the same. Nothing told (`None`)
    /// leaves what was told before; without that, asking again is of no use for now.
    pub fn handle_hint(&mut self, free_at: Option<Moment>, now: Moment, draw: u64) {
        let jitter = self.retry.spread(draw);
        let told = free_at.map(|free| free.max(now).plus(jitter));
        self.hint = told.or(self.hint);
        self.no_hint = self.hint.is_none();
    }

    /// The masters that denied name this holder, by any number that is its own.
    ///
    /// If it is another one than before, and no release was told, releases are no longer counted on.
    pub fn handle_holder(&mut self, holder: u64) {
        if self.hearing.is_trusted() {
            self.silence.handle_holder(holder);
        }
    }

    /// A key that is no lock was found: if it is that on a quorum, an attempt on all masters shows it.
    pub fn handle_strange(&mut self) {
        self.together_next = true;
        self.no_hint = false;
    }

    /// Too few masters' votes count before this moment (R25): no try before it can win.
    ///
    /// Nobody tells of it when it comes, since no lock is released then.
    pub fn handle_barred_until(&mut self, votes_from: Moment, draw: u64) {
        let tries_at = votes_from.plus(self.retry.spread(draw));
        self.hint = Some(self.hint.map_or(tries_at, |hint| hint.max(tries_at)));
    }

    /// Whether the masters that have just denied are worth a look.
    ///
    /// After the first attempt always: it also shows what is no lock of anybody.
    pub fn wants_hint(&self) -> bool {
        let who = self.hearing.is_trusted() && self.silence.wants_look();
        self.refusals == 0 || !self.just_told && !self.no_hint && (self.hint.is_none() || who)
    }

    /// What to do, with all that was heard up to now.
    pub fn poll_next(&mut self) -> Next {
        let heard = self.hearing.due().into_iter().chain(self.hint);
        let wake = heard.fold(self.pause_until, Moment::min);
        // A pause that reaches the last attempt ends with it.
        self.last = self.last_at.is_some_and(|last| wake >= last);
        match self.last_at {
            Some(last) if self.last => Next::PauseUntil(last),
            Some(_) | None => Next::PauseUntil(wake),
        }
    }

    /// When the wait is over, if it is bounded; no attempt runs beyond it.
    pub fn deadline(&self) -> Option<Moment> {
        self.deadline
    }

    /// How many attempts were refused.
    pub fn refusals(&self) -> u32 {
        self.refusals
    }

    /// Whether the last attempt took so much less than feared that there is time for another.
    fn fits_another(&mut self, now: Moment) -> bool {
        let took = now.since(self.tried_at);
        self.margin = LAST_TRY_MARGIN.saturating_add(took.saturating_mul(3));
        self.deadline
            .is_some_and(|end| now.until(end) > self.margin)
    }

    fn is_busy(&self, now: Moment) -> bool {
        self.busy_until.is_some_and(|end| now < end)
    }

    fn pause(&mut self, now: Moment, growth: u32, draw: u64) -> Next {
        if self.deadline.is_some_and(|end| now >= end) {
            return Next::GiveUp;
        }
        // A release inside the process is told without fail, one elsewhere by a quorum.
        let untold = std::mem::take(&mut self.untold);
        let untold = untold || self.silence.is_proved();
        let told = growth == u32::MAX || self.hearing.is_trusted() && !untold;
        let pause = if told {
            self.retry.long_pause(growth, draw)
        } else {
            self.retry.pause(growth, draw)
        };
        // Who was woken in vain knows nothing of the lock that it met, and must look; who does not
        // listen for a while must hear again.
        let pause = if self.woken {
            pause.min(self.retry.spread(draw))
        } else if self.busy_until.is_some() {
            pause.min(BUSY_FOR)
        } else {
            pause
        };
        self.pause_until = now.plus(pause);
        self.short_pause = self.retry.pause(growth, draw);
        // The last attempt begins a little before the end; a wait shorter than the margin makes
        // it half-way.
        self.last_at = self
            .deadline
            .map(|end| end.minus(self.margin.min(now.until(end) / 2)));
        self.poll_next()
    }
}

#[cfg(test)]
mod tests;
