//! A simulator and model checker for studying Redlock's guarantees and their limits.
//!
//! **This crate is internal to the `quorumlock` command.** Any release may change any of its items.
//! Use it through `quorumlock study`.
//!
//! The library's own state machines ([`quorumlock::quorum`]) run in virtual time against modelled
//! masters, clocks and networks. The resulting history is checked against true time, which no
//! participant can read. A plan produces the same history, byte for byte, on every machine.
//!
//! In every run, the clients `a`, `b`, … compete for one lock on the masters `M1`, `M2`, …. Under
//! the lock, a client does a *job*: it asks the protected resource, an account, whether a payment
//! was made, works for a while, and then charges the account. Rules and assumptions are numbered,
//! such as R8 in `VERIFICATION.md` and A2 in `docs/guarantees.md`.
//!
//! | module | job |
//! |---|---|
//! | [`scenario`] | built-in scenarios and the TOML format for your own |
//! | [`search`] | randomized search over seeds, and shrinking of counterexamples |
//! | [`model_check`] | model checking with three masters and two clients |
//! | [`ablation`] | disabling one rule at a time |
//! | [`kinds`] | shared locks, semaphores and periodic jobs |
//! | [`sweep`] | violation rates as a function of one parameter |
//! | [`plan`], [`history`], [`claims`] | a run's input, output and checked properties |
//! | [`narrative`] | a history as text |
//! | [`page`] | a history as an HTML timeline |
//! | `real` (a feature) | the same scenarios on real servers |
//!
//! The rule sets that disable a rule exist only in this crate, not in the library.

pub mod ablation;
pub mod claims;
pub mod history;
pub mod kinds;
pub mod model_check;
pub mod narrative;
pub mod page;
pub mod plan;
#[cfg(feature = "real")]
pub mod real;
mod rng;
mod rules;
pub mod scenario;
pub mod search;
mod simulator;
pub mod sweep;
pub mod time;
