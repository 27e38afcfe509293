//! Helpers for building scenario plans.

pub(super) use crate::plan::FOR_GOOD;
use crate::plan::{
    ClientPlan, Expiry, Fault, Jobs, List, Plan, Recipe, Setting, Strike, Way, When,
};
use std::time::Duration;

pub(super) const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

/// A client that uses the first `masters` masters and processes the shared payment.
pub(super) fn worker(masters: u8, starts: Duration, work: Duration) -> ClientPlan {
    ClientPlan {
        list: List::of(0..masters),
        starts,
        jobs: Jobs::Shared(1),
        work,
        watchdog: true,
        ..ClientPlan::default()
    }
}

/// Like [`worker`], but with a job of its own.
pub(super) fn writer(masters: u8, starts: Duration, work: Duration) -> ClientPlan {
    ClientPlan {
        jobs: Jobs::Own(1),
        ..worker(masters, starts, work)
    }
}

/// A worker that locks one server with plain Redis commands and has no watchdog.
pub(super) fn by_hand(
    expiry: Expiry,
    compares: bool,
    starts: Duration,
    work: Duration,
) -> ClientPlan {
    ClientPlan {
        recipe: Recipe::ByHand { expiry, compares },
        watchdog: false,
        ..worker(1, starts, work)
    }
}

/// The default settings with this number of masters.
pub(super) fn masters(masters: usize) -> Setting {
    Setting {
        masters,
        ..Setting::default()
    }
}

pub(super) fn play(setting: Setting, clients: Vec<ClientPlan>, faults: &[(When, Strike)]) -> Plan {
    let faults = faults.iter().map(|(when, strike)| Fault {
        when: *when,
        strike: *strike,
    });
    Plan {
        seed: 1,
        setting,
        clients,
        faults: faults.collect(),
    }
}

/// Applies the same fault to several masters simultaneously.
pub(super) fn each(
    masters: impl IntoIterator<Item = u8>,
    when: When,
    strike: impl Fn(u8) -> Strike,
) -> Vec<(When, Strike)> {
    let faults = masters.into_iter().map(|master| (when, strike(master)));
    faults.collect()
}

/// A link failure between `client` and a master, for use with [`each`].
pub(super) fn cut(client: u8, way: Way, span: Duration) -> impl Fn(u8) -> Strike {
    move |master| Strike::Cut {
        client,
        master,
        way,
        span,
    }
}
