//! Timeouts and deadlines: silent masters, ties, bounded waits and loss notification.
//!
//! Latency is measured in `benches/`, not here.

mod cycles;
mod loss;
mod silent;
mod ties;
mod waiting;

use crate::support::{block_on, late, ms};
use std::time::Duration;

/// Within this time an undo that nothing hinders is done, on a busy machine too.
pub(crate) const SOON: Duration = ms(1_500);
