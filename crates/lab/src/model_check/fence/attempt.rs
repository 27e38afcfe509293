//! One fenced attempt: the library's state machine with a minimal driver.
//!
//! Its clock never advances, so its keys can expire at any point without its knowledge.
//!
//! The fencing token is the highest counter among a quorum's grants. A second round *raises* the
//! lower counters of that quorum to it. The other masters get a background raise, a *spread*.

use super::super::machines::{self, Machine};
use super::super::symmetry::{MASTERS, Permutation, Set, permuted, to_set};
use crate::rules::Rules;
use quorumlock::quorum::{
    AcquireOutcome, Drift, Fence, FenceRules, FencedRound, Lease, MAX_TTL, Moment, QuorumConfig,
    Raised, Vote,
};
use std::time::Duration;

/// The state of one attempt.
#[derive(Clone, Debug)]
pub(super) struct Attempt<F: FenceRules> {
    /// None before it begins.
    round: Option<FencedRound<F>>,
    /// The masters whose grants determined the fencing token. The round does not expose them later.
    used: Set,
}

/// An event for an attempt. The first field is a master's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Input {
    Begins,
    /// A grant, with the counter's new value.
    Granted(u8, u8),
    Denied(u8),
    /// The master accepted a raise.
    Raised(u8),
    /// It refused a raise, because the attempt does not hold its key.
    NotOurs(u8),
    /// It refused a raise, because its counter had already reached the token.
    Passed(u8),
    /// The reply to a background raise: whether it moved the counter.
    Spread(u8, bool),
}

/// The masters that get a second-round raise, and those that get a background raise.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Output {
    pub(super) raises: Set,
    pub(super) spreads: Set,
}

/// The observable state of an attempt.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Status {
    pub(super) has_begun: bool,
    /// It ended without a lock.
    pub(super) is_over: bool,
    pub(super) is_valid: bool,
    /// The fencing token; zero until a quorum has granted.
    pub(super) number: u8,
    pub(super) used: Set,
    /// How many masters can lose their data without the token being issued again.
    pub(super) durability: usize,
}

const NOW: Moment = Moment::ZERO;

impl<F: FenceRules> Attempt<F> {
    pub(super) fn new() -> Self {
        Self {
            round: None,
            used: 0,
        }
    }
}

impl<R: Rules> Machine<R> for Attempt<R::Fencing> {
    type Input = Input;
    type Output = Output;
    type Status = Status;

    fn feed(&mut self, input: Input) -> Output {
        let round = self.round.get_or_insert_with(begin);
        let chosen = chosen_token(round);
        match input {
            Input::Begins => {}
            Input::Granted(master, counter) => {
                let counter = Fence::new(counter.into());
                round.handle_grant(master.into(), counter.as_slice(), NOW);
            }
            Input::Denied(master) => round.handle_vote(master.into(), Vote::Denied, NOW),
            Input::Raised(master) => round.handle_raised(master.into(), Some(Raised::Raised), NOW),
            Input::NotOurs(master) => {
                round.handle_raised(master.into(), Some(Raised::NotOurs), NOW);
            }
            Input::Passed(master) => round.handle_raised(master.into(), Some(Raised::Passed), NOW),
            Input::Spread(master, true) => round.handle_spread(master.into(), Raised::Raised),
            Input::Spread(master, false) => round.handle_spread(master.into(), Raised::Passed),
        }
        let raises = round.due_raises();
        raises
            .iter()
            .for_each(|master| round.handle_raise_sent(master));
        // At the first round's deadline, masters that have not replied are raised too.
        let spreads = round.due_spreads(round.deadline());
        spreads
            .iter()
            .for_each(|master| round.handle_spread_sent(master));
        if let Some((chosen, now)) = chosen.zip(chosen_token(round)) {
            assert_eq!(chosen, now, "a round never changes its fencing token");
        }
        if self.used == 0 && chosen_token(round).is_some() {
            self.used = to_set(round.tally().granted());
        }
        Output {
            raises: to_set(raises),
            spreads: to_set(spreads),
        }
    }

    fn status(&self) -> Status {
        let Some(round) = &self.round else {
            return Status::default();
        };
        let is_valid = matches!(round.outcome(), Some(AcquireOutcome::Granted { .. }));
        Status {
            has_begun: true,
            is_over: round.outcome().is_some() && !is_valid,
            is_valid,
            number: chosen_token(round).map_or(0, narrow),
            used: self.used,
            durability: round.durability().unwrap_or(0),
        }
    }
}

fn begin<F: FenceRules>() -> FencedRound<F> {
    let lease = match Lease::new(Duration::from_secs(30), Drift::default(), MAX_TTL) {
        Ok(lease) => lease,
        Err(wrong) => unreachable!("30 s is a valid TTL: {wrong}"),
    };
    let config = QuorumConfig {
        masters: MASTERS,
        timeout: None,
    };
    let all = (0..MASTERS).collect();
    let mut round = FencedRound::begin(&config, &lease, Duration::ZERO, None, 1, all, NOW);
    (0..MASTERS).for_each(|master| round.handle_sent(master));
    round
}

/// The token chosen from the grants. The round exposes it only once valid, or inside a raise.
fn chosen_token<F: FenceRules>(round: &FencedRound<F>) -> Option<Fence> {
    let valid = round.fences().and_then(|numbers| numbers.first().copied());
    let raised = (0..MASTERS).find_map(|master| Some(round.raise_for(master).first()?.1));
    valid.or(raised)
}

/// The exclusive upper bound of counter values in a search.
const COUNTERS: u8 = 16;

/// Narrows a fencing token for storage in a state.
pub(super) fn narrow(fence: Fence) -> u8 {
    match u8::try_from(fence.number()) {
        Ok(number) if number < COUNTERS => number,
        _ => unreachable!("fencing token {fence} exceeds the model's bound"),
    }
}

impl machines::Input for Input {
    const COUNT: usize = 67;

    /// Numbers the inputs consecutively: 3 × 16 grants, then the others, with three codes for each
    /// input that names a master and six for `Spread`.
    fn code(self) -> usize {
        usize::from(match self {
            Self::Granted(master, counter) => COUNTERS * master + counter,
            Self::Denied(master) => 48 + master,
            Self::Raised(master) => 51 + master,
            Self::NotOurs(master) => 54 + master,
            Self::Passed(master) => 57 + master,
            Self::Begins => 60,
            Self::Spread(master, moved) => 61 + 2 * master + u8::from(moved),
        })
    }

    fn permuted(self, permutation: Permutation) -> Self {
        match self {
            Self::Begins => self,
            Self::Spread(master, moved) => Self::Spread(permuted(master, permutation), moved),
            Self::Granted(master, counter) => Self::Granted(permuted(master, permutation), counter),
            Self::Denied(master) => Self::Denied(permuted(master, permutation)),
            Self::Raised(master) => Self::Raised(permuted(master, permutation)),
            Self::NotOurs(master) => Self::NotOurs(permuted(master, permutation)),
            Self::Passed(master) => Self::Passed(permuted(master, permutation)),
        }
    }
}
