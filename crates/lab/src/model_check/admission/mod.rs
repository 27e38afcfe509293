//! Model checks of the restart quarantine: three masters and two clients, in every interleaving.
//!
//! The model runs the shipped `quorum::Admission` and `quorum::MarkerEditor`. T is the maximum TTL,
//! which lasts two ticks, and a roll call lasts one. In the bounds, `left` holds the budgets of
//! master restarts, client crashes and ticks.
//!
//! Here no holder objects to a roll call, so at most one master may lose its data within T.
//! `roll_call.rs` has running holders, and no such limit. No objection expires; `sole` checks that.
//!
//! Each claim must hold under all rules, and fail when a rule is removed. The ignored test has
//! wider bounds, and needs minutes and some gigabytes; `QUORUMLOCK_SEARCH=unbounded` lifts its
//! bounds on restarts, crashes and time:
//!
//! ```text
//! cargo test --profile simulation -p quorumlock-lab --lib admission -- --include-ignored
//! ```
#![expect(clippy::print_stdout, reason = "state counts, for `--nocapture`")]

mod ablations;
mod claims;
mod model;
mod operations;
mod pack;
mod roll_call;
mod version;
mod world;

pub(super) use ablations::without;

use claims::{back_after_t, one_holder, quarantine_respected, usable_after_roll_call};
use model::{Bounds, Found, Premise, UNLIMITED, search};
use quorumlock::quorum::{Full, RestartPolicy, Write};
use version::{Holders, Settings, Version};
use world::{Action, Restart};

const ALL: &[Restart] = &[
    Restart::Empty,
    Restart::Whole,
    Restart::WithoutLock,
    Restart::Earlier,
    Restart::Promoted,
];

const DEFAULTS: Settings = Settings {
    policy: RestartPolicy::Usual,
    roll_call: 1,
    holders: Holders::Silent,
};

/// A new deployment, one restart of any kind, no ticks: the smallest bounds that threaten mutual
/// exclusion. Its roll call takes no time, since one loss must be harmless without it.
const ONE_RESTART: Bounds = Bounds {
    settings: Settings {
        roll_call: 0,
        ..DEFAULTS
    },
    clients: [Version::Current; 2],
    start: &[],
    left: [1, 0, 0],
    restarts: ALL,
    restarts_of_all: &[],
    late_writes: false,
    split_connect: false,
    locks: true,
    reachable: 3,
    premise: Premise::OneWithinT,
};

/// Admits every master and leaves no client connected.
const DEPLOYED: &[Action] = &[
    Action::Connect(0, 0),
    Action::Connect(0, 1),
    Action::Connect(0, 2),
    Action::Read(0, 0),
    Action::Read(0, 1),
    Action::Send(0, 0, Write::Claim),
    Action::Send(0, 1, Write::Claim),
    Action::Send(0, 2, Write::Claim),
    Action::Tick,
    Action::Send(0, 0, Write::Commit),
    Action::Send(0, 1, Write::Commit),
    Action::Send(0, 2, Write::Commit),
    Action::Crash(0),
];

/// Like [`DEPLOYED`] under the strict policy, which waits for T instead of claiming.
const WAITED_FOR: &[Action] = &[
    Action::Connect(0, 0),
    Action::Connect(0, 1),
    Action::Connect(0, 2),
    Action::Read(0, 0),
    Action::Read(0, 1),
    Action::Send(0, 0, Write::Seen),
    Action::Send(0, 1, Write::Seen),
    Action::Send(0, 2, Write::Seen),
    Action::Tick,
    Action::Tick,
    Action::Send(0, 0, Write::Seen),
    Action::Send(0, 1, Write::Quarantine),
    Action::Send(0, 2, Write::Quarantine),
    Action::Crash(0),
];

/// Two restarts with time between them.
const TWO_RESTARTS: Bounds = Bounds {
    settings: DEFAULTS,
    start: DEPLOYED,
    left: [2, 0, 2],
    restarts: &[Restart::Empty, Restart::Whole],
    ..ONE_RESTART
};

/// Clients meet a new deployment; all masters are up.
const NEW_DEPLOYMENT: Bounds = Bounds {
    settings: DEFAULTS,
    left: [0, 1, 1],
    locks: false,
    premise: Premise::Anything,
    ..ONE_RESTART
};

/// Simultaneous or consecutive restarts of any kind, with one master unreachable throughout.
const TWO_REACHED: Bounds = Bounds {
    left: [2, 0, 2],
    reachable: 2,
    ..NEW_DEPLOYMENT
};

fn assert_upheld(name: &str, found: &Found) {
    println!("{name}: {} states, {:?}", found.states, found.coverage);
    let path = found.broken.as_ref().map(|path| format!("{path:#?}"));
    assert!(
        found.broken.is_none(),
        "{name}: {}",
        path.unwrap_or_default()
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn no_two_holders_after_a_restart_of_any_kind() {
    let found = search::<Full>(&ONE_RESTART, one_holder);
    assert_upheld("one restart", &found);
    assert!(found.coverage.contended, "never contended");
    assert!(
        found.coverage.forgot_while_held,
        "no master lost a held key"
    );
    assert!(found.coverage.claim_raced, "never claimed by both");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn no_two_holders_when_restarts_follow_each_other() {
    let found = search::<Full>(&TWO_RESTARTS, one_holder);
    assert_upheld("two restarts", &found);
    assert!(found.coverage.contended, "never contended");
    assert!(
        found.coverage.forgot_while_held,
        "no master lost a held key"
    );
    assert!(found.coverage.came_back, "no quarantine ended");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn a_new_deployment_is_usable_after_one_roll_call_by_all_who_meet_it() {
    let found = search::<Full>(&NEW_DEPLOYMENT, usable_after_roll_call);
    assert_upheld("birth", &found);
    assert!(found.coverage.claim_raced, "never claimed by both");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn every_reachable_master_votes_after_the_max_ttl() {
    let found = search::<Full>(&TWO_REACHED, back_after_t);
    assert_upheld("two reached", &found);
    let all_reached = Bounds {
        left: [1, 0, 1],
        reachable: 3,
        ..TWO_REACHED
    };
    assert_upheld("all reached", &search::<Full>(&all_reached, back_after_t));
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn one_shot_clients_respect_a_quarantine() {
    let bounds = Bounds {
        locks: false,
        ..TWO_RESTARTS
    };
    let found = search::<Full>(&bounds, quarantine_respected);
    assert_upheld("one-shot clients", &found);
    assert!(found.coverage.came_back, "no quarantine ended");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn strict_holds_whatever_is_forgotten() {
    // The strict policy never treats a deployment as new, so it needs no premise.
    let bounds = Bounds {
        settings: Settings {
            policy: RestartPolicy::Strict,
            ..DEFAULTS
        },
        start: WAITED_FOR,
        restarts: &[Restart::Empty],
        premise: Premise::Anything,
        ..TWO_RESTARTS
    };
    let found = search::<Full>(&bounds, one_holder);
    assert_upheld("strict", &found);
    assert!(found.coverage.contended, "never contended");
    assert!(
        found.coverage.forgot_while_held,
        "no master lost a held key"
    );
    assert!(found.coverage.came_back, "no quarantine ended");
}

#[test]
#[ignore = "long: searches"]
fn no_two_holders_within_wider_bounds() {
    let unbounded = std::env::var("QUORUMLOCK_SEARCH").as_deref() == Ok("unbounded");
    let any_crashes = Bounds {
        settings: DEFAULTS,
        left: if unbounded {
            [UNLIMITED; 3]
        } else {
            [1, UNLIMITED, 2]
        },
        ..ONE_RESTART
    };
    let found = search::<Full>(&any_crashes, one_holder);
    assert_upheld("any number of crashes, a tick", &found);
    let late = Bounds {
        late_writes: true,
        split_connect: true,
        ..ONE_RESTART
    };
    assert_upheld("late writes", &search::<Full>(&late, one_holder));
}
