//! Every interleaving of the shipped machines, for three masters and two clients.
//!
//! [`all`] lists the searches: some in which every rule and assumption holds, and which must find
//! nothing; and one for each rule and assumption that is taken away, which must find the shortest way
//! to a break. [`exhaust`] runs one. Verdicts are those of the [claims](crate::claims): a promise that
//! nothing threatened is unknown, not upheld.
//!
//! # Time
//! The machines take moments, and there are too many. So the clock of a client knows few of them, and
//! *the end of a validity is a step*, which can come at any point, whether the client looks or sleeps.
//! Of the masters' clocks one thing is known, which is all that the lock needs of them (A3 to A5): no
//! key expires before the validity that rests on it has ended. That covers every real timing. Put
//! what happens in a real history in its order: each event is a step here, and only an expiry and the
//! return of a master wait for something that takes time. And the machines decide the same at their
//! real moments as at ours:
//!
//! - An attempt asks whether its validity has ended. Its timeout is a step that can always come.
//! - An extension is sent at the last moment that allows one, so that its answers come before the end
//!   of the first validity, between both ends, or after them. Sent earlier it can also time out while
//!   the lock lasts, which is the same as never hearing its answers.
//! - A hold asks whether its time is up; that it tells a little early is a step of its own.
//!
//! The reverse is not true: not every order has a timing. What is upheld here is upheld; what is
//! broken is a schedule to be read by a person.
//!
//! # What makes no difference
//! 1. Who is called what: states that differ in the names of masters or clients alone are one.
//! 2. An attempt that can no longer become a lock, and a lock that its holder cannot believe in, do
//!    nothing to others but turn them away, as a slow network does. What they have under way is
//!    dropped, and when they end, their keys are deleted at once.
//! 3. Therefore a delete that takes its time, and a SET that arrives behind it, are what is bounded as
//!    *late*: the command is carried out once more, at any time after that.
//! 4. An answer that decides nothing is heard at once, and so is every denial.
//!
//! With fencing numbers 2 to 4 do not hold, since a denied attempt counts all the same: there every
//! command takes its time, and only refusals are heard at once. In return nothing is assumed of time.
//!
//! # What is not searched
//! More masters or clients; several resources; when to try again (R11 to R13); the longest hold and
//! extensions by hand; a master that restarts with older data, and how it is kept out: here it is, as
//! long as R25 promises, and the tests in `admission` check that promise. Nor whether keys are left
//! behind, or anybody gets the lock in the end: the simulation judges those.

#[cfg(test)]
mod admission;
mod engine;
mod fence;
mod lock;
mod machines;
mod names;
mod report;
mod sizes;
#[cfg(test)]
mod tests;
mod wish;

pub use report::{Finding, Promise, Report, Sometimes};
pub use wish::Wish;

/// Every search, those in which nothing is taken away first.
pub fn all() -> impl Iterator<Item = &'static Wish> {
    wish::ALL.iter()
}

/// Wider searches with nothing taken away: minutes each, and up to two gigabytes.
pub fn long() -> impl Iterator<Item = &'static Wish> {
    wish::LONG.iter()
}

/// The search of this name, among [`all`] and [`long`].
pub fn find(name: &str) -> Option<&'static Wish> {
    all().chain(long()).find(|wish| wish.name == name)
}

/// Searches all that can happen, or up to the breaks that are expected.
///
/// `progress` is told from time to time how many states were found so far.
pub fn exhaust(wish: &Wish, progress: &mut dyn FnMut(u64)) -> Report {
    Report::new(*wish, wish.search(progress))
}
