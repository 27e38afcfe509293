//! The part of a handle that callers and the engine thread share.

use super::queue::WaitQueues;
use super::{AcquireRequest, Advisory, Attempts, LockState, Membership, Message, Settings};
use crate::answer::{Answer, MasterAnswer};
use crate::error::{Error, ErrorKind};
use crate::master::prefixed_record_of;
use crate::master::{Key, Keys};
use crate::quorum::{
    BadInput, Fence, Lease, MAX_KEY_BYTES, MAX_STORED_KEY_BYTES, Members, Moment, RestartPolicy,
    RollCallClock, RollCallPhase, Verdict, WaitBudget, WaitPolicy, check_key_up_to, sort_keys,
};
use crate::sys::drop_wait::DropWait;
use crate::sys::random;
use crate::sys::{clock, lock};
use crate::telemetry::Telemetry;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;

/// The default TTL, before it is capped by the maximum TTL.
///
/// Long enough that a busy host's pauses do not lose the lock, short enough that a crashed
/// holder's resource is free again within half a minute.
const DEFAULT_TTL: Duration = Duration::from_secs(30);

/// The TTL from which operations without a lease derive their timeout.
pub(in crate::engine) const NOMINAL_TTL: Duration = Duration::from_secs(10);

/// Settings, the channel to the engine, and what the engine publishes for synchronous getters.
pub(crate) struct Core {
    pub(crate) settings: Arc<Settings>,
    /// The masters' display names, without credentials.
    pub(crate) addresses: Vec<Arc<str>>,
    pub(crate) queue: WaitQueues,
    /// The single tries for read locks and permits, which do not queue behind waiters.
    pub(crate) tries: WaitQueues,
    pub(crate) advisory: Arc<Advisory>,
    /// Names this handle in the queues on the masters, which only its first waiter per key joins.
    /// Copies of a snapshot share it, which affects only the order of their attempts.
    pub(crate) queue_id: String,
    pub(crate) telemetry: Arc<Telemetry>,
    pub(crate) attempts: Mutex<Attempts>,
    /// Whether each master may vote, as the restart protection last decided.
    pub(in crate::engine) verdicts: Mutex<Vec<Verdict>>,
    /// The time spent in roll calls, as the client last published it.
    roll_calls: Mutex<RollCallClock>,
    /// Until when quarantines alone rule out a quorum, by those verdicts.
    quarantine_end: Mutex<Option<Moment>>,
    /// The external locks that the engine has yet to count among its holds, each with its grant.
    pub(in crate::engine) untracked: Mutex<Vec<(Moment, Weak<LockState>)>>,
    /// Whether the handle stays subscribed for now, so that the end of an external lock need not wake it.
    pub(in crate::engine) is_lingering: AtomicBool,
    /// The locks that are not among the holds, but for which the handle must stay subscribed and
    /// answer no roll call: those being detached, and external ones being confirmed.
    pub(in crate::engine) unlisted_holds: AtomicUsize,
    /// The locks that callers hold, of any kind.
    pub(in crate::engine) active_locks: AtomicUsize,
    pub(crate) drop_wait: DropWait,
    #[cfg(feature = "testing")]
    pub(crate) held_locks: super::held_locks::HeldLocks,
    pub(in crate::engine) requests: UnboundedSender<Message>,
    /// The process that built the handle. A forked child has no engine thread (R30).
    process: u32,
    closed: AtomicBool,
    failed: AtomicBool,
}

impl Core {
    pub(in crate::engine) fn new(
        settings: Settings,
        addresses: Vec<String>,
        requests: UnboundedSender<Message>,
    ) -> Self {
        let addresses: Vec<Arc<str>> = addresses.into_iter().map(Arc::from).collect();
        let verdict = match settings.admission.policy {
            RestartPolicy::Off => Verdict::Unwatched,
            _ => Verdict::Away,
        };
        Self {
            advisory: Arc::new(Advisory::new(&settings)),
            roll_calls: Mutex::new(settings.roll_call_clock()),
            quarantine_end: Mutex::default(),
            settings: Arc::new(settings),
            queue: WaitQueues::default(),
            tries: WaitQueues::default(),
            // 16 random hex digits. The queue's script relies on all IDs having this length.
            queue_id: random::token().as_str()[16..].to_owned(),
            telemetry: Telemetry::new(addresses.iter().cloned()),
            attempts: Mutex::default(),
            verdicts: Mutex::new(vec![verdict; addresses.len()]),
            addresses,
            untracked: Mutex::default(),
            is_lingering: AtomicBool::new(false),
            unlisted_holds: AtomicUsize::new(0),
            active_locks: AtomicUsize::new(0),
            drop_wait: DropWait::default(),
            #[cfg(feature = "testing")]
            held_locks: Default::default(),
            requests,
            process: crate::sys::process::id(),
            closed: AtomicBool::new(false),
            failed: AtomicBool::new(false),
        }
    }

    /// Whether this process is a fork of the one that built the handle.
    pub(crate) fn is_forked(&self) -> bool {
        crate::sys::process::id() != self.process
    }

    /// Rejects new acquisitions, and ends those that are waiting.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.queue.wake_all();
    }

    /// Blocks a `drop` briefly for the `cleanup` that it has queued, if the handle is closed.
    ///
    /// A master answers in order, so that also covers the cleanup of earlier drops.
    pub(crate) fn wait_if_closed(&self, cleanup: impl Future) {
        if self.closed.load(Ordering::Acquire) {
            let is_last = self.active_locks.load(Ordering::Acquire) == 0;
            self.drop_wait.wait(is_last, cleanup);
        }
    }

    pub(in crate::engine) fn mark_failed(&self) {
        self.failed.store(true, Ordering::Release);
        self.queue.wake_all();
    }

    pub(in crate::engine) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Acquire)
    }

    pub(in crate::engine) fn failed() -> Error {
        Error::closed("the watchdog has died, so locks cannot be extended or monitored")
    }

    pub(in crate::engine) fn check_process(&self) -> Result<(), Error> {
        if self.is_forked() {
            return Err(Error::closed(
                "this process is a fork of the one that built the handle",
            ));
        }
        Ok(())
    }

    /// Fails if no more locks may be acquired through this handle.
    pub(crate) fn check_open(&self) -> Result<(), Error> {
        self.check_process()?;
        if self.has_failed() {
            return Err(Self::failed());
        }
        if self.closed.load(Ordering::Acquire) {
            return Err(Error::closed("the handle was closed"));
        }
        Ok(())
    }

    /// The timeout of an operation without a lease.
    pub(crate) fn timeout(&self) -> Duration {
        self.settings.quorum_config.timeout_for(NOMINAL_TTL)
    }

    pub(crate) fn quorum(&self) -> usize {
        self.settings.quorum_config.quorum()
    }

    /// The keys of the repair or witness record `name` on `master`: for all prefixes, and for this handle's.
    pub(crate) fn record_keys(&self, master: usize, name: &str) -> [Vec<u8>; 2] {
        let shared = self.settings.groups[master].key(name);
        [shared, prefixed_record_of(name, &self.settings.prefix)]
    }

    /// The one of the [`record_keys`](Self::record_keys) that a repair writes.
    pub(crate) fn written_record_key(&self, master: usize, name: &str) -> Vec<u8> {
        let [shared, prefixed] = self.record_keys(master, name);
        if self.repairs_one_prefix() {
            prefixed
        } else {
            shared
        }
    }

    /// Whether the list mixes Clusters with other masters. A repair then copies one hash tag, but the
    /// shared keys of those others would vouch for all tags.
    pub(crate) fn repairs_one_prefix(&self) -> bool {
        let groups = &self.settings.groups;
        let clusters = groups.iter().filter(|group| group.is_cluster()).count();
        (1..groups.len()).contains(&clusters)
    }

    /// Whether the only master is a replicated group.
    pub(crate) fn is_sole_group(&self) -> bool {
        matches!(&self.settings.groups[..], [group] if group.can_fail_over())
    }

    pub(crate) fn all_masters(&self) -> Members {
        (0..self.addresses.len()).collect()
    }

    pub(crate) fn memberships(&self) -> Vec<Membership> {
        let verdicts = lock(&self.verdicts);
        let now = clock::now();
        Vec::from_iter(verdicts.iter().map(|verdict| Membership::of(*verdict, now)))
    }

    pub(in crate::engine) fn roll_calls(&self) -> RollCallClock {
        *lock(&self.roll_calls)
    }

    pub(in crate::engine) fn publish_roll_calls(&self, clock: RollCallClock) {
        *lock(&self.roll_calls) = clock;

        // Deadlines may have come forward. A waiter finds a later one when the earlier has passed.
        if clock.phase() == RollCallPhase::Idle {
            self.queue.wake_all();
        }
    }

    pub(in crate::engine) fn quarantine_end(&self) -> Option<Moment> {
        *lock(&self.quarantine_end)
    }

    pub(in crate::engine) fn publish_quarantine_end(&self, end: Option<Moment>) {
        let previous = std::mem::replace(&mut *lock(&self.quarantine_end), end);

        // Waits may have become futile, also those that make no attempts.
        if end > previous {
            self.queue.wake_all();
        }
    }

    /// The time that a request may take from now on.
    pub(crate) fn begin_wait(&self, policy: WaitPolicy, ttl: Duration) -> WaitBudget {
        let timeout = self.settings.quorum_config.timeout_for(ttl);
        WaitBudget::begin(policy, timeout, &self.roll_calls(), clock::now())
    }

    /// Attaches each master's index and address to its answer.
    pub(crate) fn label(&self, answers: Vec<Answer>) -> Vec<MasterAnswer> {
        let answers = answers.into_iter().enumerate();
        answers
            .map(|(index, answer)| MasterAnswer::new(index, &self.addresses[index], answer))
            .collect()
    }

    /// The error that these `answers` led to.
    pub(crate) fn error(&self, kind: ErrorKind, resources: &Keys, answers: Vec<Answer>) -> Error {
        Error::of_masters(kind, resources, self.label(answers))
    }

    /// Validates a resource name and returns its key (R28).
    pub(crate) fn key_of(&self, resource: &Key) -> Result<Key, Error> {
        self.key_up_to(resource, MAX_KEY_BYTES)
    }

    /// As [`key_of`](Self::key_of), for a call that only inspects or releases.
    pub(crate) fn stored_key_of(&self, resource: &Key) -> Result<Key, Error> {
        self.key_up_to(resource, MAX_STORED_KEY_BYTES)
    }

    /// Validates a set of resources and returns their keys, sorted (R20, R28).
    pub(crate) fn keys_of(&self, resources: &Keys) -> Result<Keys, Error> {
        self.keys_up_to(resources, MAX_KEY_BYTES)
    }

    /// As [`keys_of`](Self::keys_of), for a call that only inspects or releases.
    pub(crate) fn stored_keys_of(&self, resources: &Keys) -> Result<Keys, Error> {
        self.keys_up_to(resources, MAX_STORED_KEY_BYTES)
    }

    fn key_up_to(&self, resource: &Key, limit: usize) -> Result<Key, Error> {
        if resource.is_empty() {
            return Err(Error::bad_input(BadInput::EmptyResource));
        }
        let key = self.prefixed(resource);
        check_key_up_to(&key, limit).map_err(Error::bad_input)?;
        Ok(key)
    }

    fn keys_up_to(&self, resources: &Keys, limit: usize) -> Result<Keys, Error> {
        if let Keys::One(resource) = resources {
            return self.key_up_to(resource, limit).map(Keys::One);
        }
        if resources.iter().any(|resource| resource.is_empty()) {
            return Err(Error::bad_input(BadInput::EmptyResource));
        }
        let prefixed = |resource| self.prefixed(resource);
        let mut keys: Vec<Key> = resources.iter().map(prefixed).collect();
        sort_keys(&mut keys, limit).map_err(Error::bad_input)?;
        Ok(Keys::of(keys))
    }

    /// The resource of a key.
    pub(crate) fn resource_of(&self, key: &Key) -> Key {
        if self.settings.prefix.is_empty() {
            return Arc::clone(key);
        }
        Arc::from(key.get(self.settings.prefix.len()..).unwrap_or_default())
    }

    /// Reorders fencing tokens from sorted key order to the caller's order.
    pub(crate) fn in_caller_order(
        &self,
        request: &AcquireRequest,
        fences: &[Fence],
    ) -> Box<[Fence]> {
        let keys = request.keys.as_slice();
        let prefix = self.settings.prefix.len();
        let place = |name: &Key| keys.binary_search_by(|key| key[prefix..].cmp(name)).ok();
        let fence = |name| fences.get(place(name)?).copied();
        request.resources.iter().filter_map(fence).collect()
    }

    fn prefixed(&self, resource: &Key) -> Key {
        if self.settings.prefix.is_empty() {
            Arc::clone(resource)
        } else {
            [&*self.settings.prefix, &**resource].concat().into()
        }
    }

    /// The requested TTL, or the default.
    pub(crate) fn ttl(&self, asked: Option<Duration>) -> Duration {
        asked.unwrap_or(DEFAULT_TTL.min(self.settings.admission.max_ttl))
    }

    /// Validates a TTL (R28).
    pub(crate) fn lease(&self, ttl: Duration) -> Result<Lease, Error> {
        let config = &self.settings.admission;
        Lease::new(ttl, config.drift, config.max_ttl).map_err(Error::bad_input)
    }
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Core")
            .field("masters", &self.addresses)
            .field("members", &self.memberships())
            .finish_non_exhaustive()
    }
}
