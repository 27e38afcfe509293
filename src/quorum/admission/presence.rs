//! The subscriptions by which one socket shows that its handle may hold a lock, and answers roll calls.
//!
//! A server counts subscribers, but does not say who they are. These rules make equal counts mean
//! that everybody has answered.
//!
//! Invariants:
//! 1. A socket answers only while it is present, and withdraws its answers first. Otherwise it would
//!    stand in for a frozen holder.
//! 2. It stays present when it answers, so that a second flush finds it too.
//! 3. An answer names its roll call.

use super::{Rules, ServerTime};
use crate::quorum::Moment;
use std::time::Duration;

/// How long a busy handle stays present without a lock, and the longest pause that keeps it busy.
const LINGER: Duration = Duration::from_millis(250);
/// How many requests in a row make a handle busy.
const BUSY_FROM: u8 = 4;

/// What a subscription says.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Channel {
    /// The handle may hold a lock.
    Roll,
    /// All its keys have been on the server since the *fresh* marker with this time was written.
    Marker(ServerTime),
    /// The ledger with this ID lists all its locks.
    Ledger(u64),
}

impl Channel {
    /// The answer to every ledger's roll call of a handle that cannot keep a ledger.
    pub const NO_LEDGER: Self = Self::Ledger(0);
}

/// The subscriptions that one socket must have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Presence {
    is_present: bool,
    /// A roll call may have ended without this socket, while the handle held a lock.
    has_gap: bool,
    marker: Option<Channel>,
    ledger: Option<Channel>,
}

impl Presence {
    /// Subscribes. `is_ahead` says that this precedes the grant of each lock that it newly covers.
    pub fn attend(&mut self, is_ahead: bool) {
        self.has_gap = !is_ahead || self.is_present && self.has_gap;
        self.is_present = true;
    }

    /// Answers a roll call, unless the socket has left.
    pub fn answer(&mut self, channel: Channel) {
        match channel {
            Channel::Marker(_) if self.is_present => self.marker = Some(channel),
            Channel::Ledger(_) if self.is_present => self.ledger = Some(channel),
            Channel::Roll | Channel::Marker(_) | Channel::Ledger(_) => {}
        }
    }

    /// The handle relies on no lock, and awaits no grant.
    pub fn leave(&mut self) {
        *self = Self {
            has_gap: self.has_gap,
            ..Self::default()
        };
    }

    /// A key cannot be put back, or the subscription has failed.
    pub fn handle_gap(&mut self) {
        self.has_gap = true;
    }

    /// While it was present, the socket has seen a membership and then every key of its handle.
    pub fn handle_keys_seen(&mut self) {
        self.has_gap = false;
    }

    /// Whether it is subscribed.
    pub fn is_present(&self) -> bool {
        self.is_present
    }

    /// Whether every roll call has had to wait for this socket, so that no rival has come and gone.
    pub fn is_unbroken<R: Rules>(&self) -> bool {
        !(R::UNBROKEN_PRESENCE && self.has_gap)
    }

    /// In the order in which to subscribe. Unsubscribe in the reverse order (invariant 1).
    pub fn channels(&self) -> impl DoubleEndedIterator<Item = Channel> + use<> {
        let roll = self.is_present.then_some(Channel::Roll);
        [roll, self.marker, self.ledger].into_iter().flatten()
    }
}

/// Decides whether a handle stays present between its locks.
///
/// A busy one does, and so subscribes only once. Any other leaves with its release: a serverless process
/// is frozen right afterwards, and would hold up every roll call.
#[derive(Clone, Copy, Debug, Default)]
pub struct Linger {
    requests: u8,
    until: Moment,
}

impl Linger {
    /// The handle has asked for a lock `at` this moment.
    pub fn handle_request(&mut self, at: Moment) {
        self.requests = match at < self.until {
            true => self.requests.saturating_add(1),
            false => 1,
        };
        self.until = self.until.max(at.plus(LINGER));
    }

    /// Until when it stays present in any case.
    pub fn until(&self, now: Moment) -> Option<Moment> {
        (self.requests >= BUSY_FROM && now < self.until).then_some(self.until)
    }
}
