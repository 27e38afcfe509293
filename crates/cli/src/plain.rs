//! Plain connections to single masters, for what the library does not ask: all that `doctor` looks at, and names by a
//! pattern.
//!
//! Addresses, socket settings and the meaning of errors are the library's own. Invariant: no password leaves this file
//! but to its server (R29).

use std::time::Duration;

use quorumlock::config::MasterList;
use quorumlock::redis::aio::MultiplexedConnection;
use quorumlock::redis::{
    AsyncConnectionConfig, Client, Cmd, ConnectionAddr, ConnectionInfo, Pipeline, ProtocolVersion,
    RedisConnectionInfo, RedisError, RedisResult, Value,
};
use quorumlock::{Fault, FaultKind};

use crate::failure::Failure;
use crate::names;
use crate::settings::Settings;

/// One entry of the list of masters.
#[derive(Clone)]
pub(crate) struct Entry {
    /// The address as it is shown, without user or password.
    pub(crate) address: String,
    info: ConnectionInfo,
    connect_timeout: Duration,
}

/// Why a server gave no usable answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) kind: FaultKind,
    pub(crate) text: String,
}

/// What a server told, or why it did not.
pub(crate) type Told<T> = Result<T, Refusal>;

/// The entries that the settings name.
pub(crate) fn entries(settings: &Settings) -> Result<Vec<Entry>, Failure> {
    let addresses = settings.addresses()?;
    // A watch may outlive a password.
    let current = settings
        .credentials_file()
        .and_then(|file| MasterList::from_file(file).ok());
    let entry = |(number, address): (usize, &quorumlock::MasterAddress)| {
        let info = address.connection_info().map_err(|error| {
            let named = format!(": master {number}: ");
            let message = error.to_string().replacen(": ", &named, 1);
            let lines = settings.lines_of_masters(&message);
            Failure::bad_configuration(message + &lines)
        })?;
        let address = match info.addr() {
            ConnectionAddr::Unix(path) => format!("unix:{}", names::show_path(path)),
            addr => addr.to_string(),
        };
        let info = match current.as_ref().and_then(|list| list.credentials(&address)) {
            Some(credentials) => credentials.apply(info),
            None => info,
        };
        Ok(Entry {
            address,
            info,
            connect_timeout: settings.connect_timeout(),
        })
    };
    (1..).zip(&addresses).map(entry).collect()
}

impl Entry {
    /// Where it is.
    pub(crate) fn addr(&self) -> &ConnectionAddr {
        self.info.addr()
    }

    /// The number of the database.
    pub(crate) fn database(&self) -> i64 {
        self.info.redis_settings().db()
    }

    /// Whether a password is given.
    pub(crate) fn logs_in(&self) -> bool {
        self.password().is_some()
    }

    fn password(&self) -> Option<&str> {
        self.info.redis_settings().password()
    }

    /// Connects and logs in; each later answer is waited for at most `patience`.
    pub(crate) async fn connect(&self, patience: Duration) -> Told<Plain> {
        let redis = self.info.redis_settings().clone();
        self.connect_with(redis, patience).await
    }

    /// Connects without logging in.
    pub(crate) async fn connect_as_nobody(&self, patience: Duration) -> Told<Plain> {
        self.connect_with(RedisConnectionInfo::default(), patience)
            .await
    }

    async fn connect_with(&self, redis: RedisConnectionInfo, patience: Duration) -> Told<Plain> {
        let secret = self.password().unwrap_or_default().to_owned();
        let config = AsyncConnectionConfig::new()
            .set_connection_timeout(None)
            .set_response_timeout(Some(patience));
        let client = self
            .client(redis)
            .map_err(|error| refusal(error, &secret))?;
        let connecting = client.get_multiplexed_async_connection_with_config(&config);
        match tokio::time::timeout(self.connect_timeout, connecting).await {
            Ok(Ok(connection)) => Ok(Plain { connection, secret }),
            Ok(Err(error)) => Err(refusal(error, &secret)),
            Err(_) => Err(too_late()),
        }
    }

    /// In the older protocol, which is spoken everywhere, and in which nothing is pushed.
    fn client(&self, redis: RedisConnectionInfo) -> RedisResult<Client> {
        let redis = redis.set_protocol(ProtocolVersion::RESP2);
        let info = self.info.clone();
        Client::open(info.set_redis_settings(redis.set_skip_set_lib_name()))
    }

    /// Subscribes to a channel, on a connection that is closed again.
    pub(crate) async fn subscribe(&self, channel: &[u8], patience: Duration) -> Told<()> {
        let secret = self.password().unwrap_or_default();
        let work = async {
            let client = self.client(self.info.redis_settings().clone())?;
            let mut listening = client.get_async_pubsub().await?;
            listening.subscribe(channel).await?;
            listening.unsubscribe(channel).await
        };
        match tokio::time::timeout(self.connect_timeout.saturating_add(patience), work).await {
            Ok(done) => done.map_err(|error| refusal(error, secret)),
            Err(_) => Err(too_late()),
        }
    }
}

/// A connection to one master.
pub(crate) struct Plain {
    connection: MultiplexedConnection,
    secret: String,
}

impl Plain {
    /// Asks one command, by its words.
    pub(crate) async fn ask(&mut self, words: &[&[u8]]) -> Told<Value> {
        let answer = self.connection.send_packed_command(&command(words)).await;
        let answer = answer.and_then(Value::extract_error);
        answer.map_err(|error| refusal(error, &self.secret))
    }

    /// Asks many commands at once; each has its own answer.
    pub(crate) async fn ask_all(&mut self, commands: &[Vec<&[u8]>]) -> Told<Vec<Told<Value>>> {
        let mut pipeline = Pipeline::with_capacity(commands.len());
        for words in commands {
            pipeline.add_command(command(words));
        }
        let sent = self
            .connection
            .send_packed_commands(&pipeline, 0, commands.len());
        let answers = sent.await.map_err(|error| refusal(error, &self.secret))?;
        let of_one = |answer: Value| {
            let answer = answer.extract_error();
            answer.map_err(|error| refusal(error, &self.secret))
        };
        Ok(answers.into_iter().map(of_one).collect())
    }

    /// The names of strings that fit a pattern, in no order; not all if there are more than `at_most`, or if too many
    /// keys were looked at. Whether they are all is told, too.
    pub(crate) async fn scan(
        &mut self,
        which: Which,
        pattern: &[u8],
        at_most: usize,
    ) -> Told<(Vec<Vec<u8>>, bool)> {
        /// Keys that are looked at by one command: some hundred microseconds of the server's time.
        const A_TIME: &[u8] = b"1000";
        /// Commands for one search, so that a database of millions is not walked through.
        const TIMES: usize = 100;
        let (mut found, mut cursor) = (Vec::new(), b"0".to_vec());
        for _ in 0..TIMES {
            let words: [&[u8]; 8] = [
                b"SCAN", &cursor, b"MATCH", pattern, b"COUNT", A_TIME, b"TYPE", b"string",
            ];
            let Value::Array(parts) = self.ask(&words).await? else {
                break;
            };
            let [next, Value::Array(keys)] = parts.as_slice() else {
                break;
            };
            let mut keys: Vec<Vec<u8>> =
                keys.iter().filter_map(bytes).map(<[u8]>::to_vec).collect();
            if which == Which::Expiring && !keys.is_empty() {
                keys = self.expiring(keys).await?;
            }
            found.append(&mut keys);
            cursor = bytes(next).unwrap_or(b"0").to_vec();
            if cursor == b"0" {
                return Ok((found, true));
            }
            if found.len() >= at_most {
                break;
            }
        }
        Ok((found, false))
    }

    /// Those of these keys that will expire; all where the server does not tell.
    async fn expiring(&mut self, keys: Vec<Vec<u8>>) -> Told<Vec<Vec<u8>>> {
        let questions: Vec<Vec<&[u8]>> = keys.iter().map(|key| vec![&b"PTTL"[..], key]).collect();
        let left = self.ask_all(&questions).await?;
        let stays = |left: &Told<Value>| matches!(left, Ok(Value::Int(left)) if *left < 0);
        let keys = keys.into_iter().zip(&left);
        Ok(keys
            .filter_map(|(key, left)| (!stays(left)).then_some(key))
            .collect())
    }
}

/// Which strings are looked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Which {
    All,
    /// Those that will expire, as every lock does.
    Expiring,
}

/// A name as a pattern that fits nothing else.
pub(crate) fn literally(name: &[u8]) -> Vec<u8> {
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
        Value::SimpleString(text) => Some(text.as_bytes()),
        _ => None,
    }
}

/// A string as text.
pub(crate) fn text(value: &Value) -> Option<String> {
    bytes(value).map(|bytes| String::from_utf8_lossy(bytes).into_owned())
}

/// A whole number, also where it comes as text.
pub(crate) fn number(value: &Value) -> Option<u64> {
    match value {
        Value::Int(number) => u64::try_from(*number).ok(),
        other => text(other)?.parse().ok(),
    }
}

fn command(words: &[&[u8]]) -> Cmd {
    let mut command = Cmd::new();
    for word in words {
        command.arg(*word);
    }
    command
}

fn refusal(error: RedisError, secret: &str) -> Refusal {
    let fault = Fault::from(error);
    let mut text = fault.to_string();
    // A server may answer a command that it does not know with its words.
    if !secret.is_empty() {
        text = text.replace(secret, "***");
    }
    Refusal {
        kind: fault.kind(),
        text,
    }
}

/// Nothing came in time.
pub(crate) fn too_late() -> Refusal {
    Refusal {
        kind: FaultKind::Timeout,
        text: "no answer in time".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_literal_pattern_has_its_signs_escaped() {
        assert_eq!(literally(b"app:"), b"app:");
        assert_eq!(literally(b"a*[b]?\\"), br"a\*\[b\]\?\\");
    }
}
