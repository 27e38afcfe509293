//! Timeouts and deadlines: silent masters, ties, bounded waits and loss notification.
//!
//! Latency is measured in `benches/`, not here.

mod cycles;
mod loss;
mod silent;
mod ties;
mod waiting;

use crate::support::{block_on, ms, timer_slack};
use std::time::Duration;

/// An upper bound for an unobstructed delete, even on a busy host.
pub(crate) const SOON: Duration = ms(1_500);
