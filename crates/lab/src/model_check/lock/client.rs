//! A client of the lock model: the library's state machines with a minimal driver.
//!
//! Its clock takes only a few values: the start of an attempt, the last moment to start an
//! extension, the loss notification, and the ends of both validities. As in the simulator, a rule
//! is disabled outside the state machines.

use super::super::machines::Machine;
use super::super::symmetry::{ALL, MASTER_IDS, MASTERS, Set, has, to_set};
use super::events::{Change, Input, Output, StageName, Status};
use crate::rules::Rules;
use quorumlock::quorum::{
    AcquireOutcome, AcquireRound, Deletion, Drift, ErrorClass, ExtendOutcome, ExtendRound,
    Extension, Hold, HoldAction, Lease, MAX_TTL, Moment, QuorumConfig, ReleaseOutcome,
    ReleaseRound, Standing, Vote, quorum_of,
};
use std::assert_matches;
use std::time::Duration;

/// The state of one client.
#[derive(Clone, Debug)]
pub(super) struct Client {
    attempts: u8,
    now: Moment,
    stage: Stage,
}

#[derive(Clone, Debug)]
enum Stage {
    Idle,
    Trying {
        round: AcquireRound,
        /// The number of masters reached, from which the ablated quorum is computed.
        reached: usize,
    },
    Holding(Holding),
    /// Released within its validity, and waiting for the replies.
    Releasing(ReleaseRound),
}

#[derive(Clone, Debug)]
struct Holding {
    hold: Hold,
    extension: Option<ExtendRound>,
    /// Whether the extension's outcome has been passed to the hold.
    concluded: bool,
    /// The end of the second validity, usually that of the extension.
    second_end: Option<Moment>,
    /// Whether the lock ever stopped being held.
    was_lost: bool,
}

const BEGINNING: Moment = Moment::ZERO;
const CONFIG: QuorumConfig = QuorumConfig {
    masters: MASTERS,
    timeout: None,
};

fn lease() -> Lease {
    match Lease::new(Duration::from_secs(30), Drift::default(), MAX_TTL) {
        Ok(lease) => lease,
        Err(wrong) => unreachable!("30 s is a valid TTL: {wrong}"),
    }
}

/// The end of the validity that an acquisition gives. Every attempt starts at [`BEGINNING`].
fn first_end() -> Moment {
    lease().valid_until(BEGINNING)
}

impl<R: Rules> Machine<R> for Client {
    type Input = Input;
    type Output = Output;
    type Status = Status;

    fn feed(&mut self, input: Input) -> Output {
        let output = match input {
            Input::Begins(to) => self.begin::<R>(to),
            Input::Granted(master) => self.on_vote::<R>(master, Vote::Granted),
            Input::Denied(master) => self.on_vote::<R>(master, Vote::Denied),
            Input::GivesUp => self.give_up::<R>(),
            Input::Ends => self.end_next_validity(),
            Input::Extends => self.extend(),
            Input::Extended(master) => self.on_extension::<R>(master, Extension::Extended),
            Input::Missing(master) => self.on_extension::<R>(master, Extension::Missing),
            Input::Foreign(master) => self.on_extension::<R>(master, Extension::Foreign),
            Input::LossNotified => self.notify_loss(),
            Input::Releases => self.release(),
            Input::Deleted(master) => self.on_deletion(master, Deletion::Deleted),
            Input::NotThere(master) => self.on_deletion(master, Deletion::NotOurs),
        };
        if let Stage::Holding(holding) = &mut self.stage {
            holding.was_lost |= !holding.hold.is_held(self.now);
        }
        output
    }

    fn status(&self) -> Status {
        let (stage, holding) = match &self.stage {
            Stage::Idle | Stage::Releasing(_) => (StageName::Idle, None),
            Stage::Trying { .. } => (StageName::Trying, None),
            Stage::Holding(holding) => (StageName::Holding, Some(holding)),
        };
        let ends = self.ends();
        let count = |passed: fn(Moment, Moment) -> bool| {
            let ends = ends.into_iter().flatten();
            ends.fold(0, |all, end| all + u8::from(passed(end, self.now)))
        };
        let ended = count(|end, now| end <= now);
        let believes = holding.is_some_and(|holding| holding.hold.is_held(self.now));
        Status {
            attempts: self.attempts,
            stage,
            is_viable: believes || stage == StageName::Trying && ended == 0,
            believes,
            may_extend: holding.is_some_and(|holding| holding.may_extend(self.now)),
            has_extended: holding.is_some_and(|holding| holding.extension.is_some()),
            begun: count(|_, _| true),
            ended,
        }
    }
}

impl Client {
    pub(super) fn new() -> Self {
        Self {
            attempts: 0,
            now: BEGINNING,
            stage: Stage::Idle,
        }
    }

    fn begin<R: Rules>(&mut self, to: Set) -> Output {
        self.attempts += 1;
        self.now = BEGINNING;
        let mut round = AcquireRound::begin(&CONFIG, &lease(), Duration::ZERO, None, self.now);
        for master in MASTER_IDS {
            if has(to, master) {
                round.handle_sent(master.into());
            } else if R::CONFIGURED_QUORUM {
                let failed = Vote::Failed(ErrorClass::Transient);
                round.handle_vote(master.into(), failed, self.now);
            }
        }
        let reached = MASTER_IDS
            .into_iter()
            .filter(|master| has(to, *master))
            .count();
        self.stage = Stage::Trying { round, reached };
        Output {
            sets: to,
            ..self.conclude::<R>()
        }
    }

    fn on_vote<R: Rules>(&mut self, master: u8, vote: Vote) -> Output {
        if let Stage::Trying { round, .. } = &mut self.stage {
            round.handle_vote(master.into(), vote, self.now);
        }
        self.conclude::<R>()
    }

    fn give_up<R: Rules>(&mut self) -> Output {
        if let Stage::Trying { round, .. } = &mut self.stage {
            round.handle_time(self.now.max(round.deadline()));
        }
        self.conclude::<R>()
    }

    /// Once the round is decided, takes the lock or rolls the attempt back.
    fn conclude<R: Rules>(&mut self) -> Output {
        let Stage::Trying { round, reached } = &self.stage else {
            return Output::default();
        };
        let deletes = to_set(round.to_roll_back());
        let has_quorum = round.tally().standing() == Standing::Won;
        let status_change = match outcome::<R>(round, *reached, self.now) {
            None => return Output::default(),
            Some(AcquireOutcome::Granted { valid_until }) => {
                self.stage = Stage::Holding(Holding {
                    hold: Hold::begin(lease(), valid_until, true, None, self.now),
                    extension: None,
                    concluded: false,
                    second_end: (valid_until > first_end()).then_some(valid_until),
                    was_lost: false,
                });
                return Change::Holds.into_output();
            }
            Some(AcquireOutcome::TooSlow) if has_quorum => Change::TooSlow,
            Some(
                AcquireOutcome::TooSlow
                | AcquireOutcome::Refused
                | AcquireOutcome::TimedOut
                | AcquireOutcome::CutShort,
            ) => Change::Refused,
        };
        self.reset();
        Output {
            deletes,
            ..status_change.into_output()
        }
    }

    /// The ends of the client's validities, in order.
    fn ends(&self) -> [Option<Moment>; 2] {
        match &self.stage {
            Stage::Idle | Stage::Releasing(_) => [None, None],
            Stage::Trying { .. } => [Some(first_end()), None],
            Stage::Holding(holding) => [Some(first_end()), holding.second_end],
        }
    }

    fn end_next_validity(&mut self) -> Output {
        let mut ends = self.ends().into_iter().flatten();
        self.now = ends.find(|end| self.now < *end).unwrap_or(self.now);
        Output::default()
    }

    fn extend(&mut self) -> Output {
        let Stage::Holding(holding) = &mut self.stage else {
            return Output::default();
        };
        self.now = holding.last_chance();
        holding.hold.handle_extension_begun();
        holding.extension = Some(ExtendRound::begin(&CONFIG, &lease(), self.now));
        holding.second_end = Some(lease().valid_until(self.now));
        Output {
            extends: ALL,
            ..Output::default()
        }
    }

    fn on_extension<R: Rules>(&mut self, master: u8, answer: Extension) -> Output {
        match &mut self.stage {
            Stage::Holding(holding) => holding.on_extension::<R>(master, answer, self.now),
            Stage::Idle | Stage::Trying { .. } | Stage::Releasing(_) => Output::default(),
        }
    }

    fn notify_loss(&mut self) -> Output {
        if let Stage::Holding(holding) = &mut self.stage {
            self.now = self.now.max(holding.hold.lose_at());
            let action = holding.hold.poll(self.now);
            assert_matches!(
                action,
                HoldAction::Lose(_),
                "expected a loss notification: {action:?}"
            );
        }
        Output::default()
    }

    fn release(&mut self) -> Output {
        let Stage::Holding(holding) = &mut self.stage else {
            return Output::default();
        };
        let in_time = holding.hold.is_held(self.now);
        holding.hold.end();
        if in_time {
            self.stage = Stage::Releasing(ReleaseRound::begin(&CONFIG, lease().ttl(), self.now));
        } else {
            self.reset();
        }
        Output {
            deletes: ALL,
            ..Output::default()
        }
    }

    fn on_deletion(&mut self, master: u8, answer: Deletion) -> Output {
        let Stage::Releasing(round) = &mut self.stage else {
            return Output::default();
        };
        round.handle_answer(master.into(), answer);
        let status_change = match round.outcome() {
            None => return Output::default(),
            Some(ReleaseOutcome::WasOurs) => Change::WasOurs,
            Some(ReleaseOutcome::NoLongerOurs) => Change::NotOurs,
            Some(ReleaseOutcome::Unconfirmed) => Change::None,
        };
        self.reset();
        status_change.into_output()
    }

    fn reset(&mut self) {
        self.now = BEGINNING;
        self.stage = Stage::Idle;
    }
}

/// The round's outcome, adjusted for disabled rules.
fn outcome<R: Rules>(round: &AcquireRound, reached: usize, now: Moment) -> Option<AcquireOutcome> {
    let tally = round.tally();
    let granted = tally.granted().len() >= quorum_of(reached) && now < first_end();
    let valid_until = if !R::COUNTS_ELAPSED && tally.standing() == Standing::Won {
        lease().valid_until(now)
    } else if !R::CONFIGURED_QUORUM && granted {
        first_end()
    } else {
        return round.outcome();
    };
    Some(AcquireOutcome::Granted { valid_until })
}

impl Holding {
    /// The last moment at which the watchdog extends. Replies can then arrive both before and after
    /// the end of the current validity.
    fn last_chance(&self) -> Moment {
        self.hold.lose_at().minus(Duration::from_nanos(1))
    }

    fn may_extend(&self, now: Moment) -> bool {
        let at = self.last_chance();
        self.extension.is_none() && now <= at && self.hold.clone().poll(at) == HoldAction::Extend
    }

    fn on_extension<R: Rules>(&mut self, master: u8, answer: Extension, now: Moment) -> Output {
        let Some(round) = &mut self.extension else {
            return Output::default();
        };
        round.handle_answer(master.into(), answer, now);
        let outcome = round.outcome().filter(|_| !self.concluded);
        let to_recreate = round.to_recreate(now);
        to_recreate
            .iter()
            .for_each(|master| round.handle_recreate_sent(master));
        let status_change =
            outcome.map_or(Change::None, |outcome| self.conclude::<R>(outcome, now));
        let is_held = self.hold.is_held(now);
        Output {
            to_recreate: if is_held { to_set(to_recreate) } else { 0 },
            ..status_change.into_output()
        }
    }

    /// Passes the extension's outcome to the hold.
    fn conclude<R: Rules>(&mut self, outcome: ExtendOutcome, now: Moment) -> Change {
        self.concluded = true;
        self.hold.handle_extension(outcome, now);
        if let ExtendOutcome::Extended { valid_until } = outcome
            && !R::LOST_IS_FINAL
            && self.hold.loss().is_some()
        {
            self.hold = Hold::begin(lease(), valid_until, true, None, now);
        }
        match outcome {
            _ if self.was_lost && self.hold.is_held(now) => Change::Revived,
            ExtendOutcome::Extended { .. } if self.was_lost => Change::ExtendedLate,
            ExtendOutcome::Extended { .. } => Change::Extended,
            ExtendOutcome::NotOurs { .. } if !self.was_lost => Change::NotOurs,
            ExtendOutcome::NotOurs { .. } | ExtendOutcome::Unsure => Change::None,
        }
    }
}
