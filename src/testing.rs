//! In-memory masters with fault injection, for testing code that uses locks.
//!
//! The whole client is real, down to redis-rs and the bytes that it sends. Only the servers are
//! fake, and there is no network.
//!
//! Invariant: a master lives as long as any handle or guard on it, or its [`InMemory`].

use crate::answer::{Answer, MasterAnswer};
use crate::engine::Core;
use crate::error::Error;
use crate::lock::{Builder, Guard, Redlock};
use crate::master::commands::parse;
use crate::master::commands::period::witness_record;
use crate::master::restart::repair::{Repaired, admission_of};
use crate::master::{CAUSE_KEY, Key, MasterAddress, Memory, REPAIR_KEY, WITNESS_KEY};
use crate::quorum::{Fence, Loss, MARKER_KEY, Marker, Origin, ServerTime};
use crate::sys::{clock, lock, runtime_time};
use redis::{RedisResult, Value};
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, UNIX_EPOCH};
use tokio::runtime::{Handle, RuntimeFlavor};

/// The TTL of a stolen lock in milliseconds: longer than any test.
const STOLEN_TTL_MS: u64 = 3_600_000;

/// In-memory masters and a handle connected to them (feature `testing`).
///
/// It derefs to [`Redlock`]; pass a [clone](Self::handle) to the code under test. The masters open
/// no sockets, and live as long as anything uses them.
///
/// The first lock does not wait for a roll call, and at-most-once jobs run. Fencing tokens start at
/// the clock, as on real servers, so a database that several tests share accepts them.
///
/// Keys and locks expire in real time. A test that pauses Tokio's time needs
/// [`Builder::in_memory_paused`]; otherwise its timeouts fire while a request is in flight.
///
/// Master indices are zero-based. Methods panic if an index is out of range.
///
/// # Examples
/// ```
/// use quorumlock::Redlock;
///
/// # async fn test() -> Result<(), Box<dyn std::error::Error>> {
/// let masters = Redlock::in_memory(3).await?;
/// let work = masters.lock("nightly").while_held(async |_held| {
///     // Another client takes the lock, so the work is cancelled at its next await.
///     masters.steal("nightly")?;
///     std::future::pending::<Result<(), quorumlock::Error>>().await
/// });
/// assert!(work.await.unwrap_err().is_lost());
/// # Ok(())
/// # }
/// # tokio::runtime::Runtime::new().unwrap().block_on(test()).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct InMemory {
    redlock: Redlock,
    settings: Builder,
    masters: Arc<[Arc<Memory>]>,
    clients: Arc<Mutex<Vec<Client>>>,
}

/// A handle on the masters, which does not keep it alive.
#[derive(Clone, Debug)]
struct Client {
    core: Weak<Core>,
    /// Whether its engine runs while a caller blocks. In paused time it does not.
    has_thread: bool,
}

impl Client {
    fn of(redlock: &Redlock) -> Self {
        Self {
            core: Arc::downgrade(redlock.core()),
            has_thread: !runtime_time::is_followed(),
        }
    }
}

/// # Testing
impl Redlock {
    /// Creates in-memory masters and a handle with default settings.
    ///
    /// # Errors
    /// [`ErrorKind::BadConfiguration`](crate::ErrorKind): `masters` is zero or above 64.
    ///
    /// # Cancel safety
    /// Dropping the future drops handle and masters.
    pub async fn in_memory(masters: usize) -> Result<InMemory, Error> {
        Self::builder().in_memory(masters).await
    }
}

impl Builder {
    /// Creates in-memory masters and a handle with these settings.
    ///
    /// Masters already added to the builder are kept, but faults cannot be injected into them.
    ///
    /// # Errors
    /// As [`connect`](Self::connect).
    ///
    /// # Cancel safety
    /// Dropping the future drops handle and masters.
    pub async fn in_memory(mut self, masters: usize) -> Result<InMemory, Error> {
        // No earlier process can hold a lock on these. The clock must only have ticked after a flush.
        if self.masters.is_empty() {
            self.roll_call = Duration::from_millis(1);
        }

        let numbers = 1..=masters;
        let masters: Arc<[Arc<Memory>]> = numbers
            .map(|number| Memory::new(number, clock::now))
            .collect();
        let addresses = masters.iter().cloned().map(MasterAddress::in_memory);
        let settings = self.masters(addresses);
        let redlock = connect(&settings).await?;
        redlock.core().held_locks.enable();
        let may_jump = redlock.core().settings.fence_jump;
        let now = clock::wall().duration_since(UNIX_EPOCH).unwrap_or_default();
        let floor = u64::try_from(now.as_micros())
            .ok()
            .and_then(Fence::new)
            .filter(|_| may_jump);
        masters.iter().for_each(|master| vouch_for(master, floor));
        Ok(InMemory {
            clients: Arc::new(Mutex::new(vec![Client::of(&redlock)])),
            redlock,
            settings,
            masters,
        })
    }

    /// As [`in_memory`](Self::in_memory), for a test that pauses Tokio's time.
    ///
    /// The client and the masters run as tasks of the current runtime and follow its clock, so waits,
    /// extensions and expiries take no real time. The same applies to every handle that is built on
    /// this runtime later. Do not use other handles on it, nor the blocking API.
    ///
    /// # Errors
    /// As [`connect`](Self::connect). A multi-threaded runtime, which cannot be paused, is a
    /// [`BadConfiguration`](crate::ErrorKind::BadConfiguration).
    ///
    /// # Cancel safety
    /// Dropping the future drops handle and masters.
    ///
    /// # Examples
    /// ```
    /// # use {quorumlock::Redlock, std::time::Duration};
    /// # #[tokio::main(flavor = "current_thread", start_paused = true)]
    /// # async fn main() -> Result<(), quorumlock::Error> {
    /// let masters = Redlock::builder().in_memory_paused(3).await?;
    /// let guard = masters.lock("a").without_watchdog().acquire().await?;
    /// tokio::time::sleep(Duration::from_secs(30)).await;
    /// assert!(!guard.is_held());
    /// # Ok(()) }
    /// ```
    pub async fn in_memory_paused(self, masters: usize) -> Result<InMemory, Error> {
        let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
        if !matches!(flavor, Ok(RuntimeFlavor::CurrentThread)) {
            return Err(Error::configuration(
                "in_memory_paused needs a current-thread Tokio runtime; use in_memory on any other",
            ));
        }
        runtime_time::follow(clock::now());
        self.in_memory(masters).await
    }
}

impl InMemory {
    /// A clone of the handle, for the code under test.
    pub fn handle(&self) -> Redlock {
        self.redlock.clone()
    }

    /// Creates an independent handle on the same masters, to simulate another process.
    ///
    /// # Errors
    /// As [`Builder::connect`].
    ///
    /// # Cancel safety
    /// Dropping the future drops the handle.
    pub async fn another(&self) -> Result<Redlock, Error> {
        let redlock = connect(&self.settings).await?;
        lock(&self.clients).push(Client::of(&redlock));
        Ok(redlock)
    }

    /// Overwrites the lock on every master with a new owner token, and returns that token.
    ///
    /// This simulates another client taking over from a holder that was paused beyond its TTL. This
    /// handle's guards with a watchdog are lost when the call returns. Other guards detect the loss
    /// at their next extension. The new lock is never extended or released;
    /// end it with [`release(resource, &token)`](Redlock::release).
    ///
    /// # Errors
    /// [`ErrorKind::BadInput`](crate::ErrorKind): an invalid resource name.
    pub fn steal(&self, resource: impl AsRef<[u8]>) -> Result<String, Error> {
        static LAST: AtomicU64 = AtomicU64::new(0);
        let key = self.redlock.core().key_of(&resource.as_ref().into())?;
        let token = format!("thief-{}", LAST.fetch_add(1, Ordering::Relaxed));
        let ttl = STOLEN_TTL_MS.to_string();
        let words: [&[u8]; 5] = [b"SET", &key, token.as_bytes(), b"PX", ttl.as_bytes()];
        for master in self.masters.iter() {
            execute(master, &words);
        }
        self.redlock.core().held_locks.lose_watched(&key);
        Ok(token)
    }

    /// Deletes a held lock on every master and returns the loss that its guard reports.
    ///
    /// This simulates data loss. An immediate extension makes the guard detect it.
    ///
    /// # Errors
    /// As [`Guard::extend`] if the loss cannot be detected: the guard was released, or too many
    /// masters are [down](Self::fail).
    ///
    /// # Cancel safety
    /// Dropping the future does not restore the keys.
    pub async fn lose(&self, guard: &Guard) -> Result<Loss, Error> {
        let keys = guard
            .resources()
            .map(|name| self.redlock.core().key_of(&name.into()));
        let keys: Vec<Key> = keys.collect::<Result<_, _>>()?;
        let has_key = |master: &MasterAnswer| matches!(master.answer(), Answer::Granted);
        loop {
            for key in &keys {
                for master in self.masters.iter() {
                    execute(master, &[b"DEL".as_slice(), key]);
                }
            }
            match (guard.extend_by(guard.state().lease()).await, guard.loss()) {
                (_, Some(loss)) => return Ok(loss),
                (Err(error), None) if error.is_lost() || !error.masters().iter().any(has_key) => {
                    return Err(error);
                }
                // A SET was still in flight, and arrived after the delete.
                _ => {}
            }
        }
    }

    /// Closes all connections to a master and refuses new ones, until [`recover`](Self::recover).
    ///
    /// This is an outage, not a restart: the master keeps its keys, which continue to expire, and
    /// is not quarantined afterwards.
    ///
    /// # Panics
    /// If `master` is out of range.
    pub fn fail(&self, master: usize) {
        self.masters[master].fail();
    }

    /// Makes a master stop replying, until [`recover`](Self::recover).
    ///
    /// Like a stopped process, it keeps and accepts connections, and runs the buffered commands
    /// when it recovers.
    ///
    /// # Panics
    /// If `master` is out of range.
    pub fn hang(&self, master: usize) {
        self.masters[master].hang();
    }

    /// Undoes [`fail`](Self::fail) or [`hang`](Self::hang).
    ///
    /// The next acquisition can use the master: the call blocks until this handle and those from
    /// [`another`](Self::another) have reconnected, which takes a few round trips. In paused time it
    /// cannot block, so an acquisition that needs the master waits for that instead.
    ///
    /// # Panics
    /// If `master` is out of range.
    pub fn recover(&self, master: usize) {
        self.masters[master].recover();
        let clients = lock(&self.clients).clone();
        for client in clients {
            if let Some(core) = client.core.upgrade().filter(|core| !core.is_forked()) {
                let reconnected = core.reconnect(master);
                if client.has_thread {
                    reconnected.recv().unwrap_or_default();
                }
            }
        }
    }

    /// Returns the keys on all masters, sorted and deduplicated.
    ///
    /// This includes fencing counters, but not the restart marker or other records about a whole master.
    ///
    /// A release returns at quorum, before it reaches every master, so [`close`](Redlock::close)
    /// the handle before asserting that no key is left.
    pub fn keys(&self) -> Vec<Vec<u8>> {
        let hidden = [MARKER_KEY, CAUSE_KEY, REPAIR_KEY, WITNESS_KEY].map(str::as_bytes);
        let mut keys = BTreeSet::new();
        for master in self.masters.iter() {
            if let Value::Array(found) = execute(master, &["KEYS", "*"]) {
                keys.extend(found.into_iter().filter_map(|key| match key {
                    Value::BulkString(key) if !hidden.contains(&&*key) => Some(key),
                    _ => None,
                }));
            }
        }
        keys.into_iter().collect()
    }

    /// Runs a command on one master, even if it is down or hung.
    ///
    /// Use it to inspect or corrupt a key. It supports `GET`, `SET` with `NX` and `PX`, `PTTL`,
    /// `PEXPIRE`, `DEL`, `EXISTS`, `DELIFEQ`, `INCR`, `RPUSH` (to create a key of the wrong type),
    /// `KEYS *` and `FLUSHDB`.
    ///
    /// # Errors
    /// The master's error reply.
    ///
    /// # Panics
    /// If `master` is out of range.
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

/// Connects to all masters without a timeout, which would fire at once under paused time.
async fn connect(settings: &Builder) -> Result<Redlock, Error> {
    let redlock = settings.clone().build()?;
    redlock.core().settled(Duration::MAX).await?;
    redlock.core().after_roll_call().await?;
    redlock.core().settled(Duration::MAX).await?;
    redlock.connected(Duration::ZERO).await?;
    Ok(redlock)
}

/// Records that a new master has lost no period, and that its tokens start at `floor`.
///
/// A client would take the floor from the master's clock, which in paused time runs ahead.
fn vouch_for(master: &Memory, floor: Option<Fence>) {
    let stored = execute(master, &["GET", MARKER_KEY]);
    let marker = parse::bytes(&stored).and_then(|text| Marker::parse(text).ok());
    let Some(marker) = marker.filter(|marker| marker.origin() == Origin::RollCall) else {
        return;
    };

    let periods = witness_record(marker, ServerTime::ZERO);
    let counters = Repaired { floor }.record(&admission_of(marker));
    execute(master, &[b"SET", WITNESS_KEY.as_bytes(), &periods]);
    execute(master, &["SET", REPAIR_KEY, &counters]);
}

/// Runs a command that cannot fail.
fn execute(master: &Memory, words: &[impl AsRef<[u8]>]) -> Value {
    master.call(&owned(words)).unwrap_or_default()
}

fn owned(words: &[impl AsRef<[u8]>]) -> Vec<Vec<u8>> {
    words.iter().map(|word| word.as_ref().to_vec()).collect()
}
