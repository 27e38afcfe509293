//! Seven locking strategies, from no lock to Redlock with fencing and an idempotency key.

use quorumlock::guarded::Proof;
use quorumlock::{Guard, Redlock};
use redis::aio::MultiplexedConnection;
use std::sync::Once;
use std::time::Duration;

/// Each strategy fixes a flaw of the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Strategy {
    NoLock,
    NoTtl,
    /// Adds a TTL, and releases with a plain `DEL`.
    BlindDelete,
    /// Deletes the key only if it still holds this worker's token.
    OwnToken,
    Redlock,
    /// Redlock, with a fencing token that the database checks before the read and with the write.
    Fence,
    /// The same, with an idempotency key.
    Key,
}

pub(crate) const STRATEGIES: [Strategy; 7] = [
    Strategy::NoLock,
    Strategy::NoTtl,
    Strategy::BlindDelete,
    Strategy::OwnToken,
    Strategy::Redlock,
    Strategy::Fence,
    Strategy::Key,
];

impl Strategy {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::NoLock => "no lock",
            Self::NoTtl => "SETNX without a TTL",
            Self::BlindDelete => "SET NX PX, then DEL",
            Self::OwnToken => "the same, a token each",
            Self::Redlock => "Redlock",
            Self::Fence => "Redlock, fence",
            Self::Key => "Redlock, fence, key",
        }
    }

    pub(crate) fn of(name: &str) -> Self {
        *STRATEGIES
            .iter()
            .find(|strategy| strategy.name() == name)
            .unwrap()
    }

    pub(crate) fn uses_redlock(self) -> bool {
        matches!(self, Self::Redlock | Self::Fence | Self::Key)
    }

    pub(crate) fn is_fenced(self) -> bool {
        matches!(self, Self::Fence | Self::Key)
    }

    /// Whether the lock can expire while its holder is still working.
    pub(crate) fn expires_during_work(self) -> bool {
        matches!(self, Self::BlindDelete | Self::OwnToken)
    }
}

/// The lock held during a payment.
pub(crate) enum Lock {
    None,
    Key {
        master: MultiplexedConnection,
        key: String,
        token: String,
        blindly: bool,
    },
    Guard(Guard),
}

/// The client for a strategy.
pub(crate) enum Locks {
    None,
    One(Strategy, String),
    Majority(Strategy, Redlock),
}

const DELETE_OWN: &str =
    "if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";

impl Locks {
    pub(crate) async fn connect(strategy: Strategy, masters: &[String]) -> Self {
        if strategy == Strategy::NoLock {
            Self::None
        } else if strategy.uses_redlock() {
            Self::Majority(strategy, Redlock::connect(masters).await.unwrap())
        } else {
            Self::One(strategy, masters[0].clone())
        }
    }

    /// Acquires the lock, and calls `waits` once if it is contended.
    pub(crate) async fn take(&self, key: &str, ttl: Duration, waits: fn()) -> Lock {
        match self {
            Self::None => Lock::None,
            Self::One(strategy, url) => poll_set_nx(*strategy, url, key, ttl, waits).await,
            Self::Majority(strategy, redlock) => {
                let first = Once::new();
                let lock = redlock.lock(key).ttl(ttl);
                let lock = lock.on_refusal(move |_| first.call_once(waits));
                let lock = if strategy.is_fenced() {
                    lock.fenced()
                } else {
                    lock
                };
                Lock::Guard(lock.acquire().await.unwrap())
            }
        }
    }

    /// Waits for in-flight commands before the process exits.
    pub(crate) async fn close(&self) {
        if let Self::Majority(_, redlock) = self {
            let _left = redlock.close(Duration::from_secs(1)).await;
        }
    }
}

/// The common hand-written lock: `SET NX` in a polling loop.
async fn poll_set_nx(strategy: Strategy, url: &str, key: &str, ttl: Duration, waits: fn()) -> Lock {
    let master = redis::Client::open(url).unwrap();
    let mut master = master.get_multiplexed_async_connection().await.unwrap();
    let token = std::process::id().to_string();
    let mut set = redis::cmd("SET");
    set.arg(key).arg(&token).arg("NX");
    if strategy != Strategy::NoTtl {
        set.arg("PX").arg(ttl.as_millis().to_string());
    }
    let mut refused = false;
    while !set.query_async::<bool>(&mut master).await.unwrap() {
        if !refused {
            waits();
        }
        refused = true;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Lock::Key {
        master,
        key: key.to_owned(),
        token,
        blindly: strategy != Strategy::OwnToken,
    }
}

impl Lock {
    /// The last check before the write. A hand-written lock has nothing to check.
    pub(crate) fn is_held(&self) -> bool {
        match self {
            Self::None | Self::Key { .. } => true,
            Self::Guard(guard) => guard.is_held(),
        }
    }

    pub(crate) fn proof(&self) -> Option<Proof> {
        match self {
            Self::None | Self::Key { .. } => None,
            Self::Guard(guard) => guard.proof(),
        }
    }

    pub(crate) async fn release(self) {
        match self {
            Self::None => {}
            Self::Key {
                mut master,
                key,
                token,
                blindly,
            } => {
                let delete = if blindly {
                    redis::cmd("DEL").arg(key).to_owned()
                } else {
                    let script = redis::cmd("EVAL").arg(DELETE_OWN).arg(1).to_owned();
                    { script }.arg(key).arg(token).to_owned()
                };
                // This fails if the master restarted, in which case the key is gone anyway.
                drop(delete.query_async::<i64>(&mut master).await);
            }
            // The lock may have been lost meanwhile.
            Self::Guard(guard) => drop(guard.release().await),
        }
    }
}
