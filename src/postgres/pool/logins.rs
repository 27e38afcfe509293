//! Matches the requests that found no idle session with the logins in progress.
//!
//! Invariant: each waiting request has a login of its own, whose result it gets unless another
//! session comes free first. That login is then spare, and saves the next request from starting one.

use crate::quorum::Moment;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::oneshot::Sender;

/// Up to this age, a login whose request gave up is spare; an older one may hang. The requests of a
/// crowd give up one after another, and a login for each would fill the server.
const RECENT: Duration = Duration::from_millis(100);

pub(super) struct Logins<T> {
    logins: BTreeMap<u64, Login<T>>,
    next_ticket: u64,
}

struct Login<T> {
    began: Moment,
    /// With that request's ticket.
    request: Option<(u64, Sender<T>)>,
}

impl<T> Login<T> {
    fn is_spare(&self, now: Moment) -> bool {
        let request = self.request.as_ref();
        request.is_none_or(|(_, request)| request.is_closed() && now.since(self.began) < RECENT)
    }
}

impl<T> Default for Logins<T> {
    fn default() -> Self {
        Self {
            logins: BTreeMap::new(),
            next_ticket: 0,
        }
    }
}

impl<T> Logins<T> {
    /// Adds a request. Returns the number of the login to start, unless one is spare.
    pub(super) fn join(&mut self, request: Sender<T>, now: Moment) -> Option<u64> {
        self.next_ticket += 1;
        let request = Some((self.next_ticket, request));
        if let Some(spare) = self.logins.values_mut().find(|login| login.is_spare(now)) {
            spare.request = request;
            return None;
        }
        let login = Login {
            began: now,
            request,
        };
        self.logins.insert(self.next_ticket, login);
        Some(self.next_ticket)
    }

    /// Ends a login, and returns its request.
    pub(super) fn finish(&mut self, login: u64) -> Option<Sender<T>> {
        Some(self.logins.remove(&login)?.request?.1)
    }

    /// Removes the request that has waited longest.
    pub(super) fn take_oldest(&mut self) -> Option<Sender<T>> {
        let waiting = self.logins.values_mut().filter_map(|login| {
            let (ticket, request) = login.request.as_ref()?;
            (!request.is_closed()).then_some((*ticket, login))
        });
        let (_, oldest) = waiting.min_by_key(|(ticket, _)| *ticket)?;
        Some(oldest.request.take()?.1)
    }
}
