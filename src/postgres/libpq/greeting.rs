//! A plaintext login that withholds its password, to see whether the server answers.
//!
//! It takes a place in a proxy's queue, and under trust authentication one of the role's slots. So it
//! becomes the real login if the server has no TLS, and is otherwise closed before that begins.

use super::authentication::Authentication;
use super::login::{Login, may_require_tls};
use super::transport::{Connection, Pending};
use crate::master::{Fault, FaultKind};
use crate::postgres::fault::{from_io, from_postgres};
use crate::postgres::session::Session;
use crate::sys::clock;
use std::net::Shutdown;
use std::time::Duration;
use tokio::io;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_postgres::{Config, NoTls};

/// How long the server may take to end a session. A proxy may never pass that on.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Greeting<'a> {
    login: &'a Login<'a>,
    authentication: Authentication,
    /// The login, until the server has answered it.
    unanswered: Option<Pending<'a, Answer>>,
    answer: Option<Answer>,
    is_closing: bool,
}

enum Answer {
    Accepted(Box<Session>),
    /// The client has hung up, and keeps the socket only to see the server do so too.
    NeedsPassword(TcpStream),
}

impl<'a> Greeting<'a> {
    pub(super) fn new(login: &'a Login<'a>) -> Self {
        Self {
            login,
            authentication: Authentication::default(),
            unanswered: None,
            answer: None,
            is_closing: false,
        }
    }

    /// Returns how long the server took to answer, or `None` if it did not or refused plaintext.
    ///
    /// If this is cancelled, the greeting stays open until it is sent again.
    pub(super) async fn send(&mut self) -> Option<Duration> {
        use FaultKind::{Auth, Loading, Pooled, Server, WrongPlace};

        let sent = clock::now();
        self.authentication = Authentication::default();
        self.authentication.withhold_password(true);
        let login = Box::pin(log_in(self.login, self.authentication.clone()));
        let outcome = self.unanswered.insert(login).await;
        self.unanswered = None;

        let is_answered = match outcome {
            Ok(answer) => {
                self.answer = Some(answer);
                true
            }
            Err(_) if self.authentication.is_accepted() => true,
            Err(fault) if may_require_tls(&fault) => false,
            Err(fault) => matches!(fault.kind(), Auth | Loading | Pooled | Server | WrongPlace),
        };
        is_answered.then(|| clock::now().since(sent))
    }

    pub(super) fn is_open(&self) -> bool {
        let is_accepted = matches!(self.answer, Some(Answer::Accepted(_)));
        !self.is_closing && (self.unanswered.is_some() || is_accepted)
    }

    /// Completes the login of an open greeting, now with the password.
    pub(super) async fn finish(mut self) -> Result<Session, Fault> {
        self.authentication.withhold_password(false);
        if let Some(login) = self.unanswered {
            self.answer = Some(login.await?);
        }

        match self.answer {
            Some(Answer::Accepted(session)) => Ok(*session),
            // The server has asked for the password just now.
            _ => self.login.in_plaintext(self.login.open().await?).await,
        }
    }

    /// Hangs up. A server or proxy closes its side only once it has freed the place.
    pub(super) async fn close(&mut self) {
        self.is_closing = true;
        self.unanswered = None;

        match &mut self.answer {
            Some(Answer::Accepted(session)) => {
                session.socket.shutdown(Shutdown::Write).unwrap_or(());
                timeout(CLOSE_TIMEOUT, session.ended()).await.unwrap_or(());
            }
            Some(Answer::NeedsPassword(socket)) => {
                drop(timeout(CLOSE_TIMEOUT, io::copy(socket, &mut io::sink())).await);
            }
            None => {}
        }
        self.answer = None;
    }
}

async fn log_in(login: &Login<'_>, authentication: Authentication) -> Result<Answer, Fault> {
    let watcher = authentication.clone();
    let start = |config: Config, socket| async move {
        let started = config.connect_raw(watcher.watch(socket), NoTls).await;
        let (client, connection) = started.map_err(from_postgres)?;
        Ok((client, Connection::new(connection)))
    };

    let opened = login.open().await?;
    let socket = opened.stream.duplicate().map_err(from_io)?;
    match login.finish(opened, start).await {
        Ok(session) => Ok(Answer::Accepted(Box::new(session))),
        Err(_) if authentication.has_withheld() => {
            socket.shutdown(Shutdown::Write).unwrap_or(());
            let socket = TcpStream::from_std(socket.into()).map_err(from_io)?;
            Ok(Answer::NeedsPassword(socket))
        }
        Err(fault) => Err(fault),
    }
}
