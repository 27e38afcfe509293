//! Direct connections to single masters, for `doctor` and `status --matching`.
//!
//! Addresses, the handshake and the classification of errors come from the library. Invariant: a
//! password goes only to its server, never into an error.

use std::time::Duration;

use quorumlock::__private::Reason;
use quorumlock::config::{Credentials, MasterList, Topology};
use quorumlock::quorum::RESERVED_PREFIX;
use quorumlock::redis::aio::ConnectionLike;
use quorumlock::redis::{Cmd, ConnectionAddr, ConnectionInfo, Pipeline, RedisResult, Value};
use quorumlock::{Fault, FaultKind, MasterAddress};

use crate::client::settings::Settings;
use crate::output::failure::Failure;
use crate::output::names;
use crate::sys::clock::Instant;

/// One entry of the list of masters.
#[derive(Clone)]
pub(crate) struct Entry {
    /// The address as it is shown, without user or password.
    pub(crate) address: String,
    pub(crate) master: MasterAddress,
    /// Where connections go: `master`, or the primary that [`Entry::locate`] has found for it.
    server: MasterAddress,
    /// The current credentials in the masters file, which may be newer than those in the address.
    credentials: Option<Credentials>,
    info: ConnectionInfo,
    connect_timeout: Duration,
}

/// A failed command or connection, with the password redacted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct QueryError {
    pub(crate) kind: FaultKind,
    pub(crate) reason: Option<Reason>,
    pub(crate) text: String,
}

impl QueryError {
    pub(crate) fn new(kind: FaultKind, text: impl Into<String>) -> Self {
        let (reason, text) = (None, text.into());
        Self { kind, reason, text }
    }
}

pub(crate) type QueryResult<T> = Result<T, QueryError>;

/// The configured masters.
pub(crate) fn entries(settings: &Settings) -> Result<Vec<Entry>, Failure> {
    let addresses = settings.addresses()?;
    // The password may be rotated during `status --watch`.
    let current = settings
        .credentials_file()
        .and_then(|file| MasterList::from_file(file).ok());
    let entry = |(number, master): (usize, &MasterAddress)| {
        let info = master.connection_info().map_err(|error| {
            let named = format!(": master {number}: ");
            let message = error.to_string().replacen(": ", &named, 1);
            let lines = settings.lines_of_masters(&message);
            Failure::bad_configuration(message + &lines)
        })?;
        let address = match info.addr() {
            ConnectionAddr::Unix(path) => format!("unix:{}", names::show_path(path)),
            _ => master.to_string(),
        };
        let credentials = current.as_ref().and_then(|list| list.credentials(&address));
        let info = match &credentials {
            Some(credentials) => credentials.apply(info),
            None => info,
        };
        Ok(Entry {
            address,
            master: master.clone(),
            server: master.clone(),
            credentials,
            info,
            connect_timeout: settings.connect_timeout(),
        })
    };
    (1..).zip(&addresses).map(entry).collect()
}

impl Entry {
    /// The same entry, fixed to its present primary so that all readings are of one server.
    pub(crate) async fn locate(&self) -> QueryResult<Self> {
        let found = self
            .master
            .primary(self.credentials.as_ref(), self.connect_timeout)
            .await;
        let server = found.map_err(|fault| query_error(&fault, self.password().unwrap_or("")))?;
        self.with_server(server)
    }

    /// The same entry for another server of its group.
    pub(crate) fn at(&self, host: &str, port: u16) -> QueryResult<Self> {
        self.with_server(self.server.at(host, port))
    }

    /// An entry for each Sentinel or Cluster node that the URL lists.
    pub(crate) fn hosts(&self) -> Vec<Self> {
        let entry = |server: MasterAddress| match self.master.topology() {
            Topology::Sentinel => Some(Self {
                info: server.connection_info().ok()?,
                credentials: None,
                server,
                ..self.clone()
            }),
            _ => self.with_server(server).ok(),
        };
        self.master.hosts().into_iter().filter_map(entry).collect()
    }

    fn with_server(&self, server: MasterAddress) -> QueryResult<Self> {
        let located = server.connection_info().map_err(|_| unreadable())?;
        Ok(Self {
            info: self.info.clone().set_addr(located.addr().clone()),
            server,
            ..self.clone()
        })
    }

    /// For Sentinel and Cluster, the URL's first host unless the entry was located.
    pub(crate) fn addr(&self) -> &ConnectionAddr {
        self.info.addr()
    }

    pub(crate) fn database(&self) -> i64 {
        self.info.redis_settings().db()
    }

    /// Whether a password is given.
    pub(crate) fn has_password(&self) -> bool {
        self.password().is_some()
    }

    fn password(&self) -> Option<&str> {
        self.info.redis_settings().password()
    }

    /// Connects and authenticates. `reply_timeout` applies to each later command.
    pub(crate) async fn connect(&self, reply_timeout: Duration) -> QueryResult<Connection> {
        self.connect_as(self.credentials.as_ref(), reply_timeout)
            .await
    }

    /// Connects without logging in.
    pub(crate) async fn connect_anonymously(
        &self,
        reply_timeout: Duration,
    ) -> QueryResult<Connection> {
        self.connect_as(Some(&Credentials::default()), reply_timeout)
            .await
    }

    async fn connect_as(
        &self,
        credentials: Option<&Credentials>,
        reply_timeout: Duration,
    ) -> QueryResult<Connection> {
        let secret = self.password().unwrap_or_default().to_owned();
        match self
            .server
            .open_connection(credentials, self.connect_timeout)
            .await
        {
            Ok(connection) => Ok(Connection {
                connection: Box::new(connection),
                secret,
                reply_timeout,
            }),
            Err(fault) => Err(query_error(&fault, &secret)),
        }
    }

    /// Subscribes and unsubscribes on a temporary connection.
    pub(crate) async fn subscribe(
        &self,
        channel: &[u8],
        reply_timeout: Duration,
    ) -> QueryResult<()> {
        let mut connection = self.connect(reply_timeout).await?;
        connection.query(&[b"SUBSCRIBE", channel]).await?;
        connection.query(&[b"UNSUBSCRIBE", channel]).await.map(drop)
    }
}

/// A connection to one master, in RESP3 or RESP2.
pub(crate) struct Connection {
    connection: Box<dyn ConnectionLike + Send>,
    secret: String,
    reply_timeout: Duration,
}

impl Connection {
    /// Runs one command.
    pub(crate) async fn query(&mut self, args: &[&[u8]]) -> QueryResult<Value> {
        let command = command(args);
        let sent = self.connection.req_packed_command(&command);
        let answer = tokio::time::timeout(self.reply_timeout, sent).await;
        let answer = answer.map_err(|_| timeout_error())?;
        self.classify(answer.and_then(Value::extract_error))
    }

    fn classify<T>(&self, result: RedisResult<T>) -> QueryResult<T> {
        result.map_err(|error| query_error(&error.into(), &self.secret))
    }

    /// Pipelines commands and returns each one's result.
    pub(crate) async fn pipeline(
        &mut self,
        commands: &[Vec<&[u8]>],
    ) -> QueryResult<Vec<QueryResult<Value>>> {
        let mut pipeline = Pipeline::with_capacity(commands.len());
        for args in commands {
            pipeline.add_command(command(args));
        }
        let sent = self
            .connection
            .req_packed_commands(&pipeline, 0, commands.len());
        let answers = tokio::time::timeout(self.reply_timeout, sent).await;
        let answers = self.classify(answers.map_err(|_| timeout_error())?)?;
        let of_one = |answer: Value| self.classify(answer.extract_error());
        Ok(answers.into_iter().map(of_one).collect())
    }

    /// Runs `command KEY args` for each key, in one pipeline.
    pub(crate) async fn query_each(
        &mut self,
        keys: &[Vec<u8>],
        command: &[u8],
        args: &[&[u8]],
    ) -> QueryResult<Vec<QueryResult<Value>>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let commands: Vec<_> = keys
            .iter()
            .map(|key| [&[command, key], args].concat())
            .collect();
        self.pipeline(&commands).await
    }

    /// Scans for string keys that match `pattern`, stopping after about `at_most` matches, a
    /// fixed number of calls or the `deadline`. Returns the keys, unordered, and how the scan ended.
    pub(crate) async fn scan(
        &mut self,
        filter: KeyFilter,
        pattern: &[u8],
        at_most: usize,
        deadline: Option<Instant>,
    ) -> QueryResult<(Vec<Vec<u8>>, ScanEnd)> {
        /// A few hundred microseconds of server time per call.
        const SCAN_COUNT: &[u8] = b"1000";
        // This bounds the work on a database with millions of keys. A pattern saves no calls, since
        // the server applies it to the keys that a call has read. `doctor` needs only a sample.
        let max_calls = if filter == KeyFilter::All { 100 } else { 1_000 };

        let (mut found, mut cursor) = (Vec::new(), b"0".to_vec());
        for _ in 0..max_calls {
            let args: [&[u8]; 8] = [
                b"SCAN", &cursor, b"MATCH", pattern, b"COUNT", SCAN_COUNT, b"TYPE", b"string",
            ];
            let Value::Array(parts) = self.query(&args).await? else {
                return Err(unreadable());
            };
            let [next, Value::Array(keys)] = parts.as_slice() else {
                return Err(unreadable());
            };
            let mut keys: Vec<Vec<u8>> =
                keys.iter().filter_map(bytes).map(<[u8]>::to_vec).collect();
            if filter != KeyFilter::All {
                keys.retain(|key| !key.starts_with(RESERVED_PREFIX));
                keys = self
                    .drop_keys_if(keys, b"PTTL", &[], |ttl| matches!(ttl, Value::Int(..0)))
                    .await?;
            }
            if filter == KeyFilter::OwnLocks {
                keys = self
                    .drop_keys_if(keys, b"GETRANGE", &[b"0", b"32"], |start| {
                        !bytes(start).is_some_and(is_own_lock)
                    })
                    .await?;
            }
            found.append(&mut keys);
            cursor = bytes(next).unwrap_or(b"0").to_vec();
            if cursor == b"0" {
                return Ok((found, ScanEnd::Complete));
            }
            if found.len() >= at_most {
                return Ok((found, ScanEnd::TooManyMatches));
            }
            if deadline.is_some_and(Instant::has_passed) {
                break;
            }
        }
        Ok((found, ScanEnd::TooManyKeys))
    }

    /// The keys that match `pattern` in the `ledger` of a server that can evict. They may be gone.
    ///
    /// A ledger that is forbidden lists nothing. That leaves the status of every lock unknown.
    pub(crate) async fn scan_ledger(
        &mut self,
        ledger: &[u8],
        pattern: &[u8],
        at_most: usize,
    ) -> QueryResult<Vec<Vec<u8>>> {
        let (mut found, mut cursor) = (Vec::new(), b"0".to_vec());
        loop {
            let args: [&[u8]; 7] = [
                b"HSCAN", ledger, &cursor, b"MATCH", pattern, b"COUNT", b"1000",
            ];
            let page = match self.query(&args).await {
                Err(error) if is_refusal(&error) => return Ok(found),
                page => page?,
            };
            let Some([next, Value::Array(fields)]) = page.as_sequence() else {
                return Err(unreadable());
            };

            let keys = fields.iter().step_by(2).filter_map(bytes);
            found.extend(
                keys.filter(|key| !key.starts_with(RESERVED_PREFIX))
                    .map(<[u8]>::to_vec),
            );
            cursor = bytes(next).unwrap_or(b"0").to_vec();
            if cursor == b"0" || found.len() > at_most {
                return Ok(found);
            }
        }
    }

    /// Drops the keys for which `command KEY args` succeeds with an `unwanted` reply.
    async fn drop_keys_if(
        &mut self,
        keys: Vec<Vec<u8>>,
        command: &[u8],
        args: &[&[u8]],
        unwanted: fn(&Value) -> bool,
    ) -> QueryResult<Vec<Vec<u8>>> {
        let replies = self.query_each(&keys, command, args).await?;
        let kept = keys
            .into_iter()
            .zip(replies)
            .filter(|(_, reply)| !reply.as_ref().is_ok_and(unwanted));
        Ok(kept.map(|(key, _)| key).collect())
    }
}

/// Whether the first 33 bytes of a value are a token of this library, or the start of another of its
/// lock values.
fn is_own_lock(start: &[u8]) -> bool {
    start.starts_with(RESERVED_PREFIX) || quorumlock::quorum::Token::is_generated(start)
}

/// Whether the server does not let this user run the command at all.
fn is_refusal(error: &QueryError) -> bool {
    matches!(
        error.kind,
        FaultKind::NoPermission | FaultKind::Server | FaultKind::WrongPlace
    )
}

/// Why a scan ended. Of several scans, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ScanEnd {
    Complete,
    /// A narrower pattern gets further.
    TooManyMatches,
    /// No pattern gets further.
    TooManyKeys,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyFilter {
    All,
    /// Keys with an expiry, which every lock has, other than this library's records.
    Expiring,
    /// Keys with an expiry whose value has the format of this library's locks.
    OwnLocks,
}

/// Escapes glob characters.
pub(crate) fn escape_glob(name: &[u8]) -> Vec<u8> {
    let escaped = |byte: &u8| match byte {
        b'*' | b'?' | b'[' | b']' | b'\\' => vec![b'\\', *byte],
        _ => vec![*byte],
    };
    name.iter().flat_map(escaped).collect()
}

/// The bytes of a string.
pub(crate) fn bytes(value: &Value) -> Option<&[u8]> {
    match value {
        Value::BulkString(bytes) => Some(bytes),
        Value::SimpleString(text) | Value::VerbatimString { text, .. } => Some(text.as_bytes()),
        _ => None,
    }
}

/// A string as text.
pub(crate) fn text(value: &Value) -> Option<String> {
    bytes(value).map(|bytes| String::from_utf8_lossy(bytes).into_owned())
}

/// Reads an integer reply or a numeric string.
pub(crate) fn number(value: &Value) -> Option<u64> {
    match value {
        Value::Int(number) => u64::try_from(*number).ok(),
        other => text(other)?.parse().ok(),
    }
}

fn command(args: &[&[u8]]) -> Cmd {
    let mut command = Cmd::new();
    for arg in args {
        command.arg(*arg);
    }
    command
}

fn query_error(fault: &Fault, secret: &str) -> QueryError {
    let mut text = crate::output::hints::with_flags(&fault.to_string());
    // An "unknown command" error may echo the arguments.
    if !secret.is_empty() {
        text = text.replace(secret, "***");
    }
    QueryError {
        kind: fault.kind(),
        reason: Reason::of(fault),
        text,
    }
}

pub(crate) fn unreadable() -> QueryError {
    QueryError::new(FaultKind::Protocol, "invalid reply")
}

pub(crate) fn timeout_error() -> QueryError {
    QueryError::new(FaultKind::Timeout, "timed out")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn glob_characters_are_escaped() {
        assert_eq!(escape_glob(b"app:"), b"app:");
        assert_eq!(escape_glob(b"a*[b]?\\"), br"a\*\[b\]\?\\");
    }
}
