//! Decides whom a roll call must wait for, and for how long it may.
//!
//! A roll call waits for a holder however frozen, distant or cut off that is. It cannot if
//! - the holder's socket has ended, and no new one was in use within the roll call's fixed time;
//! - the holder, or the client that ends the roll call, may not subscribe; or
//! - the lock is detached, and a restart has removed its trace.
//!
//! A holder with a guard is then still safe if it was running and in touch throughout.

use super::super::health::{Health, RECOVERY};
use super::super::history::{Demand, History, Hold};
use super::super::plan::{Fault, HOLD_CHECK, Kind, Millis, Plan, ROLL_CALL, TIMEOUT};
use super::super::presence::{RollCall, SocketLife, Subject};
use super::roll_calls::{is_quarantine, roll_calls};
use super::{Check, Violation};
use crate::quorum::quorum_of;
use crate::sys::lock;

pub(super) const UNHEARD: &str = "a second holder beside one that a roll call could not wait for";
pub(in crate::simulation) const PUT_BACK: &str = "a holder that has put its keys back";
pub(super) const PROLONGED: &str = "a roll call that has waited for a holder";
pub(in crate::simulation) const LEDGER_PROLONGED: &str =
    "a ledger's roll call that has waited for a holder";
pub(super) const DETACHED: &str = "a roll call during a detached hold";
pub(super) const MIXED: &str = "a roll call beside a holder that cannot subscribe";

/// The time for a holder's next check and for the next count, with their round trips.
const ANSWER_TIME: Millis = 2 * HOLD_CHECK + 3 * TIMEOUT;

/// Whether masters were admitted during `hold` by a roll call that could not wait for it on a quorum,
/// and in which no client with a quorum objected.
pub(super) fn was_passed_over(plan: &Plan, history: &History, hold: &Hold) -> bool {
    let client = hold.request.client;
    is_missed_by_some(plan, history, hold, |roll_call, master| {
        let health = Health::during(plan, history, roll_call.from, roll_call.until);
        let is_kept = |socket: &SocketLife| {
            socket.used_from <= hold.from.max(roll_call.from + ROLL_CALL)
                && socket.closed >= roll_call.until
        };
        health.is_in_touch(client, master)
            || is_counted(history, hold, roll_call)
                && has_socket(history, hold, health.server_of(master), is_kept)
    })
}

/// The same for a detached lock, whose trace must have reached the process of the roll call.
pub(super) fn was_detached_lock_passed_over(plan: &Plan, history: &History, hold: &Hold) -> bool {
    is_missed_by_some(plan, history, hold, |roll_call, master| {
        let health = Health::during(plan, history, hold.from, hold.from + TIMEOUT);
        let server = health.server_of(master);
        let traced_by = match health.is_in_touch(hold.request.client, master) {
            true => hold.from + TIMEOUT,
            false => roll_call.until,
        };
        let is_kept =
            |socket: &SocketLife| socket.used_from <= hold.from && socket.closed >= traced_by;
        let has_restarted = history.faults.iter().any(|Fault(kind, from, _)| {
            matches!(kind, Kind::Restart(other, _) if *other == server)
                && (hold.from..=roll_call.until).contains(from)
        });

        is_counted(history, hold, roll_call)
            && has_socket(history, hold, server, is_kept)
            && !has_restarted
    })
}

/// `is_heard` says whether a master must have learnt of `hold` during a roll call.
fn is_missed_by_some(
    plan: &Plan,
    history: &History,
    hold: &Hold,
    is_heard: impl Fn(&RollCall, usize) -> bool,
) -> bool {
    let list = &hold.request.list;
    let quorum = quorum_of(list.len());
    let has_missed = |roll_call: &RollCall| {
        // An objection at the very end can cross the admission.
        let in_time = roll_call.from..roll_call.until - TIMEOUT;
        let is_unopposed = |master: &&usize| {
            !lock(&history.markers).iter().any(|change| {
                change.server == **master
                    && in_time.contains(&change.at)
                    && change.marker.is_some_and(is_quarantine)
            })
        };
        let heard = list.iter().filter(|master| is_heard(roll_call, **master));
        heard.count() < quorum && list.iter().filter(is_unopposed).count() >= quorum
    };

    // A client that cannot count takes a ledger's roll call to be over without a record.
    let has_uncounting_client = (0..plan.clients.len()).any(|it| lacks_presence(history, it));
    let mut ended = roll_calls(history).filter_map(|it| match it.subject {
        Subject::Ledger(_) if has_uncounting_client => Some(RollCall {
            until: it.from + ROLL_CALL,
            committer: None,
            ..it
        }),
        _ => it.committer.map(|_| it),
    });
    ended.any(|roll_call| roll_call.until > hold.from && has_missed(&roll_call))
}

/// Whether the holder may show itself, and the client that has ended `roll_call` may count.
fn is_counted(history: &History, hold: &Hold, roll_call: &RollCall) -> bool {
    !lacks_presence(history, hold.request.client)
        && (roll_call.committer).is_some_and(|client| !lacks_presence(history, client))
}

fn lacks_presence(history: &History, client: usize) -> bool {
    let mut faults = history.faults.iter();
    faults.any(|fault| fault.0 == Kind::NoPresence(client))
}

/// Whether the handle of `hold` has had such a socket to `server`.
fn has_socket(
    history: &History,
    hold: &Hold,
    server: usize,
    is_wanted: impl Fn(&SocketLife) -> bool,
) -> bool {
    lock(&history.presence).sockets.iter().any(|socket| {
        (socket.client, socket.server) == (hold.request.client, server)
            && socket.opened >= hold.request.built
            && is_wanted(socket)
    })
}

/// Fails `Progress` if a roll call goes on although every holder can answer, or outlasts a quarantine.
pub(super) fn needless_wait(plan: &Plan, history: &History) -> Option<Violation> {
    // Those can keep a marker *fresh* for other reasons.
    if plan.procedure.is_some() || Health::during(plan, history, 0, 0).is_max_ttl_in_doubt() {
        return None;
    }

    // Only a grant reveals a new ledger to admission, so nobody need end its roll call for a held lock.
    let is_free = |demand: &Demand, from, until| {
        let is_wanted = |name: &String| demand.request.names.contains(name);
        let mut holds = history
            .holds
            .iter()
            .filter(|it| it.from < until && from < it.until);
        !holds.any(|hold| hold.request.names.iter().any(is_wanted))
    };
    let is_needless = |roll_call: &RollCall, from: Millis| {
        let until = from + ANSWER_TIME;
        let health = Health::during(plan, history, from.saturating_sub(RECOVERY), until);
        let is_well = |client| (0..plan.masters).all(|it| health.can_answer(client, it));
        let can_end_it = history.demands.iter().any(|demand| {
            let client = demand.request.client;
            demand.from <= from
                && (roll_call.subject == Subject::Marker || is_free(demand, from, until))
                && until <= demand.until
                && is_well(client)
                && !lacks_presence(history, client)
        });
        let is_awaited = !(0..plan.clients.len()).all(is_well)
            || history.detached.iter().any(|it| it.hold.from <= until)
            || has_half_open_socket(history, roll_call.server, from);

        can_end_it && (!is_awaited || from >= roll_call.from + plan.quarantine())
    };
    roll_calls(history).find_map(|roll_call| {
        let end = roll_call.end(plan.quarantine()).min(history.ended);
        let mut starts = (roll_call.from + ROLL_CALL..end.saturating_sub(ANSWER_TIME)).step_by(250);
        let from = starts.find(|from| is_needless(&roll_call, *from))?;
        Some(Violation {
            check: Check::Progress,
            at: from + ANSWER_TIME,
            detail: format!("nothing explains that {roll_call:?} went on after {from}"),
        })
    })
}

/// Whether `server` still had a socket `at` that moment whose client's bytes no longer arrive.
fn has_half_open_socket(history: &History, server: usize, at: Millis) -> bool {
    let is_half_open = |socket: &SocketLife| {
        history.faults.iter().any(|Fault(kind, from, _)| {
            let is_lost = match *kind {
                Kind::Death(client) => client == socket.client,
                Kind::Silence(link) => link.covers(socket.client, server),
                _ => false,
            };
            is_lost && socket.used_from < *from + TIMEOUT && socket.closed > at
        })
    };
    let log = lock(&history.presence);
    (log.sockets.iter()).any(|socket| socket.server == server && is_half_open(socket))
}

/// The dangerous situations that the roll calls show.
pub(super) fn situations(history: &History) -> Vec<&'static str> {
    let mut found = Vec::new();
    for roll_call in roll_calls(history) {
        let spans = |hold: &&Hold| hold.from < roll_call.from && roll_call.from < hold.until;
        let mut holds = history.holds.iter().filter(spans);
        let mut detached = history.detached.iter().map(|it| &it.hold).filter(spans);

        let is_prolonged = roll_call.committer.is_some()
            && roll_call.until > roll_call.from + ROLL_CALL + 2 * TIMEOUT
            && holds.clone().next().is_some();
        found.extend(is_prolonged.then_some(match roll_call.subject {
            Subject::Marker => PROLONGED,
            Subject::Ledger(_) => LEDGER_PROLONGED,
        }));
        found.extend(detached.next().map(|_| DETACHED));
        let is_mixed = holds.any(|hold| lacks_presence(history, hold.request.client));
        found.extend(is_mixed.then_some(MIXED));
    }
    found
}
