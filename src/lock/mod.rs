//! The public API of the Redis client: a thin facade that submits requests to the engine.
//!
//! Labels such as R19 in the submodules refer to the rules in `VERIFICATION.md`.

// Rustdoc lists a type's methods in the order of these modules, so the everyday ones come first.
mod guard;
mod handle;
mod held;
mod run;

mod request;

mod builder;
mod election;
#[cfg(test)]
mod engine_tests;
#[cfg(feature = "durations")]
mod environment;
mod fence;
mod job;
mod job_history;
mod job_steps;
mod nesting;
mod owner;
mod parts;
mod period;
#[cfg(feature = "calendar")]
mod schedule;
#[cfg(feature = "durations")]
pub mod settings;
mod status;

mod external;
mod force;
mod maintenance;

pub use crate::telemetry::Stats;
pub use builder::Builder;
pub use election::{Election, Leader, Leadership, Observer};
pub use external::ExternalLock;
pub use guard::{Guard, Released};
pub use handle::Redlock;
pub use held::Held;
pub use job::{Job, PeriodRun};
#[cfg(feature = "postgres")]
pub(crate) use job_steps::{JobGuard, check_job, run_job, try_run_job};
pub(crate) use job_steps::{finish_job, finish_period};
pub use maintenance::Restarts;
pub use owner::Owner;
pub use parts::Parts;
pub use period::{Period, PeriodState};
#[cfg(feature = "postgres")]
pub(crate) use period::{recorded_start, since_1970};
pub use request::Lock;
pub use run::RunError;
#[cfg(feature = "postgres")]
pub(crate) use run::{RunGuard, run_under};
#[cfg(feature = "calendar")]
pub use schedule::Schedule;
pub use status::{MasterStatus, Status, Verdict};
