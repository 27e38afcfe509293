//! Collects and validates the settings of a handle.

use super::handle::Redlock;
use super::maintenance::Restarts;
use crate::config::credentials::Provider;
use crate::config::{Credentials, CredentialsRequest, Tls};
use crate::engine::{EngineHandle, Settings};
use crate::error::Error;
use crate::master::{Endpoint, Group, MasterAddress, Text};
use crate::quorum::{
    AdmissionConfig, Drift, Lease, MAX_MASTERS, MarkerEditor, QuorumConfig, RESERVED_PREFIX,
    ROLL_CALL, Retry,
};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// How long `connect` waits for a quorum, and a connection attempt for its server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The default maximum TTL.
const DEFAULT_MAX_TTL: Duration = Duration::from_secs(60);
/// Warn at half the TTL, which leaves room for an outlier that takes twice as long.
const WARN_HELD_PERCENT: u32 = 50;
/// A drift factor that leaves at least half of the TTL.
const MAX_DRIFT_PPM: u32 = 500_000;

/// Configures a handle; created by [`Redlock::builder`].
///
/// Setters never fail. [`build`](Self::build) and [`connect`](Self::connect) report invalid
/// settings.
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `build` or `connect`"]
pub struct Builder {
    pub(crate) masters: Vec<MasterAddress>,
    pub(super) tls: Box<Tls>,
    pub(super) credentials: Option<Provider>,
    /// How many masters the provider serves. A masters file knows none that were added after it.
    pub(super) provided_masters: usize,
    prefix: Prefix,
    drift_ppm: u32,
    attempt_timeout: Option<Duration>,
    connect_timeout: Option<Duration>,
    connect_grace: Duration,
    max_ttl: Option<Duration>,
    next_max_ttl: Option<Duration>,
    retry: (Duration, Duration),
    long_pause: Option<Duration>,
    wake_ups: bool,
    fair: bool,
    identify: bool,
    probing: bool,
    pub(super) restarts: Restarts,
    pub(crate) roll_call: Duration,
    pub(crate) keeps_ledger: bool,
    pub(crate) is_external: bool,
    pub(crate) takes_locks: bool,
    fence_jump: Option<bool>,
    warn_held_percent: u32,
}

/// The library reads this one variable itself, so that it reaches programs that know nothing of it.
fn fence_jump_variable() -> Result<bool, Error> {
    let value = std::env::var_os("QUORUMLOCK_FENCE_JUMP").unwrap_or_default();
    match &*value
        .to_string_lossy()
        .trim()
        .trim_matches(['"', '\''])
        .to_ascii_lowercase()
    {
        "" | "on" | "true" | "1" => Ok(true),
        "off" | "false" | "0" => Ok(false),
        _ => Err(Error::configuration(format!(
            "QUORUMLOCK_FENCE_JUMP must be on or off, not {value:?}"
        ))),
    }
}

#[derive(Clone)]
struct Prefix(Vec<u8>);

impl fmt::Debug for Prefix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Text(&self.0).fmt(f)
    }
}

impl Builder {
    pub(crate) fn new() -> Self {
        Self {
            masters: Vec::new(),
            tls: Box::default(),
            credentials: None,
            provided_masters: usize::MAX,
            prefix: Prefix(Vec::new()),
            drift_ppm: 10_000,
            attempt_timeout: None,
            connect_timeout: None,
            connect_grace: Duration::from_millis(100),
            max_ttl: None,
            next_max_ttl: None,
            retry: (Duration::from_millis(10), Duration::from_millis(250)),
            long_pause: None,
            wake_ups: true,
            fair: true,
            identify: false,
            probing: true,
            restarts: Restarts::default(),
            roll_call: ROLL_CALL,
            keeps_ledger: true,
            is_external: false,
            takes_locks: true,
            fence_jump: None,
            warn_held_percent: WARN_HELD_PERCENT,
        }
    }

    /// Adds one master: a URL, or redis-rs's own connection info.
    pub fn master(mut self, master: impl Into<MasterAddress>) -> Self {
        self.masters.push(master.into());
        self
    }

    /// Adds several masters. Their order must be the same in every process.
    pub fn masters<I>(mut self, masters: I) -> Self
    where
        I: IntoIterator,
        I::Item: Into<MasterAddress>,
    {
        self.masters.extend(masters.into_iter().map(Into::into));
        self
    }

    /// Sets the certificates for all `rediss://` masters; they need the feature `tls`.
    pub fn tls(mut self, tls: Tls) -> Self {
        *self.tls = tls;
        self
    }

    /// Sets a provider of rotating credentials, such as IAM or Entra tokens.
    ///
    /// It is asked at every attempt to connect to a master, which is several times a second while
    /// one is down, so it should cache what is expensive. Open connections do not log in again.
    ///
    /// Each call runs on its own thread and Tokio runtime, so it may block, and is cancelled after
    /// 30 s. While the provider is slow or failing, connections use its previous answer, or at first
    /// the credentials in the URL. Its errors are shown as [`FaultKind::Credentials`](crate::FaultKind):
    /// keep secrets out of them.
    ///
    /// After a successful login, refusals have that kind too for a few seconds, so that waits outlast a
    /// late rotation. A user or password may have up to 64 KiB.
    ///
    /// To rotate a Sentinel login or a pinned certificate too, return
    /// [`MasterList::credentials`](crate::config::MasterList::credentials) of the current URL.
    ///
    /// ```
    /// use quorumlock::{Redlock, config::Credentials};
    ///
    /// let builder = Redlock::builder().credentials(|master| async move {
    ///     let token = std::fs::read_to_string(format!("/run/secrets/redis-{}", master.index()))?;
    ///     Ok(Credentials::new("locks", token.trim()))
    /// });
    /// ```
    pub fn credentials<F>(
        mut self,
        provider: impl Fn(CredentialsRequest) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<Credentials, Box<dyn std::error::Error + Send + Sync>>>,
    {
        self.credentials = Some(Provider::new(provider));
        self.provided_masters = usize::MAX;
        self
    }

    /// Sets a prefix that is prepended to each resource name to form its key.
    ///
    /// There is none by default, so that other Redlock clients use the same key for the same name.
    pub fn prefix(mut self, prefix: impl Into<Vec<u8>>) -> Self {
        self.prefix = Prefix(prefix.into());
        self
    }

    /// Sets the allowance for clock drift, in parts per million of the TTL.
    ///
    /// The default is 10,000 (1%), as in other Redlock clients; 2 ms are always added. A higher
    /// value shortens every validity. A lower one assumes closer client and server clock rates.
    ///
    /// Slewing counts as drift, on masters and clients. chrony slews at up to 8.3% unless its
    /// `maxslewrate` is lowered.
    pub fn drift_ppm(mut self, ppm: u32) -> Self {
        self.drift_ppm = ppm;
        self
    }

    /// Sets how long to wait for a master's reply.
    ///
    /// The default is a tenth of the TTL, clamped to between 50 ms and 1 s. An operation returns as
    /// soon as a quorum decides it, so a slow minority does not usually cost this time.
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = Some(timeout);
        self
    }

    /// Sets the timeout for connecting to one master, and for `connect` to reach a quorum.
    ///
    /// It includes the name lookup. By default one second, or the
    /// [attempt timeout](Self::attempt_timeout) if that is longer.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.connect_timeout = Some(timeout);
        self
    }

    /// Sets how long [`connect`](Self::connect) waits for the other masters once it has a quorum.
    ///
    /// The default is 100 ms, and at most a tenth of the connect timeout applies. A hung master costs
    /// this time once. With less, a process may exit before its lock or fencing counter has reached
    /// a distant master.
    ///
    /// A server that is listed twice fails `connect` only if it is identified in time; it never
    /// votes twice in any case.
    pub fn connect_grace(mut self, grace: Duration) -> Self {
        self.connect_grace = grace;
        self
    }

    /// Sets the maximum TTL that a request may use, in whole milliseconds; 60 s by default.
    ///
    /// It also caps the default TTL. Long work needs no long TTL, because the watchdog extends the
    /// lock; a long TTL only keeps the resource locked longer after a crash.
    ///
    /// A restarted master grants no lock for this long, so all clients of a deployment must use the
    /// same value. New masters record it when the first handle connects, and another value is then a
    /// configuration error until [`Redlock::set_max_ttl`] has changed the record.
    pub fn max_ttl(mut self, ttl: Duration) -> Self {
        self.max_ttl = Some(ttl);
        self
    }

    /// Prepares this client for a change of the maximum TTL to `ttl`.
    ///
    /// It then accepts masters with either value, limits its TTLs to the shorter, and quarantines
    /// for the longer. [`Redlock::set_max_ttl`] describes the procedure.
    pub fn next_max_ttl(mut self, ttl: Duration) -> Self {
        self.next_max_ttl = Some(ttl);
        self
    }

    /// Whether fencing tokens jump to the clock, about 1.8 × 10^15, when too few masters are sure
    /// of their counters, or start there under [`Restarts::Off`]. They do unless the variable
    /// `QUORUMLOCK_FENCE_JUMP` is `off`.
    ///
    /// Without the jump, tokens stay small but [may repeat](crate::Guard::fence_may_repeat) after
    /// such a loss. Switch it off in every client: a jump by any of them holds for all, for ever.
    pub fn fence_jump(mut self, jumps: bool) -> Self {
        self.fence_jump = Some(jumps);
        self
    }

    /// Sets the backoff between attempts: a random delay whose bound starts at `first` and doubles
    /// up to `cap`.
    ///
    /// 10 ms and 250 ms by default. Bounds below 1 ms count as 1 ms, a cap below `first` as
    /// `first`.
    pub fn retry(mut self, first: Duration, cap: Duration) -> Self {
        self.retry = (first, cap);
        self
    }

    /// Sets the backoff cap while subscribed to release notifications on a quorum; 5 s by default.
    ///
    /// A notification wakes waiters at once, so this only bounds the delay after a lost message or
    /// a holder that does not publish (another library, or a user without that permission). A
    /// waiter that detects such a holder falls back to the backoff of [`retry`](Self::retry). A
    /// lower value adds load: each waiting process makes about two attempts per period. It is
    /// raised to at least the cap of `retry`.
    pub fn long_pause(mut self, longest: Duration) -> Self {
        self.long_pause = Some(longest);
        self
    }

    /// Makes waiters poll instead of subscribing to release notifications.
    ///
    /// This handle still publishes its own releases for other clients. Fair waiting needs
    /// notifications, so this implies [`without_fair_waiting`](Self::without_fair_waiting).
    pub fn without_wake_ups(mut self) -> Self {
        self.wake_ups = false;
        self
    }

    /// Makes waiters race other handles for a released lock, instead of queueing with them.
    ///
    /// A busy lock with very short holds is then acquired more often, but waiters can starve.
    pub fn without_fair_waiting(mut self) -> Self {
        self.fair = false;
        self
    }

    /// Makes waiters always send to all masters at once, instead of probing one master first.
    ///
    /// All clients probe the same master, which avoids split votes and a thundering herd on the
    /// others. Probing costs an extra round trip when there is no contention.
    pub fn without_probing(mut self) -> Self {
        self.probing = false;
        self
    }

    /// Records the holder of every lock, as if each request had an empty [label](crate::Lock::label).
    ///
    /// The handle also maintains the existing record of a lock that it adopts or releases by token.
    pub fn identify(mut self) -> Self {
        self.identify = true;
        self
    }

    /// Sets how restarted masters are handled; [`Restarts::Guarded`] by default.
    pub fn restarts(mut self, restarts: Restarts) -> Self {
        self.restarts = restarts;
        self
    }

    /// Sets the warning threshold for hold times, in percent of the TTL; 50 by default.
    ///
    /// With the feature `tracing`, a warning is logged at most once a minute while the p99 hold
    /// time exceeds it. Use more than 100 for locks that are expected to be extended, or zero to
    /// disable the warning. [`Redlock::stats`] reports the current p99 regardless of the feature.
    pub fn warn_held(mut self, percent: u32) -> Self {
        self.warn_held_percent = percent;
        self
    }

    /// Checks, without connecting, that a handle with these settings would accept this TTL.
    ///
    /// Call it first if the TTL comes from your own configuration: connecting to new masters records
    /// the [maximum TTL](Self::max_ttl) there, which is harder to raise afterwards.
    ///
    /// # Errors
    /// - [`ErrorKind::BadInput`](crate::ErrorKind::BadInput): as an acquisition with this TTL.
    /// - [`ErrorKind::BadConfiguration`](crate::ErrorKind::BadConfiguration): an invalid setting.
    pub fn check_ttl(&self, ttl: Duration) -> Result<(), Error> {
        self.check()?;
        let lease = Lease::new(ttl, Drift::from_ppm(self.drift_ppm), self.ttl_limit());
        lease.map(drop).map_err(Error::bad_input)
    }

    /// Builds the handle without waiting for any master.
    ///
    /// Connections are made in the background.
    ///
    /// # Errors
    /// - [`ErrorKind::BadConfiguration`](crate::ErrorKind::BadConfiguration): no master or more
    ///   than 64; an invalid or duplicate address; a prefix beginning with `quorumlock:`, or without
    ///   a hash tag for a Cluster; a timeout
    ///   or maximum TTL of zero; a drift above half the TTL.
    /// - [`ErrorKind::System`](crate::ErrorKind::System): the background thread could not be
    ///   started.
    pub fn build(self) -> Result<Redlock, Error> {
        self.check()?;

        let mut retry = Retry::new(self.retry.0, self.retry.1).with_probing(self.probing);
        if let Some(longest) = self.long_pause {
            retry = retry.with_long_cap(longest);
        }

        let masters = self.endpoints()?;
        let default_timeout = CONNECT_TIMEOUT.max(self.attempt_timeout.unwrap_or_default());
        let connect_timeout = self.connect_timeout.unwrap_or(default_timeout);
        let quorum_config = QuorumConfig {
            masters: masters.len(),
            timeout: self.attempt_timeout,
        };
        let admission = self.admission(masters.len());
        let next = self.next_max_ttl.map(stored_max_ttl);

        let settings = Settings {
            quorum_config,
            admission: AdmissionConfig {
                max_ttl: self.ttl_limit(),
                ..admission
            },
            markers: MarkerEditor::new(admission, next)
                .watchful(self.restarts == Restarts::Watchful),
            is_max_ttl_stated: self.max_ttl.is_some(),
            groups: self.groups()?,
            watchful: self.restarts == Restarts::Watchful,
            fence_jump: self.fence_jump.map_or_else(fence_jump_variable, Ok)?,
            keeps_ledger: self.keeps_ledger,
            is_external: self.is_external,
            takes_locks: self.takes_locks,
            connect_timeout,
            wake_ups: self.wake_ups,
            fair: self.fair && self.wake_ups,
            identify: self.identify,
            prefix: self.prefix.0,
            retry,
        };

        let engine = EngineHandle::start(settings, masters)?;
        engine.core().telemetry.warn_above(self.warn_held_percent);
        Ok(Redlock::new(Arc::new(engine)))
    }

    /// Builds the handle and waits until a quorum is connected or the connect timeout expires.
    ///
    /// Failing to reach a quorum is not an error here. Unreachable masters are retried in the
    /// background, and acquisitions report them.
    ///
    /// Once a quorum is connected, the other masters get the [grace period](Self::connect_grace).
    ///
    /// # Errors
    /// As [`build`](Self::build), and [`ErrorKind::BadConfiguration`](crate::ErrorKind) if two
    /// addresses turn out to reach the same server.
    ///
    /// # Cancel safety
    /// Dropping the future drops the handle.
    pub async fn connect(self) -> Result<Redlock, Error> {
        let grace = self.connect_grace;
        let redlock = self.build()?;
        redlock.connected(grace).await?;
        Ok(redlock)
    }

    fn admission(&self, masters: usize) -> AdmissionConfig {
        AdmissionConfig {
            masters,
            max_ttl: stored_max_ttl(self.max_ttl.unwrap_or(DEFAULT_MAX_TTL)),
            drift: Drift::from_ppm(self.drift_ppm),
            policy: self.restarts.policy(),
            roll_call: self.roll_call,
        }
    }

    /// The editor for a single server, which also accepts the maximum TTL that is `recorded` there.
    pub(super) fn sole_editor(&self, recorded: Option<Duration>) -> MarkerEditor {
        let mut admission = self.admission(1);
        let mut next = self.next_max_ttl;
        if let Some(recorded) = recorded {
            admission.max_ttl = recorded;
            next = next.max(self.max_ttl);
        }
        MarkerEditor::new(admission, next.map(stored_max_ttl))
            .watchful(self.restarts == Restarts::Watchful)
    }

    /// The longest TTL of a request: the shorter value while the maximum TTL is being changed.
    fn ttl_limit(&self) -> Duration {
        let current = self.max_ttl.unwrap_or(DEFAULT_MAX_TTL);
        stored_max_ttl(current.min(self.next_max_ttl.unwrap_or(Duration::MAX)))
    }

    fn endpoints(&self) -> Result<Vec<(Endpoint, String)>, Error> {
        let with_tls = |address: &MasterAddress| address.clone().with_tls(&self.tls);
        let mut masters = resolve(self.masters.iter().map(with_tls).collect())?;
        let needs_marker = self.restarts != Restarts::Off;
        for (index, (endpoint, shown)) in masters.iter_mut().enumerate() {
            let is_provided = index < self.provided_masters;
            let provider = self.credentials.clone().filter(|_| is_provided);
            *endpoint = endpoint.configured(index, shown, provider, needs_marker);
            #[cfg(feature = "tracing")]
            for warning in self.masters[index].warnings() {
                tracing::warn!(target: "quorumlock", "master {}: {warning}", index + 1);
            }
        }
        Ok(masters)
    }

    fn groups(&self) -> Result<Vec<Arc<Group>>, Error> {
        let group = |(index, address): (usize, &MasterAddress)| {
            let group = Group::new(address.group.clone(), &self.prefix.0);
            group
                .map(Arc::new)
                .map_err(|reason| Error::configuration(format!("master {}: {reason}", index + 1)))
        };
        self.masters.iter().enumerate().map(group).collect()
    }

    fn check(&self) -> Result<(), Error> {
        let refuse = |text: &str| Err(Error::configuration(text));
        if self.prefix.0.starts_with(RESERVED_PREFIX) {
            return refuse(
                "the prefix begins with 'quorumlock:', which is reserved for internal keys",
            );
        }
        if self.drift_ppm > MAX_DRIFT_PPM {
            return refuse("the clock drift allowance must not exceed half of the TTL");
        }
        if [self.attempt_timeout, self.connect_timeout].contains(&Some(Duration::ZERO)) {
            return refuse("a timeout must be greater than zero");
        }
        if self.ttl_limit().is_zero() {
            return refuse("the maximum TTL must be at least one millisecond");
        }
        Ok(())
    }
}

impl MasterAddress {
    /// Returns this master's connection settings, for opening your own connections.
    ///
    /// They cannot express `tls_fingerprint`, and then trust no server. For Sentinel and Cluster they
    /// name the URL's first host, and not the primary. In these cases use
    /// [`open_connection`](Self::open_connection).
    ///
    /// # Errors
    /// [`ErrorKind::BadConfiguration`](crate::ErrorKind::BadConfiguration): the address is invalid,
    /// unsupported, or that of an in-memory master.
    pub fn connection_info(&self) -> Result<redis::ConnectionInfo, Error> {
        let (endpoint, _) = self.clone().resolve().map_err(Error::configuration)?;
        let info = endpoint.server().map(|server| server.info.clone());
        info.ok_or_else(|| Error::configuration("this is an in-memory master"))
    }
}

/// A maximum TTL as a marker stores it.
pub(super) fn stored_max_ttl(span: Duration) -> Duration {
    let span = span.min(crate::quorum::MAX_TTL);
    Duration::from_millis(u64::try_from(span.as_millis()).unwrap_or(u64::MAX))
}

fn resolve(addresses: Vec<MasterAddress>) -> Result<Vec<(Endpoint, String)>, Error> {
    if addresses.is_empty() {
        return Err(Error::configuration("no masters were given"));
    }
    if addresses.len() > MAX_MASTERS {
        return Err(Error::configuration(format!(
            "{} masters were given; a lock has at most {MAX_MASTERS}",
            addresses.len()
        )));
    }

    let mut masters: Vec<(Endpoint, String)> = Vec::with_capacity(addresses.len());
    for (index, address) in addresses.iter().enumerate() {
        let invalid = |reason| Error::configuration(format!("master {}: {reason}", index + 1));
        let (endpoint, shown) = address.clone().resolve().map_err(invalid)?;
        if let Some(obstacle) = endpoint.obstacle() {
            return Err(invalid(obstacle.to_string()));
        }

        // Sentinels may monitor several groups.
        let is_twin = |other: &usize| {
            masters[*other].0.is_same(&endpoint)
                && addresses[*other].group.name == address.group.name
        };
        if let Some(twin) = (0..index).find(is_twin) {
            return Err(duplicate((twin, &masters[twin].1), (index, &shown)));
        }
        masters.push((endpoint, shown));
    }
    Ok(masters)
}

/// The error that names two entries which reach one server.
pub(crate) fn duplicate(one: (usize, &str), other: (usize, &str)) -> Error {
    Error::configuration(format!(
        "master {} ({}) and master {} ({}) are the same server, which would vote twice; list each server once",
        one.0 + 1,
        one.1,
        other.0 + 1,
        other.1
    ))
}
