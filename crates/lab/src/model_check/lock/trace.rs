//! Describes lock transitions for counterexamples. Client `a` makes attempts `a1` and `a2`.

use super::super::engine::World;
use super::super::symmetry::{MASTER_IDS, Set, has, master};
use super::events::StageName;
use super::state::{Key, Master, State};
use super::{Locks, Step};
use crate::history::{TokenId, name};
use crate::rules::Rules;

impl<R: Rules> Locks<R> {
    pub(super) fn describe_step(&mut self, state: &State, step: Step) -> String {
        let after = self.after(state, step).state;
        let key = |at: u8| state.masters[usize::from(at)].key;
        let own = |client: u8| token(client, self.status(state, client).attempt());
        let status_change = |client: u8| self.status_change(state, &after, client);
        match step {
            Step::Begins(client, to) => self.beginning(&after, client, to),
            Step::Sets(client, at) => self.voting(state, &after, client, at),
            Step::ReceivesGrant(client, at) => {
                format!(
                    "{} learns that {} granted{}",
                    name(client),
                    master(at),
                    status_change(client)
                )
            }
            Step::GivesUp(client) => {
                format!("{} times out and rolls back {}", name(client), own(client))
            }
            Step::Ends(client) => self.ending(state, client),
            Step::Extends(client) => format!("{} extends {}", name(client), own(client)),
            Step::ExtendsAt(client, at) => extending::<R>(client, &own(client), key(at), at),
            Step::ReceivesExtension(client, at) => {
                format!(
                    "{} receives the reply of {}{}",
                    name(client),
                    master(at),
                    status_change(client)
                )
            }
            Step::Recreates(client, at) => {
                format!("{} recreates the key of {}", master(at), own(client))
            }
            Step::LossNotified(client) => {
                format!(
                    "{} is notified that {} is about to expire",
                    name(client),
                    own(client)
                )
            }
            Step::Releases(client) => {
                let has = |master: &&Master| master.key.is_of(client);
                let left = state.masters.iter().filter(has).count();
                let (who, own) = (name(client), own(client));
                format!("{who} releases {own}, which {left} of 3 masters still have")
            }
            Step::SetsLate(client, attempt, at) => {
                let set = token(client, attempt);
                format!(
                    "a late or duplicate SET of {set} reaches {} and is granted",
                    master(at)
                )
            }
            Step::DeletesLate(client, attempt, at) => {
                let is_gone = after.masters[usize::from(at)].key == Key::NONE;
                late_delete(&token(client, attempt), at, key(at), is_gone)
            }
            Step::Expires(at) => {
                format!("the key of {} on {} expires", holder(key(at)), master(at))
            }
            Step::Restarts(at) => format!("{} restarts and loses its data", master(at)),
            Step::Returns(at) => format!("{} leaves quarantine", master(at)),
        }
    }

    fn beginning(&self, after: &State, client: u8, to: Set) -> String {
        let attempt = token(client, self.status(after, client).attempt());
        let to = MASTER_IDS.into_iter().filter(|index| has(to, *index));
        let to = to.map(master).collect::<Vec<_>>().join(", ");
        format!("{} begins attempt {attempt}: SET to {to}", name(client))
    }

    /// Describes a grant or denial. A reply that decides nothing is delivered in the same step.
    fn voting(&self, before: &State, after: &State, client: u8, at: u8) -> String {
        let attempt = token(client, self.status(before, client).attempt());
        let key = before.masters[usize::from(at)].key;
        let index = usize::from(client);
        if key != Key::NONE {
            let (server, status_change) = (master(at), self.status_change(before, after, client));
            format!(
                "{server} denies {attempt}: it has the key of {}{status_change}",
                holder(key)
            )
        } else if before.clients[index] != after.clients[index] {
            format!("{} grants {attempt} (reply delivered)", master(at))
        } else {
            format!("{} grants {attempt}", master(at))
        }
    }

    fn ending(&self, state: &State, client: u8) -> String {
        let status = self.status(state, client);
        let which = if status.ended == 0 { "" } else { "extended " };
        let attempt = token(client, status.attempt());
        format!(
            "the {which}validity of {attempt} ends, unnoticed by {}",
            name(client)
        )
    }

    /// A suffix that states how the step changed the client.
    fn status_change(&self, before: &State, after: &State, client: u8) -> String {
        let [was, is] = [before, after].map(|state| self.status(state, client));
        let change = match (was.stage, is.stage) {
            (StageName::Trying, StageName::Holding) => ": it holds the lock",
            (StageName::Trying, StageName::Idle) if was.ended > 0 => ": too late",
            (StageName::Trying, StageName::Idle) => ": it is refused",
            _ if was.believes && !is.believes => ": it has lost the lock",
            _ if is.believes && !was.believes => ": it considers the lock held again",
            _ => "",
        };
        if is.believes && self.status(after, 1 - client).believes {
            format!("{change}, and so does {}", name(1 - client))
        } else {
            change.to_owned()
        }
    }
}

/// Describes how a master handles an extension.
fn extending<R: Rules>(client: u8, attempt: &str, key: Key, at: u8) -> String {
    let (at, whose) = (master(at), holder(key));
    if key == Key::NONE {
        format!("{at} has no key of {attempt} to extend")
    } else if key.is_of(client) {
        format!("{at} extends the key of {attempt}")
    } else if R::EXTENSION_COMPARES {
        format!("{at} does not extend {attempt}: it has the key of {whose}")
    } else {
        format!("{at} is asked to extend {attempt}, and extends the key of {whose}")
    }
}

fn late_delete(attempt: &str, at: u8, key: Key, is_gone: bool) -> String {
    let (does, whose) = (if is_gone { "deletes" } else { "spares" }, holder(key));
    let at = master(at);
    format!("a late or duplicate delete of {attempt} reaches {at} and {does} the key of {whose}")
}

fn token(client: u8, attempt: u8) -> String {
    let attempt = u16::from(attempt) + 1;
    TokenId { client, attempt }.to_string()
}

fn holder(key: Key) -> String {
    let whose = key.holder();
    whose.map_or_else(
        || "nobody".to_owned(),
        |(client, attempt)| token(client, attempt),
    )
}
