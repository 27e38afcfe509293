//! Credentials that rotate: the application's provider, and the latest answer for each master.
//!
//! Invariants:
//! 1. A provider runs on a thread of its own, never on the one that extends locks.
//! 2. Each master has at most one call in flight. It outlives the connection attempt that started it,
//!    so a provider that is slower than the connect timeout still serves a later attempt.
//! 3. A refusal is excused only for the application's provider, and only after a successful login.

use super::Fingerprint;
use super::url::Parsed;
use crate::quorum::Moment;
use redis::{ConnectionInfo, RedisConnectionInfo};
use std::error::Error;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// A call is cancelled after this time, so that a hung one does not prevent all later ones.
const PROVIDER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a provider's cache may lag behind the expiry of its token.
const ROTATION_GRACE: Duration = Duration::from_secs(5);
/// Refusals that are further apart belong to different rotations. It exceeds every reconnect backoff.
const ROTATION_GAP: Duration = Duration::from_secs(30);
/// The longest user or password from a provider. Tokens have a few KiB, and each login copies them.
const MAX_LOGIN_KIB: usize = 64;

/// The cause of a login's failure while a call is in flight.
pub(crate) const NO_ANSWER_YET: &str = "the provider has not answered yet";

/// What a connection logs in with; see [`Builder::credentials`](crate::Builder::credentials).
///
/// The default value does not log in at all.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    pub(crate) username: Option<String>,
    pub(crate) password: Option<String>,
    pub(crate) parameters: Parameters,
}

/// The parameters of a listed URL that rotate like its password. One that is absent replaces nothing.
#[derive(Clone, Default)]
pub(crate) struct Parameters {
    pub(crate) sentinel_login: Option<Box<Credentials>>,
    pub(crate) pins: Vec<Fingerprint>,
}

impl Parameters {
    pub(crate) fn differ_from(&self, other: &Self) -> bool {
        self.sentinel_login != other.sentinel_login || self.pins != other.pins
    }
}

/// [`Credentials`] are equal if their users and passwords are.
impl PartialEq for Parameters {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Parameters {}

impl Credentials {
    /// A user and its password or token. The user for `requirepass` is `default`.
    pub fn new(username: impl Into<String>, password: impl Into<String>) -> Self {
        Self {
            username: Some(username.into()),
            password: Some(password.into()),
            ..Self::default()
        }
    }

    pub(crate) fn of(info: &ConnectionInfo) -> Self {
        let settings = info.redis_settings();
        Self {
            username: settings.username().map(str::to_owned),
            password: settings.password().map(str::to_owned),
            ..Self::default()
        }
    }

    /// Everything in a URL that can rotate.
    pub(super) fn of_url(url: Parsed) -> Self {
        let login = Some(url.group.sentinel_login).filter(|login| login.password.is_some());
        let parameters = Parameters {
            sentinel_login: login.map(Box::new),
            pins: url.pins,
        };
        Self {
            parameters,
            ..Self::of(&url.info)
        }
    }

    fn check_length(self) -> Outcome {
        let mut parts = self.username.iter().chain(&self.password);
        match parts.any(|part| part.len() > MAX_LOGIN_KIB * 1024) {
            true => Err(format!("its user or password exceeds {MAX_LOGIN_KIB} KiB")),
            false => Ok(self),
        }
    }

    /// Replaces the credentials in `info`, for connections of your own.
    pub fn apply(&self, info: ConnectionInfo) -> ConnectionInfo {
        // Rebuilt, because redis-rs cannot unset a user or a password.
        let old = info.redis_settings();
        let mut new = RedisConnectionInfo::default()
            .set_db(old.db())
            .set_protocol(old.protocol());
        if let Some((name, version)) = old.lib_name().zip(old.lib_ver()) {
            new = new.set_lib_name(name, version);
        }
        if old.skip_set_lib_name() {
            new = new.set_skip_set_lib_name();
        }
        if let Some(username) = &self.username {
            new = new.set_username(username);
        }
        if let Some(password) = &self.password {
            new = new.set_password(password);
        }
        info.set_redis_settings(new)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

/// The master that a provider is asked about.
#[derive(Clone, Debug)]
pub struct CredentialsRequest {
    index: usize,
    address: String,
}

impl CredentialsRequest {
    /// The master's position in the list, counted from 0.
    pub fn index(&self) -> usize {
        self.index
    }

    /// The master's address: `host:port`, `unix:path`, or `host:port/name` of the first Sentinel.
    pub fn address(&self) -> &str {
        &self.address
    }
}

type Outcome = Result<Credentials, String>;

/// The application's provider, as a blocking call.
#[derive(Clone)]
pub(crate) struct Provider {
    call: Arc<dyn Fn(CredentialsRequest) -> Outcome + Send + Sync>,
    /// It reads the masters file, whose passwords are treated like that of a URL.
    is_masters_file: bool,
}

// A call is always wrapped in `catch_unwind`; without these, `Builder` would lose its auto traits.
impl std::panic::UnwindSafe for Provider {}
impl std::panic::RefUnwindSafe for Provider {}

impl Provider {
    pub(crate) fn new<F>(provider: impl Fn(CredentialsRequest) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Credentials, Box<dyn Error + Send + Sync>>>,
    {
        let call = Arc::new(move |request| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build();
            let runtime = runtime.map_err(|error| error.to_string())?;
            let call = async { tokio::time::timeout(PROVIDER_TIMEOUT, provider(request)).await };
            let outcome = catch_unwind(AssertUnwindSafe(|| runtime.block_on(call)));
            runtime.shutdown_background();
            outcome
                .map_err(|_| "it panicked")?
                .map_err(|_| format!("no answer within {PROVIDER_TIMEOUT:?}"))?
                .map_err(|error| error.to_string())
        });
        Self {
            call,
            is_masters_file: false,
        }
    }

    #[cfg(any(feature = "durations", feature = "postgres"))]
    pub(crate) fn for_masters_file(mut self) -> Self {
        self.is_masters_file = true;
        self
    }

    fn ask(&self, request: CredentialsRequest) -> Outcome {
        let credentials = (self.call)(request)?;
        match self.is_masters_file {
            true => Ok(credentials),
            false => credentials.check_length(),
        }
    }
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Provider")
    }
}

/// The latest credentials of one master.
pub(crate) struct CredentialsCache {
    provider: Provider,
    request: CredentialsRequest,
    state: watch::Sender<State>,
}

// No code of the application runs while the state is being changed.
impl std::panic::RefUnwindSafe for CredentialsCache {}

#[derive(Default)]
struct State {
    /// When the call in flight began.
    in_flight: Option<Moment>,
    latest: Option<Credentials>,
    /// Why the last call failed, if it did.
    error: Option<String>,
    logins: Logins,
}

impl CredentialsCache {
    /// Starts out with the credentials in the master's URL, if it has any.
    pub(crate) fn new(
        provider: Provider,
        index: usize,
        address: String,
        info: &ConnectionInfo,
    ) -> Self {
        let latest = Some(Credentials::of(info)).filter(|given| given.password.is_some());
        Self::with_latest(provider, index, address, latest)
    }

    /// Starts out with `latest`, which is tried if the provider is slow or fails.
    pub(crate) fn with_latest(
        provider: Provider,
        index: usize,
        address: String,
        latest: Option<Credentials>,
    ) -> Self {
        Self {
            provider,
            request: CredentialsRequest { index, address },
            state: watch::Sender::new(State {
                latest,
                ..State::default()
            }),
        }
    }

    /// Asks the provider, unless a call is in flight already.
    pub(crate) fn refresh(self: &Arc<Self>, now: Moment) {
        let begin = |state: &mut State| {
            let was_idle = state.in_flight.is_none();
            state.in_flight.get_or_insert(now);
            was_idle
        };
        if !self.state.send_if_modified(begin) {
            return;
        }

        let cache = Arc::clone(self);
        let thread = std::thread::Builder::new().name("quorumlock-auth".to_owned());
        let call = move || cache.finish(cache.provider.ask(cache.request.clone()));
        if let Err(error) = thread.spawn(call) {
            self.finish(Err(format!("cannot start its thread: {error}")));
        }
    }

    fn finish(&self, outcome: Outcome) {
        self.state.send_modify(|state| {
            state.in_flight = None;
            state.error = outcome.as_ref().err().cloned();
            state.latest = outcome.ok().or(state.latest.take());
        });
    }

    pub(crate) fn latest(&self) -> Option<Credentials> {
        self.state.borrow().latest.clone()
    }

    /// When the call in flight began.
    #[cfg(feature = "postgres")]
    pub(crate) fn asked_at(&self) -> Option<Moment> {
        self.state.borrow().in_flight
    }

    /// Whether the credentials come from the application's provider.
    pub(crate) fn has_tokens(&self) -> bool {
        !self.provider.is_masters_file
    }

    pub(crate) fn handle_accepted(&self) {
        self.state
            .send_modify(|state| state.logins = Logins::Accepted);
    }

    /// Takes in a refused login. Returns whether a late rotation may explain it.
    pub(crate) fn handle_refused(&self, now: Moment) -> bool {
        let mut is_recent = false;
        self.state
            .send_modify(|state| is_recent = state.logins.handle_refused(now));
        is_recent && self.has_tokens()
    }

    /// Waits for the outcome of [`refresh`](Self::refresh).
    ///
    /// # Cancel safety
    /// Cancel safe: the call continues.
    pub(crate) async fn refreshed(&self, timeout: Duration) -> Outcome {
        let mut updates = self.state.subscribe();
        let finished = updates.wait_for(|state| state.in_flight.is_none());
        let Ok(Ok(state)) = tokio::time::timeout(timeout, finished).await else {
            return Err(NO_ANSWER_YET.to_owned());
        };
        match &state.error {
            Some(error) => Err(format!("the provider failed: {error}")),
            None => Ok(state.latest.clone().unwrap_or_default()),
        }
    }
}

/// What a master has made of the provider's answers.
#[derive(Clone, Copy, Default)]
enum Logins {
    #[default]
    NeverAccepted,
    Accepted,
    Refused {
        first: Moment,
        last: Moment,
    },
}

impl Logins {
    /// Returns whether the refusal is within the grace period.
    fn handle_refused(&mut self, now: Moment) -> bool {
        let first = match *self {
            Self::NeverAccepted => return false,
            Self::Refused { first, last } if now.since(last) < ROTATION_GAP => first,
            Self::Accepted | Self::Refused { .. } => now,
        };

        *self = Self::Refused { first, last: now };
        now.since(first) < ROTATION_GRACE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_run_of_refusals_after_a_login_has_one_grace_period() {
        let excused = |mut logins: Logins| {
            let mut seconds = vec![100, 104, 105, 125, 145, 1_000, 1_004, 1_005];
            seconds.retain(|at| logins.handle_refused(Moment::ZERO.plus(Duration::from_secs(*at))));
            seconds
        };
        assert_eq!(excused(Logins::Accepted), [100, 104, 1_000, 1_004]);
        assert!(excused(Logins::NeverAccepted).is_empty());
    }
}
