//! The client engine: one background thread per handle that owns all connections and lease timers.
//!
//! Imports point one way: `thread` → `driver` → `tasks` → `client` → `shared` ← `caller`.
//!
//! Labels such as R9, here and in the submodules, refer to the rules in `VERIFICATION.md`.
//!
//! Invariants:
//! 1. There is one command connection per master, so a delete follows its SET, and a later SET
//!    follows that delete (R9, R21).
//! 2. The client and the tasks never leave their thread and need no locks. No `RefCell` borrow spans an await.
//! 3. The thread runs no application code that could block it (R17).
//! 4. If any task panics, every held lock is reported lost and new acquisitions fail.

mod caller;
mod client;
mod driver;
mod shared;
mod tasks;
mod thread;

pub(crate) use caller::{Acquisition, OnRefusal, Room, Slots, Subscription};
pub(crate) use shared::{
    AcquireRequest, Core, LockState, Lookup, Mailbox, RepairReport, Report, Settings, Trust,
};
pub use shared::{
    Attempts, Confirmation, Diagnosis, DisabledFeature, Membership, PendingCleanup, Recollection,
    Ruling, WakeUps,
};
pub use tasks::Relayed;
pub(crate) use tasks::{judge_relayed, period_replies};
pub(crate) use thread::EngineHandle;
