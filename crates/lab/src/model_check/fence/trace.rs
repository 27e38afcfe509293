//! Describes fencing transitions for counterexamples. Attempts are named `a`, `b` and `c`.

use super::super::engine::World;
use super::super::symmetry::master;
use super::state::{Raise, State};
use super::{Fences, Step};
use crate::history::name;
use crate::rules::Rules;
use quorumlock::quorum::Fence;

impl<R: Rules, const N: usize> Fences<R, N> {
    pub(super) fn describe_step(&mut self, state: &State<N>, step: Step) -> String {
        let mut after = self.after(state, step).state;
        let number = self.status(&after, Self::subject(step)).number;
        let ending = self.ending(state, &after, step);
        match step {
            Step::Begins(attempt) => format!("{} begins", name(attempt)),
            Step::Sets(attempt, at) => match after.link(attempt, at).granted {
                Some(counter) => format!("{} grants {}: {counter}", master(at), name(attempt)),
                None => format!("{} denies {}{ending}", master(at), name(attempt)),
            },
            Step::SetsLate(attempt, at) => {
                let counter = counter(after.master(at).counter);
                let what = format!(
                    "a late or duplicate SET of {} reaches {}",
                    name(attempt),
                    master(at)
                );
                format!("{what} and is granted: {counter}")
            }
            Step::ReceivesGrant(attempt, at) => {
                format!(
                    "{} learns that {} granted{ending}",
                    name(attempt),
                    master(at)
                )
            }
            Step::Raises(attempt, at) => {
                let is_raised = after.link(attempt, at).raise == Raise::Raised;
                let does = if is_raised { "accepts" } else { "refuses" };
                format!(
                    "{} {does} {number} from {}{ending}",
                    master(at),
                    name(attempt)
                )
            }
            Step::ReceivesRaise(attempt, at) => {
                let is_raised = { *state }.link(attempt, at).raise == Raise::Raised;
                let did = if is_raised { "accepted" } else { "refused" };
                format!("{} learns that {} {did}{ending}", name(attempt), master(at))
            }
            Step::ReceivesSpread(attempt, at) => format!(
                "{} receives the background raise reply of {}",
                name(attempt),
                master(at)
            ),
            Step::Spreads(attempt, at) => {
                let counter = counter(after.master(at).counter);
                let what = format!("{} is raised in the background", master(at));
                format!("{what} for {}: counter is {counter}", name(attempt))
            }
            Step::Ends(at) => {
                let holder = state.masters[usize::from(at)].holder.map_or('-', name);
                format!("the key of {holder} on {} expires", master(at))
            }
            Step::LosesData(at) => format!("{} loses its data", master(at)),
        }
    }

    /// The attempt that a step belongs to, or 0 if it belongs to none.
    pub(super) fn subject(step: Step) -> u8 {
        match step {
            Step::Begins(attempt)
            | Step::Sets(attempt, _)
            | Step::SetsLate(attempt, _)
            | Step::ReceivesGrant(attempt, _)
            | Step::Raises(attempt, _)
            | Step::ReceivesRaise(attempt, _)
            | Step::Spreads(attempt, _)
            | Step::ReceivesSpread(attempt, _) => attempt,
            Step::Ends(_) | Step::LosesData(_) => 0,
        }
    }

    /// A suffix that states what the step decided.
    fn ending(&self, before: &State<N>, after: &State<N>, step: Step) -> String {
        let [was, is] = [before, after].map(|state| self.status(state, Self::subject(step)));
        if is.is_valid && !was.is_valid {
            format!(": {} is valid", is.number)
        } else if is.is_over && !was.is_over {
            ": the attempt fails".to_owned()
        } else if is.number != 0 && was.number == 0 {
            format!(": fencing token {}, pending a quorum", is.number)
        } else {
            String::new()
        }
    }
}

fn counter(fence: Option<Fence>) -> u64 {
    fence.map_or(0, Fence::number)
}
