//! The state machine of a held lock (R15–R17), in virtual time with random call orders.

use crate::strategies::{gap, lease, more_cases, ordinary_moment};
use proptest::prelude::*;
use quorumlock::quorum::{Drift, ExtendOutcome, Hold, HoldAction, Lease, Loss, MAX_TTL, Moment};
use std::time::Duration;

/// A loss is reported at most this long before the validity ends.
const MAX_LEAD: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug)]
enum Call {
    /// `sends` is whether the driver sends an extension that the poll requests.
    Poll {
        sends: bool,
    },
    PollLoss,
    /// A manual extension is sent, if the lock is held.
    ManualExtend,
    /// An in-flight extension completes, possibly with a shorter validity than the current one.
    Answer(Answer),
    Lose(Loss),
    End,
}

#[derive(Clone, Copy, Debug)]
enum Answer {
    /// The new validity, from now, as a percentage of the greatest possible one.
    Extended {
        share: u32,
    },
    NotOurs,
    Unsure,
}

fn calls() -> impl Strategy<Value = Vec<(u32, Call)>> {
    let answer = prop_oneof![
        6 => (0_u32..=100).prop_map(|share| Answer::Extended { share }),
        1 => Just(Answer::NotOurs),
        2 => Just(Answer::Unsure),
    ];
    let call = prop_oneof![
        20 => (0_u32..10).prop_map(|draw| Call::Poll { sends: draw > 0 }),
        4 => Just(Call::PollLoss),
        4 => Just(Call::ManualExtend),
        12 => answer.prop_map(Call::Answer),
        1 => prop_oneof![Just(Loss::WatchdogDied), Just(Loss::Forked)].prop_map(Call::Lose),
        1 => Just(Call::End),
    ];
    // The time before each call, as a percentage of the TTL. Long steps simulate a suspended
    // process.
    let step = prop_oneof![6 => 0_u32..=12, 1 => 0_u32..=40, 1 => 0_u32..500];
    prop::collection::vec((step, call), 0..80)
}

#[derive(Clone, Copy, Debug)]
struct Setting {
    lease: Lease,
    /// How long the acquisition took.
    elapsed: Duration,
    watchdog: bool,
    max_hold: Option<Duration>,
    began: Moment,
}

fn setting() -> impl Strategy<Value = Setting> {
    let max_hold = prop_oneof![2 => Just(None), 1 => gap().prop_map(Some)];
    (
        lease(),
        0_u32..100,
        any::<bool>(),
        max_hold,
        ordinary_moment(),
    )
        .prop_map(|(lease, share, watchdog, max_hold, began)| Setting {
            elapsed: lease.max_validity() * share / 200,
            lease,
            watchdog,
            max_hold,
            began,
        })
}

/// The machine, and what a holder has seen of it.
struct World {
    setting: Setting,
    hold: Hold,
    now: Moment,
    /// When the hold began, after the acquisition.
    since: Moment,
    in_flight: u32,
    /// Whether this call completed an in-flight extension.
    answered: bool,
    loss: Option<Loss>,
    reported: bool,
    ended: bool,
    valid_until: Moment,
}

impl World {
    fn new(setting: Setting) -> Self {
        let Setting {
            lease,
            elapsed,
            watchdog,
            max_hold,
            began,
        } = setting;
        let (valid_until, now) = (lease.valid_until(began), began.plus(elapsed));
        Self {
            setting,
            hold: Hold::begin(lease, valid_until, watchdog, max_hold, now),
            now,
            since: now,
            in_flight: 0,
            answered: false,
            loss: None,
            reported: false,
            ended: false,
            valid_until,
        }
    }

    fn play(&mut self, after: u32, call: Call) -> Result<(), TestCaseError> {
        self.now = self.now.plus(self.setting.lease.ttl() * after / 100);
        let mut proven_until = self.valid_until;
        self.answered = matches!(call, Call::Answer(_)) && self.in_flight > 0;
        match call {
            Call::Poll { sends } => self.poll(sends)?,
            Call::PollLoss => {
                let loss = self.hold.poll_loss(self.now);
                prop_assert_eq!(loss, self.hold.loss());
            }
            Call::ManualExtend if self.hold.is_held(self.now) => {
                self.hold.handle_extension_begun();
                self.in_flight += 1;
            }
            Call::Answer(answer) if self.in_flight > 0 => {
                self.in_flight -= 1;
                let outcome = match answer {
                    Answer::Extended { share } => ExtendOutcome::Extended {
                        valid_until: self
                            .now
                            .plus(self.setting.lease.max_validity() * share / 100),
                    },
                    Answer::NotOurs => ExtendOutcome::NotOurs {
                        missing: 1,
                        foreign: 2,
                    },
                    Answer::Unsure => ExtendOutcome::Unsure,
                };
                if let ExtendOutcome::Extended { valid_until } = outcome {
                    proven_until = proven_until.max(valid_until);
                }
                self.hold.handle_extension(outcome, self.now);
            }
            Call::Lose(reason) => self.hold.lose(reason),
            Call::End => {
                self.hold.end();
                self.ended = true;
            }
            Call::ManualExtend | Call::Answer(_) => {}
        }
        self.check(call, proven_until)
    }

    fn poll(&mut self, sends: bool) -> Result<(), TestCaseError> {
        let action = self.hold.poll(self.now);
        if self.ended {
            prop_assert_eq!(action, HoldAction::Over, "something after the end");
            return Ok(());
        }
        match action {
            HoldAction::WaitUntil(next) => {
                prop_assert!(self.loss.is_none() && next > self.now, "a hot loop");
                prop_assert!(
                    next < self.valid_until,
                    "asked again only after the validity"
                );
            }
            HoldAction::Extend => {
                prop_assert!(self.setting.watchdog, "nobody asked for a watchdog");
                prop_assert!(self.loss.is_none() && self.now < self.valid_until);
                prop_assert_eq!(self.in_flight, 0, "a second extension beside the first");
                let end = self
                    .setting
                    .max_hold
                    .map(|max_hold| self.since.plus(max_hold));
                prop_assert!(
                    end.is_none_or(|end| self.now < end),
                    "past the longest hold"
                );
                if sends {
                    self.hold.handle_extension_begun();
                    self.in_flight += 1;
                }
            }
            HoldAction::Lose(reason) => {
                prop_assert!(!self.reported, "the loss was reported twice");
                prop_assert_eq!(self.hold.loss(), Some(reason));
                self.reported = true;
            }
            HoldAction::Over => prop_assert!(self.reported, "it ended without reporting the loss"),
        }
        Ok(())
    }

    fn check(&mut self, call: Call, proven_until: Moment) -> Result<(), TestCaseError> {
        let (hold, now) = (&self.hold, self.now);
        let valid_until = hold.valid_until();
        prop_assert!(valid_until >= self.valid_until, "the validity shrank");
        prop_assert!(valid_until <= proven_until, "more validity than was proved");
        let moved = valid_until > self.valid_until;
        prop_assert!(
            !moved || self.loss.is_none() && !self.ended,
            "moved after the end"
        );
        prop_assert!(
            !moved || now < self.valid_until,
            "revived after it had expired"
        );
        prop_assert_eq!(hold.is_ended(), self.ended);
        if let Some(before) = self.loss {
            prop_assert_eq!(hold.loss(), Some(before), "lost is final");
        } else if let (Some(loss), false) = (hold.loss(), self.ended) {
            let reported = match call {
                Call::Lose(reason) => loss == reason,
                Call::Answer(Answer::NotOurs) if matches!(loss, Loss::NotOurs { .. }) => true,
                _ => self.expired(loss),
            };
            prop_assert!(reported, "lost by {:?} for {:?}", call, loss);
        } else if self.ended {
            prop_assert_eq!(hold.loss(), None, "lost after the end");
        }
        let not_ours = matches!(call, Call::Answer(Answer::NotOurs)) && self.answered;
        prop_assert!(
            !not_ours || hold.loss().is_some() || self.ended,
            "proved lost, and kept"
        );
        let over = hold.loss().is_some() || self.ended;
        prop_assert!(!over || !hold.is_held(now) && hold.remaining(now).is_zero());
        prop_assert!(over || hold.remaining(now) == now.until(valid_until));
        prop_assert!(
            !hold.is_held(now) || now < valid_until,
            "held without validity"
        );
        let polled = matches!(call, Call::Poll { .. } | Call::PollLoss);
        prop_assert!(
            !(polled && !over && now >= valid_until),
            "it expired without reporting the loss"
        );
        (self.loss, self.valid_until) = (hold.loss(), valid_until);
        Ok(())
    }

    /// Whether `loss` is a valid expiry: not earlier than needed, and with the right reason.
    fn expired(&self, loss: Loss) -> bool {
        let past = self
            .setting
            .max_hold
            .is_some_and(|max_hold| self.now >= self.since.plus(max_hold));
        let reason = if past {
            Loss::HeldTooLong
        } else {
            Loss::Expired
        };
        loss == reason && self.now >= self.valid_until.minus(MAX_LEAD)
    }
}

proptest! {
    #![proptest_config(more_cases())]

    #[test]
    fn a_hold_keeps_its_rules_in_any_order(setting in setting(), calls in calls()) {
        let mut world = World::new(setting);
        for (after, call) in calls {
            world.play(after, call)?;
        }
    }

    /// Polled at its own deadlines, an unextended lock reports its loss once, before the validity
    /// ends.
    #[test]
    fn loss_is_reported_before_the_validity_ends(setting in setting(), unsure in any::<bool>()) {
        let mut world = World::new(setting);
        for _ in 0..1_000 {
            world.play(0, Call::Poll { sends: true })?;
            if world.reported {
                break;
            }
            if world.in_flight > 0 && unsure {
                world.play(0, Call::Answer(Answer::Unsure))?;
            }
            if let HoldAction::WaitUntil(next) = world.hold.clone().poll(world.now) {
                world.now = next;
            }
        }
        prop_assert!(world.reported && world.now < world.valid_until);
        world.play(40, Call::Answer(Answer::Extended { share: 100 }))?;
        world.play(0, Call::Poll { sends: true })?;
    }

    /// R17: each extension is due a third of the TTL after the previous acquisition or extension
    /// was sent, however long its reply took.
    #[test]
    fn a_watchdog_extends_at_a_third_of_the_ttl(
        ttl_ms in 60_u64..60_000, took in 0_u32..30, began in ordinary_moment(),
    ) {
        let lease = Lease::new(Duration::from_millis(ttl_ms), Drift::default(), MAX_TTL).unwrap();
        let (mut sent, took) = (began, lease.ttl() * took / 100);
        let mut hold = Hold::begin(lease, lease.valid_until(began), true, None, began.plus(took));
        prop_assert!(hold.is_watched());
        for _ in 0..3 {
            let due = sent.plus(lease.ttl() / 3);
            prop_assert_eq!(hold.poll(sent.plus(took)), HoldAction::WaitUntil(due));
            prop_assert_eq!(hold.poll(due), HoldAction::Extend);
            hold.handle_extension_begun();
            sent = due;
            let valid_until = lease.valid_until(sent);
            hold.handle_extension(ExtendOutcome::Extended { valid_until }, sent.plus(took));
        }
    }

    /// A watchdog whose rounds succeed keeps the lock, despite concurrent manual extensions.
    #[test]
    fn a_watchdog_whose_rounds_succeed_keeps_the_lock(
        ttl_ms in 50_u64..60_000, acquired in 0_u32..20, rounds in prop::collection::vec(0_u32..20, 60),
        manual in prop::collection::vec((0_u32..60, 1_u32..=100), 0..20), began in ordinary_moment(),
    ) {
        let lease = Lease::new(Duration::from_millis(ttl_ms), Drift::default(), MAX_TTL).unwrap();
        let mut now = began.plus(lease.ttl() * acquired / 100);
        let mut hold = Hold::begin(lease, lease.valid_until(began), true, None, now);
        let mut manual_extensions = manual.into_iter();
        let mut next_manual = None;
        for took in rounds {
            let took = lease.ttl() * took / 100;
            next_manual = next_manual.or_else(|| manual_extensions.next().map(|(wait, part)| (now.plus(lease.ttl() * wait / 100), part)));
            match (hold.poll(now), next_manual) {
                (HoldAction::Extend, _) => {
                    hold.handle_extension_begun();
                    let valid_until = lease.valid_until(now);
                    now = now.plus(took);
                    hold.handle_extension(ExtendOutcome::Extended { valid_until }, now);
                }
                // A manual extension ends at `at`. It has run beside the watchdog, so no time passes for it.
                (HoldAction::WaitUntil(next), Some((at, part))) if at <= next => {
                    (now, next_manual) = (now.max(at), None);
                    let valid_until = now.minus(took).plus(lease.max_validity() * part / 100);
                    let outcome = if now < valid_until { ExtendOutcome::Extended { valid_until } } else { ExtendOutcome::Unsure };
                    hold.handle_manual_extension(outcome, now);
                }
                (HoldAction::WaitUntil(next), _) => now = next,
                (HoldAction::Lose(loss), _) => return Err(TestCaseError::fail(format!("lost: {loss}"))),
                (HoldAction::Over, _) => return Err(TestCaseError::fail("over")),
            }
        }
    }
}

/// A manual extension does not block the watchdog, and `max_hold` limits both.
#[test]
fn manual_extension_does_not_block_the_watchdog() {
    let ms = Duration::from_millis;
    let at = |span| Moment::ZERO.plus(ms(span));
    let lease = Lease::new(ms(300), Drift::default(), MAX_TTL).unwrap();
    let mut hold = Hold::begin(lease, at(295), true, Some(ms(200)), at(0));
    assert_eq!(hold.poll(at(100)), HoldAction::Extend);
    hold.handle_extension_begun();
    let valid_until = at(395);
    hold.handle_manual_extension(ExtendOutcome::Extended { valid_until }, at(101));
    assert_eq!(hold.valid_until(), valid_until);
    let still_in_flight = HoldAction::WaitUntil(at(390));
    assert_eq!(hold.poll(at(102)), still_in_flight);
    assert!(hold.may_extend(at(199)) && !hold.may_extend(at(200)));
}
