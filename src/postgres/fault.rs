//! Classifies server and connection errors as [`Fault`]s. The connection string is never quoted.

use crate::ErrorKind;
use crate::config::without_verifier_prefix;
use crate::master::{Fault, FaultKind, Reason};
use crate::quorum::ErrorClass;
use crate::sys::limit;
use futures_util::FutureExt;
use std::error::Error;
use std::io;
use std::iter::successors;
use std::time::Duration;
use tokio_postgres::error::SqlState;

/// Our own verifier's rejection, which rustls and tokio-postgres pass on as text.
pub(super) const FUTURE_LIST: &str = "a revocation list is dated in the future";

/// Errors that only their text identifies: the text, the kind, and the remedy.
const BY_TEXT: [(&str, FaultKind, &str); 9] = [
    (
        "password missing",
        FaultKind::Auth,
        if cfg!(windows) {
            r"give it in the URL, in PGPASSWORD, or in %APPDATA%\postgresql\pgpass.conf"
        } else {
            "give it in the URL, in PGPASSWORD, or in ~/.pgpass with mode 0600"
        },
    ),
    (
        "did not use channel binding",
        FaultKind::BadSetting,
        "channel_binding=require needs scram-sha-256 authentication in pg_hba.conf",
    ),
    (
        ", no encryption",
        FaultKind::Auth,
        "if the server requires TLS, add sslmode=verify-full",
    ),
    (
        "requires a valid client certificate",
        FaultKind::Auth,
        "give sslcert and sslkey",
    ),
    (
        "UnknownIssuer",
        FaultKind::Untrusted,
        "name its issuer, or a self-signed certificate itself, with sslrootcert, or pin it in the URL",
    ),
    (
        "UnknownRevocationStatus",
        FaultKind::Untrusted,
        "sslcrl or ~/.postgresql/root.crl needs a list from each issuer in the chain",
    ),
    (
        "revocation list expired",
        FaultKind::Untrusted,
        "renew sslcrl or ~/.postgresql/root.crl",
    ),
    (
        FUTURE_LIST,
        FaultKind::Untrusted,
        "check this host's clock; each issuer in the chain needs a current list",
    ),
    (
        "not valid for name",
        FaultKind::Untrusted,
        "add the host to the certificate's subjectAltName, or use sslmode=verify-ca",
    ),
];

pub(super) fn from_postgres(error: tokio_postgres::Error) -> Fault {
    let fault = classify(&error);
    match error.as_db_error() {
        // It has no code of its own, but the file's name is in every translation.
        Some(refusal) if refusal.message().contains("pg_hba.conf") => {
            fault.because(Reason::NoHbaRule)
        }
        Some(refusal) if *refusal.code() == SqlState::INVALID_AUTHORIZATION_SPECIFICATION => {
            fault.because(Reason::NotAuthorized)
        }
        _ => fault,
    }
}

fn classify(error: &tokio_postgres::Error) -> Fault {
    let text = describe(error);
    // How PgBouncer and RDS Proxy reject startup options.
    if text.contains("unsupported startup parameter")
        || text.contains("support command-line options")
    {
        return pooled(&text);
    }
    if let Some((_, kind, hint)) = BY_TEXT.iter().find(|(part, ..)| text.contains(part)) {
        return Fault::with_detail(*kind, format!("{text}; hint: {hint}"));
    }
    let kind = match error.code().map(|code| code.code()) {
        // insufficient_privilege
        Some("42501") => FaultKind::NoPermission,
        // invalid_catalog_name: no such database
        Some("3D000") => FaultKind::WrongPlace,
        // read_only_sql_transaction
        Some("25006") => FaultKind::ReadOnly,
        // cannot_connect_now
        Some("57P03") => FaultKind::Loading,
        // A shutdown, a crash, a dropped database or an idle timeout.
        Some("57P01" | "57P02" | "57P04" | "57P05") => FaultKind::Terminated,
        Some("53200") => FaultKind::OutOfMemory,
        Some(code) if code.starts_with("28") => FaultKind::Auth,
        Some(_) => FaultKind::Server,
        None if error.is_closed() => FaultKind::ConnectionLost,
        None if text.contains("TLS handshake") && text.contains("ertificate") => {
            FaultKind::Untrusted
        }
        None if text.starts_with("authentication") || text.starts_with("invalid config") => {
            FaultKind::Auth
        }
        None => causes(error)
            .find_map(|cause| cause.downcast_ref())
            .map_or(FaultKind::Protocol, io_kind),
    };

    let mut fault = Fault::with_detail(kind, text);
    fault.is_server_full = error.code() == Some(&SqlState::TOO_MANY_CONNECTIONS);
    fault
}

/// As [`from_postgres`], for a statement under our own `statement_timeout`.
pub(super) fn from_limited_statement(error: tokio_postgres::Error) -> Fault {
    match error.code() {
        Some(&SqlState::QUERY_CANCELED) => Fault::new(FaultKind::Timeout),
        _ => from_postgres(error),
    }
}

pub(super) fn from_io(error: io::Error) -> Fault {
    Fault::with_detail(io_kind(&error), error.to_string()).at_client_limit(limit::reached(&error))
}

/// One line with the SQLSTATE and message, or the chain of causes; `Display` omits both.
pub(super) fn describe(error: &tokio_postgres::Error) -> String {
    let text = match error.as_db_error() {
        Some(error) => format!("{} {}", error.code().code(), error.message()),
        None => causes(error).fold(error.to_string(), |text, cause| format!("{text}: {cause}")),
    };
    one_line(&without_verifier_prefix(&text))
}

pub(super) fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

pub(super) fn pooled(evidence: &str) -> Fault {
    let detail = format!(
        "give the locks a direct URL of the server; other queries can keep the pooler. \
         It does not forward the startup options that prove a session is ours alone, so session mode \
         cannot be told from transaction mode, where two clients could hold one lock: {evidence}"
    );
    Fault::with_detail(FaultKind::Pooled, detail)
}

/// A server setting rules out the request.
pub(super) fn bad_setting(detail: String) -> Fault {
    Fault::with_detail(FaultKind::BadSetting, detail)
}

/// What a fault means for a request.
#[derive(Clone, Copy)]
pub(super) struct Consequence {
    pub(super) kind: ErrorKind,
    /// Retrying is pointless.
    pub(super) is_permanent: bool,
}

/// Judges `fault` for a handle that `knows_primary` if it has ever had a session.
///
/// A standby in the place of such a primary is part of a failover. Otherwise the URL is wrong.
pub(super) fn consequence(fault: &Fault, knows_primary: bool) -> Consequence {
    use FaultKind::{BadSetting, Pooled, Replica, TooOld};
    let (kind, is_permanent) = match fault.kind() {
        Replica if knows_primary => (ErrorKind::Unreachable, false),
        Replica | TooOld | Pooled | BadSetting => (ErrorKind::BadConfiguration, true),
        other => (
            ErrorKind::Unreachable,
            other.error_class() == ErrorClass::Permanent,
        ),
    };
    Consequence { kind, is_permanent }
}

/// Not an `async fn`, whose future would contain `work` twice and be copied in each lock's cycle.
pub(super) fn with_timeout<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, Fault>>,
) -> impl Future<Output = Result<T, Fault>> {
    let result = tokio::time::timeout(limit, work);
    result.map(|result| result.unwrap_or_else(|_| Err(Fault::new(FaultKind::Timeout))))
}

fn causes(error: &tokio_postgres::Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    successors(error.source(), |cause| (**cause).source())
}

fn io_kind(error: &io::Error) -> FaultKind {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, TimedOut, UnexpectedEof};
    match error.kind() {
        TimedOut => FaultKind::Timeout,
        ConnectionReset | ConnectionAborted | BrokenPipe | UnexpectedEof => {
            FaultKind::ConnectionLost
        }
        _ => FaultKind::Unreachable,
    }
}
