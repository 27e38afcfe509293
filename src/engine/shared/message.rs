//! The channel from callers to the engine thread. Messages are handled in the order of sending.

use super::{
    Claim, Confirmation, Core, Diagnosis, Extend, Extended, LockState, Mailbox, PendingCleanup,
    Request,
};
use crate::answer::{Answer, MasterAnswer};
use crate::error::Error;
use crate::master::commands::period::StoredPeriod;
use crate::master::{Entry, Fault, Holder, Key, KeyState, Keys};
use crate::quorum::{
    Certainty, Fence, Lease, Members, Moment, PeriodCheck, PeriodReply, PeriodStart, RestartPolicy,
    ServerTime,
};
use redis::Value;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::sync::oneshot;

/// The outcome of an operator's repair, which is complete only if every answer is a grant.
pub(crate) struct RepairReport {
    pub(crate) answers: Vec<Answer>,
    /// Whether each master that has failed is short of memory, and needs no restoration.
    pub(crate) is_only_short_of_room: bool,
}

impl RepairReport {
    pub(crate) fn of(answers: Vec<Answer>) -> Self {
        Self {
            answers,
            is_only_short_of_room: false,
        }
    }
}

/// What the driver receives.
pub(in crate::engine) enum Message {
    Client(Request),
    Subscribe(Keys, Arc<Mailbox>),
    /// The subscription lingers for this long.
    Unsubscribe(Keys, Arc<Mailbox>, Duration),
    Query(Query),
    #[cfg(feature = "testing")]
    Reconnect(usize, mpsc::Sender<()>),
    /// Block the thread.
    #[cfg(test)]
    Run(Box<dyn FnOnce() + Send>),
    #[cfg(test)]
    Spawn(fn()),
    /// Finish pending cleanup and stop. The sender is dropped once the sockets are closed.
    Stop(mpsc::Sender<()>),
}

/// Declares each [`Query`] with the method of [`Core`] that sends it and awaits its result.
macro_rules! queries {
    ($($(#[$doc:meta])* $variant:ident = $method:ident($($name:ident: $type:ty),*) -> $result:ty;)*) => {
        /// A request that a task answers.
        pub(in crate::engine) enum Query {
            $($variant($($type,)* oneshot::Sender<$result>),)*
        }

        impl Core {
            $($(#[$doc])* pub(crate) async fn $method(&self, $($name: $type),*) -> Result<$result, Error> {
                self.ask(|caller| Message::Query(Query::$variant($($name,)* caller))).await
            })*
        }
    };
}

queries! {
    /// Waits until every master has been tried, at most for `limit`. Returns those that may vote.
    Settled = settled(limit: Duration) -> Members;
    /// Waits until a quorum is connected, or all masters have been tried.
    Reachable = reachable() -> ();
    /// Waits until a quorum may vote, and up to `grace` for the rest. Returns two masters that are
    /// the same server, if there are any.
    Connected = connected(grace: Duration) -> Option<(usize, usize)>;
    /// Waits for the end of a roll call, if one is running.
    #[cfg_attr(not(feature = "testing"), expect(dead_code, reason = "only in-memory masters need it"))]
    AfterRollCall = after_roll_call() -> ();
    /// Reads the markers of quarantined masters again, unless that was done `since` then.
    CheckQuarantines = check_quarantines(since: Moment) -> ();
    /// Waits until no cleanup is pending, at most for `limit`.
    Drain = drain(limit: Duration) -> PendingCleanup;
    /// Reads each `(master, key)` of `targets`. Returns by `deadline`.
    Read = read(targets: Vec<(usize, Key)>, timeout: Duration, deadline: Moment) -> Vec<Entry>;
    /// As `read`, but by master, and without those that answer more than `grace` after the first.
    ReadPromptly = read_promptly(targets: Vec<(usize, Key)>, timeout: Duration, grace: Duration, deadline: Moment) -> Vec<(usize, Vec<KeyState>)>;
    /// Reads all `keys` on the first quorum of masters to answer, or on fewer if `timeout` passes.
    ReadOnQuorum = read_on_quorum(keys: Keys, timeout: Duration) -> Vec<Vec<KeyState>>;
    /// Returns, per master, the indexes of the `keys` that exist.
    FindExisting = find_existing(keys: Vec<Key>, masters: Members) -> Vec<Result<Vec<usize>, Fault>>;
    /// Looks up the holder of `key` within a few round trips, and by `deadline`.
    FindHolder = find_holder(key: Key, slow: Members, deadline: Moment) -> Lookup;
    /// As `find_holder`, with a full timeout.
    ProbeHolder = probe_holder(key: Key) -> Lookup;
    /// As `probe_holder`, but does not rely on masters that may have lost locks.
    FindLeader = find_leader(key: Key) -> Lookup;
    /// Judges the answers that `masters` have given `since` then. The result is indexed by master.
    Assess = assess(masters: Members, since: Moment) -> Vec<Trust>;
    /// Returns a master that has granted `claim`, and a key that it keeps on another shard than the first.
    FindMisplaced = find_misplaced(claim: Arc<Claim>) -> Option<(usize, Key)>;
    /// Asks every master whether it has one of our locks under `key`.
    FindOwnLock = find_own_lock(key: Key, timeout: Duration) -> Vec<Result<bool, Fault>>;
    /// Deletes our lock under `key` on `masters`, whoever holds it.
    ForceRelease = force_release(key: Key, masters: Members) -> Vec<MasterAnswer>;
    RaiseCounter = raise_counter(key: Key, value: Fence) -> Vec<Answer>;
    PeriodRound = period_round(key: Key, start: PeriodStart, check: PeriodCheck) -> Vec<Result<PeriodReply, Fault>>;
    ReadPeriod = read_period(key: Key) -> Vec<StoredPeriod>;
    /// Deletes the records that were `read`, or else writes them back.
    DeletePeriod = delete_period(key: Key, read: Vec<StoredPeriod>) -> Vec<Answer>;
    ReadJobHistory = read_job_history(key: Key) -> Vec<Result<Value, Fault>>;
    StoreJobStart = store_job_start(key: Key, time: ServerTime) -> Vec<Result<Value, Fault>>;
    ConfirmExternal = confirm_external(lock: Arc<LockState>, token: Vec<u8>) -> Confirmation;
    FollowExternal = follow_external(lock: Arc<LockState>) -> Result<(), Fault>;
    /// Whether a lock that has ended without its key would have got that back.
    WasOnlyFlushed = was_only_flushed(lock: Arc<LockState>, ended_at: Moment) -> bool;
    UnlistExternal = unlist_external(lock: Arc<LockState>) -> Result<(), Fault>;
    Diagnose = diagnose(policy: RestartPolicy) -> Vec<Diagnosis>;
    Admit = admit(masters: Members) -> Vec<Answer>;
    SetMaxTtl = set_max_ttl(ttl: Duration) -> Vec<Answer>;
    /// Each master's answer to `SCAN`, if their refusals doom a repair.
    ScanRefusals = scan_refusals(accept_loss: bool) -> Option<Vec<Answer>>;
    RepairAll = repair_all(accept_loss: bool) -> RepairReport;
    /// `None` if a master may have been admitted.
    RepairUnmarked = repair_unmarked() -> Option<Vec<Answer>>;
    BoundFences = bound_fences() -> Vec<Answer>;
}

/// What the masters say about the holder of one key.
pub(crate) enum Lookup {
    /// A token with this hash is on a quorum.
    Held(u64, Option<Holder>),
    /// No token can be on a quorum.
    Vacant,
    /// It depends on the masters that failed, or may have lost locks.
    Unknown(Vec<Answer>),
}

/// Whether a master still has every valid lock that it has granted.
#[derive(Clone, Debug)]
pub(crate) struct Trust {
    pub(crate) certainty: Certainty,
    /// Why that is not certain, if it has answered.
    pub(crate) doubt: Option<Fault>,
    /// A roll call has ended since the answer, which may lack a key that was put back. Ask again.
    pub(crate) is_outdated: bool,
}

impl Core {
    /// Waits for the masters that are connecting, and returns those that may vote.
    pub(crate) async fn voters(&self) -> Result<Members, Error> {
        self.settled(self.settings.connect_timeout).await
    }

    /// Returns each master's state, if the connections show that no quorum can vote. A master counts
    /// as failed once a request has been unanswered for `patience`. Nothing is sent to the masters.
    pub(crate) async fn outage(&self, patience: Duration) -> Result<Option<Vec<Answer>>, Error> {
        self.ask(|caller| Message::Client(Request::Outage(patience, caller)))
            .await
    }

    /// Extends a lock for its holder.
    pub(crate) async fn extend(
        &self,
        lock: &Arc<LockState>,
        lease: Lease,
    ) -> Result<Extended, Error> {
        let extend = |caller| Extend {
            lock: Arc::clone(lock),
            lease,
            caller: Some(caller),
        };
        self.ask(|caller| Message::Client(Request::Extend(extend(caller))))
            .await
    }

    /// Connects to `master` now. The channel closes once that has succeeded or failed.
    #[cfg(feature = "testing")]
    pub(crate) fn reconnect(&self, master: usize) -> mpsc::Receiver<()> {
        let (running, done) = mpsc::channel();
        self.post(Message::Reconnect(master, running));
        done
    }

    /// Blocks the engine thread while `job` runs.
    #[cfg(test)]
    pub(crate) fn submit(&self, job: impl FnOnce() + Send + 'static) {
        self.post(Message::Run(Box::new(job)));
    }

    /// Runs `task` as a task of the engine.
    #[cfg(test)]
    pub(crate) fn spawn(&self, task: fn()) {
        self.post(Message::Spawn(task));
    }

    /// Has the watchdog extend `locks` soon.
    #[cfg(test)]
    pub(crate) fn recreate_now(&self, locks: Vec<Arc<LockState>>) {
        self.send(Request::RecreateNow(locks));
    }

    pub(in crate::engine) fn send(&self, request: Request) {
        self.post(Message::Client(request));
    }

    pub(in crate::engine) fn post(&self, message: Message) {
        // If the engine is gone, dropping the message closes its reply channel.
        drop(self.requests.send(message));
    }

    /// Sends a request and waits for its result.
    ///
    /// # Cancel safety
    /// Once the future has been polled, the request is carried out.
    pub(in crate::engine) async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> Message,
    ) -> Result<T, Error> {
        self.check_process()?;
        let (caller, result) = oneshot::channel();
        self.post(request(caller));
        result.await.map_err(|_| Self::failed())
    }
}
