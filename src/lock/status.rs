//! Reads what the masters store under a resource's name, per master and overall.

use super::handle::{Redlock, name, names};
use super::period::recorded_start;
use crate::engine::{Membership, Trust};
use crate::error::Error;
use crate::master::commands::queue;
use crate::master::{
    Entry, Fault, Holder, Key, KeyState, counter_of, holder_record_of, period_record_of, queue_of,
    slots_of, writers_of,
};
use crate::quorum::status::{Conclusion, Content, conclude};
use crate::quorum::{
    Certainty, Fence, MAX_PERMITS, MAX_SET_BYTES, MAX_TIMEOUT, Members, Moment, slot_name,
};
use crate::sys::clock;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// # Inspecting locks
impl Redlock {
    /// Reads what each master stores under a resource's name: its lock, readers, permits, waiters
    /// and last period.
    ///
    /// The result may already be stale. Use it for diagnostics, not for synchronization.
    ///
    /// # Errors
    /// [`ErrorKind::BadInput`](crate::ErrorKind::BadInput): an invalid resource name.
    ///
    /// # Cancel safety
    /// Cancel safe: it changes nothing.
    pub async fn status(&self, resource: impl AsRef<[u8]>) -> Result<Status, Error> {
        let key = self.core().stored_key_of(&name(resource))?;
        let mut status = self.read_status(&[Arc::clone(&key)]).await?.remove(0);
        status.slots = self.read_slots(&key, &status).await?;
        Ok(status)
    }

    /// As [`status`](Self::status) for several resources in one pipeline, in the order given.
    ///
    /// Resources that were locked as one set have the same token. Semaphores are not searched for
    /// [permits](Status::permits); name their slots instead.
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
        let core = self.core();
        let names = names(resources);
        core.stored_keys_of(&names)?;
        let keys: Result<Vec<Key>, _> = names.iter().map(|name| core.stored_key_of(name)).collect();
        self.read_status(&keys?).await
    }

    /// How certain it is that a lock is not held, if `masters` have just been found to lack it.
    ///
    /// # Errors
    /// [`ErrorKind::Closed`](crate::ErrorKind::Closed): the handle's thread has ended.
    ///
    /// # Cancel safety
    /// Cancel safe: it changes nothing.
    #[doc(hidden)]
    pub async fn certainty_of_absence(&self, masters: Members) -> Result<Certainty, Error> {
        let core = self.core();
        core.voters().await?;
        let masters = core
            .all_masters()
            .iter()
            .filter(|master| masters.contains(*master))
            .collect();
        let trusts = core.assess(masters, clock::now()).await?;

        // The caller has looked before any key was put back, which happens only on a sole master.
        if matches!(&trusts[..], [sole] if sole.is_outdated) {
            return Ok(Certainty::Unknown);
        }
        Ok(Certainty::of_absence(
            trusts.iter().map(|trust| trust.certainty).collect(),
        ))
    }

    async fn read_status(&self, keys: &[Key]) -> Result<Vec<Status>, Error> {
        let found = self.read_status_once(keys).await?;
        let mut masters = found.iter().take(1).flat_map(|status| &status.masters);
        match masters.any(|master| master.trust.is_outdated) {
            true => self.read_status_once(keys).await,
            false => Ok(found),
        }
    }

    async fn read_status_once(&self, keys: &[Key]) -> Result<Vec<Status>, Error> {
        let core = self.core();
        let quorum_config = self.core().settings.quorum_config;

        // The entries come back in this order: by resource, then by master, then these seven keys.
        let mut targets = Vec::new();
        for key in keys {
            let keys = [
                Arc::clone(key),
                counter_of(key).into(),
                holder_record_of(key),
                writers_of(key),
                period_record_of(key),
                queue_of(key),
                queue_of(&slots_of(key)),
            ];
            targets.extend(
                (0..quorum_config.masters).flat_map(|master| keys.clone().map(|key| (master, key))),
            );
        }

        core.voters().await?;
        let began = clock::now();
        let entries = core.read(targets, self.read_timeout(), Moment::MAX).await?;
        let per_key = entries.as_chunks::<7>().0.chunks(quorum_config.masters);

        // Assess the masters after the read, so that one that lost data just before it is doubted.
        let has_answered = |master: &usize| {
            let mut states = per_key
                .clone()
                .map(|masters| KeyState::of(masters[*master][0].clone()));
            states.any(|state| !matches!(state, KeyState::Failed(_)))
        };
        let answered = (0..quorum_config.masters).filter(has_answered).collect();
        let trusts = core.assess(answered, began).await?;
        let memberships = core.memberships();

        let master_status = |(index, entries): (usize, &[Entry; 7])| {
            let [lock, counter, record, writers, period, queues @ ..] = entries;
            MasterStatus {
                index,
                address: Arc::clone(&core.addresses[index]),
                state: KeyState::of(lock.clone()),
                membership: memberships[index],
                trust: trusts[index].clone(),
                fence: fence_in(counter),
                holder: core.advisory.holder_in(lock, record),
                writers: writers_in(writers),
                period: value_of(period).map(recorded_start),
                waiters: waiters_in(queues),
            }
        };
        Ok(per_key
            .map(|entries| Status {
                masters: entries.iter().enumerate().map(master_status).collect(),
                quorum: quorum_config.quorum(),
                slots: Ok(Vec::new()),
            })
            .collect())
    }

    /// A group is given the time to report that its replicas are silent.
    pub(super) fn read_timeout(&self) -> Duration {
        let core = self.core();
        match core.settings.groups.iter().any(|group| group.confirms()) {
            true => core.timeout().max(MAX_TIMEOUT),
            false => core.timeout(),
        }
    }

    /// Finds the taken slots above 0. The number of permits is not stored, so all slots are tried.
    async fn read_slots(&self, key: &Key, status: &Status) -> Result<Slots, Error> {
        let key_of = |slot| Key::from(slot_name(key, slot));
        let keys: Vec<Key> = (1..MAX_PERMITS.min(MAX_SET_BYTES / key.len()))
            .map(key_of)
            .collect();
        // A master that has just failed would cost a second timeout.
        let answered = (status.masters.iter()).filter(|master| master.fault().is_none());
        let masters = answered.map(MasterStatus::index).collect();
        let results = self.core().find_existing(keys, masters).await?;
        let found = match merge(results.iter(), status.quorum) {
            Ok(found) if found.is_empty() => return Ok(Ok(Vec::new())),
            Ok(found) => found.into_iter().map(|index| index.saturating_add(1)),
            Err(fault) => return Ok(Err(fault.clone())),
        };
        let slots: Vec<usize> = found.filter(|slot| *slot < MAX_PERMITS).collect();
        let keys: Vec<Key> = slots.iter().copied().map(key_of).collect();
        let slots = slots.into_iter().zip(self.read_status(&keys).await?);
        Ok(Ok(slots.filter(|(_, slot)| slot.is_taken()).collect()))
    }
}

/// A semaphore's taken slots above 0, in order.
type Slots = Result<Vec<(usize, Status)>, Fault>;

/// One master's part of a [`Status`].
#[derive(Clone, Debug)]
pub struct MasterStatus {
    index: usize,
    address: Arc<str>,
    state: KeyState,
    membership: Membership,
    trust: Trust,
    fence: Option<Fence>,
    holder: Option<Holder>,
    /// The tokens of the writers that wait for readers.
    writers: Result<Vec<String>, Fault>,
    period: Result<Option<SystemTime>, Fault>,
    /// The ids of the handles in its queues.
    waiters: Result<Vec<String>, Fault>,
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

    /// Whose key this is, if this master has its holder's record.
    ///
    /// That process need not hold the lock any more. [`Status::holder`] names one that does.
    pub fn holder(&self) -> Option<&Holder> {
        self.holder.as_ref()
    }

    /// Why its [state](Self::state) may lack a lock that it has granted: it gave no answer, or is
    /// quarantined or undecided.
    pub fn doubt(&self) -> Option<&Fault> {
        self.fault().or(self.trust.doubt.as_ref())
    }

    fn evidence(&self) -> (Content<&[u8]>, Certainty) {
        let content = match (&self.state, self.state.live_readers()) {
            (_, Some(readers)) => {
                Content::Readers(readers.tokens().map(|token| token.as_bytes()).collect())
            }
            (KeyState::Held { token, .. }, None) => Content::Exclusive(&**token),
            (KeyState::Free, None) => Content::Free,
            (KeyState::NotALock, None) => Content::NotALock,
            (KeyState::Failed(_), None) => return (Content::Unread, Certainty::Unknown),
        };
        (content, self.trust.certainty)
    }

    fn fault(&self) -> Option<&Fault> {
        match &self.state {
            KeyState::Failed(fault) => Some(fault),
            KeyState::Free | KeyState::Held { .. } | KeyState::NotALock => None,
        }
    }
}

/// The overall state of the resource across all masters.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The key is free on a quorum, and nobody holds the lock.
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
    /// No token has a quorum, nor is a quorum free.
    Split,
    /// It depends on masters that are silent, quarantined or undecided; see [`MasterStatus::doubt`].
    /// A group's answer counts only if its replicas confirm it.
    Unknown,
    /// [Readers](crate::Lock::shared) hold the lock.
    Shared {
        /// The tokens that a quorum lists, sorted.
        tokens: Vec<String>,
    },
    /// The key itself is free, but other [permits](Status::permits) of its semaphore are taken.
    Permits {
        /// Their slots, in order.
        slots: Vec<usize>,
    },
}

/// A snapshot of a resource's state on all masters.
#[derive(Clone, Debug)]
pub struct Status {
    masters: Vec<MasterStatus>,
    quorum: usize,
    slots: Slots,
}

impl Status {
    /// The state on each master, in list order.
    pub fn masters(&self) -> &[MasterStatus] {
        &self.masters
    }

    /// The highest fencing counter for the resource on any master.
    ///
    /// Refused attempts also increment counters, so it may be that no holder ever had this token.
    pub fn fence(&self) -> Option<Fence> {
        self.masters.iter().filter_map(MasterStatus::fence).max()
    }

    /// Who holds the lock on a quorum, if that holder has recorded itself.
    ///
    /// A lock with a [label](crate::Lock::label) is recorded at once, and another exclusive lock
    /// once it has been held for a whole TTL.
    pub fn holder(&self) -> Option<&Holder> {
        let Verdict::Held { token: held, .. } = self.verdict() else {
            return None;
        };
        self.masters.iter().find_map(|master| match &master.state {
            KeyState::Held { token, .. } if *token == held => master.holder.as_ref(),
            _ => None,
        })
    }

    /// The taken [permits](crate::Lock::permits) of a semaphore: each one's slot and status.
    ///
    /// Empty unless a slot above 0 is taken, since slot 0 alone is an ordinary lock. A slot that
    /// may be taken is listed too, with [`Verdict::Unknown`].
    ///
    /// # Errors
    /// A master's fault, if no permit was found and no quorum could be read.
    pub fn permits(&self) -> Result<Vec<(usize, &Self)>, &Fault> {
        let others = self.slots.as_ref()?;
        let first = (!others.is_empty() && self.is_taken()).then_some((0, self));
        let others = others.iter().map(|(slot, status)| (*slot, status));
        Ok(first.into_iter().chain(others).collect())
    }

    /// How many writers wait for [readers](crate::Lock::shared) to leave, and keep new ones out.
    ///
    /// # Errors
    /// A master's fault, if none was found and no quorum could be read.
    pub fn waiting_writers(&self) -> Result<usize, &Fault> {
        let writers = self.masters.iter().map(|master| &master.writers);
        Ok(merge(writers, self.quorum)?.len())
    }

    /// How many handles, usually one per process, are in the queue for the lock or its permits.
    ///
    /// A queue lists at most 128, and only those with fair waiting. Sets of resources do not queue.
    /// A dead waiter may be counted for about 3 s.
    ///
    /// # Errors
    /// A master's fault, if none was found and no quorum could be read, as when the ACL forbids
    /// `quorumlock:queue:*`.
    pub fn waiters(&self) -> Result<usize, &Fault> {
        let waiters = self.masters.iter().map(|master| &master.waiters);
        Ok(merge(waiters, self.quorum)?.len())
    }

    /// The [start](crate::Period::start) of the last period that a [job](crate::Lock::run_once) recorded.
    ///
    /// # Errors
    /// A master's fault, if no record was found and no quorum could be read, as when the ACL
    /// forbids `quorumlock:done:*`.
    pub fn last_period(&self) -> Result<Option<SystemTime>, &Fault> {
        let starts = self.masters.iter().map(|master| &master.period);
        Ok(merge(starts, self.quorum)?.pop_last().copied())
    }

    /// How many masters make a quorum.
    pub fn quorum(&self) -> usize {
        self.quorum
    }

    /// How many masters answered.
    pub fn answered(&self) -> usize {
        let answered = |master: &&MasterStatus| master.fault().is_none();
        self.masters.iter().filter(answered).count()
    }

    /// The overall state of the resource across all masters.
    pub fn verdict(&self) -> Verdict {
        match self.conclude() {
            (verdict, Certainty::Certain) => verdict,
            (_, Certainty::IfNew | Certainty::Unknown) => Verdict::Unknown,
        }
    }

    /// Why the verdict is [`Verdict::Unknown`], if it is.
    #[doc(hidden)]
    pub fn certainty(&self) -> Certainty {
        self.conclude().1
    }

    fn conclude(&self) -> (Verdict, Certainty) {
        let (verdict, certainty) = self.conclude_key();
        match &self.slots {
            Ok(slots) if verdict == Verdict::Free && !slots.is_empty() => {
                let worst = slots
                    .iter()
                    .map(|(_, status)| status.certainty())
                    .fold(certainty, Ord::max);
                let slots = slots.iter().map(|(slot, _)| *slot).collect();
                (Verdict::Permits { slots }, worst)
            }
            Err(fault) if verdict == Verdict::Free && !fault.is_server_answer() => {
                (verdict, Certainty::Unknown)
            }
            _ => (verdict, certainty),
        }
    }

    /// Whether a lock may be held, or keeps a request from getting a quorum.
    fn is_taken(&self) -> bool {
        let has_lock = |master: &MasterStatus| matches!(master.state, KeyState::Held { .. });
        self.masters.iter().any(has_lock)
            && self.conclude_key() != (Verdict::Free, Certainty::Certain)
    }

    fn conclude_key(&self) -> (Verdict, Certainty) {
        let masters = Vec::from_iter(self.masters.iter().map(MasterStatus::evidence));
        let (conclusion, certainty) = conclude(&masters);
        let text = |token| String::from_utf8_lossy(token).into_owned();
        let verdict = match conclusion {
            Conclusion::Free => Verdict::Free,
            Conclusion::Held(token, masters) => Verdict::Held {
                token: token.to_vec(),
                masters,
            },
            Conclusion::Shared(tokens) => Verdict::Shared {
                tokens: tokens.into_iter().map(text).collect(),
            },
            Conclusion::NotALock => Verdict::NotALock,
            Conclusion::Split => Verdict::Split,
            Conclusion::Vacant => return (Verdict::Unknown, Certainty::Unknown),
        };
        (verdict, certainty)
    }
}

/// Merges what each master lists. It takes a quorum to show that there is nothing.
fn merge<'a, List: 'a, T: Ord>(
    mut lists: impl Iterator<Item = &'a Result<List, Fault>> + Clone,
    quorum: usize,
) -> Result<BTreeSet<T>, &'a Fault>
where
    &'a List: IntoIterator<Item = T>,
{
    let found: BTreeSet<T> = lists.clone().flatten().flatten().collect();
    let is_unknown = found.is_empty() && lists.clone().flatten().count() < quorum;
    match lists.find_map(|list| list.as_ref().err()) {
        Some(fault) if is_unknown => Err(fault),
        _ => Ok(found),
    }
}

fn fence_in(counter: &Entry) -> Option<Fence> {
    let (text, _) = counter.as_ref().ok()?.as_ref()?;
    Fence::new(str::from_utf8(text).ok()?.parse().ok()?)
}

/// The value of a key; empty if it does not exist.
fn value_of(entry: &Entry) -> Result<&[u8], Fault> {
    let stored = entry.as_ref().map_err(Fault::clone)?;
    Ok(stored.as_ref().map_or(&[], |(value, _)| value))
}

fn writers_in(entry: &Entry) -> Result<Vec<String>, Fault> {
    let state = KeyState::of(entry.clone());
    if let KeyState::Failed(fault) = state {
        return Err(fault);
    }
    let writers = state.live_readers().unwrap_or_default();
    Ok(writers.tokens().map(ToString::to_string).collect())
}

fn waiters_in(queues: &[Entry]) -> Result<Vec<String>, Fault> {
    let mut ids = Vec::new();
    for entry in queues {
        ids.extend(queue::waiters_in(value_of(entry)?).map(str::to_owned));
    }
    Ok(ids)
}
