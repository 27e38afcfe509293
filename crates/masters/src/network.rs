//! Masters behind relays: real servers whose network a test delays, loses, cuts and reads.
//!
//! It knows nothing of clients: a test connects its own to the relays.

use std::ops::Deref;
use std::time::Duration;

use crate::fleet::Fleet;
use crate::lateness::lateness;
use crate::log::Request;
use crate::relay::{Close, Relay, Rule};
use crate::{MARKER, fail};

/// Real masters, each behind a relay; used as the [`Fleet`] that it is.
#[derive(Debug)]
pub struct Network {
    /// One before each master, in the same order.
    pub relays: Vec<Relay>,
    fleet: Fleet,
}

impl Network {
    /// Starts this many default servers, with a relay before each.
    ///
    /// # Panics
    /// One does not start.
    #[must_use]
    #[track_caller]
    pub fn start(count: usize) -> Self {
        Self::around(Fleet::start(count))
    }

    /// Puts a relay before each of these servers.
    #[must_use]
    pub fn around(fleet: Fleet) -> Self {
        // The meter runs before anything is judged by it.
        lateness();
        let relays = fleet.iter().map(|server| {
            let relay = Relay::to(server.address());
            // Move a delay to the outer relay, so that its log and rules see requests late too.
            if let Some(inner) = &server.delay {
                relay.replace_lag(inner.replace_lag(Duration::ZERO));
            }
            relay
        });
        Self {
            relays: relays.collect(),
            fleet,
        }
    }

    /// The URL of each relay, in order.
    #[must_use]
    pub fn relay_urls(&self) -> Vec<String> {
        self.relays.iter().map(Relay::url).collect()
    }

    /// What becomes of all requests from now on.
    pub fn requests(&self, rule: Rule) {
        self.relays.iter().for_each(|relay| relay.requests(rule));
    }

    /// What becomes of all answers from now on.
    pub fn answers(&self, rule: Rule) {
        self.relays.iter().for_each(|relay| relay.answers(rule));
    }

    /// Lets everything pass again.
    pub fn heal(&self) {
        self.relays.iter().for_each(Relay::heal);
    }

    /// Resets every connection, one relay after the other.
    pub fn cut(&self) {
        self.relays.iter().for_each(|relay| relay.cut(Close::Reset));
    }

    /// Forgets what was sent so far.
    pub fn clear_logs(&self) {
        self.relays.iter().for_each(Relay::clear_log);
    }

    /// What was sent to any master and is like this, as text.
    ///
    /// What asks for a master's marker belongs to no lock, and is passed over.
    #[must_use]
    pub fn sent(&self, like: impl Fn(&Request) -> bool) -> Vec<String> {
        let logs = self.relays.iter().flat_map(Relay::log);
        let of_locks = logs.filter(|request| !request.mentions(MARKER) && like(request));
        of_locks.map(|request| request.text()).collect()
    }

    /// How many requests like this each master was sent.
    #[must_use]
    pub fn counts(&self, like: impl Fn(&Request) -> bool) -> Vec<usize> {
        let count = |relay: &Relay| relay.log().iter().filter(|sent| like(sent)).count();
        self.relays.iter().map(count).collect()
    }

    /// Waits until every master was sent something like this.
    ///
    /// # Panics
    /// One was not, within this time.
    #[track_caller]
    pub fn all_were_sent(&self, within: Duration, like: impl Fn(&Request) -> bool) {
        for (index, relay) in self.relays.iter().enumerate() {
            if relay.wait_for(within, &like).is_none() {
                fail(&format!("master {index} was not sent it"));
            }
        }
    }
}

impl Deref for Network {
    type Target = Fleet;

    fn deref(&self) -> &Fleet {
        &self.fleet
    }
}
