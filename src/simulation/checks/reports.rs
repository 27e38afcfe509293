//! Checks that what a call reports is true of the simulated world.

use super::super::health::{Health, RECOVERY};
use super::super::history::{Call, History, Request};
use super::super::plan::{Job, Millis, Plan, TIMEOUT, TTL};
use super::super::time::now;
use super::super::world::World;
use super::{Check, Violation};
use crate::answer::MasterAnswer;
use crate::error::{Error, ErrorKind};
use crate::lock::{PeriodRun, Released};
use crate::master::FaultKind;
use crate::quorum::quorum_of;
use std::time::Duration;

/// A queued caller reports the answers to the first waiter's latest attempt, which can be this old.
const ANSWER_AGE: Millis = 5_000 + TIMEOUT;

pub(super) fn judge_error(plan: &Plan, history: &History, call: &Call) -> Option<Violation> {
    let error = call.error.as_ref()?;
    let (check, flaw) = match is_lockout(plan, history, call, error) {
        true => (Check::Lockout, "is refused"),
        false => (Check::Report, untruth(plan, history, call, error)?),
    };
    let Call {
        request,
        from,
        until,
        ..
    } = call;
    Some(Violation {
        check,
        at: *until,
        detail: format!("{request:?}, called at {from}, {flaw}: {error}"),
    })
}

/// Whether neither contention, the network nor a disputed maximum TTL explains the error.
fn is_lockout(plan: &Plan, history: &History, call: &Call, error: &Error) -> bool {
    // An invalid marker is read again every two seconds.
    let health = Health::during(plan, history, call.until.saturating_sub(2_000), call.until);
    match error.kind() {
        ErrorKind::Held | ErrorKind::GaveUp | ErrorKind::Unreachable | ErrorKind::TooSlow => false,
        ErrorKind::BadConfiguration => {
            !health.is_max_ttl_in_doubt()
                || health.knows_max_ttl(&call.request) && health.has_healthy_quorum(&call.request)
        }
        _ => true,
    }
}

/// What is wrong with the error of `call`, if anything.
fn untruth(plan: &Plan, history: &History, call: &Call, error: &Error) -> Option<&'static str> {
    let (request, quorum) = (&call.request, quorum_of(call.request.list.len()));
    let since =
        |earlier| Health::during(plan, history, call.from.saturating_sub(earlier), call.until);
    let health = since(if error.waiters_ahead() > 0 {
        ANSWER_AGE
    } else {
        0
    });
    let holds = |margin: Millis| {
        history.holds.iter().filter(move |hold| {
            hold.from <= call.until + margin
                && hold.until + margin >= call.from
                && request.competes_with(&hold.request)
        })
    };
    if error
        .masters()
        .iter()
        .any(|answer| is_wrongly_blamed(health, call, answer))
    {
        return Some("blames a healthy master");
    }
    // A periodic job holds its lock at times that the history does not show.
    if request.job.is_periodic() {
        return None;
    }
    let is_own = holds(1).any(|hold| hold.request.client == request.client);
    if error.held_by_this_handle() && !is_own && !health.was_paused(request.client) {
        return Some("names its own handle as the holder");
    }
    // After a TTL without a reply, no earlier answer says anything about the lock.
    let silent = request
        .list
        .iter()
        .filter(|master| since(TTL).is_cut_off(request.client, **master));
    let answering = request.list.len() - silent.count();
    if answering < quorum
        && !is_own
        && !error.is_bad_configuration()
        && !health.was_paused(request.client)
    {
        if answering == 0 && error.is_held() {
            return Some("reports a holder, but reached no master");
        } else if !error.is_unreachable() {
            return Some("reached no quorum, but does not say so");
        }
    }
    if !health.are_all_healthy(request)
        || request
            .list
            .iter()
            .any(|master| health.suspect_since(*master).is_some())
    {
        return None;
    }
    let throughout =
        holds(0).filter(|hold| hold.from + TIMEOUT < call.from && hold.until > call.until);
    if error.is_unreachable() || error.is_too_slow() {
        Some("reports an outage of healthy masters")
    } else if throughout.count() >= request.limit() && (!error.is_held() || error.is_split()) {
        Some("does not report the holder")
    } else if error.is_held() && error.denied() == 0 && !is_own && error.is_wait_timeout() {
        Some("reports a holder without a master's answer")
    } else if is_first_single_try(plan, request, error) && holds(TIMEOUT).next().is_none() {
        Some("reports a holder, but there was none")
    } else {
        None
    }
}

fn is_wrongly_blamed(health: Health<'_>, call: &Call, answer: &MasterAnswer) -> bool {
    let (request, asked) = (&call.request, call.from);
    let master = request.list[answer.index()];
    let is_explained = match answer.answer().fault_kind() {
        None => return false,
        // These can appear long after their cause, since a quarantine may start at the first contact.
        Some(
            FaultKind::Quarantined
            | FaultKind::NotAdmitted
            | FaultKind::RecordLost
            | FaultKind::BadMarker,
        ) => health.suspect_since(master).is_some() || health.is_max_ttl_in_doubt(),
        Some(FaultKind::NotConnected) => asked < request.built + RECOVERY,
        Some(_) => false,
    };
    !is_explained && health.is_link_healthy(request.client, master)
}

/// Whether the error tells a caller that it may skip its work, where no other keys can mislead it.
fn is_first_single_try(plan: &Plan, request: &Request, error: &Error) -> bool {
    plan.is_steady()
        && error.kind() == ErrorKind::Held
        && !error.is_split()
        && error.waiters_ahead() == 0
        && request.job != Job::Reader
}

/// `valid_until` is the end of the validity when the release began; `None` if it was over.
pub(in crate::simulation) fn judge_release(
    world: &World<'_>,
    request: &Request,
    token: &str,
    valid_until: Option<Millis>,
    released: &Result<Released, Error>,
) {
    let history = &mut *world.history.borrow_mut();
    let health = Health::recently(world.plan, history, 2 * TTL);
    let has_key = |master: &&usize| {
        let mut locks = world.servers[world.server_index(**master)]
            .locks()
            .into_iter();
        locks.any(|(_, value)| String::from_utf8_lossy(&value).contains(token))
    };
    let is_true = match released {
        Ok(Released::WasOurs) => {
            world.plan.names > 100
                || health.has_lost_keys()
                || request.list.iter().filter(has_key).count() < quorum_of(request.list.len())
        }
        Ok(Released::NoLongerOurs) => {
            valid_until.is_none_or(|end| end <= now()) || health.has_lost_keys()
        }
        Err(error) => error.is_unreachable() && !health.are_all_healthy(request),
    };
    if !is_true {
        history.fail(
            Check::Report,
            format!("{request:?}, valid until {valid_until:?}, released with {released:?}"),
        );
    }
}

/// On healthy masters, a manual extension or an adoption succeeds and leaves what was `wanted`.
pub(in crate::simulation) fn judge_extension(
    world: &World<'_>,
    request: &Request,
    wanted: Duration,
    extended: &Result<Duration, Error>,
) {
    let history = &mut *world.history.borrow_mut();
    let is_healthy = Health::recently(world.plan, history, 2 * TTL).are_all_healthy(request);
    if is_healthy && !extended.as_ref().is_ok_and(|left| *left >= wanted) {
        history.fail(
            Check::Lease,
            format!("{request:?} wanted {wanted:?}, and got {extended:?}"),
        );
    }
}

/// On healthy masters that have lost nothing, a job is recorded and not flagged.
pub(in crate::simulation) fn judge_record(
    world: &World<'_>,
    request: &Request,
    run: &PeriodRun<()>,
) {
    let history = &mut *world.history.borrow_mut();
    let health = Health::recently(world.plan, history, 2 * TTL);
    let is_intact = request
        .list
        .iter()
        .all(|master| health.suspect_since(*master).is_none());
    let has_faults = history.faults.iter().any(|fault| fault.1 <= now());
    if run.record_error.is_some() && health.are_all_healthy(request)
        || run.may_repeat && is_intact && !has_faults
    {
        history.fail(Check::Report, format!("{request:?} ended with {run:?}"));
    }
}
