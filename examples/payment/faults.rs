//! Seven fault scenarios.
//!
//! They are deterministic: each fault is injected when a worker reports a checkpoint.

use crate::ledger::Outcome;
use crate::round::{LONG_TTL, Round, TIMEOUT, Worker};
use crate::strategies::Strategy;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    AtOnce,
    Killed,
    GivesUpLate,
    Slow,
    Restarted,
    Paused,
    Unacknowledged,
}

pub(crate) const FAULTS: [Fault; 7] = [
    Fault::AtOnce,
    Fault::Killed,
    Fault::GivesUpLate,
    Fault::Slow,
    Fault::Restarted,
    Fault::Paused,
    Fault::Unacknowledged,
];

impl Fault {
    /// A short name, and what happens.
    pub(crate) fn describe(self) -> (&'static str, &'static str) {
        match self {
            Self::AtOnce => ("at once", "two workers get the job at the same time"),
            Self::Killed => (
                "killed",
                "a worker is killed at work, before it has debited",
            ),
            Self::GivesUpLate => (
                "gives up",
                "a worker fails after its TTL and releases late; a third one arrives",
            ),
            Self::Slow => ("slow", "the work takes longer than the TTL"),
            Self::Restarted => ("restart", "a Redis server restarts and loses the lock"),
            Self::Paused => (
                "paused",
                "a worker is paused between checking the lock and debiting",
            ),
            Self::Unacknowledged => (
                "no ack",
                "a worker is killed after it has debited, before it acknowledges the job",
            ),
        }
    }
}

/// A TTL that is meant to run out; longer where a watchdog has to keep up with it on a busy machine.
fn short_ttl(strategy: Strategy) -> Duration {
    Duration::from_secs(if strategy.uses_redlock() { 2 } else { 1 })
}

/// Injects the fault into one payment, and returns how often the payment was made.
pub(crate) fn play(fault: Fault, round: Round<'_>, restart: impl FnOnce()) -> Outcome {
    match fault {
        Fault::AtOnce => at_once(&round, || ()),
        Fault::Restarted => at_once(&round, restart),
        Fault::Killed => killed(&round),
        Fault::GivesUpLate => gives_up_late(&round),
        Fault::Slow => slow(&round),
        Fault::Paused => paused(&round),
        Fault::Unacknowledged => unacknowledged(&round),
    }
    round.end()
}

fn killed(round: &Round<'_>) {
    let mut first = round.worker(short_ttl(round.strategy));
    first.run_to_work();
    // Dropping the worker kills it.
}

fn at_once(round: &Round<'_>, meanwhile: impl FnOnce()) {
    let (mut first, mut second) = (round.worker(LONG_TTL), round.worker(LONG_TTL));
    first.run_to_work();
    meanwhile();
    second.begin();
    assert!(second.reports(&["waits", "at work"], TIMEOUT));
    // If the second one is at work, both checked the queue before either wrote.
    assert!(first.finish(TIMEOUT) && second.finish(TIMEOUT));
}

/// Whether the second worker starts while the first is still working.
fn overtakes(round: &Round<'_>, second: &mut Worker) -> bool {
    second.begin();
    let must_overtake = round.strategy.expires_during_work() || round.strategy == Strategy::NoLock;
    let timeout = if must_overtake {
        TIMEOUT
    } else {
        short_ttl(round.strategy) * 2
    };
    let overtakes = second.reports(&["at work"], timeout);
    assert!(
        overtakes || !must_overtake,
        "the lock of {:?} never ended",
        round.strategy
    );
    overtakes
}

fn slow(round: &Round<'_>) {
    let (mut first, mut second) = (
        round.worker(short_ttl(round.strategy)),
        round.worker(LONG_TTL),
    );
    first.run_to_work();
    overtakes(round, &mut second);
    assert!(first.finish(TIMEOUT) && second.finish(TIMEOUT));
}

fn gives_up_late(round: &Round<'_>) {
    let mut first = round.worker(short_ttl(round.strategy));
    let (mut second, mut third) = (round.worker(LONG_TTL), round.worker(LONG_TTL));
    first.run_to_work();
    let overtaken = overtakes(round, &mut second);
    first.send("fail");
    assert!(first.reports(&["failed"], TIMEOUT));
    assert!(overtaken || second.reports(&["at work"], TIMEOUT));
    third.begin();
    assert!(third.reports(&["waits", "at work"], TIMEOUT));
    assert!(second.finish(TIMEOUT) && third.finish(TIMEOUT));
}

fn paused(round: &Round<'_>) {
    let (mut first, mut second) = (
        round.worker(short_ttl(round.strategy)),
        round.worker(LONG_TTL),
    );
    first.run_to_work();
    first.send("go on");
    assert!(first.reports(&["checked the lock"], TIMEOUT));
    first.pause();
    second.begin();
    // Only a lock without a TTL outlasts the pause.
    let lasts = round.strategy == Strategy::NoTtl;
    let timeout = if lasts {
        short_ttl(round.strategy) * 2
    } else {
        TIMEOUT
    };
    assert_eq!(second.reports(&["at work"], timeout), !lasts);

    // The worst moment to resume: the second worker has read the queue, but not yet written.
    first.resume();
    assert!(first.finish(TIMEOUT) && second.finish(TIMEOUT));
}

fn unacknowledged(round: &Round<'_>) {
    let mut first = round.worker(short_ttl(round.strategy));
    first.run_to_work();
    first.send("go on");
    assert!(first.reports(&["checked the lock"], TIMEOUT));
    first.send("go on");
    assert!(first.reports(&["has debited"], TIMEOUT));
}
