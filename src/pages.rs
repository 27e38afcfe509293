//! Compiles the Rust examples in the README and under `docs/` as doctests.
//!
//! A page that needs a feature is included only when that feature is enabled.

#[doc = include_str!("../README.md")]
mod readme {}

#[doc = include_str!("../docs/features.md")]
mod features {}

#[doc = include_str!("../docs/fencing.md")]
mod fencing {}

#[doc = include_str!("../docs/counters.md")]
mod counters {}

#[doc = include_str!("../docs/holders.md")]
mod holders {}

#[cfg(all(feature = "testing", feature = "durations"))]
#[doc = include_str!("../docs/library.md")]
mod library {}

#[cfg(feature = "testing")]
#[doc = include_str!("../docs/migrating.md")]
mod migrating {}

#[cfg(feature = "testing")]
#[doc = include_str!("../docs/recipes.md")]
mod recipes {}

#[cfg(all(feature = "tls", feature = "durations"))]
#[doc = include_str!("../docs/configuration.md")]
mod configuration {}

#[cfg(feature = "postgres")]
#[doc = include_str!("../docs/postgres.md")]
mod postgres {}
