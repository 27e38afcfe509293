//! The state of the whole model, and which steps it allows. `c` is a client's index.

use super::client::{Client, Connection, Lock, Overlap, Role};
use super::server::Server;
use super::{Bounds, HOLDER, MAX_CLIENTS};
use quorumlock::quorum::{Presence, Rules};
use std::rc::Rc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    Flush,
    /// The connection of the client with this number breaks, and its subscriptions end.
    Reset(usize),
    /// The keys and the ledger go, but the marker stays.
    Eviction,
    ScriptFlush,
    RestartEmpty,
}

impl Fault {
    pub(super) fn deletes_keys(self) -> bool {
        matches!(self, Self::Flush | Self::Eviction | Self::RestartEmpty)
    }
}

/// A client's step: at most one round trip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Connect,
    Ask,
    Proceed,
    Release,
    Detach,
    Leave,
    Admit,
    Check,
    CheckLedger,
}

impl Action {
    pub(super) const ALL: [Self; 9] = [
        Self::Connect,
        Self::Ask,
        Self::Proceed,
        Self::Release,
        Self::Detach,
        Self::Leave,
        Self::Admit,
        Self::Check,
        Self::CheckLedger,
    ];
}

#[derive(Clone, Debug)]
pub(super) struct State<R: Rules> {
    pub(super) server: Server,
    /// A step changes one client, so states share the others.
    pub(super) clients: Vec<Rc<Client<R>>>,
    /// The faults of the bounds that have struck, one bit each.
    pub(super) struck: u8,
    /// How many more grants the holder may get.
    pub(super) grants_left: u8,
}

impl<R: Rules> State<R> {
    /// The server votes, the clients that are started know it, and the first locks are held.
    pub(super) fn deployed(bounds: &Bounds<'_>) -> Self {
        let mut server = Server::default();
        (server.lifetime, server.evicts) = (bounds.lifetime, bounds.evicts);
        server.process.has_replica = bounds.has_replica;

        let profiles = bounds.clients.iter().enumerate();
        let clients = profiles.map(|(c, it)| Client::new(c, *it, bounds.lifetime).into());
        let mut state = Self {
            server,
            clients: clients.collect(),
            struck: 0,
            grants_left: bounds.grants + u8::from(bounds.is_held),
        };

        for c in (0..bounds.clients.len()).filter(|c| bounds.clients[*c].is_started) {
            state.act(c, Action::Connect);
        }
        assert!(state.settle());
        state.tick();
        assert!(state.settle() && state.clients[0].votes(&state.server));

        for (c, profile) in bounds.clients.iter().enumerate() {
            if profile.role.has_second_lock() || c == HOLDER && bounds.is_held {
                state.act(c, Action::Ask);
                assert!(state.settle() && state.clients[c].hold().is_some());
            }
        }
        state.server.has_distinct_claims = bounds.has_distinct_claims;
        state
    }

    /// Whether the fault with this index has yet to strike.
    pub(super) fn is_left(&self, index: usize) -> bool {
        self.struck & 1 << index == 0
    }

    pub(super) fn is_enabled(&self, c: usize, action: Action) -> bool {
        let (client, server) = (&self.clients[c], &self.server);
        let is_open = client.connection == Connection::Open;
        let role = client.profile.role;

        match action {
            // The reply to a grant is read before the end of its socket.
            Action::Connect => !is_open && !client.is_undecided(),
            Action::Ask => {
                let wants_lock = match role {
                    Role::Holder => self.grants_left > 0,
                    Role::Rival => self.struck != 0,
                    Role::Leader | Role::Bystander => false,
                };
                wants_lock && client.lock == Lock::None && client.votes(server)
            }
            Action::Proceed => match client.lock {
                Lock::Granted(_) | Lock::Detaching(_) => true,
                Lock::Uncounted => is_open,
                Lock::None | Lock::Held(_) | Lock::Detached(_) => false,
            },
            Action::Release => is_open && role != Role::Leader && client.hold().is_some(),
            Action::Detach => role == Role::Holder && client.hold().is_some_and(|it| !it.is_lost),
            Action::Leave => client.presence.is_present() && !client.may_hold(),
            Action::Admit => is_open && client.may_admit(server),
            Action::Check => is_open && client.may_check(),
            Action::CheckLedger => is_open && client.must_check_ledger(server),
        }
    }

    /// Whether a running client takes this step, which is enabled, before the next tick.
    pub(super) fn is_due(&self, c: usize, action: Action) -> bool {
        let client = &self.clients[c];
        match action {
            Action::Ask | Action::Release | Action::Detach => false,
            Action::Connect => client.connection == Connection::Broken,
            Action::Admit => client.must_admit(&self.server),
            Action::Check => client.must_check(&self.server),
            Action::Proceed | Action::Leave | Action::CheckLedger => true,
        }
    }

    /// Takes a client's step, and returns its name.
    pub(super) fn act(&mut self, c: usize, action: Action) -> &'static str {
        let mut roll = [Presence::default(); MAX_CLIENTS];
        for (presence, client) in roll.iter_mut().zip(&self.clients) {
            *presence = client.presence;
        }

        let (client, server) = (Rc::make_mut(&mut self.clients[c]), &mut self.server);
        match action {
            Action::Proceed => client.proceed(server),
            Action::Admit => client.admit(server, &roll),
            Action::Check => client.check(server),
            Action::CheckLedger => client.check_ledger(server),
            Action::Connect => {
                client.connect(server);
                "connects"
            }
            Action::Ask => {
                client.ask(server);
                if client.is_undecided() {
                    self.handle_grant(c);
                }
                "asks"
            }
            Action::Release => {
                client.release(server);
                "releases"
            }
            Action::Detach => {
                client.detach();
                "detaches"
            }
            Action::Leave => {
                client.leave();
                "leaves"
            }
        }
    }

    fn handle_grant(&mut self, c: usize) {
        self.grants_left -= u8::from(c == HOLDER);

        let token = self.clients[c].token;
        for other in &mut self.clients {
            if other.token != token && other.token.resource == token.resource && other.may_hold() {
                Rc::make_mut(other).overlap = Overlap::Happened;
            }
        }
    }

    pub(super) fn strike(&mut self, fault: Fault) {
        match fault {
            Fault::Flush => self.server.flush(),
            Fault::Reset(number) => Rc::make_mut(&mut self.clients[number - 1]).disconnect(),
            Fault::Eviction => self.server.evict(),
            Fault::ScriptFlush => self.server.flush_scripts(),
            Fault::RestartEmpty => {
                self.server.restart_empty();
                (self.clients.iter_mut()).for_each(|client| Rc::make_mut(client).disconnect());
            }
        }
    }

    pub(super) fn tick(&mut self) {
        self.server.tick();
        for client in self.clients.iter_mut().filter(|it| it.lock != Lock::None) {
            Rc::make_mut(client).tick(&mut self.server);
        }
    }

    /// Lets all clients take the steps that are due, in turn. Returns whether those come to an end.
    fn settle(&mut self) -> bool {
        for _ in 0..100 {
            let mut is_settled = true;
            for c in 0..self.clients.len() {
                for action in Action::ALL {
                    // A check that objects cancels admission's order, so that must finish between two.
                    let turns = if action == Action::Admit { 10 } else { 1 };
                    for _ in 0..turns {
                        if !(self.is_enabled(c, action) && self.is_due(c, action)) {
                            break;
                        }
                        self.act(c, action);
                        is_settled = false;
                    }
                }
            }
            if is_settled {
                return true;
            }
        }
        false
    }

    /// Whether the client `c` gets its lock within `ticks`, if all run and no more faults strike.
    pub(super) fn grants_within(mut self, c: usize, ticks: u8) -> bool {
        for client in &mut self.clients {
            Rc::make_mut(client).profile.may_freeze = false;
        }
        if self.clients[c].connection == Connection::Unopened {
            self.act(c, Action::Connect);
        }

        for _ in 0..=ticks {
            // The first attempt may only reveal the loss.
            for _ in 0..2 {
                if !self.settle() {
                    return false;
                }
                if self.is_enabled(c, Action::Ask) {
                    self.act(c, Action::Ask);
                }
                if self.clients[c].may_hold() {
                    return true;
                }
            }
            self.tick();
        }
        false
    }
}
