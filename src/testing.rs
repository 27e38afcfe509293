//! Masters in the process, with faults at the call of a method, for tests of code that locks.
//!
//! Handle, guards, watchdog, waiting and errors are the shipped ones, down to redis-rs and the
//! bytes it sends; only the servers at the end are memory. What a real network does to a lock is
//! shown by tests with real servers, not here.
//!
//! Invariant: a master lives as long as any handle or guard on it, or its [`InMemory`].

use crate::error::Error;
use crate::lock::{Builder, Guard, Redlock};
use crate::master::{Key, MasterAddress, Memory};
use crate::quorum::{Loss, MARKER_KEY};
use crate::sys::clock;
use redis::{RedisResult, Value};
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// How long a stolen lock is another's, in milliseconds: longer than any test.
const THEFT_MS: u64 = 3_600_000;

/// Masters in the process, and a handle on them (feature `testing`).
///
/// It derefs to its [`Redlock`]; give a [clone](Self::handle) of that to the code under test. The
/// masters keep their keys in memory, listen on nothing, and live as long as anything uses them.
///
/// Time is the real one: keys expire, and locks are lost, by the clock of the host. Tokio's paused
/// time moves none of it; where it is paused, locks are taken and released, but pauses between
/// attempts pass at once.
///
/// Masters are counted from zero; a method that is given another number panics.
///
/// # Examples
/// ```
/// use quorumlock::{Redlock, RunError};
///
/// # async fn test() -> Result<(), Box<dyn std::error::Error>> {
/// let masters = Redlock::in_memory(3).await?;
/// let work = masters.lock("nightly").run(|_held| async {
///     // Somebody else gets the lock while we work: the work is cancelled at its next await.
///     masters.steal("nightly")?;
///     std::future::pending::<Result<(), quorumlock::Error>>().await
/// });
/// assert!(matches!(work.await, Err(RunError::Lost { .. })));
/// # Ok(())
/// # }
/// # tokio::runtime::Runtime::new().unwrap().block_on(test()).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct InMemory {
    redlock: Redlock,
    settings: Builder,
    masters: Arc<[Arc<Memory>]>,
}

impl Redlock {
    /// Makes masters in this process, and a handle on them with default settings.
    ///
    /// # Errors
    /// [`ErrorKind::BadConfiguration`](crate::ErrorKind): none, or more than 64.
    ///
    /// # Cancel safety
    /// Dropping the future drops handle and masters.
    pub async fn in_memory(masters: usize) -> Result<InMemory, Error> {
        Self::builder().in_memory(masters).await
    }
}

impl Builder {
    /// Makes masters in this process, and a handle on them with these settings.
    ///
    /// Masters that the builder was given before are masters too, and cannot be spoilt.
    ///
    /// # Errors
    /// As [`connect`](Self::connect).
    ///
    /// # Cancel safety
    /// Dropping the future drops handle and masters.
    pub async fn in_memory(self, masters: usize) -> Result<InMemory, Error> {
        let numbers = 1..=masters;
        let masters: Arc<[Arc<Memory>]> = numbers
            .map(|number| Memory::new(number, clock::now))
            .collect();
        let addresses = masters.iter().cloned().map(MasterAddress::in_memory);
        let settings = self.masters(addresses);
        Ok(InMemory {
            redlock: connect(&settings).await?,
            settings,
            masters,
        })
    }
}

impl InMemory {
    /// A clone of the handle, for the code under test.
    pub fn handle(&self) -> Redlock {
        self.redlock.clone()
    }

    /// A handle of its own on the same masters, as another process would have.
    ///
    /// # Errors
    /// As [`Builder::connect`].
    ///
    /// # Cancel safety
    /// Dropping the future drops the handle.
    pub async fn another(&self) -> Result<Redlock, Error> {
        connect(&self.settings).await
    }

    /// Gives a resource to somebody else on every master, whoever holds it, and says their token.
    ///
    /// As when the holder was paused beyond its TTL, and another came. Guards of this handle that
    /// a watchdog extends are told within milliseconds, if all masters answer; others at their next
    /// extension. The thief never extends and never releases:
    /// [`release(resource, &token)`](Redlock::release) ends it.
    ///
    /// # Errors
    /// [`ErrorKind::BadInput`](crate::ErrorKind): an unusable resource.
    pub fn steal(&self, resource: impl AsRef<[u8]>) -> Result<String, Error> {
        static LAST: AtomicU64 = AtomicU64::new(0);
        let key = self.redlock.core().key_of(&resource.as_ref().into())?;
        let token = format!("thief-{}", LAST.fetch_add(1, Ordering::Relaxed));
        let ttl = THEFT_MS.to_string();
        let words: [&[u8]; 5] = [b"SET", &key, token.as_bytes(), b"PX", ttl.as_bytes()];
        for master in self.masters.iter() {
            carry_out(master, &words);
        }
        self.redlock
            .core()
            .submit(move |engine| engine.extend_now(&key));
        Ok(token)
    }

    /// Takes a held lock away on every master, and says what its guard was told.
    ///
    /// As when the masters forgot it. The guard is extended at once, and finds out by that.
    ///
    /// # Errors
    /// As [`Guard::extend`], if that does not find the loss: a guard that was let go, masters that
    /// were [failed](Self::fail).
    ///
    /// # Cancel safety
    /// The keys are gone whatever becomes of the future.
    pub async fn lose(&self, guard: &Guard) -> Result<Loss, Error> {
        let keys = guard
            .resources()
            .map(|name| self.redlock.core().key_of(&name.into()));
        let keys: Vec<Key> = keys.collect::<Result<_, _>>()?;
        for key in &keys {
            for master in self.masters.iter() {
                carry_out(master, &[b"DEL".as_slice(), key]);
            }
        }
        match guard.extend_by(guard.state().lease()).await {
            Err(error) if guard.loss().is_none() => Err(error),
            Ok(_) | Err(_) => Ok(guard.lost().await),
        }
    }

    /// Breaks every connection to a master and refuses new ones, until it is [mended](Self::mend).
    ///
    /// It keeps its keys, which expire meanwhile, and is the same process when it is mended: no
    /// restart, so it votes as soon as it is connected to.
    ///
    /// # Panics
    /// There is no such master.
    pub fn fail(&self, master: usize) {
        self.masters[master].fail();
    }

    /// Lets a master answer nothing, until it is [mended](Self::mend).
    ///
    /// Connections stay, and new ones are taken. What is sent meanwhile is carried out when it is
    /// mended, as by a process that was stopped and goes on.
    ///
    /// # Panics
    /// There is no such master.
    pub fn hang(&self, master: usize) {
        self.masters[master].hang();
    }

    /// Ends what [`fail`](Self::fail) or [`hang`](Self::hang) began.
    ///
    /// Handles connect again by themselves, within a few hundred milliseconds.
    ///
    /// # Panics
    /// There is no such master.
    pub fn mend(&self, master: usize) {
        self.masters[master].mend();
    }

    /// Every key that any master has, in order; the counters of fenced locks are among them.
    ///
    /// The marker of a master's admission, which each has from the first connection on, is not.
    ///
    /// A release is answered by a quorum, and reaches the others a moment later:
    /// [`close`](Redlock::close) the handle before the last look.
    pub fn keys(&self) -> Vec<Vec<u8>> {
        let mut keys = BTreeSet::new();
        for master in self.masters.iter() {
            if let Value::Array(found) = carry_out(master, &["KEYS", "*"]) {
                keys.extend(found.into_iter().filter_map(|key| match key {
                    Value::BulkString(key) if key != MARKER_KEY.as_bytes() => Some(key),
                    _ => None,
                }));
            }
        }
        keys.into_iter().collect()
    }

    /// Carries out a command on one master, whether it is reachable or not.
    ///
    /// For what the other methods do not do: to look at one master's key, or to put something odd
    /// there. It knows `GET`, `SET` with `NX` and `PX`, `PTTL`, `PEXPIRE`, `DEL`, `EXISTS`,
    /// `DELIFEQ`, `INCR`, `RPUSH` (a key that is no string), `KEYS *` and `FLUSHDB`.
    ///
    /// # Errors
    /// What the master answers, where that is an error.
    ///
    /// # Panics
    /// There is no such master.
    pub fn command(&self, master: usize, words: &[impl AsRef<[u8]>]) -> RedisResult<Value> {
        self.masters[master].call(&owned(words))
    }
}

impl Deref for InMemory {
    type Target = Redlock;

    fn deref(&self) -> &Redlock {
        &self.redlock
    }
}

/// As the builder does, and waits for all without a timer, which paused time would end at once.
async fn connect(settings: &Builder) -> Result<Redlock, Error> {
    let redlock = settings.clone().build()?;
    redlock
        .core()
        .call(async |engine| engine.settled(std::time::Duration::MAX).await)
        .await?;
    redlock.connected(std::time::Duration::ZERO).await?;
    Ok(redlock)
}

/// Carries out a command that no master refuses.
fn carry_out(master: &Memory, words: &[impl AsRef<[u8]>]) -> Value {
    master.call(&owned(words)).unwrap_or_default()
}

fn owned(words: &[impl AsRef<[u8]>]) -> Vec<Vec<u8>> {
    words.iter().map(|word| word.as_ref().to_vec()).collect()
}
