//! A plaintext login that withholds its password, to see whether the server answers.
//!
//! It takes a place in a proxy's queue, and under trust authentication one of the role's slots. So it
//! becomes the real login if the server has no TLS, and is otherwise closed before that begins.

use super::authentication::Authentication;
use super::login::{Login, may_require_tls};
use super::transport::{Connection, Pending};
use crate::master::{Fault, FaultKind};
use crate::postgres::fault::from_postgres;
use crate::postgres::session::Session;
use std::net::Shutdown;
use std::time::Duration;
use tokio::time::timeout;
use tokio_postgres::{Config, NoTls};

/// How long the server may take to end a session. A proxy may never pass that on.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Greeting<'a> {
    login: &'a Login<'a>,
    authentication: Authentication,
    /// The login, until the server has answered it.
    unanswered: Option<Pending<'a, Session>>,
    /// Its session, if the server wanted no password.
    session: Option<Box<Session>>,
    is_closing: bool,
}

impl<'a> Greeting<'a> {
    pub(super) fn new(login: &'a Login<'a>) -> Self {
        Self {
            login,
            authentication: Authentication::default(),
            unanswered: None,
            session: None,
            is_closing: false,
        }
    }

    /// Returns whether the server answers, other than by refusing plaintext.
    ///
    /// If this is cancelled, the greeting stays open.
    pub(super) async fn send(&mut self) -> bool {
        use FaultKind::{Auth, Loading, Pooled, Server, WrongPlace};

        self.authentication.withhold_password(true);
        let login = Box::pin(log_in(self.login, self.authentication.clone()));
        let outcome = self.unanswered.insert(login).await;
        self.unanswered = None;

        match outcome {
            Ok(session) => {
                self.session = Some(Box::new(session));
                true
            }
            Err(_) if self.authentication.has_withheld() || self.authentication.is_accepted() => {
                true
            }
            Err(fault) if may_require_tls(&fault) => false,
            Err(fault) => matches!(fault.kind(), Auth | Loading | Pooled | Server | WrongPlace),
        }
    }

    pub(super) fn is_open(&self) -> bool {
        !self.is_closing && (self.unanswered.is_some() || self.session.is_some())
    }

    /// Completes the login of an open greeting, now with the password.
    pub(super) async fn finish(self) -> Result<Session, Fault> {
        self.authentication.withhold_password(false);
        match (self.session, self.unanswered) {
            (Some(session), _) => Ok(*session),
            (None, Some(login)) if !self.authentication.has_withheld() => login.await,
            // The server has asked for the password just now.
            (None, failed) => {
                drop(failed);
                self.login.in_plaintext(self.login.open().await?).await
            }
        }
    }

    /// Hangs up. The server closes its side of a session only once it has freed the slot.
    pub(super) async fn close(&mut self) {
        self.is_closing = true;
        self.unanswered = None;

        if let Some(session) = &self.session {
            session.socket.shutdown(Shutdown::Write).unwrap_or(());
            timeout(CLOSE_TIMEOUT, session.ended()).await.unwrap_or(());
        }
        self.session = None;
    }
}

async fn log_in(login: &Login<'_>, authentication: Authentication) -> Result<Session, Fault> {
    let start = |config: Config, socket| async move {
        let started = config
            .connect_raw(authentication.watch(socket), NoTls)
            .await;
        let (client, connection) = started.map_err(from_postgres)?;
        Ok((client, Connection::new(connection)))
    };
    login.finish(login.open().await?, start).await
}
