//! Floor 3, what a user touches: handle and builder, lock request, guard, watchdog.
//!
//! It turns calls into rounds of the driver and answers into guards and errors; every decision
//! about a lock is the machines' (floor 0).

mod attempts;
mod builder;
mod calls;
mod cell;
mod core;
#[cfg(feature = "testing")]
mod early;
mod fence;
mod guard;
mod handle;
mod held;
mod nesting;
mod owner;
mod parts;
mod queue;
mod remaining;
mod request;
mod restarts;
mod run;
mod status;
mod wait;
mod wakeups;
mod watchdog;

pub use crate::telemetry::Stats;
pub use attempts::Attempts;
pub use builder::Builder;
pub use guard::{Guard, Released};
pub use handle::Redlock;
pub use held::Held;
pub use owner::Owner;
pub use parts::Parts;
pub use remaining::Remaining;
pub use request::Lock;
pub use restarts::Restarts;
pub use run::RunError;
#[cfg(feature = "postgres")]
pub(crate) use run::{RunGuard, run_under};
pub use status::{KeyState, MasterStatus, Status, Verdict};
#[cfg(feature = "postgres")]
pub(crate) use wait::OnRefusal;
pub use wakeups::WakeUps;
