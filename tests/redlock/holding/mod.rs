//! A held lock under faults: extension, loss, cancelled work, release, rollback, hand-over.
//!
//! Each test starts masters of its own, most of them behind relays that delay, hold, lose or cut
//! one direction.

mod adopt;
mod burst;
mod cancel;
mod clocks;
mod close;
mod dropping;
mod loss;
mod race;
mod recreate;
mod rejected;
mod release;
mod returning;
mod rollback;
mod stolen;
mod support;
mod watchdog;
mod work;
