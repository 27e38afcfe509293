//! What a connection is made to: a server over the network, or an in-process master.
//!
//! Higher layers treat both alike. In-process masters need the feature `testing`.

use super::secret::one_line;
#[cfg(feature = "tls")]
use super::tls::TlsSettings;
use super::transport::{Connection, Resolver};
use crate::config::credentials::{CredentialsCache, Provider};
use crate::config::group::Node;
use crate::config::{Credentials, url};
use crate::master::Reason;
#[cfg(feature = "testing")]
use crate::master::memory;
#[cfg(feature = "testing")]
use crate::master::memory::Route;
use crate::master::{Fault, FaultKind, same_address};
use crate::sys::{blocking, clock};
use futures_util::TryFutureExt;
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Client, ConnectionAddr, ConnectionInfo, ProtocolVersion,
    RedisConnectionInfo, RedisResult,
};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// How long a connection waits for the provider before it tries the previous credentials: enough to
/// read a file or a cache, and small against any TTL.
const PROVIDER_HEAD_START: Duration = Duration::from_millis(25);

/// The target of a connection.
#[derive(Clone)]
pub(crate) enum Endpoint {
    /// A server and its credentials.
    Server(Box<Server>),
    /// A master in this process.
    #[cfg(feature = "testing")]
    Memory(Arc<dyn Route>),
}

/// A server on the network.
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) info: ConnectionInfo,
    #[cfg(feature = "tls")]
    pub(super) tls: TlsSettings,
    credentials: Option<Arc<CredentialsCache>>,
    /// Replaces the URL's login for Sentinels.
    sentinel_login: Option<Box<Credentials>>,
    /// Set if the address comes from discovery, and not from the URL.
    pub(crate) announcer: Option<Announcer>,
    /// Restart detection is on, so the server must hold the marker key itself.
    pub(super) needs_marker: bool,
}

/// Who has named a server as the primary.
#[derive(Clone)]
pub(crate) enum Announcer {
    Sentinel(Node),
    ClusterNode(Node),
}

impl Endpoint {
    pub(crate) fn new(info: ConnectionInfo) -> Self {
        Self::Server(Box::new(Server {
            info,
            #[cfg(feature = "tls")]
            tls: TlsSettings::default(),
            credentials: None,
            sentinel_login: None,
            announcer: None,
            needs_marker: false,
        }))
    }

    /// Applies the settings of the handle in which this is master `index`.
    pub(crate) fn configured(
        &self,
        index: usize,
        address: &str,
        provider: Option<Provider>,
        needs_marker: bool,
    ) -> Self {
        self.modified(|server| {
            let cache = |provider| {
                Arc::new(CredentialsCache::new(
                    provider,
                    index,
                    address.to_owned(),
                    &server.info,
                ))
            };
            server.credentials = provider.map(cache);
            server.needs_marker = needs_marker;
        })
    }

    /// A copy that shares no read of the system's authorities. An address may outlive a fork, and
    /// its parent's read would never end in the child.
    #[cfg(feature = "tls")]
    pub(super) fn detached(&self) -> Self {
        self.modified(|server| server.tls.system_roots = Default::default())
    }

    /// A connect has got through all of its handshakes.
    pub(super) fn handle_connected(&self) {
        if let Some(cache) = self.credentials() {
            cache.handle_accepted();
        }

        #[cfg(feature = "tls")]
        if let Some(server) = self.server() {
            server.tls.system_roots.expire();
        }
    }

    pub(crate) fn server(&self) -> Option<&Server> {
        match self {
            Self::Server(server) => Some(server),
            #[cfg(feature = "testing")]
            Self::Memory(_) => None,
        }
    }

    fn credentials(&self) -> Option<&Arc<CredentialsCache>> {
        self.server()?.credentials.as_ref()
    }

    fn modified(&self, change: impl FnOnce(&mut Server)) -> Self {
        let Some(mut server) = self.server().cloned() else {
            return self.clone();
        };
        change(&mut server);
        Self::Server(Box::new(server))
    }

    fn with_settings(&self, change: fn(RedisConnectionInfo) -> RedisConnectionInfo) -> Self {
        self.modified(|Server { info, .. }| {
            *info = info
                .clone()
                .set_redis_settings(change(info.redis_settings().clone()));
        })
    }

    /// Whether two endpoints have the same address, whatever user they log in as.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Server(one), Self::Server(other)) => same_address(&one.info, &other.info),
            #[cfg(feature = "testing")]
            (Self::Memory(one), Self::Memory(other)) => Arc::ptr_eq(one, other),
            #[cfg(feature = "testing")]
            (Self::Server(_), Self::Memory(_)) | (Self::Memory(_), Self::Server(_)) => false,
        }
    }

    /// Another server of the same group, with the same settings.
    pub(crate) fn at(&self, node: &Node) -> Self {
        #[cfg(feature = "testing")]
        if let Self::Memory(route) = self {
            return Self::Memory(route.at(node).unwrap_or_else(|| Arc::clone(route)));
        }
        self.modified(
            |Server {
                 info, announcer, ..
             }| {
                *announcer = None;
                let mut addr = info.addr().clone();
                if let ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } =
                    &mut addr
                {
                    (*host, *port) = (node.host.clone(), node.port);
                }
                *info = info.clone().set_addr(addr);
            },
        )
    }

    pub(crate) fn announced_by(&self, announcer: Announcer) -> Self {
        self.modified(|server| server.announcer = Some(announcer))
    }

    /// Adds the address to a fault if it was announced, since errors show only the URL's first host.
    pub(super) fn attribute(&self, fault: Fault) -> Fault {
        let Some(Server {
            info,
            announcer: Some(announcer),
            ..
        }) = self.server()
        else {
            return fault;
        };
        let announcer = match announcer {
            Announcer::Sentinel(node) => format!("Sentinel {node}"),
            Announcer::ClusterNode(node) => format!("node {node}"),
        };
        let address = url::display(info.addr());
        fault.explained(&format!(
            "at {address}, which {announcer} announces as the primary"
        ))
    }

    /// The same endpoint for a Sentinel, which has no databases and never gets the servers' login.
    pub(super) fn as_sentinel(&self, login: &Credentials) -> Self {
        let rotated = self
            .server()
            .and_then(|server| server.sentinel_login.as_deref());
        let login = rotated.unwrap_or(login);
        let fixed = self.modified(|server| server.credentials = None);
        fixed.without_database().with_credentials(login)
    }

    /// The same endpoint without `SELECT` in the handshake.
    pub(super) fn without_database(&self) -> Self {
        self.with_settings(|settings| settings.set_db(0))
    }

    pub(super) fn with_credentials(&self, credentials: &Credentials) -> Self {
        self.modified(|server| {
            server.info = credentials.apply(server.info.clone());
            let rotated = &credentials.parameters;
            if rotated.sentinel_login.is_some() {
                server.sentinel_login.clone_from(&rotated.sentinel_login);
            }
            #[cfg(feature = "tls")]
            if !server.tls.pins.is_empty() && !rotated.pins.is_empty() {
                server.tls.pins.clone_from(&rotated.pins);
            }
        })
    }

    /// Why this process cannot connect to the endpoint, whatever the server does.
    pub(crate) fn obstacle(&self) -> Option<&'static str> {
        match self.server()?.info.addr() {
            #[cfg(feature = "tls")]
            ConnectionAddr::TcpTls { .. } => crate::config::features::crypto_provider().err(),
            _ => None,
        }
    }

    /// The same endpoint over RESP2, which has no `HELLO` and no push messages.
    pub(super) fn with_resp2(&self) -> Self {
        self.with_settings(|settings| settings.set_protocol(ProtocolVersion::RESP2))
    }

    /// Whether it logs in as another user than the default one.
    pub(crate) fn has_own_user(&self) -> bool {
        let settings = self.server().map(|server| server.info.redis_settings());
        let user = settings.and_then(RedisConnectionInfo::username);
        user.is_some_and(|user| user != "default")
    }

    pub(crate) fn database(&self) -> i64 {
        (self.server()).map_or(0, |server| server.info.redis_settings().db())
    }

    pub(crate) fn password(&self) -> Option<&str> {
        self.server()?.info.redis_settings().password()
    }

    /// Opens a connection. Call it inside [`log_in`](Self::log_in), which supplies the credentials
    /// and enforces `timeout`.
    pub(super) async fn dial(
        &self,
        config: &AsyncConnectionConfig,
        #[cfg_attr(not(feature = "tls"), expect(unused_variables))] timeout: Duration,
    ) -> RedisResult<Connection> {
        let opened = match self {
            #[cfg(feature = "tls")]
            Self::Server(server) if server.tls.can_dial(&server.info) => {
                return server.tls.dial(&server.info, config.clone(), timeout).await;
            }
            Self::Server(server) => {
                let client = Client::open(server.info.clone())?;
                let config = config.clone().set_dns_resolver(Resolver);
                if matches!(server.info.addr(), ConnectionAddr::TcpTls { .. }) {
                    #[cfg(feature = "tls")]
                    server.tls.refresh_redis_roots(timeout).await?;
                    dial_off_thread(client, config).await
                } else {
                    client
                        .get_multiplexed_async_connection_with_config(&config)
                        .await
                }
            }
            #[cfg(feature = "testing")]
            Self::Memory(route) => memory::connect(Arc::clone(route), config.clone()).await,
        };
        opened.map(Connection::from)
    }

    /// Opens a connection for pub/sub, with the shortest possible handshake.
    ///
    /// # Cancel safety
    /// Dropping the future closes what was opened.
    pub(crate) async fn open_subscriber(
        &self,
        config: &AsyncConnectionConfig,
        timeout: Duration,
    ) -> Result<Connection, Fault> {
        let open = |endpoint: Self| async move { Ok(endpoint.dial(config, timeout).await?) };
        let connection = self.log_in(timeout, open).await?;
        self.handle_connected();
        Ok(connection)
    }

    /// Runs a handshake with the current credentials; `timeout` bounds each step.
    ///
    /// A slow or failing provider is waited for only if the previous credentials do not work.
    ///
    /// # Cancel safety
    /// Dropping the future drops the handshake; a call to the provider continues.
    pub(crate) async fn log_in<T, F: Future<Output = Result<T, Fault>>>(
        &self,
        timeout: Duration,
        handshake: impl Fn(Self) -> F,
    ) -> Result<T, Fault> {
        let attempt = |endpoint: Self| {
            let password = endpoint.password().map(str::to_owned);
            bounded(timeout, password, handshake(endpoint)).map_err(|fault| self.attribute(fault))
        };
        let Some(cache) = self.credentials() else {
            return attempt(self.clone()).await;
        };

        let attempt = |credentials: &Credentials| {
            attempt(self.with_credentials(credentials)).map_err(|fault| match cache.has_tokens() {
                true => fault.of_token(),
                false => fault,
            })
        };
        let excuse = |fault: Fault| fault.unless_rotating(cache);

        cache.refresh(clock::now());
        if let Ok(fresh) = cache.refreshed(PROVIDER_HEAD_START).await {
            return attempt(&fresh).await.map_err(excuse);
        }

        // The provider is slow or failing. Fresh credentials can help only if the server refuses
        // the previous login, or presents a certificate that the previous pins do not match.
        let mut untrusted = None;
        if let Some(previous) = cache.latest() {
            match attempt(&previous).await {
                Err(fault) if matches!(fault.kind(), FaultKind::Auth | FaultKind::Credentials) => {}
                Err(fault) if fault.kind() == FaultKind::Untrusted => untrusted = Some(fault),
                outcome => return outcome,
            }
        }

        match cache.refreshed(timeout).await {
            Ok(fresh) => attempt(&fresh).await.map_err(excuse),
            Err(cause) => Err(untrusted
                .unwrap_or_else(|| Fault::with_detail(FaultKind::Credentials, one_line(&cause)))),
        }
    }

    /// As [`log_in`](Self::log_in), for a Sentinel whose login in the URL is `login`.
    ///
    /// Sentinels are polled, so the provider is asked only after a refusal.
    ///
    /// # Cancel safety
    /// As `log_in`.
    pub(crate) async fn log_in_to_sentinel<T, F: Future<Output = Result<T, Fault>>>(
        &self,
        login: &Credentials,
        timeout: Duration,
        handshake: impl Fn(Self) -> F,
    ) -> Result<T, Fault> {
        let cache = self.credentials();
        let mut credentials = cache.and_then(|cache| cache.latest()).unwrap_or_default();
        let mut unasked_provider = cache;

        loop {
            let sentinel = self.with_credentials(&credentials).as_sentinel(login);
            let fault = match sentinel.log_in(timeout, &handshake).await {
                Err(fault) if fault.kind() == FaultKind::Untrusted => fault,
                Err(fault) if fault.kind() == FaultKind::Auth => fault
                    .explained(sentinel_login_hint(sentinel.password()))
                    .because(Reason::SentinelLogin),
                outcome => return outcome,
            };

            // Ask the provider once, and try again only if its Sentinel login or pins have changed.
            let Some(cache) = unasked_provider.take() else {
                return Err(fault);
            };
            cache.refresh(clock::now());
            match cache.refreshed(timeout).await {
                Ok(fresh) if fresh.parameters.differ_from(&credentials.parameters) => {
                    credentials = fresh;
                }
                _ => return Err(fault),
            }
        }
    }
}

fn sentinel_login_hint(password: Option<&str>) -> &'static str {
    match password.is_some_and(|password| password.contains(' ')) {
        true => "a + in sentinel_password is read as a space; write a plus sign as %2B",
        false => "a Sentinel's login is ?sentinel_username=…&sentinel_password=…",
    }
}

/// Lets redis-rs connect over TLS, on another thread. It may read the system's certificate store, so
/// retrying a dead master would otherwise keep stalling the thread that serves the live ones.
async fn dial_off_thread(
    client: Client,
    config: AsyncConnectionConfig,
) -> RedisResult<MultiplexedConnection> {
    // The caller has a timeout. A timer here would panic if the runtime shut down meanwhile.
    let config = config.set_connection_timeout(None);
    let address = client.get_connection_info().addr().to_string();
    let (mut sender, receiver) = tokio::sync::oneshot::channel();
    let dial = async move {
        tokio::select! {
            biased;
            () = sender.closed() => {}
            opened = client.get_multiplexed_async_connection_with_config(&config) => {
                drop(sender.send(opened));
            }
        }
    };
    blocking::start(&address, || {
        tokio::runtime::Handle::current().block_on(dial)
    })
    .await?;

    let panicked = "the TLS setup failed; is a crypto provider installed for rustls?";
    receiver
        .await
        .map_err(|_| std::io::Error::other(panicked))?
}

/// Bounds a handshake in time, and removes the password from its fault: servers echo the arguments of
/// commands that they do not know.
async fn bounded<T>(
    timeout: Duration,
    password: Option<String>,
    handshake: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    let fault = match tokio::time::timeout(timeout, handshake).await {
        Ok(Ok(connected)) => return Ok(connected),
        Ok(Err(fault)) => fault,
        Err(_) => Fault::new(FaultKind::Timeout),
    };
    Err(match password {
        _ if fault.kind() == FaultKind::Timeout => Fault::with_detail(
            FaultKind::Timeout,
            format!("while connecting; the connect timeout is {timeout:?}"),
        ),
        Some(password) => fault.without(&password),
        None if fault.kind() == FaultKind::Auth && fault.is_server_answer() => {
            fault.explained("no password was given")
        }
        None => fault,
    })
}

/// Shows only the address, never credentials (rule R29 in `VERIFICATION.md`).
impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(server) => write!(f, "{}", server.info.addr()),
            #[cfg(feature = "testing")]
            Self::Memory(memory) => write!(f, "{memory:?}"),
        }
    }
}
