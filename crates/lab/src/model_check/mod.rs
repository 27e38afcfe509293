//! A model checker for the library's state machines, with three masters and two clients.
//!
//! [`all`] lists the checks and [`exhaust`] runs one. Checks with every rule and assumption in
//! place must find no violation. Each of the others removes one, and must find a shortest
//! counterexample. As with [claims](crate::claims), a property that was never threatened is unknown
//! rather than upheld.
//!
//! The checks named `group…` have two models of their own, of replication and of its links. The rest
//! of this page describes the others.
//!
//! # Time
//! Time is abstracted. A client's clock takes only a few values, and *the end of a validity is a
//! transition* that can happen at any point, whether or not the client notices. The only assumption
//! about the masters' clocks is the one that the lock needs: no key expires before the validity
//! that depends on it has ended.
//!
//! This covers every real timing. Each event of a real history is a transition here, and only key
//! expiry and the end of a quarantine have timing preconditions. The machines also decide the same
//! way at real times as at the abstract ones:
//!
//! - An attempt only checks whether its validity has ended. Its timeout is always enabled.
//! - An extension is sent at the last possible moment, so its replies can arrive before, between or
//!   after the ends of the two validities. An earlier one could also time out while the lock is
//!   valid, which is equivalent to never receiving its replies.
//! - A hold only checks whether it has expired. The early loss notification is its own transition.
//!
//! The converse is false: some interleavings have no real timing. An upheld property is therefore
//! sound, but a counterexample must be reviewed for feasibility.
//!
//! # Reductions
//! 1. States that differ only by a permutation of masters or clients are merged.
//! 2. An attempt that can no longer succeed, or a lost lock, can only block others, as a slow
//!    network does. Its in-flight requests are dropped, and its keys are deleted as soon as it
//!    ends.
//! 3. A slow delete, or a SET that arrives after its delete, is therefore modelled as a *late*
//!    command: a bounded number of commands are executed again at any later time.
//! 4. Denials, and replies that decide nothing, are delivered at once.
//!
//! Reductions 2 to 4 do not apply to fencing, because a failed attempt still increments counters.
//! There, every command can be delayed and only refusals are delivered at once. In return, that
//! model assumes nothing about time.
//!
//! # Not covered
//! - More masters or clients, several resources, retry timing, the maximum hold time and manual
//!   extensions.
//! - Restarts with stale data, and the admission protocol. The quarantine is assumed to work; the
//!   tests in `admission` and `sole` check it.
//! - Leaked keys and liveness, which the simulator checks.

#[cfg(test)]
mod admission;
mod engine;
mod fence;
mod group;
mod lock;
mod machines;
mod report;
mod rival;
mod sizes;
#[cfg(test)]
mod sole;
mod spec;
#[cfg(test)]
mod storage;
mod symmetry;
#[cfg(test)]
mod tests;

pub use report::{CoverageEvent, Finding, Property, Report};
pub use spec::CheckSpec;

/// All regular checks, starting with those that remove nothing.
pub fn all() -> impl Iterator<Item = &'static CheckSpec> {
    let all = || {
        spec::ALL
            .iter()
            .chain(&group::checks::ALL)
            .chain(&rival::checks::ALL)
    };
    let whole = all().filter(|check| check.without.is_none());
    whole.chain(all().filter(|check| check.without.is_some()))
}

/// Checks of the full rules with wider bounds. Each needs minutes and up to 2 GB.
pub fn long() -> impl Iterator<Item = &'static CheckSpec> {
    spec::LONG
        .iter()
        .chain(&group::checks::LONG)
        .chain(&rival::checks::LONG)
}

/// Looks a check up by name in [`all`] and [`long`].
pub fn find(name: &str) -> Option<&'static CheckSpec> {
    all().chain(long()).find(|check| check.name == name)
}

/// Explores every reachable state, or stops once all expected violations are found.
///
/// `progress` is called periodically with the number of states found so far.
pub fn exhaust(check: &CheckSpec, progress: &mut dyn FnMut(u64)) -> Report {
    Report::new(*check, check.search(progress))
}
