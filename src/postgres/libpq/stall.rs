//! Tests for a path that passes plaintext but not TLS, such as one that drops large packets.
//!
//! If a negotiation is late or breaks, a [greeting](super::greeting) and a second negotiation follow.
//!
//! Invariants:
//! 1. The path is to blame only if the server answers the greeting, and a negotiation that begins after
//!    that answer fails too. One connection is no evidence, since the server may have been waking up.
//! 2. No password leaves during the test.
//! 3. The first negotiation goes on until the verdict, and ends the test if it completes. The other
//!    connections may be queued behind it at a proxy.
//! 4. Once a host has negotiated, lateness starts no test until a handshake times out. So a server that
//!    becomes slow gets no extra connections.

use super::greeting::Greeting;
use super::login::{Login, Opened};
use super::negotiation::{Failure, Negotiated, negotiate};
use super::optional_tls::OptionalTls;
use crate::master::{Fault, FaultKind};
use crate::quorum::Moment;
use crate::sys::clock;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;
use tokio::sync::SetOnce;
use tokio::time::{sleep, timeout};

/// When a step is late. It exceeds a round trip between continents, so a healthy server rarely sees a
/// second connection.
const PATIENCE: Duration = Duration::from_millis(500);
/// A server that has paused or is overloaded answers both connections at about the same time. The
/// first negotiation gets at least this long to complete, which saves a third connection.
const CATCH_UP: Duration = Duration::from_millis(100);
/// How often a running test of the path postpones the deadlines of the callers that wait for its login.
/// A wait that has lasted until such a test is longer than this, so it cannot end between two steps.
const EXCUSE_EVERY: Duration = Duration::from_millis(50);

/// Negotiates on `opened` or on a second connection. Fails as `Stalled` or `Broken` only with a verdict.
pub(super) async fn negotiate_or_test(
    tls: &OptionalTls,
    login: &Login<'_>,
    opened: Opened,
    greeting: &mut Greeting<'_>,
) -> Negotiated {
    let test = PathTest {
        tls,
        login,
        began: clock::now(),
        patience: PATIENCE.min(opened.time_left / 2),
        round_trips: SetOnce::new(),
        first_fault: SetOnce::new(),
        answered: SetOnce::new(),
    };

    let outcome = tokio::select! {
        biased;
        outcome = test.negotiate_first(opened) => outcome,
        outcome = Box::pin(test.run(greeting)) => outcome,
    };
    tls.paths.handle_outcome(&login.target, &outcome);
    outcome
}

struct PathTest<'a> {
    tls: &'a OptionalTls,
    login: &'a Login<'a>,
    began: Moment,
    patience: Duration,
    /// The further time for the first handshake, once its request has a reply.
    round_trips: SetOnce<Duration>,
    /// Set if the first negotiation has ended in a way that proves nothing.
    first_fault: SetOnce<Fault>,
    /// Set once the server has answered the greeting.
    answered: SetOnce<()>,
}

impl PathTest<'_> {
    /// Returns only an outcome that makes the test needless.
    async fn negotiate_first(&self, opened: Opened) -> Negotiated {
        let Self { tls, login, .. } = self;
        let limit = opened.time_left;
        let on_reply = |round_trips| {
            tls.excuse(self.began);
            self.round_trips.set(round_trips).unwrap_or(());
        };

        let fault = match negotiate(&tls.connector, login, opened, limit, on_reply).await {
            Err(Failure::Broken(fault)) => fault,
            Err(Failure::Stalled) => {
                tls.paths.handle_timeout(&login.target);
                Fault::new(FaultKind::Timeout)
            }
            Err(Failure::Silent) if self.answered.initialized() => Fault::new(FaultKind::Timeout),
            outcome => return outcome,
        };

        self.first_fault.set(fault).unwrap_or(());
        pending().await
    }

    async fn run(&self, greeting: &mut Greeting<'_>) -> Negotiated {
        tokio::select! {
            biased;
            _ = self.first_fault.wait() => {}
            () = self.until_late() => {}
        }

        if let Some(answer_time) = self.greet(greeting).await {
            self.answered.set(()).unwrap_or(());
            let second = self.negotiate_again(greeting, answer_time);
            if let Some(outcome) = self.excused(second).await {
                return outcome;
            }
        }

        // Without a verdict, the login ends as its first negotiation does.
        Err(Failure::Unrelated(self.first_fault.wait().await.clone()))
    }

    async fn until_late(&self) {
        if let Ok(round_trips) = timeout(self.patience, self.round_trips.wait()).await {
            sleep(self.patience.saturating_add(*round_trips)).await;
        }
        if self.tls.paths.negotiates(&self.login.target) {
            pending::<()>().await;
        }
    }

    /// Returns how long the server took to answer, if it did.
    async fn greet(&self, greeting: &mut Greeting<'_>) -> Option<Duration> {
        if !self.first_fault.initialized() {
            // A stalled negotiation may hold a proxy's last place, so the greeting starts again after it.
            let timed_out = async { self.first_fault.wait().await.kind() == FaultKind::Timeout };
            tokio::select! {
                biased;
                Some(answer_time) = greeting.send() => return Some(answer_time),
                true = timed_out => self.tls.excuse(self.began),
                else => return None,
            }
        }
        greeting.send().await
    }

    /// Returns `None` if the outcome proves nothing. A server that was slow to answer gets more time.
    async fn negotiate_again(
        &self,
        greeting: &mut Greeting<'_>,
        answer_time: Duration,
    ) -> Option<Negotiated> {
        let Self { tls, login, .. } = self;
        let limit = self.patience.saturating_add(answer_time.saturating_mul(2));

        if !self.first_fault.initialized() {
            sleep(CATCH_UP.saturating_add(answer_time)).await;
        }
        greeting.close().await;

        let opened = login.open().await.ok()?;
        match negotiate(&tls.connector, login, opened, limit, drop).await {
            Err(Failure::Silent | Failure::Stalled) => {
                tls.paths.handle_stall(&login.target, limit, clock::now());
                tls.paths
                    .stalls(&login.target)
                    .then_some(Err(Failure::Stalled))
            }
            outcome => Some(outcome),
        }
    }

    /// Awaits `work`, and meanwhile keeps the waits for this login from ending.
    async fn excused<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            self.tls.excuse(self.began);
            if let Ok(output) = timeout(EXCUSE_EVERY, &mut work).await {
                return output;
            }
        }
    }
}
