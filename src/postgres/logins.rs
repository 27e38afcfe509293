//! Matches the requests that found no idle session with the logins in progress.
//!
//! Invariant: each waiting request has a login of its own, whose result it gets unless another
//! session comes free first. That login is then spare, and saves the next request from starting one.

use std::collections::BTreeMap;
use tokio::sync::oneshot::Sender;

pub(super) struct Logins<T> {
    /// For each login, its request and that request's ticket.
    requests: BTreeMap<u64, Option<(u64, Sender<T>)>>,
    next_ticket: u64,
}

impl<T> Default for Logins<T> {
    fn default() -> Self {
        Self {
            requests: BTreeMap::new(),
            next_ticket: 0,
        }
    }
}

impl<T> Logins<T> {
    /// Adds a request. Returns the number of the login to start, unless one is spare.
    ///
    /// A login whose request gave up is not spare, because it may hang.
    pub(super) fn join(&mut self, request: Sender<T>) -> Option<u64> {
        self.next_ticket += 1;
        let request = Some((self.next_ticket, request));
        if let Some(spare) = self.requests.values_mut().find(|other| other.is_none()) {
            *spare = request;
            return None;
        }
        self.requests.insert(self.next_ticket, request);
        Some(self.next_ticket)
    }

    /// Ends a login, and returns its request.
    pub(super) fn finish(&mut self, login: u64) -> Option<Sender<T>> {
        Some(self.requests.remove(&login)??.1)
    }

    /// Removes the request that has waited longest.
    pub(super) fn take_oldest(&mut self) -> Option<Sender<T>> {
        let waiting = self.requests.values_mut().filter_map(|entry| {
            let (ticket, _) = entry.as_ref().filter(|(_, request)| !request.is_closed())?;
            Some((*ticket, entry))
        });
        let (_, oldest) = waiting.min_by_key(|(ticket, _)| *ticket)?;
        Some(oldest.take()?.1)
    }
}
