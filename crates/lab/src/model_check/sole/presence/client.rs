//! A client's connection and its one lock, after `engine/client`.

use super::super::time::editor;
use super::admission::{JudgedLedger, Machine, Operation, Snapshot};
use super::check::{Check, LedgerCheck};
use super::server::{Server, Token};
use quorumlock::quorum::{Admission, Presence, Remembered, Rules, ServerTime};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Version {
    Current,
    /// The current one, on a socket that can neither subscribe nor count. It leaves a trace.
    Unsubscribed,
    /// 0.2.0. The shipped rules decide as it does when they are given no evidence of holders.
    Previous,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Role {
    /// Takes and releases the first lock, and may detach it.
    Holder,
    /// Takes and releases the first lock, from the first fault on.
    Rival,
    /// Has the second lock from the start, and extends it at each tick.
    Leader,
    /// Has the second lock from the start, and may release it.
    Bystander,
}

impl Role {
    pub(super) fn has_second_lock(self) -> bool {
        matches!(self, Self::Leader | Self::Bystander)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Profile {
    pub(super) role: Role,
    pub(super) version: Version,
    /// Any number of ticks may pass before each of its steps.
    pub(super) may_freeze: bool,
    /// Whether it knows the server from the start. Otherwise it may connect at any time.
    pub(super) is_started: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Connection {
    Unopened,
    Open,
    Broken,
}

/// A lock, with the tick at which its validity ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Lock {
    None,
    /// The check after the grant has failed, and the key is yet to be deleted.
    Uncounted,
    /// The attempt is undecided.
    Granted(u8),
    Held(Hold),
    /// The caller has ended the hold, and the engine has not heard of that yet.
    Detaching(u8),
    Detached(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Hold {
    pub(super) until: u8,
    /// Its caller was told of a loss, but may still be at work.
    pub(super) is_lost: bool,
    pub(super) put_back_in: Option<ServerTime>,
    /// It is among the locks that the running check puts back.
    pub(super) is_being_put_back: bool,
}

/// Whether another client was granted this one's lock. No client can see this.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Overlap {
    None,
    Happened,
    /// The key was put back afterwards, so that the holder is never told.
    Hidden,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Client<R: Rules> {
    pub(super) profile: Profile,
    pub(super) token: Token,
    pub(super) connection: Connection,
    pub(super) presence: Presence,
    pub(super) lock: Lock,
    pub(super) overlap: Overlap,

    pub(super) machine: Machine<R>,
    pub(super) operation: Option<Operation>,
    pub(super) latest: Option<Snapshot>,
    pub(super) ledger: Option<JudgedLedger>,
    pub(super) remembered: Remembered,
    /// The process of the remembered membership.
    pub(super) known_process: Option<u8>,

    pub(super) check: Option<Check>,
    pub(super) ledger_check: Option<LedgerCheck>,
    pub(super) listed_in: Option<u8>,
}

impl<R: Rules> Client<R> {
    pub(super) fn new(index: usize, profile: Profile, lifetime: u8) -> Self {
        Self {
            profile,
            token: Token {
                client: index,
                resource: usize::from(profile.role.has_second_lock()),
            },
            connection: Connection::Unopened,
            presence: Presence::default(),
            lock: Lock::None,
            overlap: Overlap::None,
            machine: Machine(Admission::new(editor::<R>(lifetime).config())),
            operation: None,
            latest: None,
            ledger: None,
            remembered: Remembered::default(),
            known_process: None,
            check: None,
            ledger_check: None,
            listed_in: None,
        }
    }

    pub(super) fn may_subscribe(&self) -> bool {
        self.profile.version == Version::Current
    }

    pub(super) fn hold(&self) -> Option<Hold> {
        match self.lock {
            Lock::Held(hold) => Some(hold),
            _ => None,
        }
    }

    pub(super) fn change_hold(&mut self, change: impl FnOnce(&mut Hold)) {
        if let Lock::Held(hold) = &mut self.lock {
            change(hold);
        }
    }

    pub(super) fn valid_until(&self) -> Option<u8> {
        match self.lock {
            Lock::None | Lock::Uncounted => None,
            Lock::Held(hold) => Some(hold.until),
            Lock::Granted(until) | Lock::Detaching(until) | Lock::Detached(until) => Some(until),
        }
    }

    pub(super) fn is_undecided(&self) -> bool {
        matches!(self.lock, Lock::Granted(_))
    }

    /// Whether work may be going on under its lock.
    pub(super) fn relies_on_lock(&self) -> bool {
        matches!(
            self.lock,
            Lock::Held(_) | Lock::Detaching(_) | Lock::Detached(_)
        )
    }

    /// Whether a roll call must wait for it.
    pub(super) fn may_hold(&self) -> bool {
        matches!(
            self.lock,
            Lock::Granted(_) | Lock::Held(_) | Lock::Detaching(_)
        )
    }

    fn attend(&mut self, is_ahead: bool, server: &mut Server) {
        match self.profile.version {
            Version::Current => self.presence.attend(is_ahead),
            Version::Unsubscribed => server.has_unsubscribed_trace = true,
            Version::Previous => {}
        }
    }

    pub(super) fn leave(&mut self) {
        self.presence.leave();
        self.end_stay();
    }

    pub(super) fn connect(&mut self, server: &mut Server) {
        self.connection = Connection::Open;
        self.recheck();
        self.leave_detached_trace(server);
        if self.may_hold() {
            self.attend(self.hold().is_none(), server);
        }
    }

    pub(super) fn disconnect(&mut self) {
        if self.connection == Connection::Open {
            self.connection = Connection::Broken;
            self.presence = Presence::default();
            self.remembered.handle_restored(false);
            self.machine.0.handle_disconnected(0);
            (self.operation, self.latest, self.ledger) = (None, None, None);
            (self.check, self.ledger_check) = (None, None);
            self.change_hold(|hold| hold.is_being_put_back = false);
        }
    }

    /// Subscribes, and sets the key. The grant counts only beside the marker and the ledger that were read.
    pub(super) fn ask(&mut self, server: &mut Server) {
        let was_present = self.presence.is_present();
        self.attend(true, server);

        let counts = !self.finds_another_marker(server)
            && self.ledger.map(|ledger| ledger.id) == server.ledger_id();
        let until = server.now + server.lifetime;
        if server.set(self.token, until, !counts && !self.profile.may_freeze) {
            self.lock = match counts {
                true => Lock::Granted(until),
                false => Lock::Uncounted,
            };
        }

        if !counts {
            self.recheck();
        }
        if !was_present && !self.may_hold() {
            self.leave();
        }
    }

    /// Takes the next step of a grant or a detachment.
    pub(super) fn proceed(&mut self, server: &mut Server) -> &'static str {
        match self.lock {
            Lock::Granted(until) => {
                self.lock = Lock::Held(Hold {
                    until,
                    is_lost: false,
                    put_back_in: None,
                    is_being_put_back: false,
                });
                "holds"
            }
            Lock::Detaching(until) => {
                self.lock = Lock::Detached(until);
                self.leave_detached_trace(server);
                "lets go"
            }
            _ => {
                self.release(server);
                "rolls back"
            }
        }
    }

    fn leave_detached_trace(&self, server: &mut Server) {
        server.has_detached_trace |= matches!(self.lock, Lock::Detached(_))
            && self.may_subscribe()
            && self.connection == Connection::Open;
    }

    pub(super) fn release(&mut self, server: &mut Server) {
        server.delete(self.token);
        (self.lock, self.overlap) = (Lock::None, Overlap::None);
    }

    pub(super) fn detach(&mut self) {
        if let Some(hold) = self.hold() {
            self.lock = Lock::Detaching(hold.until);
        }
    }

    /// The server's clock has advanced.
    pub(super) fn tick(&mut self, server: &mut Server) {
        let is_extended = self.profile.role == Role::Leader
            && self.hold().is_some_and(|hold| !hold.is_lost)
            && !self.profile.may_freeze
            && server.has_key(self.token);
        if is_extended {
            let until = server.now + server.lifetime;
            server.set(self.token, until, false);
            self.change_hold(|hold| hold.until = until);
        } else if self.valid_until().is_some_and(|end| end <= server.now) {
            (self.lock, self.overlap) = (Lock::None, Overlap::None);
        }
    }
}
