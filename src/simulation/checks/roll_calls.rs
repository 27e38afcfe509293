//! Finds the roll calls in the masters' markers, and checks what they cost.
//!
//! A loss is *harmless* if all masters lose their markers at once, no process ends, no lock was
//! detached, and no long hold loses its keys on several masters. It must cost one roll call and nothing else.

use super::super::health::Health;
use super::super::history::{Call, History};
use super::super::network::MarkerChange;
use super::super::plan::{
    CONNECT_TIMEOUT, FOREVER, Fault, HOLD_CHECK, Kind, Millis, Plan, ROLL_CALL, ROLL_CALL_LIMIT,
    SHORT_HOLD, TIMEOUT,
};
use super::super::presence::{RollCall, Subject, is_roll_call};
use super::reports::lacks_witnesses;
use super::{Check, Violation};
use crate::lock::Restarts;
use crate::quorum::{Marker, MarkerState, ServerTime};
use crate::sys::lock;
use std::collections::BTreeSet;

pub(super) const HARMLESS: &str = "a grant after a harmless flush";
pub(super) const OBJECTION: &str = "an objection during a roll call";
pub(super) const LATE_OBJECTION: &str = "an objection after a roll call";

/// The longest round trip without a delay.
const READING: Millis = 4;

pub(super) fn is_quarantine(marker: Marker) -> bool {
    marker.state == MarkerState::Member
        && !marker.by_roll_call
        && marker.since > ServerTime::LONG_AGO
}

/// Each change of a marker, with the next one on that server.
fn successions(history: &History) -> Vec<(MarkerChange, Option<MarkerChange>)> {
    let changes = lock(&history.markers);
    let with_next = |(index, change): (usize, &MarkerChange)| {
        let mut later = changes[index + 1..].iter().copied();
        (*change, later.find(|next| next.server == change.server))
    };
    changes.iter().enumerate().map(with_next).collect()
}

/// In the order of their beginnings.
pub(super) fn roll_calls(history: &History) -> impl Iterator<Item = RollCall> + use<> {
    lock(&history.presence).roll_calls.clone().into_iter()
}

pub(super) fn latest_unopposed(history: &History) -> Option<RollCall> {
    let is_unopposed = |it: &RollCall| it.subject == Subject::Marker && it.committer.is_some();
    roll_calls(history).filter(is_unopposed).last()
}

/// For how much of `from..until` a client may have waited for roll calls. It reads a marker again
/// only when the roll call is due to end.
pub(super) fn time_in_roll_calls(history: &History, from: Millis, until: Millis) -> Millis {
    // No request waits for one that is overdue, which a count finds out.
    let overdue = |from| from + 2 * ROLL_CALL + HOLD_CHECK;
    let all = roll_calls(history).map(|it| match it.subject {
        Subject::Marker => (it.from, it.until),
        Subject::Ledger(_) => (it.from, it.until.min(overdue(it.from))),
    });

    let (mut total, mut counted_until) = (0, from);
    for (began, ended) in BTreeSet::from_iter(all) {
        let end = ended.max(began + ROLL_CALL);
        let end = end.saturating_add(TIMEOUT).min(until);
        total += end.saturating_sub(began.max(counted_until));
        counted_until = counted_until.max(end);
    }
    total
}

/// How much longer than its wait `call` may take. A client with faults can miss the end of a roll
/// call, and then waits until its own limit.
pub(super) fn roll_call_allowance(plan: &Plan, history: &History, call: &Call) -> Millis {
    let since = call.from.saturating_sub(ROLL_CALL);
    let health = Health::during(plan, history, since, call.until);
    let is_in_touch = |master: &usize| health.is_in_touch(call.request.client, *master);
    let may_miss_the_end = time_in_roll_calls(history, since, call.until) > 0
        && !call.request.list.iter().all(is_in_touch);

    // After each of two roll calls, a wait gets at least the time of one attempt.
    let waited = time_in_roll_calls(history, call.from, call.until);
    let attempts = if waited > 0 { 2 * TIMEOUT } else { 0 };
    waited + attempts + if may_miss_the_end { ROLL_CALL_LIMIT } else { 0 }
}

/// How long a call that has met a flush may wait to learn whether a roll call follows.
pub(super) fn flush_allowance(plan: &Plan, history: &History, call: &Call) -> Millis {
    let is_missing = |(change, next): &(MarkerChange, Option<MarkerChange>)| {
        change.marker.is_none()
            && call.request.list.contains(&change.server)
            && change.at <= call.until
            && next.is_none_or(|next| next.at + CONNECT_TIMEOUT >= call.until)
    };
    let erases = |fault: &Fault| {
        matches!(fault.0, Kind::Flush(_) | Kind::Evict(_) | Kind::Fill(..)) && fault.1 <= call.until
    };
    let may_expect_one = plan.restarts == Restarts::Guarded
        && history.faults.iter().any(erases)
        && successions(history).iter().any(is_missing);
    if may_expect_one { CONNECT_TIMEOUT } else { 0 }
}

/// When the first fault begins that is not a harmless loss.
pub(super) fn harmless_until(plan: &Plan, history: &History) -> Millis {
    // The history lacks what a test does by itself, in the name of a client without tasks.
    let is_scripted = plan.clients.iter().all(|client| client.tasks == 0);
    if is_scripted
        || plan.restarts != Restarts::Guarded
        || plan.group.is_some()
        || plan.procedure.is_some()
    {
        return 0;
    }

    let strikes_all = |kind: fn(usize) -> Kind, at: Millis| {
        let strikes = |master| {
            history
                .faults
                .iter()
                .any(|it| (it.0, it.1) == (kind(master), at))
        };
        (0..plan.masters).all(strikes)
    };
    // A lock's age counts from the start of its attempt.
    let hits_long_hold = |at: Millis| {
        history.holds.iter().any(|hold| {
            hold.until - hold.from + TIMEOUT > SHORT_HOLD
                && hold.from <= at + TIMEOUT
                && at <= hold.until
        })
    };
    // A client that is reading several markers can find one missing beside a member.
    let splits_a_reading = |at: Millis| {
        let is_in_flight = |sent: &Millis| (*sent..=sent + READING).contains(&at);
        plan.masters > 1 && history.admissions.iter().any(is_in_flight)
    };
    let is_harmless = |Fault(kind, from, _): &&Fault| match kind {
        Kind::Flush(_) | Kind::Evict(_) if splits_a_reading(*from) => false,
        Kind::Flush(_) => {
            strikes_all(Kind::Flush, *from) && (plan.masters == 1 || !hits_long_hold(*from))
        }
        Kind::Evict(_) => strikes_all(Kind::Evict, *from),
        // That client only starts late.
        Kind::Death(_) => *from == 1,
        _ => false,
    };
    let others = history.faults.iter().filter(|fault| !is_harmless(fault));

    // The trace of a detached lock outlasts the history, and prolongs every later roll call.
    let detached_at = history.detached.first().map_or(FOREVER, |it| it.hold.from);
    let prolonged = roll_calls(history).filter(|it| it.until >= detached_at);
    let prolonged = prolonged.map(|it| it.from.max(detached_at));

    let ends = others.map(|fault| fault.1).chain(prolonged);
    ends.min().unwrap_or(FOREVER)
}

/// Whether harmless losses fail to explain that a wanted lock was free from `from` until `until`.
/// A roll call begins only when a client notices the loss, which a running one can delay.
pub(super) fn outlasts_roll_calls(
    plan: &Plan,
    history: &History,
    from: Millis,
    until: Millis,
) -> bool {
    let strikes = |Fault(kind, at, _): &&Fault| {
        let is_hidden = (from.saturating_sub(ROLL_CALL)..from).contains(at)
            && time_in_roll_calls(history, *at, at + 1) > 0;
        matches!(kind, Kind::Flush(0) | Kind::Evict(0)) && (is_hidden || (from..until).contains(at))
    };
    let losses = 1 + history.faults.iter().filter(strikes).count() as u64;
    until - from > losses * (ROLL_CALL + 2 * TIMEOUT) && until < harmless_until(plan, history)
}

/// Fails `Lockout` if harmless losses start a quarantine, or fail a request.
pub(super) fn after(plan: &Plan, history: &History) -> Option<Violation> {
    let end = harmless_until(plan, history);
    let violation = |at, detail| Violation {
        check: Check::Lockout,
        at,
        detail,
    };

    let starts_quarantine =
        |change: &&MarkerChange| change.at < end && change.marker.is_some_and(is_quarantine);
    if let Some(change) = lock(&history.markers).iter().find(starts_quarantine) {
        return Some(violation(
            change.at,
            format!("a needless quarantine: {change:?}"),
        ));
    }

    // Only one loss after another can keep a request waiting until its limit.
    let has_failed = |call: &&Call| {
        let error = call.error.as_ref().filter(|_| {
            call.until < end && time_in_roll_calls(history, call.from, call.until) < ROLL_CALL_LIMIT
        });
        error.is_some_and(|error| {
            !lacks_witnesses(error) && (error.is_unreachable() || error.is_too_slow())
        })
    };
    let call = history.calls.iter().find(has_failed)?;
    Some(violation(call.until, format!("no fault explains {call:?}")))
}

/// The dangerous situations that the markers show.
pub(super) fn situations(plan: &Plan, history: &History) -> Vec<String> {
    let mut found = super::presence::situations(history);
    for (change, next) in successions(history) {
        if let Some(marker) = change.marker
            && next.and_then(|next| next.marker).is_some_and(is_quarantine)
            && next
                .and_then(|next| next.marker)
                .is_some_and(|next| next.run_id == marker.run_id)
        {
            found.extend(is_roll_call(marker).then_some(OBJECTION));
            found.extend(marker.by_roll_call.then_some(LATE_OBJECTION));
        }
    }

    let flushes = history
        .faults
        .iter()
        .filter(|fault| matches!(fault.0, Kind::Flush(_)));
    if let Some(first) = flushes.map(|fault| fault.1).min() {
        let after = first + TIMEOUT..harmless_until(plan, history);
        let mut holds = history.holds.iter();
        found.extend(
            holds
                .any(|hold| after.contains(&hold.from))
                .then_some(HARMLESS),
        );
    }
    found.into_iter().map(str::to_owned).collect()
}
