//! Settings, parsed once: what a list of URLs cannot say.

use super::handle::Redlock;
use super::restarts::Restarts;
use crate::config::credentials::Provider;
use crate::config::{ConfigError, Credentials, CredentialsRequest, Tls};
use crate::engine::{EngineHandle, Settings};
use crate::error::Error;
use crate::master::{Endpoint, MasterAddress};
use crate::quorum::{AdmissionTerms, Drift, MOST_MASTERS, RESERVED_PREFIX, Retry, Terms};
use std::sync::Arc;
use std::time::Duration;

/// How long `connect` waits for a quorum, and a connection attempt for its server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest TTL unless another is set.
const LONGEST_TTL: Duration = Duration::from_secs(60);
/// Half of the TTL: twice the pause that the usual hold could bear is left for the unusual.
const WARN_HELD_PERCENT: u32 = 50;
/// A drift factor that leaves at least half of the TTL.
const MOST_DRIFT_PPM: u32 = 500_000;

/// Settings of a handle; made by [`Redlock::builder`].
///
/// Setters never fail; what is wrong is said once, by [`build`](Self::build) or
/// [`connect`](Self::connect).
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `build` or `connect`"]
pub struct Builder {
    masters: Vec<MasterAddress>,
    tls: Box<Tls>,
    credentials: Option<Provider>,
    prefix: Vec<u8>,
    drift_ppm: u32,
    attempt_timeout: Option<Duration>,
    connect_timeout: Option<Duration>,
    connect_grace: Duration,
    longest_ttl: Duration,
    retry: (Duration, Duration),
    long_pause: Option<Duration>,
    wake_ups: bool,
    one_first: bool,
    restarts: Restarts,
    warn_held_percent: u32,
}

impl Builder {
    pub(crate) fn new() -> Self {
        Self {
            masters: Vec::new(),
            tls: Box::default(),
            credentials: None,
            prefix: Vec::new(),
            drift_ppm: 10_000,
            attempt_timeout: None,
            connect_timeout: None,
            connect_grace: Duration::from_millis(100),
            longest_ttl: LONGEST_TTL,
            retry: (Duration::from_millis(10), Duration::from_millis(250)),
            long_pause: None,
            wake_ups: true,
            one_first: true,
            restarts: Restarts::default(),
            warn_held_percent: WARN_HELD_PERCENT,
        }
    }

    /// Adds one master: a URL, or redis-rs's own connection info.
    pub fn master(mut self, master: impl Into<MasterAddress>) -> Self {
        self.masters.push(master.into());
        self
    }

    /// Adds several masters.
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
        self
    }

    /// Puts these bytes before every resource's name to make its key.
    ///
    /// None by default, so that locks of other Redlock clients on the same names are seen.
    pub fn prefix(mut self, prefix: impl Into<Vec<u8>>) -> Self {
        self.prefix = prefix.into();
        self
    }

    /// Sets the drift allowance's share of the TTL, in parts per million.
    ///
    /// 10 000 (1 %) by default, as Redlock implementations share; 2 ms are always added. More
    /// shortens every validity; less trusts that client and server clocks run at closer rates.
    pub fn drift_ppm(mut self, ppm: u32) -> Self {
        self.drift_ppm = ppm;
        self
    }

    /// Sets how long a round waits for a master (R7).
    ///
    /// By default a tenth of the TTL, within 50 ms and 1 s. A quorum that answers earlier ends
    /// the round earlier; this is what a silent majority costs.
    pub fn attempt_timeout(mut self, timeout: Duration) -> Self {
        self.attempt_timeout = Some(timeout);
        self
    }

    /// Sets how long `connect` waits for a quorum, and an attempt to connect for its server.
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
    /// this time once, so short-lived processes should lower it. A server that is listed twice fails
    /// `connect` only if it is identified in time; it never votes twice in any case.
    pub fn connect_grace(mut self, grace: Duration) -> Self {
        self.connect_grace = grace;
        self
    }

    /// Sets the longest TTL that can be asked for; 60 s by default.
    ///
    /// A long TTL keeps a resource locked for as long after a crash. The watchdog extends, so
    /// long work needs no long TTL. Requests that name none get no longer one, either. It is also how
    /// long a master that restarted is kept out, and has to be the same in all clients of a deployment:
    /// a master that was admitted under another one is a bad configuration. Whole milliseconds count.
    pub fn longest_ttl(mut self, ttl: Duration) -> Self {
        self.longest_ttl = ttl;
        self
    }

    /// Sets the pauses between attempts: random below `first`, doubling up to `cap`.
    ///
    /// 10 ms and 250 ms by default. Bounds below 1 ms count as 1 ms, a cap below `first` as
    /// `first`.
    pub fn retry(mut self, first: Duration, cap: Duration) -> Self {
        self.retry = (first, cap);
        self
    }

    /// Sets the longest pause while a quorum of masters is subscribed to; 5 s by default.
    ///
    /// A release is told at once then, so the pause is only what a lost message costs, or a
    /// holder that tells nobody (another library, a user without the right to publish). A waiter
    /// that sees such a lock change hands uses the pauses of [`retry`](Self::retry) instead. Less
    /// costs commands: each waiting process tries twice in such a time. Below the cap of `retry`
    /// it counts as that.
    pub fn long_pause(mut self, longest: Duration) -> Self {
        self.long_pause = Some(longest);
        self
    }

    /// Lets waiters only pause and try, without a connection that listens for releases.
    ///
    /// Releases are published all the same, for those who do listen.
    pub fn without_wake_ups(mut self) -> Self {
        self.wake_ups = false;
        self
    }

    /// Lets waiters that were woken together ask all masters at once, not one of them first.
    ///
    /// Asking one first, the same for all clients, spares the others a crowd and splits no votes;
    /// it costs a round trip where nobody else wants the lock. `docs/waiting.md` has figures.
    pub fn without_one_first(mut self) -> Self {
        self.one_first = false;
        self
    }

    /// Sets what is done about masters that restarted; [`Restarts::Guarded`] by default.
    pub fn restarts(mut self, restarts: Restarts) -> Self {
        self.restarts = restarts;
        self
    }

    /// Sets the share of its TTL, in percent, above which holding is warned of; 50 by default.
    ///
    /// When more than one lock in a hundred is held for longer, feature `tracing` has a warning of
    /// it, at most once a minute. More than 100 is for locks that are meant to be extended, and
    /// zero never warns. [`Redlock::stats`] has the present value, with or without the feature.
    pub fn warn_held(mut self, percent: u32) -> Self {
        self.warn_held_percent = percent;
        self
    }

    /// Makes the handle without waiting for any master (R3).
    ///
    /// Connections are made in the background.
    ///
    /// # Errors
    /// - [`ErrorKind::BadConfiguration`](crate::ErrorKind::BadConfiguration): no master or more
    ///   than 64; an address that cannot be read; two equal addresses (R2); a prefix beginning
    ///   with `quorumlock:`; a timeout or longest TTL of zero; a drift share over one half.
    /// - [`ErrorKind::System`](crate::ErrorKind::System): the system gives no thread.
    pub fn build(self) -> Result<Redlock, Error> {
        self.check()?;
        let mut retry = Retry::new(self.retry.0, self.retry.1).with_one_first(self.one_first);
        if let Some(longest) = self.long_pause {
            retry = retry.with_long_cap(longest);
        }
        let masters = self.endpoints()?;
        let default_timeout = CONNECT_TIMEOUT.max(self.attempt_timeout.unwrap_or_default());
        let connect_timeout = self.connect_timeout.unwrap_or(default_timeout);
        let terms = Terms {
            masters: masters.len(),
            timeout: self.attempt_timeout,
        };
        let drift = Drift::from_ppm(self.drift_ppm);
        let longest_ttl = whole_millis(self.longest_ttl.min(crate::quorum::LONGEST_TTL));
        let settings = Settings {
            terms,
            admission: AdmissionTerms {
                masters: masters.len(),
                longest_ttl,
                drift,
                policy: self.restarts.policy(),
            },
            watchful: self.restarts == Restarts::Watchful,
            connect_timeout,
            wake_ups: self.wake_ups,
            prefix: self.prefix,
            retry,
        };
        let engine = EngineHandle::start(settings, masters)?;
        engine.core().telemetry.warn_above(self.warn_held_percent);
        Ok(Redlock::new(Arc::new(engine)))
    }

    /// Makes the handle, and waits until a quorum is connected, or the connect timeout passes.
    ///
    /// A handle without a quorum is a handle all the same: masters that cannot be reached are
    /// tried again in the background, and each acquisition reports them.
    ///
    /// Once a quorum is connected, the other masters get the [grace period](Self::connect_grace).
    ///
    /// # Errors
    /// As [`build`](Self::build), and [`ErrorKind::BadConfiguration`](crate::ErrorKind) where two
    /// entries are seen to reach one server (R2).
    ///
    /// # Cancel safety
    /// Dropping the future drops the handle.
    pub async fn connect(self) -> Result<Redlock, Error> {
        let grace = self.connect_grace;
        let redlock = self.build()?;
        redlock.connected(grace).await?;
        Ok(redlock)
    }

    fn endpoints(&self) -> Result<Vec<(Endpoint, String)>, Error> {
        let addresses = self
            .masters
            .iter()
            .map(|address| address.clone().with_tls(&self.tls));
        let mut masters = resolve(addresses.collect())?;
        let needs_marker = self.restarts != Restarts::Off;
        for (index, (endpoint, _)) in masters.iter_mut().enumerate() {
            *endpoint = endpoint.configured(index, self.credentials.clone(), needs_marker);
            #[cfg(feature = "tracing")]
            for warning in self.masters[index].warnings() {
                tracing::warn!(target: "quorumlock", "master {}: {warning}", index + 1);
            }
        }
        Ok(masters)
    }

    fn check(&self) -> Result<(), Error> {
        let refuse = |text: &str| Err(Error::configuration(text));
        if self.prefix.starts_with(RESERVED_PREFIX) {
            return refuse(
                "the prefix begins with 'quorumlock:', which is kept for quorumlock's own keys",
            );
        }
        if self.drift_ppm > MOST_DRIFT_PPM {
            return refuse("a drift share over one half of the TTL leaves no lock worth having");
        }
        if [self.attempt_timeout, self.connect_timeout].contains(&Some(Duration::ZERO)) {
            return refuse("a timeout of zero lets no master answer");
        }
        if self.longest_ttl < Duration::from_millis(1) {
            return refuse("a longest TTL below one millisecond allows no lock");
        }
        Ok(())
    }
}

impl MasterAddress {
    /// How the library connects to this master, for connections of your own.
    ///
    /// # Errors
    /// [`ErrorKind::BadConfiguration`](crate::ErrorKind::BadConfiguration): the address cannot be
    /// read or used, or is no server's.
    pub fn connection_info(&self) -> Result<redis::ConnectionInfo, Error> {
        let (endpoint, _) = self.clone().resolve().map_err(Error::configuration)?;
        let info = endpoint.server().map(|server| server.info.clone());
        info.ok_or_else(|| Error::configuration("this master is in the process"))
    }
}

impl From<ConfigError> for Error {
    fn from(error: ConfigError) -> Self {
        Self::configuration(error.to_string())
    }
}

fn whole_millis(span: Duration) -> Duration {
    Duration::from_millis(u64::try_from(span.as_millis()).unwrap_or(u64::MAX))
}

fn resolve(addresses: Vec<MasterAddress>) -> Result<Vec<(Endpoint, String)>, Error> {
    if addresses.is_empty() {
        return Err(Error::configuration("no masters are given"));
    }
    if addresses.len() > MOST_MASTERS {
        return Err(Error::configuration(format!(
            "{} masters are given; a lock has at most {MOST_MASTERS}",
            addresses.len()
        )));
    }
    let mut masters: Vec<(Endpoint, String)> = Vec::with_capacity(addresses.len());
    for (index, address) in addresses.into_iter().enumerate() {
        let (endpoint, shown) = address
            .resolve()
            .map_err(|reason| Error::configuration(format!("master {}: {reason}", index + 1)))?;
        if let Some(twin) = masters
            .iter()
            .position(|(other, _)| other.is_same(&endpoint))
        {
            return Err(duplicate((twin, &masters[twin].1), (index, &shown)));
        }
        masters.push((endpoint, shown));
    }
    Ok(masters)
}

/// The error that names two entries which reach one server.
pub(crate) fn duplicate(one: (usize, &str), other: (usize, &str)) -> Error {
    Error::configuration(format!(
        "master {} ({}) and master {} ({}) are one server, which would vote twice",
        one.0 + 1,
        one.1,
        other.0 + 1,
        other.1
    ))
}
