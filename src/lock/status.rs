//! Inspects who holds a resource, per master and overall.

use super::handle::{NOMINAL_TTL, Redlock, names};
use super::readers::readers_in;
use crate::engine::{Entry, KeyState, Membership};
use crate::error::Error;
use crate::master::{Holder, Key, counter_of, holder};
use crate::quorum::{Fence, Moment, bounded_name};
use std::collections::BTreeMap;
use std::sync::Arc;

impl Redlock {
    /// Reads the state of a resource on each master.
    ///
    /// The result may already be stale. Use it for diagnostics, not for synchronization.
    ///
    /// # Errors
    /// [`ErrorKind::BadInput`](crate::ErrorKind::BadInput): an invalid resource name.
    ///
    /// # Cancel safety
    /// Cancel safe: it changes nothing.
    pub async fn status(&self, resource: impl AsRef<[u8]>) -> Result<Status, Error> {
        let key = self
            .core()
            .key_of(&Arc::from(bounded_name(resource.as_ref())))?;
        Ok(self.read_status(&[key]).await?.remove(0))
    }

    /// As [`status`](Self::status) for several resources in one pipeline, in the order given.
    ///
    /// Resources that were locked as one set have the same token.
    ///
    /// # Errors
    /// [`ErrorKind::BadInput`](crate::ErrorKind::BadInput): an invalid resource name, or none at all.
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
        self.read_status(&keys?).await
    }

    async fn read_status(&self, keys: &[Key]) -> Result<Vec<Status>, Error> {
        let core = self.core();
        let (terms, connect_timeout) = (core.settings.terms, core.settings.connect_timeout);
        let mut targets = Vec::new();
        for key in keys {
            let keys = [
                Arc::clone(key),
                counter_of(key).into(),
                holder::record_of(key),
            ];
            targets.extend(
                (0..terms.masters).flat_map(|master| keys.clone().map(|key| (master, key))),
            );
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
        let master = |(index, [lock, counter, record]): (usize, &[Entry; 3])| MasterStatus {
            index,
            address: Arc::clone(&core.addresses[index]),
            state: KeyState::of(lock.clone()),
            membership: memberships[index],
            fence: fence_in(counter),
            holder: core.holder_in(lock, record),
        };
        let per_key = entries.as_chunks().0.chunks(terms.masters);
        Ok(per_key
            .map(|entries| Status {
                masters: entries.iter().enumerate().map(master).collect(),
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
    holder: Option<Holder>,
}

impl MasterStatus {
    /// The master's zero-based index in the list.
    pub fn index(&self) -> usize {
        self.index
    }

    /// The master's address, without user or password.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Its admission state, which determines whether it may vote.
    pub fn membership(&self) -> Membership {
        self.membership
    }

    /// Its fencing counter for the resource; `None` if missing or unreadable.
    pub fn fence(&self) -> Option<Fence> {
        self.fence
    }

    /// What it stores under the key.
    pub fn state(&self) -> &KeyState {
        &self.state
    }
}

/// The overall state of the resource across all masters.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The key is free on a quorum, so the lock can be acquired.
    Free,
    /// A quorum has this token.
    Held {
        /// The holder's token.
        token: Vec<u8>,
        /// How many masters have it.
        masters: usize,
    },
    /// Values that are not locks occupy the key on so many masters that no quorum is possible.
    NotALock,
    /// A quorum answered, but no token has a quorum, nor is a quorum free.
    Split,
    /// No quorum answered.
    Unknown,
    /// [Readers](crate::Lock::shared) hold the lock.
    Shared {
        /// The tokens that a quorum lists, sorted.
        tokens: Vec<String>,
    },
}

/// A snapshot of a resource's state on all masters.
#[derive(Clone, Debug)]
pub struct Status {
    masters: Vec<MasterStatus>,
    quorum: usize,
}

impl Status {
    /// The state on each master, in list order.
    pub fn masters(&self) -> &[MasterStatus] {
        &self.masters
    }

    /// The highest fencing counter for the resource on any master.
    ///
    /// Refused attempts also increment counters, so no holder may have had this token.
    pub fn fence(&self) -> Option<Fence> {
        self.masters.iter().filter_map(MasterStatus::fence).max()
    }

    /// Who holds the lock on a quorum, if it has a [label](crate::Lock::label).
    pub fn holder(&self) -> Option<&Holder> {
        let Verdict::Held { token: held, .. } = self.verdict() else {
            return None;
        };
        self.masters.iter().find_map(|master| match &master.state {
            KeyState::Held { token, .. } if *token == held => master.holder.as_ref(),
            _ => None,
        })
    }

    fn readers(&self) -> Vec<String> {
        let mut listed: BTreeMap<&str, usize> = BTreeMap::new();
        for MasterStatus { state, .. } in &self.masters {
            if let (Some(mut readers), KeyState::Held { ttl_left, .. }) = (readers_in(state), state)
                && let Some(expiry) = readers.expiry()
            {
                // The key expires with its last reader, which gives the master's time.
                readers.expire(expiry.minus(*ttl_left));
                readers
                    .tokens()
                    .for_each(|token| *listed.entry(token).or_default() += 1);
            }
        }
        listed.retain(|_, masters| *masters >= self.quorum);
        listed.into_keys().map(str::to_owned).collect()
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

    /// The overall state of the resource across all masters.
    pub fn verdict(&self) -> Verdict {
        let tokens = self.readers();
        if !tokens.is_empty() {
            return Verdict::Shared { tokens };
        }
        let mut tokens: BTreeMap<&[u8], usize> = BTreeMap::new();
        let (mut free, mut not_locks) = (0, 0);
        for master in &self.masters {
            match &master.state {
                KeyState::Held { token, .. } => *tokens.entry(token).or_default() += 1,
                KeyState::Free => free += 1,
                KeyState::NotALock => not_locks += 1,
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
        } else if not_locks > self.masters.len() - self.quorum {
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
