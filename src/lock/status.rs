//! Who holds a resource, master by master, and what that amounts to.

use super::handle::{NOMINAL_TTL, Redlock, names};
use crate::driver::{self, KeyFound, Membership, Pool, clock};
use crate::error::Error;
use crate::master::{Fault, Key, counter_of};
use crate::quorum::{Fence, bounded_name};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

impl Redlock {
    /// Looks who holds a resource, on each master.
    ///
    /// What it says may have changed by the time it is read; it is for people, not for deciding.
    ///
    /// # Errors
    /// [`ErrorKind::BadInput`](crate::ErrorKind::BadInput): an unusable resource.
    ///
    /// # Cancel safety
    /// Cancel safe: it changes nothing.
    pub async fn status(&self, resource: impl AsRef<[u8]>) -> Result<Status, Error> {
        self.check_process()?;
        let key = self
            .core()
            .key_of(&Arc::from(bounded_name(resource.as_ref())))?;
        Ok(self.look(&[key]).await.remove(0))
    }

    /// Looks who holds each of several resources, in one go, in the order given.
    ///
    /// A set that is held as one has the same token everywhere.
    ///
    /// # Errors
    /// [`ErrorKind::BadInput`](crate::ErrorKind::BadInput): an unusable resource, or none at all.
    ///
    /// # Cancel safety
    /// Cancel safe: it changes nothing.
    pub async fn status_all<I>(&self, resources: I) -> Result<Vec<Status>, Error>
    where
        I: IntoIterator,
        I::Item: AsRef<[u8]>,
    {
        let names = names(resources);
        self.check_process()?;
        self.core().keys_of(&names)?;
        let keys: Result<Vec<Key>, Error> =
            names.iter().map(|name| self.core().key_of(name)).collect();
        Ok(self.look(&keys?).await)
    }

    async fn look(&self, keys: &[Key]) -> Vec<Status> {
        let pool = &self.core().pool;
        let route = pool.route();
        pool.wait_for(pool.connect_timeout, |pool| {
            pool.is_settled(route) && pool.admitting.is_idle()
        })
        .await;
        let mut targets = Vec::new();
        for key in keys {
            // What stands under the key, and behind it what its fencing counter says.
            for key in [Arc::clone(key), Key::from(counter_of(key))] {
                let everywhere = self
                    .everyone()
                    .iter()
                    .map(|index| (index, Arc::clone(&key)));
                targets.extend(everywhere);
            }
        }
        let timeout = pool.terms.timeout_for(NOMINAL_TTL);
        let mut found = driver::look(pool, &targets, timeout, None)
            .await
            .into_iter();
        let mut of_all = || found.by_ref().take(pool.masters.len()).collect();
        let of_one = |_: &Key| Status::of(pool, of_all(), of_all());
        keys.iter().map(of_one).collect()
    }
}

/// What one master has under a resource's key.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum KeyState {
    /// Nothing.
    Free,
    /// A token, and the time until the server lets it expire.
    Held {
        /// The value as it stands there.
        token: Vec<u8>,
        /// The time left to it on this master.
        ttl_left: Duration,
    },
    /// Something that is no lock: another type, or a value that never expires.
    NotALock,
    /// No usable answer.
    Failed(Fault),
}

/// One master's part of a [`Status`].
#[derive(Clone, Debug)]
pub struct MasterStatus {
    index: usize,
    address: Arc<str>,
    state: KeyState,
    membership: Membership,
    fence: Option<Fence>,
}

impl MasterStatus {
    /// The master's place in the list, from zero.
    pub fn index(&self) -> usize {
        self.index
    }

    /// The master's address, without user or password.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Whether its grants count, after restarts (R25).
    pub fn membership(&self) -> Membership {
        self.membership
    }

    /// The last fencing number that it counted for the resource; `None` if it has none, or does
    /// not tell.
    pub fn fence(&self) -> Option<Fence> {
        self.fence
    }

    /// What it has under the key.
    pub fn state(&self) -> &KeyState {
        &self.state
    }
}

/// What the masters' states amount to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// A quorum has no lock there, so that one can be acquired.
    Free,
    /// A quorum has this token.
    Held {
        /// The holder's token.
        token: Vec<u8>,
        /// How many masters have it.
        masters: usize,
    },
    /// So many masters have something there that is no lock that none can be acquired.
    NotALock,
    /// A quorum answered, but no token has a quorum, nor is a quorum free.
    Split,
    /// No quorum answered.
    Unknown,
}

/// Who holds a resource, as the masters said when they were asked.
#[derive(Clone, Debug)]
pub struct Status {
    masters: Vec<MasterStatus>,
    quorum: usize,
}

impl Status {
    fn of(pool: &Pool, found: Vec<KeyFound>, counters: Vec<KeyFound>) -> Self {
        let addresses = pool
            .masters
            .iter()
            .map(|master| Arc::clone(&master.address));
        let memberships = pool.admitting.memberships(clock::now());
        let masters = found
            .into_iter()
            .zip(addresses)
            .zip(memberships)
            .zip(counters.iter().map(number_in))
            .enumerate()
            .map(
                |(index, (((found, address), membership), fence))| MasterStatus {
                    index,
                    address,
                    membership,
                    fence,
                    state: match found {
                        KeyFound::Free => KeyState::Free,
                        KeyFound::Value(token, Some(ttl_left)) => {
                            KeyState::Held { token, ttl_left }
                        }
                        KeyFound::Value(_, None) | KeyFound::OtherType => KeyState::NotALock,
                        KeyFound::Failed(fault) => KeyState::Failed(fault),
                    },
                },
            )
            .collect();
        Self {
            masters,
            quorum: pool.terms.quorum(),
        }
    }

    /// Every master's part, in the order of the list.
    pub fn masters(&self) -> &[MasterStatus] {
        &self.masters
    }

    /// The greatest fencing number that a master counted for the resource, if any did.
    ///
    /// An attempt that was refused may have counted too, so that no holder need have it.
    pub fn fence(&self) -> Option<Fence> {
        self.masters.iter().filter_map(MasterStatus::fence).max()
    }

    /// How many masters make a quorum.
    pub fn quorum(&self) -> usize {
        self.quorum
    }

    /// How many masters answered.
    pub fn answered(&self) -> usize {
        self.masters
            .iter()
            .filter(|master| !matches!(master.state, KeyState::Failed(_)))
            .count()
    }

    /// What the masters' states amount to.
    pub fn verdict(&self) -> Verdict {
        let mut tokens: BTreeMap<&[u8], usize> = BTreeMap::new();
        let (mut free, mut strange) = (0, 0);
        for master in &self.masters {
            match &master.state {
                KeyState::Held { token, .. } => *tokens.entry(token).or_default() += 1,
                KeyState::Free => free += 1,
                KeyState::NotALock => strange += 1,
                KeyState::Failed(_) => {}
            }
        }
        if let Some((token, count)) = tokens.iter().find(|(_, count)| **count >= self.quorum) {
            return Verdict::Held {
                token: token.to_vec(),
                masters: *count,
            };
        }
        if free >= self.quorum {
            Verdict::Free
        } else if strange > self.masters.len() - self.quorum {
            Verdict::NotALock
        } else if self.answered() >= self.quorum {
            Verdict::Split
        } else {
            Verdict::Unknown
        }
    }
}

/// What a fencing counter says.
fn number_in(counter: &KeyFound) -> Option<Fence> {
    match counter {
        KeyFound::Value(text, _) => std::str::from_utf8(text)
            .ok()?
            .parse()
            .ok()
            .and_then(Fence::new),
        KeyFound::Free | KeyFound::OtherType | KeyFound::Failed(_) => None,
    }
}
