//! Who holds a resource, master by master, and what that amounts to.

use super::handle::{NOMINAL_TTL, Redlock, names};
use crate::engine::{Entry, KeyState, Membership};
use crate::error::Error;
use crate::master::{Key, counter_of};
use crate::quorum::{Fence, Moment, bounded_name};
use std::collections::BTreeMap;
use std::sync::Arc;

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
        let key = self
            .core()
            .key_of(&Arc::from(bounded_name(resource.as_ref())))?;
        Ok(self.look(&[key]).await?.remove(0))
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

        self.core().keys_of(&names)?;
        let keys: Result<Vec<Key>, Error> =
            names.iter().map(|name| self.core().key_of(name)).collect();
        self.look(&keys?).await
    }

    async fn look(&self, keys: &[Key]) -> Result<Vec<Status>, Error> {
        let core = self.core();
        let (terms, connect_timeout) = (core.settings.terms, core.settings.connect_timeout);
        let mut targets = Vec::new();
        for key in keys {
            let counter = Key::from(counter_of(key));
            targets
                .extend((0..terms.masters).flat_map(|master| {
                    [(master, Arc::clone(key)), (master, Arc::clone(&counter))]
                }));
        }
        let entries = core
            .call(async move |engine| {
                engine.settled(connect_timeout).await;
                engine
                    .read(&targets, terms.timeout_for(NOMINAL_TTL), Moment::MAX)
                    .await
            })
            .await?;
        let memberships = core.memberships();
        let master = |(index, [lock, counter]): (usize, &[Entry; 2])| MasterStatus {
            index,
            address: Arc::clone(&core.addresses[index]),
            state: KeyState::of(lock.clone()),
            membership: memberships[index],
            fence: fence_in(counter),
        };
        let per_key = entries.as_chunks().0.chunks(terms.masters);
        Ok(per_key
            .map(|pairs| Status {
                masters: pairs.iter().enumerate().map(master).collect(),
                quorum: terms.quorum(),
            })
            .collect())
    }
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

fn fence_in(counter: &Entry) -> Option<Fence> {
    let (text, _) = counter.as_ref().ok()?.as_ref()?;
    Fence::new(str::from_utf8(text).ok()?.parse().ok()?)
}
