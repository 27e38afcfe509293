//! How masters execute requests, and how clients process the replies.
//!
//! The documentation of [`model_check`](super::super) explains why the state-space reductions used
//! here preserve every property.
//!
//! A key's `protected_until` names the validity that must end before it may expire: 1 for that of
//! the acquisition, 2 for that of the extension.

use super::super::engine::Successor;
use super::super::report::{CoverageEvent, Property};
use super::super::symmetry::{MASTER_IDS, has};
use super::Locks;
use super::events::{Change, Input, Output, StageName};
use super::state::{Extension, Key, Set, State};
use crate::claims::Claim;
use crate::rules::Rules;

impl Extension {
    /// The reply as a client input, if there is one.
    pub(super) fn answer(self, master: u8) -> Option<Input> {
        match self {
            Self::None | Self::Sent => None,
            Self::Extended => Some(Input::Extended(master)),
            Self::Missing => Some(Input::Missing(master)),
            Self::Foreign => Some(Input::Foreign(master)),
        }
    }
}

impl<R: Rules> Locks<R> {
    /// Feeds an input to a client and sends the resulting requests.
    pub(super) fn feed(&mut self, after: &mut Successor<State>, client: u8, input: Input) {
        let id = &mut after.state.clients[usize::from(client)];
        let output;
        (*id, output) = self.machines.feed(*id, input);
        self.send(&mut after.state, client, &output);
        self.delete(after, client, &output);
        self.normalize(&mut after.state, client);
        self.judge(after, client, &output);
    }

    /// Puts a client's new requests in flight, and drops the messages that can no longer matter.
    fn send(&self, state: &mut State, client: u8, output: &Output) {
        let status = *self.status(state, client);
        let can_be_late = state.left.late > 0;
        for master in MASTER_IDS {
            let link = state.link(client, master);
            if has(output.sets, master) {
                link.set = Set::Sent;
                link.sent |= u8::from(can_be_late) << status.attempt();
            }
            if has(output.extends, master) {
                link.extension = Extension::Sent;
            }
            link.recreate |= has(output.to_recreate, master);
            if link.set == Set::Granted && status.stage != StageName::Trying {
                link.set = Set::None;
            }
            if !status.is_busy() {
                link.extension = Extension::None;
            }
            if !status.is_viable {
                link.recreate = false;
                if link.set == Set::Sent {
                    link.set = Set::None;
                }
                if link.extension == Extension::Sent {
                    link.extension = Extension::None;
                }
            }
        }
    }

    /// Executes a rollback or release, and delivers the replies at once.
    fn delete(&mut self, after: &mut Successor<State>, client: u8, output: &Output) {
        for master in MASTER_IDS
            .into_iter()
            .filter(|master| has(output.deletes, *master))
        {
            let attempt = self.status(&after.state, client).attempt();
            let key = &mut after.state.master(master).key;
            let input = if Self::is_own(*key, client, attempt) {
                *key = Key::NONE;
                Input::Deleted(master)
            } else {
                Input::NotThere(master)
            };
            self.feed(after, client, input);
        }
    }

    /// Notes the coverage events of a client's step, and any violation.
    fn judge(&self, after: &mut Successor<State>, client: u8, output: &Output) {
        let other = self.status(&after.state, 1 - client);
        let (happened, status_change) = (&mut after.happened, output.status_change);
        happened.note_if(status_change == Change::TooSlow, CoverageEvent::TooSlow);
        happened.note_if(status_change == Change::Extended, CoverageEvent::Extended);
        happened.note_if(
            status_change == Change::ExtendedLate,
            CoverageEvent::ExtendedLate,
        );
        let has_outlived = status_change == Change::Holds && other.stage == StageName::Holding;
        happened.note_if(has_outlived, CoverageEvent::Outlived);
        let is_own = matches!(status_change, Change::Extended | Change::WasOurs);
        happened.note_if(is_own && other.is_busy(), CoverageEvent::Defended);

        let no_restarts = after.state.left.restarts == self.bounds.restarts;
        if other.believes && self.status(&after.state, client).believes {
            after.broken = Some(Property::Of(Claim::OneHolder));
        } else if status_change == Change::Revived {
            after.broken = Some(Property::LostIsFinal);
        } else if status_change == Change::NotOurs && no_restarts {
            after.broken = Some(Property::Of(Claim::Kept));
        }
    }

    /// Clears constraints on key expiry and quarantine that no longer apply.
    fn normalize(&self, state: &mut State, client: u8) {
        let status = *self.status(state, client);
        for master in &mut state.masters {
            if let Some((holder, attempt)) = master.key.holder()
                && holder == client
            {
                let is_current = status.is_busy() && attempt == status.attempt();
                if !is_current || master.key.protected_until <= status.ended {
                    master.key.protected_until = 0;
                }
            }
        }
        let quarantine_until = &mut state.quarantine_until[usize::from(client)];
        if !status.is_busy() || *quarantine_until <= status.ended {
            *quarantine_until = 0;
        }
    }

    /// Executes a pending `SET NX`. A denial reaches the client at once.
    pub(super) fn set(&mut self, after: &mut Successor<State>, client: u8, master: u8) {
        let status = *self.status(&after.state, client);
        let at = after.state.master(master);
        at.links[usize::from(client)].set = Set::None;
        if at.key != Key::NONE {
            let is_others = !at.key.is_of(client);
            after.happened.note_if(is_others, CoverageEvent::Denied);
            self.feed(after, client, Input::Denied(master));
            return;
        }
        at.key = Key::of(client, status.attempt(), 1);
        if status.stage == StageName::Trying {
            at.links[usize::from(client)].set = Set::Granted;
        }
        self.normalize(&mut after.state, client);
        self.deliver_inert_replies(&mut after.state, client);
    }

    /// Executes a pending extension. Extending a foreign key is a violation.
    pub(super) fn extend(&mut self, after: &mut Successor<State>, client: u8, master: u8) {
        let attempt = self.status(&after.state, client).attempt();
        let at = after.state.master(master);
        let is_others = at.key != Key::NONE && !at.key.is_of(client);
        at.links[usize::from(client)].extension = if at.key == Key::NONE {
            Extension::Missing
        } else if Self::is_own(at.key, client, attempt) {
            at.key.protected_until = 2;
            Extension::Extended
        } else if R::EXTENSION_COMPARES {
            Extension::Foreign
        } else {
            Extension::Extended
        };
        after.happened.note_if(is_others, CoverageEvent::MetAnother);
        if is_others && !R::EXTENSION_COMPARES {
            after.broken = Some(Property::Of(Claim::OwnKeysOnly));
        }
        self.normalize(&mut after.state, client);
        self.deliver_inert_replies(&mut after.state, client);
    }

    /// Executes a pending SET that recreates the key if it is missing.
    pub(super) fn recreate(&mut self, after: &mut Successor<State>, client: u8, master: u8) {
        let attempt = self.status(&after.state, client).attempt();
        let at = after.state.master(master);
        at.links[usize::from(client)].recreate = false;
        if at.key == Key::NONE {
            at.key = Key::of(client, attempt, 2);
            after.happened.note(CoverageEvent::Healed);
            self.normalize(&mut after.state, client);
        }
    }

    /// Executes a delayed SET, whose reply no client receives.
    pub(super) fn set_late(
        &mut self,
        after: &mut Successor<State>,
        client: u8,
        attempt: u8,
        master: u8,
    ) {
        after.happened.note(CoverageEvent::Late);
        self.use_up_late(&mut after.state);
        after.state.master(master).key = Key::of(client, attempt, 1);
        self.normalize(&mut after.state, client);
    }

    /// Executes a delayed delete. Deleting a foreign key is a violation.
    pub(super) fn delete_late(
        &mut self,
        after: &mut Successor<State>,
        client: u8,
        attempt: u8,
        master: u8,
    ) {
        self.use_up_late(&mut after.state);
        let key = &mut after.state.master(master).key;
        let is_others = !key.is_of(client);
        after.happened.note_if(is_others, CoverageEvent::MetAnother);
        if is_others && !R::RELEASE_COMPARES {
            after.broken = Some(Property::Of(Claim::OwnKeysOnly));
        }
        if Self::is_own(*key, client, attempt) || !R::RELEASE_COMPARES {
            *key = Key::NONE;
        }
    }

    /// Restarts a master with no data.
    pub(super) fn restart(&self, after: &mut Successor<State>, master: u8) {
        after.happened.note(CoverageEvent::Restarted);
        let state = &mut after.state;
        state.left.restarts -= 1;
        let at = state.master(master);
        at.key = Key::NONE;
        at.is_quarantined = R::QUARANTINE;
        for link in &mut at.links {
            link.sent = 0;
            link.recreate = false;
            if link.set == Set::Sent {
                link.set = Set::None;
            }
            if link.extension == Extension::Sent {
                link.extension = Extension::None;
            }
        }
        if state.masters.iter().all(|master| master.is_quarantined) {
            // This is indistinguishable from a new deployment, so all masters vote at once.
            state
                .masters
                .iter_mut()
                .for_each(|master| master.is_quarantined = false);
        }
        for client in [0, 1] {
            let any_quarantined = state.masters.iter().any(|master| master.is_quarantined);
            let begun = self.status(state, client).begun;
            state.quarantine_until[usize::from(client)] = if any_quarantined { begun } else { 0 };
            self.normalize(state, client);
        }
    }

    /// Delivers at once every reply that has no effect visible to others.
    fn deliver_inert_replies(&mut self, state: &mut State, client: u8) {
        for master in MASTER_IDS {
            let link = *state.link(client, master);
            let granted = (link.set == Set::Granted).then_some(Input::Granted(master));
            let Some(answer) = granted.or(link.extension.answer(master)) else {
                continue;
            };
            let id = state.clients[usize::from(client)];
            let (next, output) = self.machines.feed(id, answer);
            if output == Output::default() {
                state.clients[usize::from(client)] = next;
                let link = state.link(client, master);
                match answer {
                    Input::Granted(_) => link.set = Set::None,
                    _ => link.extension = Extension::None,
                }
            }
        }
    }

    /// Spends one of the delayed requests that the search allows.
    fn use_up_late(&self, state: &mut State) {
        state.left.late -= 1;
        if state.left.late == 0 {
            let links = state
                .masters
                .iter_mut()
                .flat_map(|master| &mut master.links);
            links.for_each(|link| link.sent = 0);
        }
    }

    /// Whether the key's owner token matches that of the attempt.
    fn is_own(key: Key, client: u8, attempt: u8) -> bool {
        let is_of = |(holder, of)| holder == client && (of == attempt || !R::FRESH_TOKEN);
        key.holder().is_some_and(is_of)
    }
}
