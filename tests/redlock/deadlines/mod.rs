//! Timeouts and deadlines: silent masters, ties, bounded waits and loss notification.
//!
//! Latency is measured in `benches/rust`, not here.

mod cycles;
mod holding;
mod loss;
mod silent;
mod starved;
mod ties;
mod waiting;
mod waiting_load;
