//! Properties of the I/O-free core, over random settings, delays and event orders in virtual time.
//!
//! They use only `quorumlock::quorum`, so they also run without default features. The seed is
//! fixed; to search further, choose another and more cases:
//!
//! ```text
//! PROPTEST_RNG_SEED=7 PROPTEST_CASES=100000 cargo test --test properties
//! ```
//!
//! Each state machine is compared with a naive model and checked against its invariants. Other
//! tests count the outcomes that the generated events reach, so that no property holds vacuously.
//! `R8` and the like are rules in `VERIFICATION.md`.

mod acquire;
mod arithmetic;
mod extend;
mod fence;
mod hold;
mod input;
mod release;
mod strategies;
mod tally;
mod waiting;
