//! Model checks of reclaim on a sole master: a holder puts its key back during a quarantine.
//!
//! The model runs the shipped `Admission`, `MarkerEditor`, `Remembered` and `Reclaim`. Each round trip of
//! a pass is a step, and nobody has a deadline. A lock lasts two ticks and a roll call one. Time begins
//! with the first loss, when the lock has its whole lifetime, and ends with that lifetime.
//!
//! # The comparison
//! A loss can give two holders without reclaim too. So each step is also taken in a *baseline*, the same
//! world without `RECLAIMS`, and only a difference counts as [`Harm`]. A holder that has its key back is
//! as exposed to the next loss as any other, so the baseline then starts again from its state.
//!
//! A history ends where it enters a known [`Gap`], except in the test of that gap.
//!
//! # Not covered
//! - Subscriptions, and so keys that are put back in a roll call. The holder objects, and no roll call
//!   waits for it.
//! - Requests that fail or are delayed in flight. A marker is read and swapped in one step, and a check
//!   is one step too.
//! - A holder that stays with the old primary, several locks, fencing, eviction, and users without `INFO`.

mod client;
mod holder;
mod server;
mod tests;
mod world;

use crate::model_check::admission::without;
use crate::model_check::engine::{self, Successor, World};
use foldhash::fast::FixedState;
use holder::Pass;
use indexmap::{IndexMap, IndexSet};
use quorumlock::quorum::Rules;
use server::{Loss, Owner};
use std::marker::PhantomData;
use world::{Gap, Incident, State, Step};

/// The lifetime of a lock, in ticks.
const LIFETIME: u8 = 2;
/// The first tick. A server that started at zero is then older than the error of its uptime.
const START: u8 = 4;

without! {
    Baseline: RECLAIMS;
}

#[derive(Clone, Copy, Debug)]
struct Bounds<'a> {
    /// The choices for the first loss, and for the second if there is one.
    losses: &'a [&'a [Loss]],
    /// Whether a loss strikes only while the holder has its key.
    are_losses_apart: bool,
    may_admit_by_hand: bool,
    /// A history ends where it enters any other gap.
    gap: Option<Gap>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Harm {
    SecondHolder,
    /// The holder can extend its lock after this, which it cannot in the baseline.
    Hidden(Incident),
    /// The server has the holder's key beyond its validity.
    LateKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Finding {
    Harm(Harm, Option<Gap>),
    /// After all losses, the holder has extended a lock that it has lost in the baseline.
    Kept,
    /// The validity has ended just before a pass would write the key.
    ExpiredInPass,
}

/// The numbers of a state under the rules that are checked, and of its baseline.
type Pair = [usize; 2];

struct Model<'a, R> {
    bounds: Bounds<'a>,
    states: IndexSet<State, FixedState>,
    /// The steps taken so far from each state, on either side of a pair. Many pairs share a state.
    successors: [IndexMap<(usize, Step), Option<usize>, FixedState>; 2],
    first: Pair,
    rules: PhantomData<R>,
}

impl<R: Rules> Model<'_, R> {
    fn take<S: Rules>(&mut self, side: usize, from: usize, step: Step) -> Option<usize> {
        let entry = self.successors[side].entry((from, step));
        *entry.or_insert_with(|| {
            let mut state = self.states[from].clone();
            state.take::<S>(step)?;
            Some(self.states.insert_full(state).0)
        })
    }

    fn finding(&self, pair: Pair) -> Option<Finding> {
        let [state, baseline] = pair.map(|number| &self.states[number]);
        let (server, holder) = (&state.server, &state.holder);

        // Its denial may wait for a pass, so a holder that the baseline has told still counts there.
        let has_overlap =
            baseline.rival_until.is_some() && server.now < baseline.holder.valid_until;
        let is_late = |(owner, until)| owner == Owner::Holder && until > holder.valid_until;
        let has_gained = state.keeps_lock() && holder.pass.is_none() && !baseline.keeps_lock();

        let harm = if state.is_held() && state.rival_until.is_some() && !has_overlap {
            Some(Harm::SecondHolder)
        } else if server.key.is_some_and(is_late) {
            Some(Harm::LateKey)
        } else {
            state.incident.filter(|_| has_gained).map(Harm::Hidden)
        };

        let has_all_losses = usize::from(server.losses) == self.bounds.losses.len();
        let is_kept = has_gained && has_all_losses && baseline.holder.is_lost;
        let has_expired = !state.is_held() && matches!(holder.pass, Some(Pass::Write(_)));
        match harm {
            Some(harm) => Some(Finding::Harm(harm, state.gap)),
            None if has_expired => Some(Finding::ExpiredInPass),
            None => is_kept.then_some(Finding::Kept),
        }
    }
}

impl<R: Rules> World for Model<'_, R> {
    type State = Pair;
    type Key = Pair;
    type Step = Step;
    type Property = Finding;

    fn first(&self) -> Pair {
        self.first
    }

    fn steps(&self, pair: &Pair, found: &mut Vec<Step>) {
        let state = &self.states[pair[0]];
        let (server, pass) = (&state.server, state.holder.pass);
        if !state.is_held() {
            // All that is left is a pass that might write too late.
            return found.extend(pass.map(|_| Step::Reclaim));
        }

        let is_excluded = state.gap.is_some() && state.gap != self.bounds.gap;
        let is_doomed = state.holder.is_forfeit && !state.keeps_lock() && pass.is_none();
        if is_excluded || is_doomed || matches!(self.finding(*pair), Some(Finding::Harm(..))) {
            return;
        }

        // A pass and the checks share a task.
        found.extend([Step::Admit, Step::Reclaim]);
        found.extend(match pass {
            None => Some(Step::Check),
            Some(Pass::FindRecord(..)) => Some(Step::MissRecord),
            Some(Pass::ReadAfter(_)) => Some(Step::Retry),
            Some(_) => None,
        });

        // Any other extension changes nothing, or ends the hold.
        let gains = state.keeps_lock() && state.holder.valid_until < server.now + LIFETIME;
        found.extend(gains.then_some(Step::Extend));
        found.extend([Step::Newcomer, Step::Bystander]);
        found.extend((self.bounds.may_admit_by_hand).then_some(Step::AdmitByHand));
        found.extend(state.rival_until.map(|_| Step::Unlock));

        if state.incident.is_none() {
            found.extend([Step::ForceRelease, Step::Lock(None)]);
            found.extend((0..state.former.len()).map(|index| Step::Lock(Some(index))));
            found.extend(
                (self.bounds.gap == Some(Gap::UncheckedRival)).then_some(Step::LockUnchecked),
            );
        }

        if let Some(losses) = self.bounds.losses.get(usize::from(server.losses))
            && (!self.bounds.are_losses_apart || state.keeps_lock() && pass.is_none())
        {
            found.extend(losses.iter().copied().map(Step::Strike));
        }
        let may_tick = server.losses > 0 && server.now < START + LIFETIME;
        found.extend(may_tick.then_some(Step::Tick));
    }

    fn after(&mut self, pair: &Pair, step: Step) -> Successor<Pair, Finding> {
        let [number, mut baseline] = *pair;
        let state = &self.states[number];
        let is_undisturbed = state.incident.is_none() && state.former.is_empty();
        if matches!(step, Step::Strike(_)) && state.keeps_lock() && is_undisturbed {
            let mut copy = state.clone();
            copy.holder.pass = None;
            baseline = self.states.insert_full(copy).0;
        }

        // Without its key, the holder of the baseline may have an objection of its own to make.
        let next = self.take::<R>(0, number, step);
        if next.is_some() || matches!(step, Step::Admit | Step::Check) {
            baseline = self.take::<Baseline>(1, baseline, step).unwrap_or(baseline);
        }
        Successor::from(&[next.unwrap_or(number), baseline])
    }

    fn visit(&mut self, pair: &mut Pair) -> Option<Finding> {
        self.finding(*pair)
    }

    fn key(&mut self, pair: &Pair) -> Pair {
        *pair
    }

    fn describe(&mut self, pair: &Pair, step: Step) -> String {
        let action = self.states[pair[0]].clone().take::<R>(step);
        let action = action.unwrap_or("acts in the baseline");
        match step {
            Step::Strike(loss) => format!("{loss:?}"),
            Step::Newcomer => format!("a newcomer {action}"),
            Step::Bystander => format!("a bystander {action}"),
            _ => action.to_owned(),
        }
    }
}

/// A shortest history for each finding. Stops once it has all in `until`, unless that is empty.
fn search<R: Rules>(bounds: Bounds<'_>, until: &[Finding]) -> Vec<(Finding, String)> {
    let mut states = IndexSet::default();
    let first = [State::deployed::<R>(), State::deployed::<Baseline>()];
    let mut model = Model::<R> {
        bounds,
        first: first.map(|state| states.insert_full(state).0),
        states,
        successors: Default::default(),
        rules: PhantomData,
    };

    let found = engine::search(&mut model, until, &mut |_| {});
    println!("{} states: {bounds:?}", found.states);
    let histories = found.broken.into_iter();
    Vec::from_iter(histories.map(|(finding, steps)| (finding, steps.join(", "))))
}
