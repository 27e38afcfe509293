//! The state of the lock model: stored keys, in-flight messages and client states.
//!
//! Time is abstract. An attempt has up to two *validities*, the intervals in which its client may
//! rely on the lock: number 1 from the acquisition, and number 2 from its extension.

use super::super::machines::StateId;
use super::super::symmetry::MASTERS;

/// Everything that can affect later transitions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct State {
    pub(super) masters: [Master; MASTERS],
    pub(super) clients: [StateId; 2],
    /// Per client, the number of the validity that must end before a restarted master may vote;
    /// zero for none.
    pub(super) quarantine_until: [u8; 2],
    pub(super) left: Budget,
}

/// The remaining budgets of bounded transitions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Budget {
    pub(super) extensions: u8,
    pub(super) restarts: u8,
    /// Late or duplicate SETs and deletes.
    pub(super) late: u8,
}

/// One master, with both clients' connections to it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Master {
    pub(super) key: Key,
    /// Quarantined after a restart.
    pub(super) is_quarantined: bool,
    /// The messages between this master and each client.
    pub(super) links: [InFlight; 2],
}

/// The key of the lock on one master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Key {
    /// Zero if absent, otherwise `1 + client + 2 * attempt`.
    holder: u8,
    /// Which of the holder's validities must end before the key may expire; zero for none.
    pub(super) protected_until: u8,
}

impl Key {
    pub(super) const NONE: Self = Self {
        holder: 0,
        protected_until: 0,
    };

    pub(super) fn of(client: u8, attempt: u8, protected_until: u8) -> Self {
        Self {
            holder: 1 + client + 2 * attempt,
            protected_until,
        }
    }

    /// The client and attempt that set the key.
    pub(super) fn holder(self) -> Option<(u8, u8)> {
        let code = self.holder.checked_sub(1)?;
        Some((code % 2, code / 2))
    }

    pub(super) fn is_of(self, client: u8) -> bool {
        self.holder().is_some_and(|(holder, _)| holder == client)
    }
}

/// The messages in flight between a client and a master.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct InFlight {
    pub(super) set: Set,
    pub(super) recreate: bool,
    pub(super) extension: Extension,
    /// A bit set of the attempts whose commands can still reach this server process late.
    pub(super) sent: u8,
}

/// The progress of a SET to one master. Denials are delivered at once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Set {
    #[default]
    None,
    Sent,
    Granted,
}

/// The progress of an extension on one master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Extension {
    #[default]
    None,
    Sent,
    Extended,
    Missing,
    Foreign,
}

impl State {
    pub(super) fn master(&mut self, master: u8) -> &mut Master {
        &mut self.masters[usize::from(master)]
    }

    pub(super) fn link(&mut self, client: u8, master: u8) -> &mut InFlight {
        &mut self.masters[usize::from(master)].links[usize::from(client)]
    }
}

/// A permutation of the clients.
pub(super) type Order = [usize; 2];

/// The width of a packed master: 6 bits for its key and quarantine, and 8 for each client.
pub(super) const MASTER_BITS: u32 = 22;

impl Master {
    /// Packs the master into an integer, with the clients in the given order.
    pub(super) fn packed(&self, order: Order) -> u32 {
        let holder = match self.key.holder {
            0 => 0,
            code if order == [0, 1] => code,
            code => ((code - 1) ^ 1) + 1,
        };
        let own = holder << 3 | self.key.protected_until << 1 | u8::from(self.is_quarantined);
        order.into_iter().fold(own.into(), |all, client| {
            let link = &self.links[client];
            let set = (link.set as u32) << 6 | u32::from(link.recreate) << 5;
            all << 8 | set | (link.extension as u32) << 2 | u32::from(link.sent)
        })
    }
}

impl Budget {
    pub(super) fn packed(self) -> u8 {
        self.extensions << 4 | self.restarts << 2 | self.late
    }
}
