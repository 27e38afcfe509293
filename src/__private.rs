//! What the command and the Python package share with the library.
//!
//! This is no part of the public API, and may change in any release. So the command depends on the
//! library's exact version. An item that a release has exported elsewhere must stay there.

#[cfg(feature = "durations")]
pub use crate::lock::settings;
pub use crate::master::commands::entry::{Expiry, Removed};
pub use crate::master::{Reason, layout};
#[cfg(feature = "postgres")]
pub use crate::postgres::front_ends::*;
