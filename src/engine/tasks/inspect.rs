//! Operations that wait for every master: reading keys, forced release, and raising a counter.

use crate::answer::{Answer, MasterAnswer};
use crate::engine::Engine;
use crate::engine::client::{Command, Replay};
use crate::engine::replies::Replies;
use crate::master::parse::into_result;
use crate::master::{
    Fault, FaultKind, Holder, Key, Keys, Script, ask, channel, holder, parse, spread,
};
use crate::quorum::{Fence, Members, Moment};
use crate::sys::clock;
use redis::{Cmd, Value};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use std::vec;

/// What one master stores under a resource's key.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum KeyState {
    /// Nothing.
    Free,
    /// A lock.
    Held {
        /// The stored owner token.
        token: Vec<u8>,
        /// The time until it expires on this master.
        ttl_left: Duration,
    },
    /// A value of another type, or one that never expires.
    NotALock,
    /// The master gave no usable answer.
    Failed(Fault),
}

/// A key's value and remaining TTL, or `None` if it does not exist.
pub(crate) type Entry = Result<Option<(Vec<u8>, Option<Duration>)>, Fault>;

impl KeyState {
    pub(crate) fn of(entry: Entry) -> Self {
        match entry {
            Ok(None) => Self::Free,
            Ok(Some((token, Some(ttl_left)))) => Self::Held { token, ttl_left },
            Err(fault) if fault.kind() != FaultKind::WrongType => Self::Failed(fault),
            Ok(Some((_, None))) | Err(_) => Self::NotALock,
        }
    }
}

pub(super) struct Inspector {
    pub(super) engine: Rc<Engine>,
}

impl Inspector {
    /// Sends one request to each of `masters`. Results are indexed by master; silence is a timeout.
    async fn gather(
        &self,
        masters: Members,
        command: impl Fn(usize) -> Command,
        replay: Replay,
        timeout: Duration,
    ) -> Vec<Result<Value, Fault>> {
        let deadline = clock::now().plus(timeout);
        // `timeout` may be the last moments of a caller's wait, which say nothing about a socket.
        let mut replies = Replies::new(timeout.max(crate::quorum::MAX_TIMEOUT));
        for master in masters.iter() {
            self.engine.connections[master].send(command(master), replay, replies.responder());
        }
        let mut results = vec![Err(Fault::new(FaultKind::Timeout)); self.engine.terms.masters];
        while let Some(reply) = replies.next(deadline).await {
            results[reply.master] = reply.result;
        }
        results
    }

    /// As [`gather`](Self::gather), with several commands per master.
    pub(super) async fn gather_many(
        &self,
        masters: Members,
        commands: impl Fn(usize) -> Vec<Cmd>,
        replay: Replay,
        timeout: Duration,
    ) -> Vec<Result<vec::IntoIter<Value>, Fault>> {
        let results = self
            .gather(
                masters,
                |master| Command::Many(commands(master)),
                replay,
                timeout,
            )
            .await;
        let split = |value: Value| value.into_sequence().unwrap_or_default().into_iter();
        results
            .into_iter()
            .map(|result| result.map(split))
            .collect()
    }

    /// Sends `cmd` to every master.
    pub(super) async fn broadcast(
        &self,
        cmd: &Cmd,
        replay: Replay,
        timeout: Duration,
    ) -> Vec<Result<Value, Fault>> {
        self.engine.capacity(Moment::MAX).await;
        self.gather(
            self.engine.core.all_masters(),
            |_| Command::one(cmd.clone()),
            replay,
            timeout,
        )
        .await
    }

    /// Reads each `(master, key)` of `targets`, with one request per master. Returns by `deadline`.
    pub(crate) async fn read(
        &self,
        targets: &[(usize, Key)],
        timeout: Duration,
        deadline: Moment,
    ) -> Vec<Entry> {
        self.engine.capacity(deadline).await;
        let commands = |master| {
            let keys = targets.iter().filter(|(index, _)| *index == master);
            keys.flat_map(|(_, key)| read_entry(key)).collect()
        };
        let masters = targets.iter().map(|(master, _)| *master).collect();
        let timeout = timeout.min(clock::now().until(deadline));
        let mut results = self
            .gather_many(masters, commands, Replay::Always, timeout)
            .await;
        let next = |(master, _): &(usize, Key)| {
            let values = results[*master].as_mut().map_err(|fault| fault.clone())?;
            parse_entry(values.next(), values.next())
        };
        targets.iter().map(next).collect()
    }

    /// Returns, per master, the indexes of the `keys` that exist. Only `masters` are asked.
    pub(crate) async fn find_existing(
        &self,
        keys: &[Key],
        masters: Members,
        timeout: Duration,
    ) -> Vec<Result<Vec<usize>, Fault>> {
        let command = |_| vec![Script::Existing.eval(keys.iter())];
        let results = self
            .gather_many(masters, command, Replay::Always, timeout)
            .await;
        let index = |place| match place {
            Value::Int(place @ 1..) => usize::try_from(place - 1).ok(),
            _ => None,
        };
        let indexes = results.into_iter().map(|values| {
            let places = into_result(values?.next())?.into_sequence().ok();
            let indexes = places.and_then(|places| places.into_iter().map(index).collect());
            indexes.ok_or_else(|| unexpected("EVAL"))
        });
        indexes.collect()
    }

    /// Reads all `keys` on the first quorum of masters to answer, or on fewer if `timeout` passes.
    pub(crate) async fn read_on_quorum(
        &self,
        keys: &Keys,
        timeout: Duration,
    ) -> Vec<Vec<KeyState>> {
        let deadline = clock::now().plus(timeout);
        let mut replies = Replies::new(timeout.max(crate::quorum::MAX_TIMEOUT));
        for connection in &self.engine.connections {
            let commands = keys.iter().flat_map(|key| read_entry(key)).collect();
            connection.send(Command::Many(commands), Replay::Always, replies.responder());
        }
        let (mut found, mut answered) = (vec![Vec::new(); keys.len()], 0);
        while answered < self.engine.terms.quorum()
            && let Some(reply) = replies.next(deadline).await
        {
            let Ok(Value::Array(values)) = reply.result else {
                continue;
            };
            let mut values = values.into_iter();
            for states in &mut found {
                states.push(KeyState::of(parse_entry(values.next(), values.next())));
            }
            answered += 1;
        }
        found
    }

    /// Deletes `key` regardless of its holder, unless any master stores another type under it.
    pub(crate) async fn force_release(&self, key: &Key, timeout: Duration) -> Vec<MasterAnswer> {
        let targets: Vec<_> = (0..self.engine.terms.masters)
            .map(|master| (master, Arc::clone(key)))
            .collect();
        let entries = self.read(&targets, timeout, Moment::MAX).await;
        let faults: Vec<_> = entries.into_iter().map(Result::err).collect();
        if faults
            .iter()
            .flatten()
            .any(|fault| fault.kind() == FaultKind::WrongType)
        {
            let answer = |fault: Option<Fault>| fault.map_or(Answer::Unanswered, Answer::Failed);
            return self
                .engine
                .core
                .label(faults.into_iter().map(answer).collect());
        }
        // Read again in the same pipeline, since the lock may have changed hands.
        let record = holder::record_of(key);
        let commands = |_| {
            vec![
                ask(&[b"GET", &record]),
                ask(&[b"GET", key]),
                ask(&[b"DEL", key]),
                ask(&[b"DEL", &record]),
            ]
        };
        let results = self
            .gather_many(
                self.engine.core.all_masters(),
                commands,
                Replay::IfNotRun,
                timeout,
            )
            .await;
        let answers: Vec<_> = results
            .into_iter()
            .enumerate()
            .map(|(master, result)| self.removal(master, result))
            .collect();
        if answers
            .iter()
            .any(|master| matches!(master.answer(), Answer::Granted))
        {
            // Waiters wake when a quorum publishes the same token.
            let token = self.engine.core.tokens.draw();
            let publish = ask(&[b"PUBLISH", &channel(key), token.as_str().as_bytes()]);
            self.broadcast(&publish, Replay::Always, timeout).await;
        }
        answers
    }

    /// Parses one master's replies to a forced release.
    fn removal(&self, master: usize, result: Result<vec::IntoIter<Value>, Fault>) -> MasterAnswer {
        let mut removed = None;
        let deleted = result.and_then(|mut values| {
            let mut text = || match values.next() {
                Some(Value::BulkString(bytes)) => Some(bytes),
                _ => None,
            };
            if let (record, Some(token)) = (text(), text()) {
                let holder = record.and_then(|record| Holder::parse(&record, &token));
                removed = Some(Arc::new((token, holder)));
            }
            into_result(values.next())
        });
        let answer = match deleted {
            Ok(Value::Int(0)) => Answer::Denied,
            Ok(Value::Int(_)) => Answer::Granted,
            Ok(_) => Answer::Failed(unexpected("DEL")),
            Err(fault) => Answer::Failed(fault),
        };
        let mut answer = MasterAnswer::new(master, &self.engine.core.addresses[master], answer);
        answer.removed = removed.filter(|_| matches!(answer.answer(), Answer::Granted));
        answer
    }

    /// Raises the fencing counter of `key` to at least `value` on every master that answers.
    pub(crate) async fn raise_counter(
        &self,
        key: Key,
        value: Fence,
        timeout: Duration,
    ) -> Vec<Answer> {
        self.engine.reachable().await;
        let keys = Keys::One(key);
        let raise = |master: usize| {
            Command::one(spread(
                &keys,
                &[(0, value)],
                self.engine.connections[master].floors(),
            ))
        };
        let results = self
            .gather(
                self.engine.core.all_masters(),
                raise,
                Replay::Always,
                timeout,
            )
            .await;
        let answer =
            |result| parse::raised(result).map_or_else(Answer::Failed, |_| Answer::Granted);
        results.iter().map(answer).collect()
    }
}

fn read_entry(key: &[u8]) -> [Cmd; 2] {
    [ask(&[b"GET", key]), ask(&[b"PTTL", key])]
}

fn parse_entry(value: Option<Value>, ttl: Option<Value>) -> Entry {
    let value = match into_result(value)? {
        Value::Nil => return Ok(None),
        Value::BulkString(bytes) => bytes,
        Value::SimpleString(text) => text.into_bytes(),
        Value::Okay => b"OK".to_vec(),
        _ => return Err(unexpected("GET")),
    };
    match into_result(ttl)? {
        // The key expired between the two commands.
        Value::Int(-2) => Ok(None),
        Value::Int(millis) => Ok(Some((
            value,
            u64::try_from(millis).ok().map(Duration::from_millis),
        ))),
        _ => Err(unexpected("PTTL")),
    }
}

fn unexpected(command: &str) -> Fault {
    Fault::with_detail(
        FaultKind::Protocol,
        format!("unexpected reply to {command}"),
    )
}
