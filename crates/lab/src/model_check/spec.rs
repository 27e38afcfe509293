//! The catalogue of model checks: with all rules and assumptions, and without each one.
//!
//! Rules are disabled through the types in [`ablation`](crate::ablation), under the same names.

use super::engine::{Found, search};
use super::fence::Fences;
use super::group::Groups;
use super::lock::Locks;
use super::report::Property;
use super::rival::Rivals;
use super::symmetry::MASTERS;
use crate::ablation as without;
use crate::claims::{Claim, Verdict};
use crate::rules::{All, Rules};

/// The specification of a model check: assumptions, disabled rule and expected verdicts.
#[derive(Clone, Copy, Debug)]
pub struct CheckSpec {
    /// The command-line name. An ablation is named after the rule or assumption that it removes.
    pub name: &'static str,
    /// A short description of the check, or of the behaviour without the rule.
    pub title: &'static str,
    /// The ID of the removed rule (`VERIFICATION.md`) or assumption (`docs/guarantees.md`),
    /// if any.
    pub without: Option<&'static str>,
    /// The assumptions, one sentence each.
    pub assumed: &'static [&'static str],
    /// The expected verdicts. The search stops once every expected violation is found.
    pub(crate) expected: &'static [(Property, Verdict)],
    pub(super) space: Space,
}

/// A model with its bounds and rules.
#[derive(Clone, Copy, Debug)]
pub(super) enum Space {
    /// The lock model, with abstract time.
    Lock(LockBounds, Run<LockBounds>),
    /// The fencing model, which has no time.
    Fences(FenceBounds, Run<FenceBounds>),
    /// The model of a replicated group, with discrete time.
    Groups(Groups),
    /// The model of the verdict on a group's primary, which has no time.
    Rivals(Rivals),
}

/// Runs a model under one rule set until the given properties are violated.
type Run<B> = fn(B, &[Property], &mut dyn FnMut(u64)) -> Found;

/// The bounds of the lock model.
#[derive(Clone, Copy, Debug)]
pub(super) struct LockBounds {
    /// Attempts per client.
    pub(super) attempts: u8,
    pub(super) extensions: u8,
    /// Restarts with total data loss.
    pub(super) restarts: u8,
    /// Late or duplicate SETs and deletes.
    pub(super) late: u8,
    /// Whether every key outlives the validity that depends on it.
    pub(super) keys_outlive_validity: bool,
}

/// The bounds of the fencing model.
#[derive(Clone, Copy, Debug)]
pub(super) struct FenceBounds {
    /// Late or duplicate SETs.
    pub(super) late: u8,
    /// How many masters lose their counters.
    pub(super) losses: u8,
    /// The initial counter values.
    pub(super) counters: [u8; MASTERS],
    /// How many attempts there are, at most two at a time.
    pub(super) attempts: u8,
    /// If set, a denial is never delivered, and the refusal of a raise is delivered at any time.
    /// Otherwise both are delivered at once.
    pub(super) delayed_refusals: bool,
    /// If set, a token must survive a data loss only if it had this durability by then: the number
    /// of masters that can lose their data without the token being issued again.
    pub(super) durability: Option<u8>,
}

impl CheckSpec {
    /// Describes the bounds of the search.
    pub fn bounds(&self) -> String {
        let (first, parts) = match self.space {
            Space::Lock(bounds, _) => (
                format!(
                    "3 masters, 2 clients with {} attempts each",
                    bounds.attempts
                ),
                [
                    (bounds.extensions, "extensions with key recreation"),
                    (bounds.restarts, "restarts with data loss"),
                    (bounds.late, "late or duplicate SETs or deletes"),
                ],
            ),
            Space::Fences(bounds, _) => (
                format!(
                    "3 masters with counters at {:?}, 2 clients with {} attempts in total",
                    bounds.counters, bounds.attempts
                ),
                [
                    (bounds.late, "late or duplicate SETs"),
                    (bounds.losses, "counter losses"),
                    (0, ""),
                ],
            ),
            Space::Groups(groups) => return groups.bounds(),
            Space::Rivals(rivals) => return rivals.bounds(),
        };
        let parts = parts.into_iter().filter(|(count, _)| *count > 0);
        let parts = parts.map(|(count, what)| format!("; {what}: {count}"));
        parts.fold(first, |all, part| all + &part) + "; keys can expire at any step"
    }

    /// Runs the search, stopping once all expected violations are found.
    pub(super) fn search(&self, progress: &mut dyn FnMut(u64)) -> Found {
        let broken = self
            .expected
            .iter()
            .filter(|(_, verdict)| *verdict == Verdict::Broken);
        let until: Vec<Property> = broken.map(|(property, _)| *property).collect();
        match self.space {
            Space::Lock(bounds, run) => run(bounds, &until, progress),
            Space::Fences(bounds, run) => run(bounds, &until, progress),
            Space::Groups(mut groups) => search(&mut groups, &until, progress),
            Space::Rivals(mut rivals) => search(&mut rivals, &until, progress),
        }
    }

    /// The properties that are checked in every state.
    pub(super) fn properties(&self) -> &'static [Property] {
        match self.space {
            Space::Lock(..) => &[ONE_HOLDER, OWN_KEYS, KEPT, Property::LostIsFinal],
            Space::Fences(..) => &[GROW, Property::LockOrder],
            Space::Groups(_) | Space::Rivals(_) => &[ONE_HOLDER],
        }
    }
}

fn lock<R: Rules>(bounds: LockBounds, until: &[Property], progress: &mut dyn FnMut(u64)) -> Found {
    search(&mut Locks::<R>::new(bounds), until, progress)
}

fn fences<R: Rules, const N: usize>(
    bounds: FenceBounds,
    until: &[Property],
    progress: &mut dyn FnMut(u64),
) -> Found {
    assert!(
        usize::from(bounds.attempts) == N,
        "expected {N} attempts: {bounds:?}"
    );
    search(&mut Fences::<R, N>::new(bounds), until, progress)
}

pub(super) const ONE_HOLDER: Property = Property::Of(Claim::OneHolder);
const OWN_KEYS: Property = Property::Of(Claim::OwnKeysOnly);
const KEPT: Property = Property::Of(Claim::Kept);
const GROW: Property = Property::Of(Claim::FencesGrow);

pub(super) const CLOCKS: &str =
    "no key expires before the validity that depends on it has ended (A3, A4, A5)";
const RESTARTS: &str = "at most one master restarts and loses its data within the maximum TTL (A2)";
const COUNTERS: &str = "masters keep their counters (A2); no timing assumptions";

/// Initial fencing counters that are equal on all masters.
pub(super) const EVEN: [u8; MASTERS] = [0; MASTERS];
/// Initial fencing counters that differ, as after failed attempts or unreachable masters.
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

/// The lock model without one rule, under all assumptions.
const fn rule<R: Rules>(
    name: &'static str,
    rule: &'static str,
    title: &'static str,
    expected: &'static [(Property, Verdict)],
) -> CheckSpec {
    CheckSpec {
        name,
        title,
        without: Some(rule),
        assumed: &[CLOCKS, RESTARTS],
        space: Space::Lock(LOCK, lock::<R>),
        expected,
    }
}

/// The fencing model without one rule, with the smallest bounds that expose the violation.
const fn fence_rule<R: Rules>(
    name: &'static str,
    title: &'static str,
    (counters, late): ([u8; MASTERS], u8),
    expected: &'static [(Property, Verdict)],
) -> CheckSpec {
    let bounds = FenceBounds {
        late,
        counters,
        ..FENCES
    };
    CheckSpec {
        assumed: &[COUNTERS],
        space: Space::Fences(bounds, fences::<R, 2>),
        ..rule::<All>(name, "R23", title, expected)
    }
}

/// All regular checks, starting with those that remove nothing.
pub(super) const ALL: [CheckSpec; 16] = [
    CheckSpec {
        name: "lock",
        title: "acquisition, extension, key recreation, loss and release",
        without: None,
        assumed: &[CLOCKS, RESTARTS],
        space: Space::Lock(LOCK, lock::<All>),
        expected: &[
            (ONE_HOLDER, Verdict::Upheld),
            (OWN_KEYS, Verdict::Upheld),
            (KEPT, Verdict::Upheld),
            (Property::LostIsFinal, Verdict::Upheld),
        ],
    },
    CheckSpec {
        name: "fences",
        title: "fencing tokens, with one retry after a refusal",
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
            (Property::LockOrder, Verdict::Upheld),
        ],
    },
    CheckSpec {
        name: "fences-late",
        title: "fencing tokens, with diverged counters and a late SET",
        without: None,
        assumed: &[COUNTERS],
        space: Space::Fences(FENCES, fences::<All, 2>),
        expected: &[
            (GROW, Verdict::Upheld),
            (Property::LockOrder, Verdict::Upheld),
        ],
    },
    CheckSpec {
        name: "clocks",
        title: "a master's clock jumps forward, or a client's clock misses a suspension",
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
    CheckSpec {
        name: "one-restart",
        title: "all masters lose their data within the maximum TTL and look like a new deployment",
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
    CheckSpec {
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
        "the quorum is a majority of the connected masters only",
        &[(ONE_HOLDER, Verdict::Broken)],
    ),
    rule::<without::StaleToken>(
        "fresh-token",
        "R4",
        "a client reuses one owner token for all its attempts",
        &[(ONE_HOLDER, Verdict::Broken)],
    ),
    rule::<without::ElapsedForgotten>(
        "elapsed",
        "R8",
        "the validity is measured from the last reply",
        &[(ONE_HOLDER, Verdict::Broken)],
    ),
    rule::<without::LossRevoked>(
        "lost-is-final",
        "R15",
        "a successful extension revives a lost lock",
        &[(Property::LostIsFinal, Verdict::Broken)],
    ),
    rule::<without::BlindExtension>(
        "compare-on-extension",
        "R16",
        "an extension does not compare the owner token",
        &[(OWN_KEYS, Verdict::Broken)],
    ),
    rule::<without::BlindRelease>(
        "compare-on-release",
        "R21",
        "a release does not compare the owner token",
        &[(OWN_KEYS, Verdict::Broken), (ONE_HOLDER, Verdict::Broken)],
    ),
    rule::<without::NoQuarantine>(
        "quarantine",
        "R25",
        "a restarted master votes without quarantine",
        &[(ONE_HOLDER, Verdict::Broken)],
    ),
    fence_rule::<without::RaisesLate>(
        "fence-used-grants",
        "a counter is also raised on a master that granted too late",
        (DIVERGED, 0),
        &[(Property::LockOrder, Verdict::Broken)],
    ),
    fence_rule::<without::RaisesEqual>(
        "fence-counter",
        "a raise is accepted although the counter has passed the fencing token",
        (EVEN, 1),
        &[(GROW, Verdict::Broken)],
    ),
    fence_rule::<without::RaisesOthers>(
        "fence-lock",
        "a raise is accepted although another client holds the key",
        (DIVERGED, 0),
        &[(Property::LockOrder, Verdict::Broken)],
    ),
];

/// Checks of the full rules with wider bounds. Each needs minutes and up to 2 GB.
pub(super) const LONG: [CheckSpec; 3] = [
    CheckSpec {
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
    CheckSpec {
        name: "lock-two-restarts",
        title: "two masters lose their data in quick succession",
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
    CheckSpec {
        name: "fences-retry-late",
        title: "fencing tokens, with one retry and a late SET",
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
