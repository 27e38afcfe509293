//! The searches: one with every rule and assumption, and one for each that can be taken away.
//!
//! Rules are taken away by the types of [`ablation`](crate::ablation), under the same names.

use super::engine::{Found, search};
use super::fence::Fences;
use super::lock::Locks;
use super::names::MASTERS;
use super::report::Promise;
use crate::ablation as without;
use crate::claims::{Claim, Verdict};
use crate::rules::{All, Rules};

/// A search: what is assumed and what is taken away, and what it must come to.
#[derive(Clone, Copy, Debug)]
pub struct Wish {
    /// Its name on the command line: that of the rule or assumption that is taken away, if any is.
    pub name: &'static str,
    /// What is searched, or what is done without the rule, in a few words.
    pub title: &'static str,
    /// The number, in the guarantees, of what is taken away; none where nothing is.
    pub without: Option<&'static str>,
    /// What is assumed, a sentence each.
    pub assumed: &'static [&'static str],
    /// The verdicts that it must come to; it ends once every broken one is found.
    pub expected: &'static [(Promise, Verdict)],
    pub(super) space: Space,
}

/// The world that is searched: how far, and under which rules.
#[derive(Clone, Copy, Debug)]
pub(super) enum Space {
    /// Two clients and the lock, in time.
    Lock(LockBounds, Run<LockBounds>),
    /// Two clients and their fencing numbers, without time.
    Fences(FenceBounds, Run<FenceBounds>),
}

/// Searches a world under one set of rules, until these promises are broken.
type Run<B> = fn(B, &[Promise], &mut dyn FnMut(u64)) -> Found;

/// How far the lock is searched.
#[derive(Clone, Copy, Debug)]
pub(super) struct LockBounds {
    /// How often each client tries.
    pub(super) attempts: u8,
    pub(super) extensions: u8,
    /// How many masters restart, each having forgotten everything.
    pub(super) restarts: u8,
    /// How many SETs or deletes come late, or once more.
    pub(super) late: u8,
    /// Whether no key expires before the validity that rests on it has ended.
    pub(super) keys_outlive_validity: bool,
}

/// How far fencing numbers are searched.
#[derive(Clone, Copy, Debug)]
pub(super) struct FenceBounds {
    /// How many SETs come late, or once more.
    pub(super) late: u8,
    /// How many masters lose their counters.
    pub(super) losses: u8,
    /// What the counters stand at in the beginning.
    pub(super) counters: [u8; MASTERS],
    /// How many attempts there are, at most two at a time.
    pub(super) attempts: u8,
    /// Whether a denial never arrives and a refused raise arrives at any time, instead of at once.
    pub(super) delayed_refusals: bool,
    /// If set, only tokens that had this durability at each loss must survive it.
    pub(super) durability: Option<u8>,
}

impl Wish {
    /// What can happen in it, and how often.
    pub fn bounds(&self) -> String {
        let (first, parts) = match self.space {
            Space::Lock(bounds, _) => (
                format!(
                    "3 masters, 2 clients that try {} times each",
                    bounds.attempts
                ),
                [
                    (bounds.extensions, "extended with healing"),
                    (bounds.restarts, "a master restarts empty"),
                    (bounds.late, "a SET or delete comes late or twice"),
                ],
            ),
            Space::Fences(bounds, _) => (
                format!(
                    "3 masters with counters at {:?}, 2 clients with {} attempts in all",
                    bounds.counters, bounds.attempts
                ),
                [
                    (bounds.late, "a SET comes late or twice"),
                    (bounds.losses, "a master loses its counters"),
                    (0, ""),
                ],
            ),
        };
        let parts = parts.into_iter().filter(|(count, _)| *count > 0);
        let parts = parts.map(|(count, what)| format!("; {what}: {count}"));
        parts.fold(first, |all, part| all + &part) + "; keys end at any step"
    }

    /// Searches until every promise that it expects to be broken is.
    pub(super) fn search(&self, progress: &mut dyn FnMut(u64)) -> Found {
        let broken = self
            .expected
            .iter()
            .filter(|(_, verdict)| *verdict == Verdict::Broken);
        let until: Vec<Promise> = broken.map(|(promise, _)| *promise).collect();
        match self.space {
            Space::Lock(bounds, run) => run(bounds, &until, progress),
            Space::Fences(bounds, run) => run(bounds, &until, progress),
        }
    }

    /// What is looked at in every state of it.
    pub(super) fn promises(&self) -> &'static [Promise] {
        match self.space {
            Space::Lock(..) => &[ONE_HOLDER, OWN_KEYS, KEPT, Promise::LostIsFinal],
            Space::Fences(..) => &[GROW, Promise::LockOrder],
        }
    }
}

fn lock<R: Rules>(bounds: LockBounds, until: &[Promise], progress: &mut dyn FnMut(u64)) -> Found {
    search(&mut Locks::<R>::new(bounds), until, progress)
}

fn fences<R: Rules, const N: usize>(
    bounds: FenceBounds,
    until: &[Promise],
    progress: &mut dyn FnMut(u64),
) -> Found {
    assert!(
        usize::from(bounds.attempts) == N,
        "a world of {N}: {bounds:?}"
    );
    search(&mut Fences::<R, N>::new(bounds), until, progress)
}

const ONE_HOLDER: Promise = Promise::Of(Claim::OneHolder);
const OWN_KEYS: Promise = Promise::Of(Claim::OwnKeysOnly);
const KEPT: Promise = Promise::Of(Claim::Kept);
const GROW: Promise = Promise::Of(Claim::FencesGrow);

const CLOCKS: &str = "no key expires before the validity that rests on it has ended (A3, A4, A5)";
const RESTARTS: &str =
    "one master at most restarts within the longest TTL, and what it had is lost (A2)";
const COUNTERS: &str = "masters keep their counters (A2); nothing is assumed of time";

pub(super) const EVEN: [u8; MASTERS] = [0; MASTERS];
/// What refused attempts and masters that were away leave behind.
pub(super) const DIVERGED: [u8; MASTERS] = [3, 0, 1];

const LOCK: LockBounds = LockBounds {
    attempts: 2,
    extensions: 1,
    restarts: 1,
    late: 1,
    keys_outlive_validity: true,
};
const FENCES: FenceBounds = FenceBounds {
    late: 1,
    losses: 0,
    counters: DIVERGED,
    attempts: 2,
    delayed_refusals: false,
    durability: None,
};

/// The lock without one rule; everything that is assumed holds.
const fn rule<R: Rules>(
    name: &'static str,
    rule: &'static str,
    title: &'static str,
    expected: &'static [(Promise, Verdict)],
) -> Wish {
    Wish {
        name,
        title,
        without: Some(rule),
        assumed: &[CLOCKS, RESTARTS],
        space: Space::Lock(LOCK, lock::<R>),
        expected,
    }
}

/// Fencing without one rule, in the least space in which that shows.
const fn fence_rule<R: Rules>(
    name: &'static str,
    title: &'static str,
    (counters, late): ([u8; MASTERS], u8),
    expected: &'static [(Promise, Verdict)],
) -> Wish {
    let bounds = FenceBounds {
        late,
        counters,
        ..FENCES
    };
    Wish {
        assumed: &[COUNTERS],
        space: Space::Fences(bounds, fences::<R, 2>),
        ..rule::<All>(name, "R23", title, expected)
    }
}

/// Every search, those in which nothing is taken away first.
pub(super) const ALL: [Wish; 16] = [
    Wish {
        name: "lock",
        title: "acquiring, extending, healing, losing and releasing",
        without: None,
        assumed: &[CLOCKS, RESTARTS],
        space: Space::Lock(LOCK, lock::<All>),
        expected: &[
            (ONE_HOLDER, Verdict::Upheld),
            (OWN_KEYS, Verdict::Upheld),
            (KEPT, Verdict::Upheld),
            (Promise::LostIsFinal, Verdict::Upheld),
        ],
    },
    Wish {
        name: "fences",
        title: "fencing numbers, with one more attempt for who was refused",
        without: None,
        assumed: &[COUNTERS],
        space: Space::Fences(
            FenceBounds {
                attempts: 3,
                late: 0,
                counters: EVEN,
                ..FENCES
            },
            fences::<All, 3>,
        ),
        expected: &[
            (GROW, Verdict::Upheld),
            (Promise::LockOrder, Verdict::Upheld),
        ],
    },
    Wish {
        name: "fences-late",
        title: "fencing numbers from counters that differ, with a SET that comes late",
        without: None,
        assumed: &[COUNTERS],
        space: Space::Fences(FENCES, fences::<All, 2>),
        expected: &[
            (GROW, Verdict::Upheld),
            (Promise::LockOrder, Verdict::Upheld),
        ],
    },
    Wish {
        name: "clocks",
        title: "a master's clock is set forward, or a client sleeps and does not notice",
        without: Some("A3, A4, A5"),
        assumed: &[RESTARTS],
        space: Space::Lock(
            LockBounds {
                keys_outlive_validity: false,
                ..LOCK
            },
            lock::<All>,
        ),
        expected: &[(ONE_HOLDER, Verdict::Broken)],
    },
    Wish {
        name: "one-restart",
        title: "all masters restart empty within the longest TTL, and look like new ones",
        without: Some("A2"),
        assumed: &[CLOCKS],
        space: Space::Lock(
            LockBounds {
                extensions: 0,
                restarts: 3,
                late: 0,
                ..LOCK
            },
            lock::<All>,
        ),
        expected: &[(ONE_HOLDER, Verdict::Broken)],
    },
    Wish {
        name: "counters",
        title: "a master loses its counters, and they are not restored",
        without: Some("A2"),
        assumed: &[],
        space: Space::Fences(
            FenceBounds {
                losses: 1,
                late: 0,
                counters: EVEN,
                ..FENCES
            },
            fences::<All, 2>,
        ),
        expected: &[(GROW, Verdict::Broken)],
    },
    rule::<without::QuorumOfReached>(
        "configured-quorum",
        "R1",
        "a majority of the masters that are connected is enough",
        &[(ONE_HOLDER, Verdict::Broken)],
    ),
    rule::<without::StaleToken>(
        "fresh-token",
        "R4",
        "a client uses one token for all its attempts",
        &[(ONE_HOLDER, Verdict::Broken)],
    ),
    rule::<without::ElapsedForgotten>(
        "elapsed",
        "R8",
        "the validity counts from the last answer",
        &[(ONE_HOLDER, Verdict::Broken)],
    ),
    rule::<without::LossRevoked>(
        "lost-is-final",
        "R15",
        "a lock that was lost is taken up again when an extension succeeds",
        &[(Promise::LostIsFinal, Verdict::Broken)],
    ),
    rule::<without::BlindExtension>(
        "compare-on-extension",
        "R16",
        "an extension does not look whose key it is",
        &[(OWN_KEYS, Verdict::Broken)],
    ),
    rule::<without::BlindRelease>(
        "compare-on-release",
        "R21",
        "a release does not look whose key it is",
        &[(OWN_KEYS, Verdict::Broken), (ONE_HOLDER, Verdict::Broken)],
    ),
    rule::<without::NoQuarantine>(
        "quarantine",
        "R25",
        "a master that restarted votes at once",
        &[(ONE_HOLDER, Verdict::Broken)],
    ),
    fence_rule::<without::RaisesLate>(
        "fence-used-grants",
        "a number is also raised where a grant came too late",
        (DIVERGED, 0),
        &[(Promise::LockOrder, Verdict::Broken)],
    ),
    fence_rule::<without::RaisesEqual>(
        "fence-counter",
        "a number is accepted where the counter has passed it",
        (EVEN, 1),
        &[(GROW, Verdict::Broken)],
    ),
    fence_rule::<without::RaisesOthers>(
        "fence-lock",
        "a number is accepted where the lock is somebody else's",
        (DIVERGED, 0),
        &[(Promise::LockOrder, Verdict::Broken)],
    ),
];

/// The same further out, with nothing taken away: minutes each, and up to two gigabytes.
pub(super) const LONG: [Wish; 3] = [
    Wish {
        name: "lock-two-extensions",
        space: Space::Lock(
            LockBounds {
                extensions: 2,
                ..LOCK
            },
            lock::<All>,
        ),
        ..ALL[0]
    },
    Wish {
        name: "lock-two-restarts",
        title: "two masters restart empty, one soon after the other",
        assumed: &[CLOCKS],
        space: Space::Lock(
            LockBounds {
                restarts: 2,
                ..LOCK
            },
            lock::<All>,
        ),
        ..ALL[0]
    },
    Wish {
        name: "fences-retry-late",
        title: "fencing numbers with one more attempt, and a SET that comes late",
        space: Space::Fences(
            FenceBounds {
                attempts: 3,
                counters: EVEN,
                ..FENCES
            },
            fences::<All, 3>,
        ),
        ..ALL[1]
    },
];
