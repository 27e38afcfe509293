//! What a master's failure means: one type, told apart by kind, kept with its cause.
//!
//! Invariant: a fault never holds a password. It is built from server answers, operating system
//! errors and our own words, never from a connection URL (R29).

use super::secret::{one_line, without_secret};
use crate::config::explain_tls_error;
use crate::quorum::{Mending, Vote};
use std::fmt;
use std::sync::Arc;

/// Why one master gave no usable answer.
///
/// The variants a server answers with are named after its error codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum FaultKind {
    /// It was not connected yet when it was asked.
    NotConnected,
    /// The connection was refused, or the host or path could not be reached or found.
    Unreachable,
    /// The connection broke before the answer came.
    ConnectionLost,
    /// No answer came within the per-master timeout.
    Timeout,
    /// Earlier requests are unanswered for so long, or so many, that nothing more is sent.
    Unresponsive,
    /// The server rejected the user, password (`NOAUTH`, `WRONGPASS`) or client certificate.
    Auth,
    /// The user has no right to a command or key (`NOPERM`).
    NoPermission,
    /// The server is loading its data (`LOADING`).
    Loading,
    /// The server takes no writes (`READONLY`).
    ReadOnly,
    /// The server's memory is full (`OOM`).
    OutOfMemory,
    /// The server refuses writes since it cannot persist them (`MISCONF`).
    Misconfigured,
    /// The server runs a script that does not end (`BUSY`).
    Busy,
    /// The key holds another type (`WRONGTYPE`).
    WrongType,
    /// A fencing counter is no number, or has run out: no lock with a number can be had there.
    BadCounter,
    /// The server is a replica, which is no master.
    Replica,
    /// The server is the same as another entry's.
    Duplicate,
    /// The server is older than Redis 6.2.
    TooOld,
    /// The address is a Sentinel, a cluster node or an unusable proxy, or has no such database.
    WrongPlace,
    /// What came back is not the protocol, or not an answer to what was asked.
    Protocol,
    /// It is kept out after a restart, until what it may have forgotten has expired (R25).
    Quarantined,
    /// It may have forgotten locks, and is not admitted yet (R25).
    NotAdmitted,
    /// What it stores of its admission cannot be used: another longest TTL, or no marker (R25).
    BadMarker,
    /// An earlier undo of this client on this resource is not done yet: unanswered, or refused.
    BehindOwnUndo,
    /// The server ended the session (PostgreSQL).
    Terminated,
    /// A pooler hands out the server's sessions by the statement (PostgreSQL).
    Pooled,
    /// The certificate is another host's, or of an authority that is not trusted.
    Untrusted,
    /// The server answered with another error.
    Server,
    /// The credentials provider failed, or has not answered yet.
    Credentials,
}

impl FaultKind {
    /// Whether waiting can mend it (R14).
    pub fn mending(self) -> Mending {
        match self {
            Self::Auth
            | Self::NoPermission
            | Self::WrongType
            | Self::BadCounter
            | Self::Duplicate
            | Self::TooOld
            | Self::WrongPlace
            | Self::Pooled
            | Self::Untrusted
            | Self::BadMarker => Mending::Lasting,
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
            | Self::BehindOwnUndo
            | Self::Quarantined
            | Self::NotAdmitted
            | Self::Terminated
            | Self::Credentials
            | Self::Server => Mending::Passing,
        }
    }

    /// The kind in few words.
    fn words(self) -> &'static str {
        match self {
            Self::NotConnected => "not connected yet",
            Self::Unreachable => "cannot be reached",
            Self::ConnectionLost => "the connection broke",
            Self::Timeout => "no answer in time",
            Self::Unresponsive => "does not answer earlier requests",
            Self::Auth => "authentication failed",
            Self::NoPermission => "the user has no right to this command or key",
            Self::Loading => "is loading its data",
            Self::ReadOnly => "takes no writes",
            Self::OutOfMemory => "is out of memory",
            Self::Misconfigured => "cannot persist and refuses writes",
            Self::Busy => "is busy with a script",
            Self::WrongType => "the key holds another type",
            Self::BadCounter => "has a fencing counter that cannot count",
            Self::Replica => "is a replica",
            Self::Duplicate => "is the same server as another entry",
            Self::TooOld => "is too old",
            Self::WrongPlace => "cannot be used as a master",
            Self::Protocol => "does not speak the protocol",
            Self::Quarantined => "is kept out after a restart",
            Self::NotAdmitted => "is not admitted yet",
            Self::BadMarker => "has another configuration",
            Self::BehindOwnUndo => "an earlier undo of this client is not done yet",
            Self::Terminated => "the server ended the session",
            Self::Pooled => "is behind a pooler",
            Self::Untrusted => "has a certificate that is not trusted",
            Self::Credentials => "no credentials are available",
            Self::Server => "answered with an error",
        }
    }
}

/// Why one master gave no usable answer, with what it said.
#[derive(Clone)]
pub struct Fault {
    kind: FaultKind,
    detail: Option<Arc<str>>,
    source: Option<Arc<redis::RedisError>>,
}

impl Fault {
    pub(crate) fn new(kind: FaultKind) -> Self {
        Self {
            kind,
            detail: None,
            source: None,
        }
    }

    pub(crate) fn with_detail(kind: FaultKind, detail: impl AsRef<str>) -> Self {
        Self {
            kind,
            detail: Some(Arc::from(detail.as_ref())),
            source: None,
        }
    }

    /// Reads an error of redis-rs: the server's answer, or what became of the connection.
    pub(crate) fn from_redis(error: redis::RedisError) -> Self {
        let kind = kind_of(&error);
        let detail = error.detail().map(|detail| match error.code() {
            Some(code) => format!("{code} {detail}"),
            None => detail.to_owned(),
        });
        // One line, whatever a server says: errors are read as one paragraph.
        let detail = one_line(&detail.unwrap_or_else(|| error.to_string()));
        let detail = match kind {
            FaultKind::WrongPlace => format!("{}: {detail}", explain_wrong_place(&detail)),
            _ => explain_tls_error(&detail).map_or(detail, str::to_owned),
        };
        Self {
            kind,
            detail: Some(Arc::from(detail)),
            source: Some(Arc::new(error)),
        }
    }

    /// The same fault without this secret, which a server may have repeated, or cut (R29).
    pub(crate) fn without(mut self, secret: &str) -> Self {
        let secret = one_line(secret);
        let masked = self
            .detail
            .as_deref()
            .and_then(|told| without_secret(told, &secret));
        if let Some(told) = masked {
            self.detail = Some(told.into());
        }
        let repeated = |source: &Arc<redis::RedisError>| {
            let told = one_line(&format!("{source} {source:?}"));
            without_secret(&told, &secret).is_some()
        };
        if self.source.as_ref().is_some_and(repeated) {
            self.source = None;
        }
        self
    }

    /// The same fault, with what the client knows of its cause before what the server said.
    pub(crate) fn explained(mut self, why: &str) -> Self {
        let told = self.detail.take();
        self.detail = Some(told.map_or_else(|| why.into(), |told| format!("{why}; {told}").into()));
        self
    }

    /// Which fault it is.
    pub fn kind(&self) -> FaultKind {
        self.kind
    }

    pub(crate) fn vote(&self) -> Vote {
        Vote::Failed(self.kind.mending())
    }

    /// Whether the server replied with this error code.
    pub(crate) fn has_code(&self, code: &str) -> bool {
        self.source
            .as_ref()
            .is_some_and(|error| error.code() == Some(code))
    }

    /// Whether a server answered with an error that is about the command, not about its own state.
    pub(crate) fn is_plain_error(&self) -> bool {
        let code = self.source.as_ref().and_then(|error| error.code());
        // Servers before 7.0 repeat the error of a command inside a script as text.
        let states = [
            "OOM ",
            "MISCONF ",
            "LOADING ",
            "BUSY ",
            "READONLY ",
            "NOREPLICAS ",
        ];
        let detail = self.detail.as_deref().unwrap_or_default();
        code == Some("ERR") && !states.iter().any(|state| detail.contains(state))
    }

    /// The same as the answer to a fenced acquisition, which minds no type but the counters'.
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

    /// Whether a script may have written something before it failed with this.
    ///
    /// What a server says of its own state it says before the first write.
    pub(crate) fn may_follow_a_write(&self) -> bool {
        match self.kind {
            FaultKind::Loading
            | FaultKind::ReadOnly
            | FaultKind::OutOfMemory
            | FaultKind::Misconfigured
            | FaultKind::Busy
            | FaultKind::Credentials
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
            | FaultKind::BadMarker
            | FaultKind::BehindOwnUndo
            | FaultKind::Terminated
            | FaultKind::Pooled
            | FaultKind::Untrusted
            | FaultKind::Server => true,
        }
    }

    /// Whether a server said this in answer to the command, so that the command did nothing.
    pub(crate) fn is_server_answer(&self) -> bool {
        self.source
            .as_ref()
            .is_some_and(|error| error.code().is_some())
            && self.kind != FaultKind::ConnectionLost
    }
}

/// Reads an error of redis-rs as the library does, for connections of your own.
impl From<redis::RedisError> for Fault {
    fn from(error: redis::RedisError) -> Self {
        Self::from_redis(error)
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.words())?;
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

impl std::error::Error for Fault {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        self.source.as_deref().map(|error| error as _)
    }
}

fn explain_wrong_place(answer: &str) -> &'static str {
    if answer.contains("DB index") {
        "it has no such database"
    } else if lacks_select(answer) {
        "it has no databases, so it is a Sentinel or a proxy; list independent servers"
    } else {
        "it is a node of a cluster; list independent servers without cluster mode"
    }
}

fn lacks_select(answer: &str) -> bool {
    answer
        .replace('`', "'")
        .contains("unknown command 'SELECT'")
}

fn kind_of(error: &redis::RedisError) -> FaultKind {
    if let Some(kind) = error
        .code()
        .and_then(|code| kind_of_code(code, error.detail()))
    {
        return kind;
    }
    match error.kind() {
        redis::ErrorKind::AuthenticationFailed => FaultKind::Auth,
        // In the words of rustls, which redis-rs hands on as text.
        _ if error.to_string().contains("invalid peer certificate") => FaultKind::Untrusted,
        _ if explain_tls_error(&error.to_string()).is_some() => FaultKind::Auth,
        // redis-rs tells an end of the connection within an answer as an answer it cannot read.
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

/// Reads a server's error code; some say more in the text that follows it.
fn kind_of_code(code: &str, detail: Option<&str>) -> Option<FaultKind> {
    let detail = detail.unwrap_or_default();
    Some(match code {
        "NOAUTH" | "WRONGPASS" => FaultKind::Auth,
        "NOPERM" => FaultKind::NoPermission,
        // A script that runs into a missing right answers with a plain ERR.
        "ERR" if detail.contains("user executing the script can't") => FaultKind::NoPermission,
        "ERR" if detail.contains("ACL failure in script") => FaultKind::NoPermission,
        // redis-rs hands on a refused SELECT, for a URL that names a database, without its code.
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
        // Older servers hand on the error inside a script as text.
        "ERR" if detail.contains("WRONGTYPE") => FaultKind::WrongType,
        _ => return None,
    })
}
