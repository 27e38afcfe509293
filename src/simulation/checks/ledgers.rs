//! Reads the ledgers of masters that evict, for the other checks.

use super::super::history::{History, Open};
use super::super::plan::{Kind, Millis, Plan, Victims};
use super::super::presence::{RollCall, Subject};
use super::super::time::now;
use super::super::world::World;
use super::roll_calls::roll_calls;
use crate::lock::Held;
use crate::master::LEDGER_KEY;
use crate::master::commands::ledger::{SINCE, entries};
use std::time::Duration;

pub(in crate::simulation) const EVICTED_LOCK: &str = "a holder whose key was evicted";
pub(in crate::simulation) const RELISTED: &str =
    "a holder that has entered its lock in a new ledger";

pub(in crate::simulation) fn ledger_key(world: &World<'_>, server: usize) -> Vec<u8> {
    let is_group = world.plan.group.is_some() && world.faults.master_of(server) == 0;
    format!("{LEDGER_KEY}{}", if is_group { world.tag() } else { "" }).into()
}

/// Whether the ledger of `server` lists `held` for at least `span` of that server's clock.
pub(super) fn lists(world: &World<'_>, server: usize, held: &Held, span: Duration) -> bool {
    let ledger = ledger_key(world, server);
    let server = &world.servers[server];
    held.resources().all(|name| {
        let text = server.listed(&ledger, &[world.tag().as_bytes(), name].concat());
        entries(&text.unwrap_or_default()).any(|(token, deadline)| {
            token == held.token() && server.server_time().plus(span) <= deadline
        })
    })
}

/// Notes when each ledger was created, which begins its roll call.
pub(in crate::simulation) fn note_ledgers(world: &World<'_>) {
    if !world.plan.has_ledger_roll_calls() {
        return;
    }

    let history = &mut *world.history.borrow_mut();
    for (master, server) in world.masters() {
        let Some(id) = server.listed(&ledger_key(world, master), SINCE.as_bytes()) else {
            continue;
        };
        let age = server.server_time().as_millis() - id.parse::<u64>().unwrap() / 1_000;
        history
            .ledgers
            .entry((master, id))
            .or_insert(now().saturating_sub(age));

        let is_relisted = |(index, open): (&usize, &Open)| {
            has_lost_ledger(history, master, history.holds[*index].from)
                && lists(world, master, &open.held, Duration::ZERO)
                && !super::holds::has_keys(world, master, &open.held, Duration::ZERO)
        };
        if history.open.iter().any(is_relisted) {
            history.count(RELISTED);
        }
    }
}

/// Whether `master` has evicted its ledger since that time.
pub(super) fn has_lost_ledger(history: &History, master: usize, since: Millis) -> bool {
    history.faults.iter().any(|fault| {
        matches!(fault.0, Kind::Fill(other, Victims::Ledger | Victims::All) if other == master)
            && (since..=now()).contains(&fault.1)
    })
}

/// Whether the roll call of a new ledger keeps `master` from voting.
pub(super) fn awaits_ledger(plan: &Plan, history: &History, master: usize) -> bool {
    let is_of_ledger = |it: &RollCall| it.server == master && it.subject != Subject::Marker;
    let latest = roll_calls(history).filter(is_of_ledger).last();
    latest.is_some_and(|it| now() <= it.end(plan.quarantine()))
}

/// Whether a master has evicted the keys of locks since that time.
pub(super) fn has_evicted_locks(history: &History, since: Millis) -> bool {
    history.faults.iter().any(|fault| {
        matches!(fault.0, Kind::Fill(_, Victims::Locks | Victims::All))
            && (since..=now()).contains(&fault.1)
    })
}
