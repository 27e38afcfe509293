//! Detects a path that passes plaintext but stalls TLS, such as one that drops large packets.
//!
//! If a step of the negotiation is late, a plaintext login starts beside it.
//!
//! Invariants:
//! 1. A path stalls TLS only if that login succeeds before the step ends. Silence is no evidence.
//! 2. Once a host has completed a negotiation, even by refusing TLS, no login to it races until a
//!    handshake times out. So a server that becomes slow gets no extra connections.
//! 3. No login waits for a second connection while it keeps an unused one open. A proxy may have only
//!    one place for both.

use super::login::{Login, may_require_tls};
use super::transport::Target;
use crate::master::{Fault, FaultKind};
use crate::postgres::session::Session;
use crate::sys::lock;
use futures_util::future::{Either, select};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Mutex;
use std::time::Duration;
use tokio::time::timeout;

/// How long a step runs alone. It exceeds a round trip between continents, so a healthy server rarely
/// sees a second connection.
pub(super) const HEAD_START: Duration = Duration::from_millis(500);

/// What a handle has seen of the path to each host and port.
#[derive(Default)]
pub(super) struct Paths(Mutex<BTreeMap<(String, u16), Path>>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Path {
    Negotiates,
    Stalls,
}

impl Paths {
    pub(super) fn stalls(&self, target: &Target) -> bool {
        self.get(target) == Some(Path::Stalls)
    }

    pub(super) fn handle_negotiated(&self, target: &Target) {
        lock(&self.0).insert(key(target), Path::Negotiates);
    }

    /// The path may have changed, so the next login races again.
    pub(super) fn handle_timeout(&self, target: &Target) {
        lock(&self.0).remove(&key(target));
    }

    fn get(&self, target: &Target) -> Option<Path> {
        lock(&self.0).get(&key(target)).copied()
    }

    /// Continues with the outcome of `step`, or breaks with that of a plaintext login.
    ///
    /// If an outcome `rules_out_tls`, a login that has begun is finished: it may have taken the server's last slot.
    /// That outcome must own its connection, which is closed first.
    pub(super) async fn race<T>(
        &self,
        login: &Login<'_>,
        head_start: Duration,
        step: impl Future<Output = T>,
        rules_out_tls: impl FnOnce(&T) -> bool,
    ) -> ControlFlow<Result<Session, Fault>, T> {
        let mut step = pin!(step);
        if let Ok(outcome) = timeout(head_start, &mut step).await {
            return ControlFlow::Continue(outcome);
        }
        if self.get(&login.target) == Some(Path::Negotiates) {
            return ControlFlow::Continue(step.await);
        }

        // Boxed, since few logins get here.
        let plaintext = Box::pin(async { login.in_plaintext(login.open().await?).await });
        match select(step, plaintext).await {
            Either::Left((outcome, plaintext)) if rules_out_tls(&outcome) => {
                drop(outcome);
                ControlFlow::Break(plaintext.await)
            }
            Either::Left((outcome, _)) => ControlFlow::Continue(outcome),
            Either::Right((Err(fault), _)) if is_verdict(&fault) => ControlFlow::Break(Err(fault)),
            Either::Right((Err(_), step)) => ControlFlow::Continue(step.await),
            Either::Right((Ok(session), _)) => {
                let mut paths = lock(&self.0);
                paths.entry(key(&login.target)).or_insert(Path::Stalls);
                ControlFlow::Break(Ok(session))
            }
        }
    }
}

/// Whether the server has refused a plaintext login for a reason that TLS would not remove.
fn is_verdict(fault: &Fault) -> bool {
    use FaultKind::{Auth, Loading, Pooled, Server, WrongPlace};
    matches!(fault.kind(), Auth | Loading | Pooled | Server | WrongPlace) && !may_require_tls(fault)
}

fn key(target: &Target) -> (String, u16) {
    (target.name.clone(), target.port)
}
