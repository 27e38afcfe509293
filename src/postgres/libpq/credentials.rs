//! Logins that rotate: from the application's provider, or from a masters file that is read again.
//!
//! Invariants:
//! 1. Only the user and the password change. The server and the database stay those of the URL.
//! 2. A password from the masters file goes only to the server that the file names with it.

use super::conninfo::{self, Params};
use crate::config::credentials::{CredentialsCache, NO_ANSWER_YET, Provider};
use crate::config::{Credentials, MasterList};
use crate::master::{Fault, FaultKind};
use crate::postgres::fault::one_line;
use crate::quorum::Moment;
use crate::sys::{clock, lock};
use std::future::ready;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long a connection waits for the provider before it tries the previous credentials. This is
/// longer than on Redis: those may be as old as the last new connection, and the server logs a refusal.
const PROVIDER_HEAD_START: Duration = Duration::from_millis(250);

/// The source of each new connection's user and password. What it omits comes from the URL.
pub(crate) struct Rotation {
    cache: Arc<CredentialsCache>,
    /// Present with a masters file.
    history: Option<Mutex<History>>,
    /// The start of the latest call without which a login could not go on.
    awaited_call: Mutex<Option<Moment>>,
}

impl Rotation {
    pub(crate) fn of_provider(provider: Provider, address: String) -> Self {
        Self {
            cache: Arc::new(CredentialsCache::with_latest(provider, 0, address, None)),
            history: None,
            awaited_call: Mutex::default(),
        }
    }

    /// `url` is what `file` held at first. It stays in use until the file has a new login.
    pub(crate) fn of_masters_file(file: PathBuf, url: String, address: String) -> Self {
        let provider = Provider::new(move |_| ready(read_login(&file, &url).map_err(Into::into)));
        let provider = provider.for_masters_file();
        let of_url = Some(Credentials::default());
        Self {
            cache: Arc::new(CredentialsCache::with_latest(provider, 0, address, of_url)),
            history: Some(Mutex::default()),
            awaited_call: Mutex::default(),
        }
    }

    /// Names the provider, if logins cannot go on until it answers.
    pub(crate) fn awaited_provider(&self) -> Option<Fault> {
        let call = (*lock(&self.awaited_call))?;
        (self.cache.asked_at() == Some(call)).then(|| unavailable(NO_ANSWER_YET))
    }

    /// Connects with the current credentials.
    pub(in crate::postgres) async fn connect<T, F: Future<Output = Result<T, Fault>>>(
        &self,
        timeout: Duration,
        connect_as: impl Fn(Credentials) -> F,
    ) -> Result<T, Fault> {
        let outcome = self.refresh_and_connect(timeout, connect_as).await;
        outcome
            .inspect(|_| self.cache.handle_accepted())
            .map_err(|fault| fault.unless_rotating(&self.cache))
    }

    /// A slow or failing provider is awaited only if the previous credentials are refused.
    async fn refresh_and_connect<T, F: Future<Output = Result<T, Fault>>>(
        &self,
        timeout: Duration,
        connect_as: impl Fn(Credentials) -> F,
    ) -> Result<T, Fault> {
        let connect_as = |login| self.connect_or_fall_back(login, &connect_as);

        self.cache.refresh(clock::now());
        let Some(previous) = self.cache.latest() else {
            let limit = timeout.saturating_add(PROVIDER_HEAD_START);
            let fresh = self.await_provider(limit).await;
            return connect_as(fresh.map_err(|cause| unavailable(&cause))?).await;
        };
        if let Ok(fresh) = self.cache.refreshed(PROVIDER_HEAD_START).await {
            return connect_as(fresh).await;
        }

        let refusal = match connect_as(previous.clone()).await {
            Err(fault) if may_refuse_login(&fault) => fault,
            outcome => return outcome,
        };

        match self.await_provider(timeout).await {
            Ok(fresh) if fresh != previous => connect_as(fresh).await,
            // A provider may recover, so a wait goes on. A broken file needs an operator.
            Err(cause) if refusal.kind() == FaultKind::Auth => Err(match self.history.is_some() {
                true => refusal.followed_by(&one_line(&cause)),
                false => unavailable(&cause),
            }),
            Ok(_) | Err(_) => Err(refusal),
        }
    }

    /// Each login has its own `timeout`, since a call that has outlasted an earlier one may only be slow.
    async fn await_provider(&self, timeout: Duration) -> Result<Credentials, String> {
        *lock(&self.awaited_call) = self.cache.asked_at();
        self.cache.refreshed(timeout).await
    }

    /// Tries `login`, and the last accepted one from the masters file if the server refuses it.
    ///
    /// A role has only one password, so a rotation without a gap must change the file first.
    async fn connect_or_fall_back<T, F: Future<Output = Result<T, Fault>>>(
        &self,
        login: Credentials,
        connect_as: &impl Fn(Credentials) -> F,
    ) -> Result<T, Fault> {
        let Some(history) = &self.history else {
            return connect_as(login).await;
        };

        let [first, second] = lock(history).order(login);
        let outcome = connect_as(first.clone()).await;
        lock(history).record(&first, &outcome);
        let refusal = match outcome {
            Err(fault) if may_refuse_login(&fault) && first != second => fault,
            outcome => return outcome,
        };

        let outcome = connect_as(second.clone()).await;
        lock(history).record(&second, &outcome);
        outcome.map_err(|_| refusal)
    }
}

/// What the server last made of the logins from a masters file.
#[derive(Default)]
struct History {
    accepted: Credentials,
    refused: Option<Credentials>,
}

impl History {
    /// A login that was refused goes last, since refusals are logged and may lock the role out.
    fn order(&self, login: Credentials) -> [Credentials; 2] {
        match self.refused.as_ref() == Some(&login) {
            true => [self.accepted.clone(), login],
            false => [login, self.accepted.clone()],
        }
    }

    fn record<T>(&mut self, login: &Credentials, outcome: &Result<T, Fault>) {
        match outcome {
            Ok(_) => self.accepted = login.clone(),
            Err(fault) if may_refuse_login(fault) => self.refused = Some(login.clone()),
            Err(_) => {}
        }
    }
}

/// A role may also lack the right to connect, and a proxy may refuse with a code of its own.
fn may_refuse_login(fault: &Fault) -> bool {
    use FaultKind::{Auth, NoPermission, Server};
    matches!(fault.kind(), Auth | NoPermission | Server)
}

fn unavailable(cause: &str) -> Fault {
    Fault::with_detail(FaultKind::Credentials, one_line(cause))
}

fn read_login(file: &Path, first_url: &str) -> Result<Credentials, String> {
    let list = MasterList::from_file(file).map_err(|error| format!("the masters file: {error}"))?;
    match &*list.urls() {
        [url] => login_of(url, first_url),
        _ => Err("the masters file now lists several masters".to_owned()),
    }
}

/// The user and password of `url`, where they differ from those of `first_url`.
fn login_of(url: &str, first_url: &str) -> Result<Credentials, String> {
    let first = conninfo::parse(first_url)?;
    let current = conninfo::parse(url).map_err(|cause| format!("the masters file: {cause}"))?;
    if location(&current) != location(&first) {
        return Err("the masters file now names another server or database".to_owned());
    }

    let changed = |key| {
        let new = value(&current, key).filter(|new| Some(*new) != value(&first, key));
        new.map(|new| String::from_utf8(new.to_vec()))
            .transpose()
            .map_err(|_| format!("the masters file: the new {key} is not UTF-8"))
    };
    Ok(Credentials {
        username: changed("user")?,
        password: changed("password")?,
        ..Credentials::default()
    })
}

/// What decides where a lock lives. The default database is named after the user.
fn location(params: &Params) -> [Option<&[u8]>; 4] {
    [
        value(params, "host"),
        value(params, "hostaddr"),
        value(params, "port").or(Some(b"5432")),
        value(params, "dbname").or(value(params, "user")),
    ]
}

fn value<'a>(params: &'a Params, key: &str) -> Option<&'a [u8]> {
    let value = params.get(key)?;
    (!value.is_empty()).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_login_counts_only_for_the_same_server_and_database() {
        const ELSEWHERE: Result<&str, &str> = Err("another server or database");
        for (first, current, expected) in [
            ("a:1@h/d", "a:1@h/d", Ok(":")),
            ("a:1@h/d", "a:2@h/d", Ok(":2")),
            ("a:1@h/d", "b:%40@h:5432/d?sslmode=require", Ok("b:@")),
            ("a@h/d", "h/d?user=b&password=2", Ok("b:2")),
            ("a:1@h", "a:2@h", Ok(":2")),
            ("a:1@h", "b:2@h/a", Ok("b:2")),
            ("a:%FF@h/d", "a:%FF@h/d", Ok(":")),
            ("a:1@h/d", "a:%FF@h/d", Err("password is not UTF-8")),
            ("a:1@h/d", "a:2@h/d?x=y", Err("unknown parameter")),
            ("a:1@h", "b:2@h", ELSEWHERE),
            ("a:1@h/d", "a:2@h/e", ELSEWHERE),
            ("a:1@h/d", "a:2@i/d", ELSEWHERE),
            ("a:1@h/d", "a:2@h:5433/d", ELSEWHERE),
            ("a:1@h/d", "a:2@h/d?hostaddr=127.0.0.2", ELSEWHERE),
        ] {
            let [url, first_url] = [current, first].map(|rest| format!("postgres://{rest}"));
            let found = login_of(&url, &first_url).map(|login| {
                let parts = [login.username, login.password];
                parts.map(Option::unwrap_or_default).join(":")
            });
            match (&found, expected) {
                (Ok(login), Ok(expected)) if login == expected => {}
                (Err(cause), Err(expected)) if cause.contains(expected) => {}
                _ => panic!("{first} to {current}: {found:?}"),
            }
        }
    }
}
