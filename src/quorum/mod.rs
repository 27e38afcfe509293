//! The Redlock protocol as state machines without I/O.
//!
//! This module is public so that the simulator and other tools can run the same code as the client.
//! Applications use the types at the crate root.
//!
//! If Redlock is new to you, begin with `docs/algorithm.md` in the repository, which follows one lock
//! through these types and shows why it is safe. `examples/algorithm.rs` is a small client that
//! drives an [`AcquireRound`] over redis-rs. The algorithm itself is in five files of this module:
//! `tally.rs`, `lease.rs`, `acquire.rs`, `extend.rs` and `release.rs`.
//!
//! There is no `async`, clock or source of randomness here. Time is passed in as a [`Moment`] and
//! random numbers as integers; requests and decisions are returned.
//!
//! Labels such as R7, here and in the submodules, refer to the rules in the manual's "Guarantees" chapter.
//!
//! | state machine | scope | decides |
//! |---|---|---|
//! | [`AcquireRound`] | one attempt | the outcome, and what to roll back |
//! | [`ExtendRound`] | one extension | the outcome, and where to recreate missing keys |
//! | [`ReleaseRound`] | one release | whether the lock was still held |
//! | [`Hold`] | one held lock | when to extend it, and when it is lost |
//!
//! A [`Tally`] counts a round's votes, and a [`Lease`] turns a TTL into a validity. The machines for
//! fencing, waiting, restarts and the other kinds of lock are hidden from this page; this module's
//! source lists them.
//!
//! # Calling order
//! Report events through the `handle_*` methods, and read decisions from `poll_*` and the getters.
//! A *round* sends one command to all masters:
//!
//! 1. `begin(…, now)` before the first byte is sent: all validity counts from here.
//! 2. For each master either `handle_sent(master)` or a failed vote.
//! 3. `handle_vote(master, vote, now)` as answers come; `handle_time(now)` at `deadline()`.
//! 4. `outcome()` after each of these; once it is `Some` it never changes.
//! 5. `to_roll_back()` when the round has ended.

mod acquire;
mod admission;
mod attempt;
#[cfg(feature = "client")]
mod boundary;
#[cfg(feature = "client")]
mod catch_up;
mod cleanup;
#[cfg(feature = "client")]
pub(crate) mod eviction;
mod extend;
mod fence;
mod hold;
mod input;
#[cfg(feature = "client")]
mod kind;
#[cfg(feature = "client")]
mod latency;
mod lease;
mod loss;
mod members;
mod moment;
mod occupancy;
mod period;
mod readers;
mod release;
#[cfg(feature = "client")]
mod retention;
mod rival;
#[cfg(feature = "client")]
mod room;
mod rtt;
#[cfg(feature = "client")]
mod silence;
mod slots;
#[cfg(feature = "client")]
pub(crate) mod status;
#[cfg(feature = "client")]
mod succession;
mod tally;
mod token;
pub(crate) mod wait;

pub use acquire::{AcquireOutcome, AcquireRound};
pub use extend::{ExtendOutcome, ExtendRound, Extension};
pub use fence::{Fence, Stale, check_fence};
pub use hold::{Hold, HoldAction};
pub use input::{
    BadInput, MAX_KEY_BYTES, MAX_LABEL_BYTES, MAX_SET_BYTES, MAX_SET_SIZE, RESERVED_PREFIX,
};
pub use lease::{Drift, Lease, MAX_TIMEOUT, MAX_TTL, MIN_TIMEOUT, QuorumConfig};
pub use loss::Loss;
pub use members::{MAX_MASTERS, Members};
pub use moment::Moment;
pub use period::MAX_CLOCK_LEAD;
pub use readers::MAX_READERS;
pub use release::{Deletion, ReleaseOutcome, ReleaseRound};
pub use slots::MAX_PERMITS;
pub use tally::{ErrorClass, Standing, Tally, Vote, quorum_of};

// For the client and the laboratory. These are no part of the public API, and may change in any release.
//
// | state machine  | scope                     | decides                                                  |
// |----------------|---------------------------|----------------------------------------------------------|
// | Admission      | one handle                | which masters may vote after restarts                    |
// | Attempt        | one attempt               | what is sent to which master, and when                   |
// | CleanupQueue   | one master                | when an unacknowledged delete is sent again              |
// | FencedRound    | one fenced attempt        | the fencing tokens, and whether a second round is needed |
// | Latency*       | one master                | whether it is too slow for a waiter to wait for          |
// | PeriodCheck    | one periodic job          | whether it has run, and when to record it                |
// | Reclaim        | one sole master           | whether holders put their keys back in a quarantine      |
// | ReleaseTracker | one wait                  | whether release notifications trigger an attempt         |
// | Restoration    | one lost counter          | its new value, or that tokens may repeat                 |
// | RivalCheck     | one group                 | whether its primary may have been replaced               |
// | RttEstimator   | one handle                | how long to wait for a probe                             |
// | Skip           | one start under `run`     | whether it was probably meant for the next period        |
// | SlotSearch     | one pass over a semaphore | which slot to try                                        |
// | SplitRetry*    | one single try            | whether a denial is a split vote, and when to retry      |
// | WaitBudget*    | one request               | how long roll calls prolong it                           |
// | Waiter*        | one wait                  | whether to queue, to subscribe and to skip slow masters  |
// | Waiting        | one wait                  | when and how to retry, and when to give up               |
//
// * Private to this crate. `wait/mod.rs` explains how they relate.
#[doc(hidden)]
pub use self::{
    admission::{
        Admission, AdmissionConfig, Asked, Attendance, Awaited, Channel, Full, HOLD_CHECK,
        Identity, InvalidMarker, Known, Linger, MARKER_KEY, Marker, MarkerEditor, MarkerError,
        MarkerState, MarkerStatus, Observation, Offer, Order, Origin, Postponed, Presence,
        ROLL_CALL, Reading, Reclaim, Remembered, Replaced, RestartPolicy, Rules, RunId,
        ServerFacts, ServerTime, Trace, Verdict, View, Write,
    },
    attempt::{Attempt, Transmit},
    cleanup::CleanupQueue,
    fence::{
        AllFenceRules, CopyStage, CounterReading, FenceRules, FencedRound, Raised, RepairStep,
        Restoration, RestoreStep, Stored,
    },
    input::check_key,
    occupancy::Occupancy,
    period::{PeriodCheck, PeriodReply, PeriodVerdict, period_start},
    readers::Readers,
    rival::{ReplicaLine, Replication, RivalCheck, RivalVerdict},
    rtt::RttEstimator,
    slots::{SlotSearch, SlotStep, slot_name},
    token::Token,
    wait::notifications::ReleaseTracker,
    wait::retry::Retry,
    wait::waiting::{Fanout, Next, WaitPolicy, Waiting, expected_free, probe_master, stable_hash},
};

#[cfg(feature = "client")]
pub(crate) use admission::{GroupEvidence, Process, TtlEvidence, UPTIME_ERROR};
#[cfg(feature = "client")]
#[doc(hidden)]
pub use boundary::{JobHistory, Skip};
#[cfg(feature = "client")]
pub(crate) use catch_up::CatchUp;
#[cfg(feature = "client")]
pub(crate) use eviction::{Eviction, MemoryPolicy};
#[cfg(feature = "client")]
pub(crate) use fence::jump::{
    clock_floor, has_clock_gone_back, is_ahead_of_clock, precise_clock_floor,
};
#[cfg(feature = "client")]
pub(crate) use input::{
    MAX_STORED_KEY_BYTES, bounded_name, bounded_set, check_key_up_to, sort_keys,
};
#[cfg(feature = "client")]
pub(crate) use kind::{Kind, Options};
#[cfg(feature = "client")]
pub(crate) use latency::{Latency, Slowness};
#[cfg(feature = "calendar")]
pub(crate) use period::EARLY_START;
#[cfg(feature = "client")]
pub(crate) use period::PeriodStart;
#[cfg(feature = "client")]
pub(crate) use period::{PeriodRecord, PeriodStep, next_period_start, witness_since};
#[cfg(feature = "client")]
pub(crate) use readers::holder_of;
#[cfg(feature = "client")]
pub(crate) use retention::Retention;
#[cfg(feature = "client")]
pub(crate) use rival::{must_confirm, must_stay};
#[cfg(feature = "client")]
pub(crate) use room::{Capacity, Estimate, KeyLayout, KeyTable, Room, Sample, WRITES_AT_ONCE};
#[cfg(feature = "client")]
pub(crate) use silence::Silence;
#[cfg(feature = "client")]
#[doc(hidden)]
pub use status::Certainty;
#[cfg(feature = "client")]
pub(crate) use succession::{ReplicaCount, Succession};
#[cfg(feature = "client")]
pub(crate) use wait::budget::{RollCallClock, RollCallPhase, WaitBudget};
#[cfg(feature = "client")]
pub(crate) use wait::split::{SplitAction, SplitRetry};
