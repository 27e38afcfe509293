//! Leader election: a fenced lock with a holder record. The fencing token is the term.

use super::request::Lock;
use super::{Guard, Redlock, Released};
use crate::answer::Answer;
use crate::engine::{DisabledFeature, Lookup, Mailbox, Subscription};
use crate::error::{Error, ErrorKind};
use crate::master::commands::holder;
use crate::master::{FaultKind, Holder, Key, Keys};
use crate::quorum::wait::quarantine::EarlyFailure;
use crate::quorum::{Fence, bounded_name};
use crate::sys::clock;
use crate::sys::fork::leak_on_fork;
use crate::telemetry::Purpose;
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use std::fmt;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

/// How often an observer reads without a notification, since an expiry sends none.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// An election of one leader among all clients that use its name; created by [`Redlock::election`].
#[derive(Clone)]
#[must_use = "an election does nothing until it is entered or observed"]
pub struct Election {
    redlock: Redlock,
    name: Key,
    lock: Lock,
    /// The limit of a campaign, unless it has none or tries once.
    wait: Option<Duration>,
}

/// # Leader election
impl Redlock {
    /// Returns the election of this name, which is also the name of its lock. Nothing is sent yet.
    pub fn election(&self, name: impl AsRef<[u8]>) -> Election {
        Election {
            redlock: self.clone(),
            name: bounded_name(name.as_ref()).into(),
            lock: self.lock(name).fenced(),
            wait: None,
        }
    }
}

impl Election {
    /// Sets how long a crashed leader blocks its successor; see [`Lock::ttl`].
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.lock = self.lock.ttl(ttl);
        self
    }

    /// Limits how long a campaign waits for the current leader; see [`Lock::wait`].
    pub fn wait(mut self, at_most: Duration) -> Self {
        self.lock = self.lock.wait(at_most);
        self.wait = Some(at_most).filter(|limit| !limit.is_zero());
        self
    }

    /// Waits until this candidate leads. Observers see its `label`, such as its address.
    ///
    /// # Errors
    /// As [`Lock::acquire`] with a [label](Lock::label), and [`ErrorKind::BadConfiguration`] if the
    /// ACL forbids holder records. A campaign waits through an outage, but ends if a refused login
    /// leaves no quorum.
    ///
    /// # Cancel safety
    /// Dropping the future withdraws the candidate.
    pub async fn campaign(&self, label: impl AsRef<str>) -> Result<Leadership, Error> {
        let mut lock = self.lock.clone().label(label);
        lock.purpose = Purpose::Election;
        lock.validate()?;
        // Read the holder first, only to learn whether the ACL allows holder records: without them,
        // observers could not see this candidate lead. The check gets at most half of the wait.
        let began = clock::now();
        let limit = self.wait.unwrap_or(Duration::MAX);
        if let Ok(Err(error)) = leak_on_fork(tokio::time::timeout(limit / 2, self.probe())).await
            && error.is_bad_configuration()
        {
            return Err(error);
        }
        if self.wait.is_some() {
            lock.may_fail_early = EarlyFailure::applies_to(limit);
            lock = lock.wait(limit.saturating_sub(clock::now().since(began).min(limit / 2)));
        }
        lock.acquire().await.map(Leadership)
    }

    /// Reads the current leader, who becomes visible one round trip after winning.
    ///
    /// The answer may already be stale. Only a [`Leadership`] entitles a process to act as leader.
    ///
    /// # Errors
    /// - [`ErrorKind::Unreachable`]: the answer depends on masters that are silent, or may have
    ///   lost the lock, as in a restart or failover.
    /// - [`ErrorKind::BadConfiguration`]: the ACL forbids holder records.
    /// - [`ErrorKind::BadInput`]: an invalid name.
    /// - [`ErrorKind::Closed`]: the handle was closed.
    ///
    /// # Cancel safety
    /// Cancel safe: it changes nothing.
    pub async fn leader(&self) -> Result<Option<Leader>, Error> {
        self.read(None).await
    }

    /// Returns a stream of the current [`leader`](Self::leader), and then of each change.
    pub fn observe(&self) -> Observer {
        let step = async |(election, last): (Self, Option<Observation>)| {
            if matches!(&last, Some(Err(error)) if !error.is_unreachable()) {
                return None;
            }
            let next = leak_on_fork(election.changed_from(last.as_ref())).await;
            Some((next.clone(), (election, Some(next))))
        };
        Observer(stream::unfold((self.clone(), None), step).fuse().boxed())
    }

    pub(crate) fn redlock(&self) -> &Redlock {
        &self.redlock
    }

    async fn changed_from(&self, last: Option<&Observation>) -> Observation {
        let Some(last) = last.map(|last| last.as_ref().map_err(Error::kind)) else {
            return self.leader().await;
        };
        let core = self.redlock.core();
        let mailbox = Arc::<Mailbox>::default();
        core.check_open()?;
        let changes = Keys::One(holder::changes_of(&core.stored_key_of(&self.name)?));
        let subscribe = || Subscription::new(core, &changes, &mailbox);
        let _subscription = core.settings.wake_ups.then(subscribe);
        loop {
            let current = self.read(last.ok().and_then(Option::as_ref)).await;
            if current.as_ref().map_err(Error::kind) != last {
                return current;
            }
            let _polled = tokio::time::timeout(POLL_EVERY, mailbox.posted()).await;
            drop(mailbox.take());
        }
    }

    /// A `known` leader is recognized by its token, since some masters may lack its record.
    async fn read(&self, known: Option<&Leader>) -> Observation {
        let key = self.connect().await?;
        match self.redlock.core().find_leader(key).await? {
            Lookup::Held(token, Some(holder)) => Ok(holder.fence().map(|term| Leader {
                token,
                term,
                holder,
            })),
            Lookup::Held(token, None) => Ok(known.filter(|known| known.token == token).cloned()),
            Lookup::Vacant => Ok(None),
            Lookup::Unknown(answers) => Err(self.error(answers)),
        }
    }

    /// Fails if the holder records cannot be read.
    async fn probe(&self) -> Result<(), Error> {
        let key = self.connect().await?;
        match self.redlock.core().probe_holder(key).await? {
            Lookup::Held(..) | Lookup::Vacant => Ok(()),
            Lookup::Unknown(answers) => Err(self.error(answers)),
        }
    }

    /// Returns the lock's key, once the masters can be asked.
    async fn connect(&self) -> Result<Key, Error> {
        let core = self.redlock.core();
        core.check_open()?;
        let key = core.stored_key_of(&self.name)?;
        core.reachable().await?;
        Ok(key)
    }

    fn error(&self, answers: Vec<Answer>) -> Error {
        let core = self.redlock.core();
        let feature = DisabledFeature::HolderIdentity;
        let forbidden = |answer: &&Answer| answer.fault_kind() == Some(FaultKind::NoPermission);
        let allowed = answers.len() - answers.iter().filter(forbidden).count();
        if allowed < core.quorum() && core.advisory.is_disabled(feature) {
            return Error::configuration(format!("elections are unavailable while {feature}"));
        }
        let name = Keys::One(self.name.clone());
        core.error(ErrorKind::Unreachable, &name, answers)
    }
}

impl fmt::Debug for Election {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Election").field(&self.lock).finish()
    }
}

/// The guard of an election's winner. Dropping it resigns in the background.
///
/// Stop acting as leader as soon as [`lost`](Guard::lost) completes.
#[derive(Debug)]
#[must_use = "dropping the leadership resigns immediately"]
pub struct Leadership(Guard);

impl Leadership {
    /// The number of its [fencing token](Guard::fence). Terms grow as those tokens do, with gaps.
    pub fn term(&self) -> u64 {
        self.0.fence().map_or(0, Fence::number)
    }

    /// Steps down, which lets the next candidate lead.
    ///
    /// # Errors
    /// As [`Guard::release`].
    ///
    /// # Cancel safety
    /// As [`Guard::release`].
    pub async fn resign(&self) -> Result<Released, Error> {
        self.0.release().await
    }

    /// Returns the guard of the election's lock.
    pub fn into_guard(self) -> Guard {
        self.0
    }
}

impl Deref for Leadership {
    type Target = Guard;

    fn deref(&self) -> &Guard {
        &self.0
    }
}

/// An observed leader. It derefs to its [`Holder`], for the label, host and pid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// A hash of the owner token.
    token: u64,
    term: Fence,
    holder: Holder,
}

impl Leader {
    /// Its [term](Leadership::term).
    pub fn term(&self) -> u64 {
        self.term.number()
    }
}

impl Deref for Leader {
    type Target = Holder;

    fn deref(&self) -> &Holder {
        &self.holder
    }
}

type Observation = Result<Option<Leader>, Error>;

/// The stream of [`Election::observe`]: a leader, `None` for a vacancy, or an error.
///
/// It can skip short terms. An outage is reported once, as [`ErrorKind::Unreachable`], and the
/// stream continues; any other error ends it.
#[must_use = "streams do nothing unless polled"]
pub struct Observer(BoxStream<'static, Observation>);

impl Observer {
    /// Waits for the next item, without the need for `StreamExt`.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub async fn next(&mut self) -> Option<Result<Option<Leader>, Error>> {
        self.0.next().await
    }
}

impl Stream for Observer {
    type Item = Result<Option<Leader>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for Observer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Observer").finish_non_exhaustive()
    }
}
