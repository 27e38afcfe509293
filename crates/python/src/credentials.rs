//! Passes the library's requests for credentials to `quorumlock._backend._credentials`, which calls
//! the provider.
//!
//! The requests travel over a channel, so no Rust thread calls Python or owns a Python object. The
//! channel stays open for as long as a connection may need it, which a held lock can prolong.

use crate::operation::Operation;
use crate::process::ProcessLocal;
use futures_util::future::{BoxFuture, FutureExt};
use pyo3::prelude::*;
use quorumlock::config::{Credentials, CredentialsRequest};
use std::error::Error;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

type Outcome = Result<Credentials, Box<dyn Error + Send + Sync>>;

/// The library's end of the channel.
#[derive(Clone)]
pub(crate) struct Provider(UnboundedSender<ProviderCall>);

impl Provider {
    /// Also returns Python's end; see [`next_call`].
    pub(crate) fn new() -> (Self, Operation) {
        let (sender, receiver) = unbounded_channel();
        (Self(sender), next_call(receiver))
    }

    /// Whether Python still has its end.
    pub(crate) fn is_served(&self) -> bool {
        !self.0.is_closed()
    }

    /// The argument of either builder's `credentials`.
    pub(crate) fn into_function(
        self,
    ) -> impl Fn(CredentialsRequest) -> BoxFuture<'static, Outcome> + Send + Sync {
        move |request| {
            let (reply, mut replies) = unbounded_channel();
            let call = ProviderCall {
                address: request.address().to_owned(),
                reply: ProcessLocal::new(reply),
            };

            // A call that cannot be sent is dropped, and so has no answer either.
            drop(self.0.send(call));
            async move { replies.recv().await.ok_or("it gave no answer")? }.boxed()
        }
    }
}

/// Yields a call and the operation for the next one, or `None` once every [`Provider`] is gone.
fn next_call(mut calls: UnboundedReceiver<ProviderCall>) -> Operation {
    Operation::new(async move { Ok(calls.recv().await.map(|call| (call, next_call(calls)))) })
}

/// A request for one master's credentials. Only the first reply counts.
#[pyclass(frozen)]
pub(crate) struct ProviderCall {
    #[pyo3(get)]
    address: String,
    /// A greenlet survives a fork, and must not wake the parent's thread from the child.
    reply: ProcessLocal<UnboundedSender<Outcome>>,
}

#[pymethods]
impl ProviderCall {
    /// Replies with a user and a password, or with `None` for no login.
    fn answer(&self, login: Option<(String, String)>) {
        let credentials = login.map(|(user, password)| Credentials::new(user, password));
        self.send(Ok(credentials.unwrap_or_default()));
    }

    fn fail(&self, cause: String) {
        self.send(Err(cause.into()));
    }
}

impl ProviderCall {
    fn send(&self, outcome: Outcome) {
        if let Some(reply) = self.reply.peek() {
            // The library may have stopped waiting.
            drop(reply.send(outcome));
        }
    }
}
