//! Real servers behind fault-injecting relays. Tests connect their clients to the relays.

use std::ops::Deref;
use std::time::Duration;

use crate::fleet::Fleet;
use crate::log::Request;
use crate::relay::{Close, Relay, Rule};
use crate::{MARKER, fail};

/// Real masters, each behind a [`Relay`]. Dereferences to their [`Fleet`].
#[derive(Debug)]
pub struct Network {
    /// One relay per master, in the same order.
    pub relays: Vec<Relay>,
    fleet: Fleet,
}

impl Network {
    /// Starts `count` default servers, each behind a relay.
    ///
    /// # Panics
    /// Start-up fails.
    #[must_use]
    #[track_caller]
    pub fn start(count: usize) -> Self {
        Self::around(Fleet::start(count))
    }

    /// Puts a relay in front of each server.
    #[must_use]
    pub fn around(fleet: Fleet) -> Self {
        let relays = fleet.iter().map(|server| {
            let relay = Relay::to(server.address());
            // `QUORUMLOCK_TEST_DELAY_MS` gives a server a relay of its own; see `Fleet`. Move that
            // delay to this relay, so that its log and rules see requests late too.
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

    /// Sets the rule for requests on every relay.
    pub fn requests(&self, rule: Rule) {
        self.relays.iter().for_each(|relay| relay.requests(rule));
    }

    /// Sets the rule for replies on every relay.
    pub fn answers(&self, rule: Rule) {
        self.relays.iter().for_each(|relay| relay.answers(rule));
    }

    /// Clears the faults on every relay.
    pub fn heal(&self) {
        self.relays.iter().for_each(Relay::heal);
    }

    /// Resets every connection, one relay after the other.
    pub fn cut(&self) {
        self.relays.iter().for_each(|relay| relay.cut(Close::Reset));
    }

    /// Clears every relay's request log.
    pub fn clear_logs(&self) {
        self.relays.iter().for_each(Relay::clear_log);
    }

    /// The matching requests to all masters as text, excluding those for the admission marker.
    #[must_use]
    pub fn sent(&self, like: impl Fn(&Request) -> bool) -> Vec<String> {
        let logs = self.relays.iter().flat_map(Relay::log);
        let of_locks = logs.filter(|request| !request.mentions(MARKER) && like(request));
        of_locks.map(|request| request.text()).collect()
    }

    /// The number of matching requests per master.
    #[must_use]
    pub fn counts(&self, like: impl Fn(&Request) -> bool) -> Vec<usize> {
        let count = |relay: &Relay| relay.log().iter().filter(|sent| like(sent)).count();
        self.relays.iter().map(count).collect()
    }

    /// Waits until every master has been sent a matching request.
    ///
    /// # Panics
    /// On timeout.
    #[track_caller]
    pub fn all_were_sent(&self, within: Duration, like: impl Fn(&Request) -> bool) {
        for (index, relay) in self.relays.iter().enumerate() {
            if relay.wait_for(within, &like).is_none() {
                fail(&format!("master {index} was sent no matching request"));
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
