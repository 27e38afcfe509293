//! Floor 0, the protocol: pure machines and arithmetic that hold every decision of Redlock.
//!
//! This module is public so that the laboratory, and
//! anybody who studies Redlock, can run the very machines that ship; applications use the
//! handle, request and guard at the crate's root.
//!
//! What is deliberately absent: I/O, `async`, a clock, a source of randomness. Time comes in as
//! a [`Moment`], random numbers as plain integers; requests and decisions go out.
//!
//! | machine | lives for | decides |
//! |---|---|---|
//! | [`AcquireRound`] | one attempt | granted, refused, too slow, undecided; what must be undone (R6–R10) |
//! | [`Attempt`] | one attempt | what is sent to which master, and when (R6, R13, R23) |
//! | [`CleanupQueue`] | one master | when an unacknowledged delete is sent again (R9, R21) |
//! | [`SplitRetry`] | one single try | whether a denial is a holder or a split vote, and when to retry |
//! | [`ExtendRound`] | one extension | extended, not ours, unsure; what may be healed (R16) |
//! | [`ReleaseRound`] | one release | was ours, no longer ours, unconfirmed (R22) |
//! | [`Waiting`] | one wait | when and how to try next, or that the wait is over (R11, R13, R14) |
//! | [`Pace`] | one handle | how long to wait for one master alone, and when to try last (R13, R14) |
//! | [`Hearing`] | one wait | whether what was heard of releases is worth a try (R11) |
//! | [`FencedRound`] | one fenced attempt | the same with numbers, and whether a second round is needed (R23) |
//! | [`Restoration`] | one lost counter | what it is raised to, or that fences may repeat (R25) |
//! | [`Hold`] | one held lock | when to extend, when it is lost (R15–R17) |
//! | [`Admission`] | one handle | whose grants count after restarts (R25) |
//!
//! # Calling order
//! Every machine is made with the present moment, is told what happened through its `handle_*`
//! methods, and is asked through its `poll_*` and getter methods. Rounds:
//!
//! 1. `begin(…, now)` before the first byte is sent: all validity counts from here.
//! 2. For each master either `handle_sent(master)` or a failed vote.
//! 3. `handle_vote(master, vote, now)` as answers come; `handle_time(now)` at `deadline()`.
//! 4. `outcome()` after each of these; once it is `Some` it never changes.
//! 5. `to_undo()` when the round has ended.

mod acquire;
mod admission;
mod attempt;
mod cleanup;
mod extend;
mod fence;
mod hearing;
mod hold;
mod input;
mod lease;
mod loss;
mod members;
mod moment;
mod pace;
mod release;
mod retry;
mod split;
mod tally;
mod token;
mod waiting;

pub use acquire::{AcquireOutcome, AcquireRound};
pub use admission::{
    Admission, AdmissionTerms, Asked, Full, Known, MARKER_KEY, Marker, MarkerError, MarkerState,
    Order, Reading, RestartPolicy, Rules, RunId, ServerFacts, ServerTime, Spoilt, Verdict, View,
    Write,
};
pub use attempt::{Attempt, Transmit};
pub use cleanup::CleanupQueue;
pub use extend::{ExtendOutcome, ExtendRound, Extension};
pub use fence::{
    AllFenceRules, CounterReading, Fence, FenceRules, FencedRound, Raised, Restoration,
    RestoreStep, Stale, Stored, check_fence,
};
pub use hearing::Hearing;
pub use hold::{Hold, HoldAction};
pub use input::{
    BadInput, MAX_KEY_BYTES, MAX_SET_BYTES, MAX_SET_SIZE, RESERVED_PREFIX, check_key, sort_keys,
};
#[cfg(feature = "client")]
pub(crate) use input::{bounded_name, bounded_set};
pub use lease::{Drift, LONGEST_TIMEOUT, LONGEST_TTL, Lease, SHORTEST_TIMEOUT, Terms};
pub use loss::Loss;
pub use members::{MOST_MASTERS, Members};
pub use moment::Moment;
pub use pace::Pace;
pub use release::{Deletion, ReleaseOutcome, ReleaseRound};
pub use retry::Retry;
pub use split::{Occupancy, SplitAction, SplitRetry};
pub use tally::{Mending, Standing, Tally, Vote, quorum_of};
pub use token::Token;
pub use waiting::{Approach, Next, Patience, Waiting, asked_first, expected_free, number_of};
