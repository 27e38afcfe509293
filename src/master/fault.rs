//! Classifies a single master's failures.
//!
//! Invariant: a fault never contains a password. It is built from server replies, operating system
//! errors and fixed text, never from a connection URL.
//!
//! Two readers in other crates decide by the words of a fault or a configuration error:
//! - Python's `compat/_server.py` stops retrying a handshake that TLS rules out, by
//!   `_TLS_REFUSAL`. That matches the description of `Untrusted`, the errors of `config/tls.rs` and
//!   `config/verifier.rs`, and "no TLS cipher" in `net/tls_probe.rs`. It also matches the ordinary
//!   words "the certificate ", and must not match "may require a client certificate" in `net/open.rs`.
//! - The command's `doctor/checks/own_limits.rs` looks for words of `sys/limit.rs` and `engine/thread.rs`.
//!
//! Carry a new cause as a value, like [`Reason`].

use super::QuarantineCause;
use super::net::secret::{one_line, without_secret};
#[cfg(feature = "tls")]
use super::net::system_roots::SkippedFiles;
use crate::config::credentials::CredentialsCache;
use crate::config::{
    INVALID_PEER, explain_tls_alert, explain_tls_error, is_out_of_date, without_verifier_prefix,
};
use crate::quorum::{ErrorClass, Moment, Vote};
use crate::sys::{clock, limit};
use std::error::Error;
use std::sync::Arc;
use std::{fmt, io};

/// The category of a [`Fault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum FaultKind {
    /// The first connection was not established yet.
    NotConnected,
    /// The connection was refused, or the host or path could not be reached or found.
    Unreachable,
    /// The connection broke before the answer came.
    ConnectionLost,
    /// No answer came within the per-master timeout.
    Timeout,
    /// Backpressure: in-flight requests are too old or too many to send another.
    Unresponsive,
    /// The server rejected the user, password (`NOAUTH`, `WRONGPASS`) or client certificate, or is
    /// in protected mode.
    Auth,
    /// The user lacks permission for a command or key (`NOPERM`).
    NoPermission,
    /// The server is loading its data (`LOADING`).
    Loading,
    /// The server is read-only (`READONLY`).
    ReadOnly,
    /// The server's memory is full (`OOM`).
    OutOfMemory,
    /// The server refuses writes since it cannot persist them (`MISCONF`).
    Misconfigured,
    /// A long-running script blocks the server (`BUSY`).
    Busy,
    /// The key holds another type (`WRONGTYPE`).
    WrongType,
    /// A fencing counter is not an integer or is exhausted, so fenced locks fail on this master.
    BadCounter,
    /// The server is a replica.
    Replica,
    /// The server is the same as another entry's.
    Duplicate,
    /// The server is older than Redis 6.0.
    TooOld,
    /// The address is a Sentinel, a cluster node or an unusable proxy, has no such database, or has
    /// the wrong scheme for its port.
    WrongPlace,
    /// The reply is malformed or unexpected.
    Protocol,
    /// The server may have lost locks, and cannot vote until they have expired; see
    /// [`Fault::quarantine_cause`].
    Quarantined,
    /// The server may have lost locks, and has not been admitted to vote yet. Every server is in this
    /// state just after a connect, until it has been checked for a restart.
    NotAdmitted,
    /// The restart marker is malformed or records a different maximum TTL.
    BadMarker,
    /// The server ended the session (PostgreSQL).
    Terminated,
    /// The server is behind a connection pooler (PostgreSQL).
    Pooled,
    /// The certificate is for another host, revoked or not the pinned one, or its issuer is not trusted.
    Untrusted,
    /// The server answered with another error.
    Server,
    /// The credentials provider failed or has not answered yet, or the server has refused a token that
    /// it may yet renew.
    Credentials,
    /// The server restarted, lost data or evicted keys, so it cannot tell whether a job has run.
    RecordLost,
    /// The period starts too far ahead of the server's clock.
    ClockSkew,
    /// Its fencing counters cannot be repaired now.
    Unrepaired,
    /// Too few replicas confirmed a write. The server may no longer be the primary of its group.
    Unconfirmed,
    /// No Sentinel or cluster node has named the primary of the group.
    NoPrimary,
    /// The group has another primary, or the Cluster is down or is moving the slot.
    Redirected,
    /// A setting of the server is invalid, or rules out the request.
    BadSetting,
}

impl FaultKind {
    /// Whether the fault is transient, so that retrying can help, or permanent.
    pub fn error_class(self) -> ErrorClass {
        match self {
            Self::Auth
            | Self::NoPermission
            | Self::WrongType
            | Self::BadCounter
            | Self::Duplicate
            | Self::TooOld
            | Self::WrongPlace
            | Self::Pooled
            | Self::BadSetting
            | Self::Untrusted
            | Self::ClockSkew
            | Self::BadMarker => ErrorClass::Permanent,
            Self::NotConnected
            | Self::Unreachable
            | Self::ConnectionLost
            | Self::Timeout
            | Self::Unresponsive
            | Self::Loading
            | Self::ReadOnly
            | Self::OutOfMemory
            | Self::Misconfigured
            | Self::Busy
            | Self::Replica
            | Self::Protocol
            | Self::Quarantined
            | Self::NotAdmitted
            | Self::Unrepaired
            | Self::Unconfirmed
            | Self::NoPrimary
            | Self::Redirected
            | Self::Terminated
            | Self::RecordLost
            | Self::Credentials
            | Self::Server => ErrorClass::Transient,
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::NotConnected => "not connected yet",
            Self::Unreachable => "connection failed",
            Self::ConnectionLost => "connection lost",
            Self::Timeout => "timed out",
            Self::Unresponsive => "unresponsive: earlier requests are still pending",
            Self::Auth => "authentication failed",
            Self::NoPermission => "permission denied",
            Self::Loading => "loading its dataset",
            Self::ReadOnly => "read-only",
            Self::OutOfMemory => "out of memory",
            Self::Misconfigured => "writes disabled by a persistence error",
            Self::Busy => "busy running a script",
            Self::WrongType => "wrong key type",
            Self::BadCounter => "invalid fencing counter",
            Self::Replica => "server is a replica",
            Self::Duplicate => "same server as another entry",
            Self::TooOld => "server version too old",
            Self::WrongPlace => "cannot be used as a master",
            Self::Protocol => "protocol error",
            Self::Quarantined => "quarantined",
            Self::Unrepaired => "cannot be repaired",
            Self::Unconfirmed => "not confirmed by its replicas",
            Self::NoPrimary => "no primary found",
            Self::Redirected => "not serving the locks now",
            Self::NotAdmitted => "not admitted yet",
            Self::BadMarker => "incompatible restart marker",
            Self::Terminated => "session terminated by the server",
            Self::Pooled => "behind a connection pooler",
            Self::BadSetting => "unsuitable server setting",
            Self::Untrusted => "certificate not trusted",
            Self::Credentials => "no credentials are available",
            Self::RecordLost => "may have lost this period's record",
            Self::ClockSkew => "clocks differ",
            Self::Server => "server error",
        }
    }
}

/// The cause of a [`Fault`], where it needs another remedy than the others of its kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The server accepts no other hosts until it has a password.
    ProtectedMode,
    /// The server requires a client certificate, or has rejected it.
    ClientCertificate,
    /// The server has rejected the client certificate as expired.
    ExpiredClientCertificate,
    /// By this host's clock, the server's certificate has expired or is not valid yet.
    ExpiredServerCertificate,
    /// A Sentinel has rejected the login.
    SentinelLogin,
    /// The prefix for a Cluster has no hash tag.
    NoHashTag,
    /// A file of the system's authorities is unreadable or invalid.
    SystemAuthorities,
    /// The ACL forbids a key or a channel, rather than a command.
    ForbiddenKey,
    /// The server can evict, and its ACL forbids the ledger.
    ForbiddenLedger,
    /// The ACL forbids a record without which a failover would go unnoticed.
    ForbiddenLineage,
    /// The server forbids the restart marker, or a command that keeps it.
    ForbiddenMarker,
    /// The ACL forbids a key that a repair needs, which may be another service's.
    ForbiddenRepair,
    /// The server refuses `INFO`, without which a repair cannot see its free memory.
    ForbiddenInfo,
    /// The ACL forbids `SCAN`, which services go without.
    ForbiddenScan,
    /// The server may have evicted the record of a periodic job.
    EvictedRecord,
    /// The restart marker cannot be parsed, so its maximum TTL is not the problem.
    MalformedMarker,
    /// The server has rejected a confirmation for its own state, which says nothing about its role.
    RejectedConfirmation,
    /// A request to PostgreSQL timed out, but had begun only after the end of the wait.
    LateRequest,
    /// PostgreSQL agreed to TLS that the URL does not require, but the handshake timed out.
    StalledTls,
    /// No rule in PostgreSQL's `pg_hba.conf` admits this kind of connection.
    NoHbaRule,
    /// PostgreSQL has otherwise refused the login with SQLSTATE 28000, which is not the code of a wrong password.
    NotAuthorized,
}

impl Reason {
    /// The reason of `fault`, if it has one.
    pub fn of(fault: &Fault) -> Option<Self> {
        fault.reason
    }
}

/// One master's failure, with the underlying error.
#[derive(Clone)]
pub struct Fault {
    kind: FaultKind,
    reason: Option<Reason>,
    cause: Option<QuarantineCause>,
    /// When its quarantine ends, if that is the fault.
    pub(crate) quarantine_end: Option<Moment>,
    /// It is not admitted only because the client is still reading the markers.
    is_pending: bool,
    /// The client is out of threads or descriptors, so the server is not to blame.
    pub(crate) is_client_limit: bool,
    /// PostgreSQL refused the login with SQLSTATE 53300, `too_many_connections`.
    #[cfg(feature = "postgres")]
    pub(crate) is_server_full: bool,
    detail: Option<Arc<str>>,
    source: Option<Arc<redis::RedisError>>,
}

impl Fault {
    pub(crate) fn new(kind: FaultKind) -> Self {
        Self {
            kind,
            reason: None,
            cause: None,
            quarantine_end: None,
            is_pending: false,
            is_client_limit: false,
            #[cfg(feature = "postgres")]
            is_server_full: false,
            detail: None,
            source: None,
        }
    }

    pub(crate) fn with_detail(kind: FaultKind, detail: impl AsRef<str>) -> Self {
        Self {
            detail: Some(Arc::from(detail.as_ref())),
            ..Self::new(kind)
        }
    }

    pub(crate) fn quarantined(cause: Option<QuarantineCause>, end: Moment, detail: &str) -> Self {
        Self {
            cause,
            quarantine_end: Some(end),
            ..Self::with_detail(FaultKind::Quarantined, detail)
        }
    }

    pub(crate) fn pending_admission() -> Self {
        Self {
            is_pending: true,
            ..Self::new(FaultKind::NotAdmitted)
        }
    }

    pub(crate) fn from_redis(error: redis::RedisError) -> Self {
        let kind = kind_of(&error);

        let detail = error.detail().map(|detail| match error.code() {
            Some(code) => format!("{code} {detail}"),
            None => detail.to_owned(),
        });
        // An error has one line per master.
        let detail = one_line(&detail.unwrap_or_else(|| error.to_string()));

        let reason = match kind {
            FaultKind::Auth if error.code() == Some("DENIED") => Some(Reason::ProtectedMode),
            FaultKind::Auth if detail.contains("alert: CertificateExpired") => {
                Some(Reason::ExpiredClientCertificate)
            }
            FaultKind::Untrusted if is_out_of_date(&detail) => {
                Some(Reason::ExpiredServerCertificate)
            }
            FaultKind::Auth => explain_tls_alert(&detail).map(|_| Reason::ClientCertificate),
            // An ACL error says that the user cannot "access" a key, or cannot "run" a command.
            FaultKind::NoPermission => ["to access", "can't access"]
                .iter()
                .any(|words| detail.contains(words))
                .then_some(Reason::ForbiddenKey),
            #[cfg(feature = "tls")]
            FaultKind::Unreachable => io_error_of(&error)
                .and_then(|error| error.get_ref()?.downcast_ref::<SkippedFiles>())
                .map(|_| Reason::SystemAuthorities),
            _ => None,
        };

        let detail = match kind {
            FaultKind::WrongPlace => format!("{}: {detail}", explain_wrong_place(&detail)),
            // Its first sentence is followed by a page of advice.
            _ if reason == Some(Reason::ProtectedMode) => format!(
                "{}; set a password on the server, and put it in the URL",
                detail.split(". ").next().unwrap_or_default()
            ),
            _ => match explain_tls_error(&detail) {
                Some(explanation) => explanation.to_owned(),
                None => without_verifier_prefix(&detail),
            },
        };

        let limit = io_error_of(&error).and_then(limit::reached);
        let fault = Self {
            reason,
            detail: Some(Arc::from(detail)),
            source: Some(Arc::new(error)),
            ..Self::new(kind)
        };
        fault.at_client_limit(limit)
    }

    /// Sets the reason, unless the server's answer has given one.
    pub(crate) fn because(mut self, reason: Reason) -> Self {
        self.reason.get_or_insert(reason);
        self
    }

    /// Replaces the reason.
    pub(crate) fn instead_because(mut self, reason: Reason) -> Self {
        self.reason = Some(reason);
        self
    }

    /// If the ACL has forbidden a key, says which permission is `needed`, and why. Not every server
    /// names the key.
    pub(crate) fn if_key_forbidden(mut self, reason: Reason, needed: &str) -> Self {
        if self.reason != Some(Reason::ForbiddenKey) {
            return self;
        }
        self.reason = Some(reason);
        self.explained(needed)
    }

    /// Names the `limit` that the client has [reached](limit::reached), if any.
    pub(crate) fn at_client_limit(mut self, limit: Option<&str>) -> Self {
        let Some(limit) = limit else {
            return self;
        };
        self.is_client_limit = true;
        self.followed_by(limit)
    }

    /// Redacts `secret`, which a server may have echoed in full or truncated.
    pub(crate) fn without(mut self, secret: &str) -> Self {
        let secret = one_line(secret);
        let masked = self
            .detail
            .as_deref()
            .and_then(|text| without_secret(text, &secret));
        if let Some(text) = masked {
            self.detail = Some(text.into());
        }

        // The underlying error cannot be edited, so it is dropped if it has the secret.
        let repeated = |source: &Arc<redis::RedisError>| {
            let text = one_line(&format!("{source} {source:?}"));
            without_secret(&text, &secret).is_some()
        };
        if self.source.as_ref().is_some_and(repeated) {
            self.source = None;
        }
        self
    }

    /// A copy that displays only its kind and a quarantine's cause.
    pub(crate) fn brief(&self) -> Self {
        Self {
            detail: None,
            ..self.clone()
        }
    }

    /// Prepends the client's diagnosis to the server's message.
    pub(crate) fn explained(mut self, why: &str) -> Self {
        let text = self.detail.take();
        self.detail = Some(text.map_or_else(|| why.into(), |text| format!("{why}; {text}").into()));
        self
    }

    /// Appends a further observation.
    pub(crate) fn followed_by(mut self, more: &str) -> Self {
        let text = self.detail.take();
        self.detail =
            Some(text.map_or_else(|| more.into(), |text| format!("{text}; {more}").into()));
        self
    }

    /// The category of this fault.
    pub fn kind(&self) -> FaultKind {
        self.kind
    }

    /// Why the master is [quarantined](FaultKind::Quarantined); `None` for other faults and for PostgreSQL.
    pub fn quarantine_cause(&self) -> Option<QuarantineCause> {
        self.cause
    }

    pub(crate) fn vote(&self) -> Vote {
        Vote::Failed(self.kind.error_class())
    }

    /// Whether the server replied with this error code.
    pub(crate) fn has_code(&self, code: &str) -> bool {
        self.source
            .as_ref()
            .is_some_and(|error| code_of(error) == Some(code))
    }

    /// Whether the server sent TLS's alert `handshake_failure`, which has several causes.
    #[cfg(feature = "tls")]
    pub(super) fn is_handshake_failure(&self) -> bool {
        let source = self.source.as_ref();
        source.is_some_and(|error| error.to_string().contains("alert: HandshakeFailure"))
    }

    /// Whether the server forbids or lacks the command, so that repeating it is pointless.
    pub(crate) fn is_unsupported(&self) -> bool {
        self.kind == FaultKind::NoPermission
            || self.kind == FaultKind::Server && self.has_code("ERR")
            || self.has_code("CROSSSLOT")
    }

    /// Explains a server's refusal to read or write the restart marker.
    pub(crate) fn of_marker(mut self) -> Self {
        let needed = match self.reason.replace(Reason::ForbiddenMarker) {
            Some(Reason::ForbiddenKey) => "~quorumlock:member",
            _ => "+eval +get +set and ~quorumlock:member",
        };
        self.explained(&format!(
            "restart detection needs {needed}, unless its mode is `off`"
        ))
    }

    /// Whether no restart marker can be kept on the server.
    pub(crate) fn forbids_marker(&self) -> bool {
        self.reason == Some(Reason::ForbiddenMarker)
    }

    /// Whether the ACL forbids a record without which a failover would go unnoticed.
    pub(crate) fn forbids_lineage(&self) -> bool {
        self.reason == Some(Reason::ForbiddenLineage)
    }

    /// Reclassifies the fault of a fenced acquisition, where only a counter can cause a type error.
    pub(crate) fn of_counters(mut self) -> Self {
        let text = self.to_string();
        let cannot_count = ["not an integer", "would overflow", "has run out"];
        let server = self.kind == FaultKind::Server;
        if self.kind == FaultKind::WrongType
            || server && cannot_count.iter().any(|why| text.contains(why))
        {
            self.kind = FaultKind::BadCounter;
        }
        self
    }

    /// Reclassifies the fault of a login with a provider's token, which Azure refuses with `ERR WRONGPASS`.
    ///
    /// It stays transient, like any other `ERR`.
    pub(super) fn of_token(self) -> Self {
        let detail = self.detail.as_deref().unwrap_or_default();
        match self.kind == FaultKind::Server && detail.contains("WRONGPASS") {
            true => self.into_stale_token(),
            false => self,
        }
    }

    /// Makes a refused login transient while the provider may be about to renew its token.
    pub(crate) fn unless_rotating(self, cache: &CredentialsCache) -> Self {
        match self.kind == FaultKind::Auth && cache.handle_refused(clock::now()) {
            true => self.into_stale_token(),
            false => self,
        }
    }

    fn into_stale_token(mut self) -> Self {
        self.kind = FaultKind::Credentials;
        self.explained("authentication failed with the provider's latest answer")
    }

    /// Reclassifies the fault of a master that is known to be a Cluster, where a redirect is transient.
    pub(super) fn in_cluster(mut self) -> Self {
        let Some(error) = &self.source else {
            return self;
        };
        if let Some(code @ ("MOVED" | "ASK" | "TRYAGAIN" | "CLUSTERDOWN")) = error.code() {
            let detail = one_line(error.detail().unwrap_or_default());
            self.detail = Some(format!("{code} {detail}").into());
            self.kind = FaultKind::Redirected;
        }
        self
    }

    /// Whether a script may have written before failing. An error about the server's state, such as
    /// `LOADING` or `OOM`, comes before the first write.
    pub(crate) fn may_follow_a_write(&self) -> bool {
        match self.kind {
            FaultKind::Loading
            | FaultKind::ReadOnly
            | FaultKind::OutOfMemory
            | FaultKind::Misconfigured
            | FaultKind::Busy
            | FaultKind::Credentials
            | FaultKind::NoPrimary
            | FaultKind::Redirected
            | FaultKind::Auth => false,
            FaultKind::NotConnected
            | FaultKind::Unreachable
            | FaultKind::ConnectionLost
            | FaultKind::Timeout
            | FaultKind::Unresponsive
            | FaultKind::NoPermission
            | FaultKind::WrongType
            | FaultKind::BadCounter
            | FaultKind::Replica
            | FaultKind::Duplicate
            | FaultKind::TooOld
            | FaultKind::WrongPlace
            | FaultKind::Protocol
            | FaultKind::Quarantined
            | FaultKind::NotAdmitted
            | FaultKind::Unrepaired
            | FaultKind::Unconfirmed
            | FaultKind::BadMarker
            | FaultKind::Terminated
            | FaultKind::Pooled
            | FaultKind::BadSetting
            | FaultKind::Untrusted
            | FaultKind::RecordLost
            | FaultKind::ClockSkew
            | FaultKind::Server => true,
        }
    }

    /// Whether the server has rejected a lock for a cause that is the same for every key.
    pub(crate) fn rejects_all_locks(&self) -> bool {
        use FaultKind::{Busy, Loading, Misconfigured, OutOfMemory, ReadOnly};

        let forbids_command =
            self.kind == FaultKind::NoPermission && self.reason != Some(Reason::ForbiddenKey);

        matches!(
            self.kind,
            Busy | Loading | Misconfigured | OutOfMemory | ReadOnly
        ) || self.has_code("NOREPLICAS")
            || forbids_command
    }

    /// Whether the server rejected the command, as opposed to its outcome being unknown.
    pub(crate) fn is_server_answer(&self) -> bool {
        self.source
            .as_ref()
            .is_some_and(|error| error.code().is_some())
            && self.kind != FaultKind::ConnectionLost
    }
}

/// Classifies a redis-rs error from your own connection as the library would.
impl From<redis::RedisError> for Fault {
    fn from(error: redis::RedisError) -> Self {
        Self::from_redis(error)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.is_pending {
            true => "connected, but the check for a restart is still running",
            false => self.kind.description(),
        })?;
        if let Some(cause) = self.cause {
            write!(f, " {cause}")?;
        }
        match &self.detail {
            Some(detail) => write!(f, " ({detail})"),
            None => Ok(()),
        }
    }
}

impl fmt::Debug for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fault")
            .field("kind", &self.kind)
            .field("detail", &self.detail)
            .finish()
    }
}

impl Error for Fault {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        self.source.as_deref().map(|error| error as _)
    }
}

/// The operating system's error, which redis-rs keeps in an `Arc`.
fn io_error_of(error: &redis::RedisError) -> Option<&io::Error> {
    let shared: &Arc<dyn Error + Send + Sync> = error.source()?.downcast_ref()?;
    shared.downcast_ref()
}

fn explain_wrong_place(answer: &str) -> &'static str {
    if answer.contains("DB index") {
        "it has no such database"
    } else if answer.contains("SELECT is not allowed") {
        "it has no such database, as a node of a cluster; remove the database from the URL"
    } else if lacks_select(answer) {
        "it has no databases, so it is a Sentinel or a proxy; list independent servers, or use redis+sentinel://"
    } else {
        "it is a node of a cluster; list independent servers without cluster mode, or use redis+cluster://, on all clients alike"
    }
}

fn lacks_select(answer: &str) -> bool {
    answer
        .replace('`', "'")
        .contains("unknown command 'SELECT'")
}

/// The server's error code. Before Redis 7, that of a command in a script follows the script's line
/// number, as in `@user_script: 7: -OOM command not allowed`.
fn code_of(error: &redis::RedisError) -> Option<&str> {
    const STATES: [&str; 7] = [
        "OOM",
        "MISCONF",
        "LOADING",
        "BUSY",
        "READONLY",
        "NOREPLICAS",
        "MASTERDOWN",
    ];
    let code = error.code()?;
    if code != "ERR" && !code.starts_with("@user_script") {
        return Some(code);
    }
    let detail = error.detail().unwrap_or_default();
    let mut words = detail.split(' ').map(|word| word.trim_start_matches('-'));
    Some(words.find(|word| STATES.contains(word)).unwrap_or("ERR"))
}

fn kind_of(error: &redis::RedisError) -> FaultKind {
    if let Some(kind) = code_of(error).and_then(|code| kind_of_code(code, error.detail())) {
        return kind;
    }
    match error.kind() {
        redis::ErrorKind::AuthenticationFailed => FaultKind::Auth,
        // redis-rs exposes rustls errors only as text.
        _ if error.to_string().contains(INVALID_PEER) => FaultKind::Untrusted,
        _ if explain_tls_error(&error.to_string()).is_some() => FaultKind::Auth,
        // redis-rs reports EOF in the middle of a reply as a parse error.
        redis::ErrorKind::Parse if error.to_string().contains("end of input") => {
            FaultKind::ConnectionLost
        }
        redis::ErrorKind::Parse | redis::ErrorKind::UnexpectedReturnType => FaultKind::Protocol,
        _ if error.is_timeout() => FaultKind::Timeout,
        _ if error.is_connection_refusal() => FaultKind::Unreachable,
        _ if error.is_connection_dropped() => FaultKind::ConnectionLost,
        _ if error.is_io_error() => FaultKind::Unreachable,
        _ => FaultKind::Server,
    }
}

/// Classifies a server error by its code or, for `ERR`, its text.
fn kind_of_code(code: &str, detail: Option<&str>) -> Option<FaultKind> {
    let detail = detail.unwrap_or_default();
    Some(match code {
        "NOAUTH" | "WRONGPASS" => FaultKind::Auth,
        "DENIED" if detail.contains("protected mode") => FaultKind::Auth,
        "NOPERM" => FaultKind::NoPermission,
        // An ACL failure inside a script is a plain ERR.
        "ERR" if detail.contains("user executing the script can't") => FaultKind::NoPermission,
        "ERR" if detail.contains("ACL failure in script") => FaultKind::NoPermission,
        // redis-rs drops the code of a rejected SELECT.
        "ERR" if detail.contains("has no permissions to") => FaultKind::NoPermission,
        "ERR" if detail.contains("NOPERM") => FaultKind::NoPermission,
        "ERR" if detail.contains("DB index is out of range") => FaultKind::WrongPlace,
        "ERR" if detail.contains("invalid DB index") => FaultKind::WrongPlace,
        "ERR" if detail.contains("SELECT is not allowed in cluster") => FaultKind::WrongPlace,
        "ERR" if lacks_select(detail) => FaultKind::WrongPlace,
        "MOVED" | "ASK" | "CROSSSLOT" | "CLUSTERDOWN" => FaultKind::WrongPlace,
        "LOADING" => FaultKind::Loading,
        "READONLY" => FaultKind::ReadOnly,
        "OOM" => FaultKind::OutOfMemory,
        "MISCONF" => FaultKind::Misconfigured,
        "BUSY" => FaultKind::Busy,
        "WRONGTYPE" => FaultKind::WrongType,
        // Older servers wrap errors inside a script in ERR.
        "ERR" if detail.contains("WRONGTYPE") => FaultKind::WrongType,
        // DELEX has an error of its own for this.
        "ERR" if detail.contains("Key should be of string type") => FaultKind::WrongType,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_of_the_whole_server_reject_all_locks() {
        for (reply, expected) in [
            (
                "OOM command not allowed when used memory > 'maxmemory'",
                true,
            ),
            ("MISCONF Errors writing to the AOF file", true),
            ("NOREPLICAS Not enough good replicas to write.", true),
            (
                "NOPERM User app has no permissions to run the 'set' command",
                true,
            ),
            (
                "ERR The user executing the script can't run this command",
                true,
            ),
            ("NOPERM No permissions to access a key", false),
            (
                "NOPERM User app has no permissions to access the 'to run' key",
                false,
            ),
            (
                "WRONGTYPE Operation against a key holding the wrong kind of value",
                false,
            ),
            ("ERR value is not an integer or out of range", false),
        ] {
            let value = redis::parse_redis_value(format!("-{reply}\r\n").as_bytes()).unwrap();
            let fault = Fault::from(value.extract_error().unwrap_err());
            assert_eq!(fault.rejects_all_locks(), expected, "{reply}");
        }
    }

    #[test]
    fn errors_inside_a_script_of_redis_6_keep_their_kind() {
        let raised = "ERR Error running script (call to f_1): @user_script:7: ";
        for (text, kind, unsupported) in [
            ("-OOM command not allowed", FaultKind::OutOfMemory, false),
            ("-READONLY You can't write", FaultKind::ReadOnly, false),
            (
                "-NOREPLICAS Not enough good replicas",
                FaultKind::Server,
                false,
            ),
            (
                "The user executing the script can't run this",
                FaultKind::NoPermission,
                true,
            ),
            (
                "Unknown Redis command called from Lua script",
                FaultKind::Server,
                true,
            ),
        ] {
            // `redis.call` raises the error, and `redis.pcall` returns it.
            for prefix in [raised, ""] {
                let reply = format!("-{prefix}@user_script: 7: {text}\r\n");
                let reply = redis::parse_redis_value(reply.as_bytes()).unwrap();
                let fault = Fault::from(reply.extract_error().unwrap_err());
                assert_eq!(
                    (fault.kind(), fault.is_unsupported()),
                    (kind, unsupported),
                    "{fault}"
                );
            }
        }
    }
}
