//! The steps of fenced attempts as sentences: attempts are `a`, `b` and `c`.

use super::super::engine::World;
use super::super::names::master;
use super::state::{Raise, State};
use super::{Fences, Step};
use crate::history::name;
use crate::rules::Rules;
use quorumlock::quorum::Fence;

impl<R: Rules, const N: usize> Fences<R, N> {
    pub(super) fn tell_step(&mut self, state: &State<N>, step: Step) -> String {
        let mut after = self.after(state, step).state;
        let number = self.facts(&after, Self::subject(step)).number;
        let ending = self.ending(state, &after, step);
        match step {
            Step::Begins(attempt) => format!("{} begins", name(attempt)),
            Step::Sets(attempt, at) => match after.line(attempt, at).granted {
                Some(counter) => format!("{} grants {}: {counter}", master(at), name(attempt)),
                None => format!("{} denies {}{ending}", master(at), name(attempt)),
            },
            Step::SetsLate(attempt, at) => {
                let counter = counter(after.master(at).counter);
                let what = format!("the SET of {} reaches {}", name(attempt), master(at));
                format!("{what} late, or once more, and is granted: {counter}")
            }
            Step::Hears(attempt, at) => {
                format!(
                    "{} hears that {} granted{ending}",
                    name(attempt),
                    master(at)
                )
            }
            Step::Raises(attempt, at) => {
                let is_raised = after.line(attempt, at).raise == Raise::Raised;
                let does = if is_raised { "accepts" } else { "refuses" };
                format!(
                    "{} {does} {number} from {}{ending}",
                    master(at),
                    name(attempt)
                )
            }
            Step::HearsRaise(attempt, at) => {
                let is_raised = { *state }.line(attempt, at).raise == Raise::Raised;
                let did = if is_raised { "accepted" } else { "refused" };
                format!("{} hears that {} {did}{ending}", name(attempt), master(at))
            }
            Step::HearsSpread(attempt, at) => format!(
                "{} hears of the background raise on {}",
                name(attempt),
                master(at)
            ),
            Step::Spreads(attempt, at) => {
                let counter = counter(after.master(at).counter);
                let what = format!("{} is raised in the background", master(at));
                format!("{what} for {}, and stands at {counter}", name(attempt))
            }
            Step::Ends(at) => {
                let holder = state.masters[usize::from(at)].holder.map_or('-', name);
                format!("the key of {holder} on {} ends", master(at))
            }
            Step::Forgets(at) => format!("{} loses its data", master(at)),
        }
    }

    /// Which attempt a step is about; the first where it is about none.
    pub(super) fn subject(step: Step) -> u8 {
        match step {
            Step::Begins(attempt)
            | Step::Sets(attempt, _)
            | Step::SetsLate(attempt, _)
            | Step::Hears(attempt, _)
            | Step::Raises(attempt, _)
            | Step::HearsRaise(attempt, _)
            | Step::Spreads(attempt, _)
            | Step::HearsSpread(attempt, _) => attempt,
            Step::Ends(_) | Step::Forgets(_) => 0,
        }
    }

    /// What a step has decided, as the end of a sentence.
    fn ending(&self, before: &State<N>, after: &State<N>, step: Step) -> String {
        let [was, is] = [before, after].map(|state| self.facts(state, Self::subject(step)));
        if is.is_valid && !was.is_valid {
            format!(": {} is valid", is.number)
        } else if is.is_over && !was.is_over {
            ": it gets no lock".to_owned()
        } else if is.number != 0 && was.number == 0 {
            format!(": its number is {}, once a quorum holds it", is.number)
        } else {
            String::new()
        }
    }
}

fn counter(fence: Option<Fence>) -> u64 {
    fence.map_or(0, Fence::number)
}
