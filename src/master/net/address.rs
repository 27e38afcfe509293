//! A master's address, and its display form without credentials (rule R29 in `VERIFICATION.md`).

use crate::config::features::supports_insecure_tls;
use crate::config::group::GroupConfig;
use crate::config::url::{self, NO_TLS};
use crate::config::{Credentials, Tls, Topology};
use crate::master::{Endpoint, Fault, FaultKind, Group, Reason};
use redis::aio::ConnectionLike;
use redis::{ConnectionAddr, ConnectionInfo, ProtocolVersion};
use std::fmt;
use std::time::Duration;

/// How long an idle connection waits before it probes its peer, and between probes.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// How long sent bytes may stay unacknowledged before the kernel gives the connection up.
#[cfg(any(target_os = "android", target_os = "linux"))]
const USER_TIMEOUT: Duration = Duration::from_secs(5);

const INSECURE: &str = "#insecure is not supported, since anyone could then pose as the master; \
     remove it, and trust the certificate's authority or pin it with ?tls_fingerprint=SHA256, which \
     the next error shows";

/// A master's address and credentials.
///
/// Made from a URL (`redis://`, `rediss://`, `valkey://`, `unix://`, with user, password and
/// database where they are needed), from `host:port`, or from redis-rs's own
/// [`redis::ConnectionInfo`] or [`redis::Client`]. An invalid or ambiguous URL is reported when the handle is built.
/// [`MasterList`](crate::config::MasterList) parses several addresses in one string.
///
/// A replicated group is one master: `redis://host?replicas=2`,
/// `redis+sentinel://s1,s2,s3/NAME?replicas=2` or `redis+cluster://n1,n2?replicas=2`.
///
/// It displays as in errors and reports, without credentials.
#[derive(Clone)]
pub struct MasterAddress {
    endpoint: Result<Endpoint, String>,
    pub(crate) group: GroupConfig,
    prefix: Vec<u8>,
    warnings: Vec<String>,
}

impl MasterAddress {
    fn new(endpoint: Result<Endpoint, String>) -> Self {
        Self {
            endpoint,
            group: GroupConfig::default(),
            prefix: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// A master in this process.
    #[cfg(feature = "testing")]
    pub(crate) fn in_memory(route: std::sync::Arc<impl crate::master::Route + 'static>) -> Self {
        Self::new(Ok(Endpoint::Memory(route)))
    }

    /// Uses these certificates if the address is `rediss://`.
    ///
    /// Unusable certificates are reported when the handle is built.
    #[must_use]
    pub fn with_tls(mut self, tls: &Tls) -> Self {
        if let Ok(Endpoint::Server(server)) = &mut self.endpoint {
            match tls.apply(server.info.clone()) {
                // Its `info` must go on trusting no authority.
                #[cfg(feature = "tls")]
                Ok(_) if !server.tls.pins.is_empty() => server.tls.set_certificates(tls),
                Ok(info) => {
                    server.info = info;
                    #[cfg(feature = "tls")]
                    server.tls.set_certificates(tls);
                }
                Err(error) => self.endpoint = Err(error.to_string()),
            }
        }
        self
    }

    /// The parts of the URL that are ignored, such as the parameters of other clients.
    ///
    /// With the feature `tracing`, building a handle logs them.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// How its server is found.
    pub fn topology(&self) -> Topology {
        self.group.topology
    }

    /// The size of its group without the primary, if the URL has the parameter `replicas`.
    pub fn replicas(&self) -> Option<usize> {
        self.group.replicas.map(usize::from)
    }

    /// Says which slot of a Cluster [`open_connection`](Self::open_connection) and
    /// [`marker_key`](Self::marker_key) refer to. A handle uses its own prefix instead.
    #[doc(hidden)]
    #[must_use]
    pub fn with_prefix(mut self, prefix: &[u8]) -> Self {
        self.prefix = prefix.to_vec();
        self
    }

    /// The key of its restart marker, which in a Cluster ends with the prefix's hash tag.
    #[doc(hidden)]
    pub fn marker_key(&self) -> Vec<u8> {
        self.to_group().unwrap_or_default().marker_key()
    }

    fn to_group(&self) -> Result<Group, String> {
        Group::new(self.group.clone(), &self.prefix)
    }

    /// Opens a connection for commands of your own, on the current Tokio runtime.
    ///
    /// Unlike one made from [`connection_info`](Self::connection_info), it honours
    /// `tls_fingerprint`. It speaks RESP3 if the server does, has no response timeout, and never
    /// reconnects. `credentials` replace those of the address. In a group, it leads to the present primary.
    ///
    /// # Errors
    /// The address is invalid, or the server cannot be reached, trusted or logged in to within `timeout`.
    ///
    /// # Cancel safety
    /// Dropping the future closes what was opened.
    pub async fn open_connection(
        &self,
        credentials: Option<&Credentials>,
        timeout: Duration,
    ) -> Result<impl ConnectionLike + Clone + Send + use<>, Fault> {
        let endpoint = self.locate(credentials, timeout).await?;
        let open =
            |endpoint: Endpoint| async move { super::open::open(&endpoint, timeout, || ()).await };
        endpoint.log_in(timeout, open).await
    }

    /// The plain address of the present primary, for `quorumlock doctor`.
    ///
    /// # Errors
    /// The address is invalid, or nobody names a primary.
    ///
    /// # Cancel safety
    /// Dropping the future closes what was opened.
    #[doc(hidden)]
    pub async fn primary(
        &self,
        credentials: Option<&Credentials>,
        timeout: Duration,
    ) -> Result<Self, Fault> {
        Ok(Self::new(Ok(self.locate(credentials, timeout).await?)))
    }

    /// The plain address of another server with the same settings, for `quorumlock doctor`.
    #[doc(hidden)]
    #[must_use]
    pub fn at(&self, host: &str, port: u16) -> Self {
        let host = host.to_owned();
        let node = crate::config::group::Node { host, port };
        Self::new(self.endpoint.clone().map(|endpoint| endpoint.at(&node)))
    }

    /// The plain addresses of the URL's Sentinels, with their own login, or of its Cluster nodes.
    /// For `quorumlock doctor`.
    #[doc(hidden)]
    pub fn hosts(&self) -> Vec<Self> {
        let host = |node| {
            let endpoint = self.endpoint.clone().map(|endpoint| endpoint.at(node));
            Self::new(endpoint.map(|endpoint| match self.group.topology {
                Topology::Sentinel => endpoint.as_sentinel(&self.group.sentinel_login),
                Topology::Single | Topology::Cluster => endpoint,
            }))
        };
        self.group.seeds.iter().map(host).collect()
    }

    /// The name under which Sentinels monitor its group, for `quorumlock doctor`.
    #[doc(hidden)]
    pub fn group_name(&self) -> &str {
        &self.group.name
    }

    async fn locate(
        &self,
        credentials: Option<&Credentials>,
        timeout: Duration,
    ) -> Result<Endpoint, Fault> {
        let unusable = |reason: &str| Fault::with_detail(FaultKind::WrongPlace, reason);
        let (mut endpoint, _) = self.clone().resolve().map_err(|reason| unusable(&reason))?;
        if let Some(obstacle) = endpoint.obstacle() {
            return Err(unusable(obstacle));
        }
        if let Some(credentials) = credentials {
            endpoint = endpoint.with_credentials(credentials);
        }
        let group = self
            .to_group()
            .map_err(|text| unusable(&text).because(Reason::NoHashTag))?;
        Box::pin(group.locate(&endpoint, timeout)).await
    }

    /// Marks the address as a URL's, and trusts only the certificates that this pins, if any.
    #[cfg(feature = "tls")]
    fn with_url_pins(mut self, fingerprints: Vec<crate::config::Fingerprint>) -> Self {
        let Ok(Endpoint::Server(server)) = &mut self.endpoint else {
            return self;
        };
        server.tls.is_from_url = true;

        if !fingerprints.is_empty() {
            server.tls.pins = fingerprints;
            match super::tls::without_authorities(server.info.clone()) {
                Ok(info) => server.info = info,
                Err(error) => self.endpoint = Err(error.to_string()),
            }
        }
        self
    }

    /// redis-rs may have TLS without our feature, but cannot check a fingerprint.
    #[cfg(not(feature = "tls"))]
    fn with_url_pins(self, fingerprints: Vec<crate::config::Fingerprint>) -> Self {
        if fingerprints.is_empty() {
            self
        } else {
            Self::new(Err(NO_TLS.to_owned()))
        }
    }

    /// The endpoint and its display name, or why the address is unusable.
    pub(crate) fn resolve(self) -> Result<(Endpoint, String), String> {
        let endpoint = self.endpoint?;
        #[cfg(feature = "tls")]
        let endpoint = endpoint.detached();

        let shown = match &endpoint {
            Endpoint::Server(server) => match server.info.addr() {
                addr if addr.is_supported() => {
                    check_tls(addr)?;
                    url::display(addr)
                }
                ConnectionAddr::TcpTls { .. } => return Err(NO_TLS.to_owned()),
                _ => return Err("this kind of address is not supported on this system".to_owned()),
            },
            #[cfg(feature = "testing")]
            Endpoint::Memory(route) => format!("{route:?}"),
        };
        Ok((endpoint, self.group.label(shown)))
    }
}

/// Refuses what redis-rs would refuse at every connect.
fn check_tls(addr: &ConnectionAddr) -> Result<(), &'static str> {
    match addr {
        ConnectionAddr::TcpTls { insecure: true, .. } if !supports_insecure_tls() => Err(INSECURE),
        #[cfg(feature = "tls")]
        ConnectionAddr::TcpTls { host, .. }
            if rustls::pki_types::ServerName::try_from(&**host).is_err() =>
        {
            Err("its host is not a valid name for TLS")
        }
        _ => Ok(()),
    }
}

/// Applies the settings of every connection: `TCP_NODELAY`, keepalive, `TCP_USER_TIMEOUT`, RESP3.
fn settings(info: ConnectionInfo) -> ConnectionInfo {
    let mut tcp = info.tcp_settings().clone().set_nodelay(true);
    if tcp.keepalive().is_none() {
        let keepalive = redis::io::tcp::socket2::TcpKeepalive::new().with_time(KEEPALIVE);
        #[cfg(any(target_os = "linux", target_os = "macos", target_os = "windows"))]
        let keepalive = keepalive.with_interval(KEEPALIVE);
        tcp = tcp.set_keepalive(keepalive);
    }
    #[cfg(any(target_os = "android", target_os = "linux"))]
    if tcp.user_timeout().is_none() {
        tcp = tcp.set_user_timeout(USER_TIMEOUT);
    }

    // With RESP3, redis-rs reports a disconnect at once, even on an idle connection.
    let mut redis = info
        .redis_settings()
        .clone()
        .set_protocol(ProtocolVersion::RESP3);
    // Least-privilege users may not call CLIENT SETINFO, and each denial is logged.
    if redis.lib_name().is_none() {
        redis = redis.set_skip_set_lib_name();
    }

    info.set_tcp_settings(tcp).set_redis_settings(redis)
}

impl From<&str> for MasterAddress {
    fn from(url: &str) -> Self {
        match url::parse(url) {
            Ok(parsed) => Self {
                group: parsed.group,
                warnings: parsed.warnings,
                ..Self::from(parsed.info).with_url_pins(parsed.pins)
            },
            Err(error) => Self::new(Err(error.to_string())),
        }
    }
}

impl From<String> for MasterAddress {
    fn from(url: String) -> Self {
        Self::from(url.as_str())
    }
}

impl From<&String> for MasterAddress {
    fn from(url: &String) -> Self {
        Self::from(url.as_str())
    }
}

impl From<&&str> for MasterAddress {
    fn from(url: &&str) -> Self {
        Self::from(*url)
    }
}

/// Takes the client's address, credentials and TLS settings. Its connections are not shared.
impl From<&redis::Client> for MasterAddress {
    fn from(client: &redis::Client) -> Self {
        Self::from(client.get_connection_info().clone())
    }
}

impl From<redis::Client> for MasterAddress {
    fn from(client: redis::Client) -> Self {
        Self::from(&client)
    }
}

impl From<ConnectionInfo> for MasterAddress {
    fn from(info: ConnectionInfo) -> Self {
        Self::new(Ok(Endpoint::new(settings(info))))
    }
}

impl fmt::Display for MasterAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.clone().resolve() {
            Ok((_, shown)) => f.write_str(&shown),
            Err(_) => f.write_str("an invalid address"),
        }
    }
}

impl fmt::Debug for MasterAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.endpoint {
            Ok(endpoint) => write!(f, "MasterAddress({endpoint:?})"),
            Err(reason) => write!(f, "MasterAddress(unreadable: {reason})"),
        }
    }
}

/// Whether two addresses are equal, ignoring the user and database.
pub(crate) fn same_address(one: &ConnectionInfo, other: &ConnectionInfo) -> bool {
    host_and_port(one.addr()) == host_and_port(other.addr())
}

fn host_and_port(addr: &ConnectionAddr) -> (String, u16) {
    match addr {
        ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
            (host.to_ascii_lowercase(), *port)
        }
        ConnectionAddr::Unix(path) => (path.display().to_string(), 0),
        other => (other.to_string(), 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_password_is_shown() {
        for url in [
            "redis://u:s3cret@host:1234/2",
            "rediss://:s3cret@host",
            "u:s3cret@host",
            "redis://u:s3cret@ho st",
            "http://u:s3cret@host",
            "redis://u:s3cret@host:999999",
        ] {
            let address = MasterAddress::from(url);
            assert!(!format!("{address:?}").contains("s3cret"), "{address:?}");
            match address.resolve() {
                Ok((_, shown)) => assert!(!shown.contains("s3cret"), "{shown}"),
                Err(reason) => assert!(!reason.contains("s3cret"), "{reason}"),
            }
        }
    }

    #[test]
    fn the_part_that_cannot_be_read_is_named() {
        fn check(url: &str, part: &str) {
            let reason = MasterAddress::from(url).resolve().unwrap_err();
            assert!(reason.contains(part), "{url}: {reason}");
        }
        check("redis://host:99999", "port");
        check("redis://u:s3cret@host:port", "port");
        check("redis://host:6379/notadb", "database");
        check("redis://host/notadb", "database");
        check("redis://[::1]:99999", "port");
        check("redis://:6379", "host is missing");
        check("http://host", "scheme must be");
        check("redis://u:s3c/ret@host", "percent-encoded");
        check("redis://u:s3cret@ho st", "its host");
        check("host", "not a URL");
    }

    #[cfg(not(feature = "tls"))]
    #[test]
    fn a_tls_url_names_the_missing_feature() {
        for url in ["rediss://host:6379", "valkeys://host", "REDISS://host"] {
            let reason = MasterAddress::from(url).resolve().unwrap_err();
            assert!(
                reason.contains("without its feature 'tls'"),
                "{url}: {reason}"
            );
        }
    }

    #[test]
    fn same_address_ignores_the_login_and_database() {
        let info = |url: &str| MasterAddress::from(url).resolve().unwrap().0;
        let check = |one, other, same| assert_eq!(info(one).is_same(&info(other)), same);
        check("redis://a:1", "redis://u:p@A:1/3", true);
        check("redis://a:1", "redis://a:2", false);
        check("unix:///tmp/x", "unix:///tmp/y", false);
    }
}
