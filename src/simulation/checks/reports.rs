//! Checks that what a call reports is true of the simulated world.

use super::super::group::TAG;
use super::super::health::{Health, RECOVERY};
use super::super::history::{Call, History, Hold, Request};
use super::super::plan::{Fault, Job, Kind, Millis, Plan, TIMEOUT};
use super::super::time::now;
use super::super::world::World;
use super::holds::{has_keys, valid_until};
use super::ledgers::has_evicted_locks;
use super::roll_calls::time_in_roll_calls;
use super::{Check, Violation};
use crate::answer::MasterAnswer;
use crate::error::{Error, ErrorKind};
use crate::lock::{Held, PeriodRun, Released, Status, Verdict};
use crate::master::FaultKind;
use crate::master::commands::queue::RENEW_EVERY;
use crate::quorum::{MAX_READERS, quorum_of};
use crate::sys::lock;
use std::time::Duration;

/// A queued caller reports the answers to the first waiter's latest attempt, which can be this old.
const ANSWER_AGE: Millis = 5_000 + TIMEOUT;
/// The time in which a client replaces a broken socket, with the round trips of its handshake.
const RECONNECT: Millis = 25;

pub(super) fn judge_error(plan: &Plan, history: &History, call: &Call) -> Option<Violation> {
    let error = call.error.as_ref()?;
    let (check, flaw) = match is_lockout(plan, history, call, error) {
        true => (Check::Lockout, "is refused"),
        false => (
            Check::Report,
            misreported_outage(plan, history, call, error)
                .or_else(|| misreported_holder(plan, history, call, error))?,
        ),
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
        detail: format!("{request:?}, called at {from}, {flaw}: {error:#}"),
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

/// The health during `call`, and since the answers that its error may report.
fn health_of<'a>(plan: &'a Plan, history: &'a History, call: &Call, error: &Error) -> Health<'a> {
    Health::during(
        plan,
        history,
        call.from.saturating_sub(answer_age(error)),
        call.until,
    )
}

/// How much older than its call the answers in `error` can be.
fn answer_age(error: &Error) -> Millis {
    if error.waiters_ahead() > 0 {
        ANSWER_AGE
    } else {
        0
    }
}

/// The competing holds that come within `margin` of `call`.
fn rivals<'a>(
    history: &'a History,
    call: &'a Call,
    margin: Millis,
) -> impl Iterator<Item = &'a Hold> + Clone {
    history.holds.iter().filter(move |hold| {
        hold.from <= call.until + margin
            && hold.until + margin >= call.from
            && call.request.competes_with(&hold.request)
    })
}

/// Whether a hold of the same handle was in the way of `call`. Readers are in each other's way if
/// there are more than a lock admits.
fn is_behind_own(plan: &Plan, history: &History, call: &Call) -> bool {
    let is_own = |hold: &Hold| hold.request.client == call.request.client;
    let readers = plan
        .clients
        .iter()
        .filter(|client| client.job == Job::Reader);
    let overlaps = |hold: &&Hold| hold.from <= call.until && hold.until >= call.from;
    rivals(history, call, 1).any(is_own)
        || readers.map(|client| client.tasks).sum::<usize>() > MAX_READERS
            && history.holds.iter().filter(overlaps).any(is_own)
}

/// What the error of `call` gets wrong about the masters, if anything.
fn misreported_outage(
    plan: &Plan,
    history: &History,
    call: &Call,
    error: &Error,
) -> Option<&'static str> {
    let mut answers = error.masters().iter();
    if answers.any(|answer| is_wrongly_blamed(plan, history, call, error, answer)) {
        return Some("blames a healthy master");
    }

    concealed_outage(plan, history, call, error).or_else(|| {
        is_invented_outage(plan, history, call, error)
            .then_some("reports an outage of healthy masters")
    })
}

/// How the error of `call` conceals that no quorum answered, if it does.
fn concealed_outage(
    plan: &Plan,
    history: &History,
    call: &Call,
    error: &Error,
) -> Option<&'static str> {
    let request = &call.request;

    // After a TTL without a reply, no earlier answer says anything about the lock.
    let lately = Health::during(
        plan,
        history,
        call.from.saturating_sub(plan.ttl),
        call.until,
    );
    let answering = request
        .list
        .iter()
        .filter(|master| !lately.is_cut_off(request.client, **master))
        .count();
    if answering >= quorum_of(request.list.len()) {
        return None;
    }

    let has_other_cause = is_behind_own(plan, history, call)
        || error.is_bad_configuration()
        || health_of(plan, history, call, error).was_paused(request.client);
    if has_other_cause {
        return None;
    }

    if answering == 0 && error.is_held() {
        return Some("reports a holder, but reached no master");
    }

    // A denial can decide an attempt before the silent masters have timed out.
    let was_denied = error.is_held() && error.denied() > 0;
    (!error.is_unreachable() && !was_denied).then_some("reached no quorum, but does not say so")
}

/// Whether the error of `call` reports an outage, although the masters should have served it.
fn is_invented_outage(plan: &Plan, history: &History, call: &Call, error: &Error) -> bool {
    if !error.is_unreachable() && !error.is_too_slow() {
        return false;
    }

    let request = &call.request;
    let health = health_of(plan, history, call, error);
    let had_grounds = !health.is_unsuspected(request)
        || met_silence(health, request)
        || !plan.declared_new && lacks_witnesses(error);
    if had_grounds {
        return false;
    }

    health.are_all_healthy(request) || should_survive_reset(plan, history, call, error)
}

/// Whether `error` refuses an at-most-once job because masters may have lost its record.
pub(super) fn lacks_witnesses(error: &Error) -> bool {
    let mut answers = error.masters().iter();
    answers.any(|answer| answer.answer().fault_kind() == Some(FaultKind::RecordLost))
}

/// Whether all that disturbed `call` was one reset, after which its attempt is repeated even in a single try.
fn should_survive_reset(plan: &Plan, history: &History, call: &Call, error: &Error) -> bool {
    let request = &call.request;

    // A group's primary must first be found, and a period's record is not read again.
    if plan.group.is_some() || request.job.is_periodic() {
        return false;
    }

    let is_reset = |fault: &&Fault| {
        matches!(fault.0, Kind::Reset(_))
            && (call.from.saturating_sub(RECOVERY)..=call.until).contains(&fault.1)
    };
    let [reset] = Vec::from_iter(history.faults.iter().filter(is_reset))[..] else {
        return false;
    };

    // A wait must end at its deadline. Until the new socket works, a reset looks like a crash.
    let leaves_time = !error.is_wait_timeout() || reset.1 + RECONNECT < call.until;
    let health = health_of(plan, history, call, error);
    let is_healthy = |master: &usize| health.is_route_healthy(request.client, *master);
    leaves_time && request.list.iter().all(is_healthy)
}

/// What the error of `call` gets wrong about the holder, if anything.
fn misreported_holder(
    plan: &Plan,
    history: &History,
    call: &Call,
    error: &Error,
) -> Option<&'static str> {
    let (request, health) = (&call.request, health_of(plan, history, call, error));
    // A periodic job holds its lock at times that the history does not show.
    if request.job.is_periodic() {
        return None;
    }
    let is_own = is_behind_own(plan, history, call);
    if error.held_by_this_handle() && !is_own && !health.was_paused(request.client) {
        return Some("names its own handle as the holder");
    }
    if !health.are_all_healthy(request)
        || !health.is_unsuspected(request)
        || met_silence(health, request)
    {
        return None;
    }
    // A clock jump can take the keys of a holder that cannot reach that master to notice.
    let has_lost_keys = |hold: &Hold| {
        // The keys are set up to an attempt's duration before the hold begins.
        let set = hold.from.saturating_sub(TIMEOUT);
        let mut outages = history.outages.iter();
        outages.any(|outage| {
            outage.loses_keys && !outage.is_quarantined && (set..=call.until).contains(&outage.from)
        })
    };
    let mut throughout = rivals(history, call, 0).filter(|hold| {
        hold.from + TIMEOUT < call.from && hold.until > call.until && !has_lost_keys(hold)
    });
    let is_own_writer =
        |hold: &Hold| hold.request.client == request.client && hold.request.job != Job::Reader;
    let names_queue = error.denied() == 0 && error.to_string().contains("other clients are queued");
    if throughout.clone().count() >= request.limit() && (!error.is_held() || error.is_split()) {
        Some("does not report the holder")
    } else if names_queue && !was_queued(history, call) {
        Some("reports queued clients, but no stored queue had any ahead")
    } else if error.is_held()
        && error.denied() == 0
        && !is_own
        && error.is_wait_timeout()
        && !names_queue
    {
        Some("reports a holder without a master's answer")
    } else if throughout.any(is_own_writer)
        && request.limit() == 1
        && request.job != Job::Set
        && !error.held_by_this_handle()
    {
        Some("does not name its own handle as the holder")
    } else if is_first_single_try(plan, request, error)
        && rivals(history, call, TIMEOUT).next().is_none()
    {
        Some("reports a holder, but there was none")
    } else {
        None
    }
}

/// Whether a stored queue had the handle behind another during `call`, or at the renewal before it.
fn was_queued(history: &History, call: &Call) -> bool {
    let request = &call.request;
    let renewal = Millis::try_from(RENEW_EVERY.as_millis()).unwrap();
    let window = call.from.saturating_sub(renewal + TIMEOUT)..=call.until;
    history.queued.iter().any(|queued| {
        let key = queued
            .key
            .strip_prefix(TAG.as_bytes())
            .unwrap_or(&queued.key);
        let name = key.strip_suffix(b"#slots").unwrap_or(key);
        queued.client == request.client
            && window.contains(&queued.at)
            && request.names.iter().any(|own| own.as_bytes() == name)
    })
}

fn is_wrongly_blamed(
    plan: &Plan,
    history: &History,
    call: &Call,
    error: &Error,
    answer: &MasterAnswer,
) -> bool {
    let health = health_of(plan, history, call, error);
    let (request, asked) = (&call.request, call.from);
    let master = request.list[answer.index()];
    let is_explained = match answer.answer().fault_kind() {
        None => return false,
        // A new handle connects, and then reads the marker.
        Some(FaultKind::NotConnected | FaultKind::NotAdmitted)
            if asked < request.built + RECOVERY =>
        {
            true
        }
        // Its roll call can end a moment after that of a quorum.
        Some(FaultKind::NotAdmitted)
            if !error.is_unreachable() && time_in_roll_calls(history, asked, call.until) > 0 =>
        {
            true
        }
        // A marker that an operator has rewritten is read again, at the client's next request.
        Some(FaultKind::NotAdmitted)
            if !error.is_unreachable()
                && plan.procedure.is_some()
                && is_first_to_meet_new_marker(
                    history,
                    call,
                    error,
                    answer.index(),
                    health.server_of(master),
                ) =>
        {
            true
        }
        // Nothing shows that the master was not emptied just before the history.
        Some(FaultKind::RecordLost) if !plan.declared_new => true,
        // These can appear long after their cause, since a quarantine may start at the first contact.
        Some(
            FaultKind::Quarantined
            | FaultKind::NotAdmitted
            | FaultKind::RecordLost
            | FaultKind::BadMarker,
        ) => health.suspect_since(master).is_some() || health.is_max_ttl_in_doubt(),
        Some(_) => false,
    };
    !is_explained
        && health.is_link_healthy(request.client, master)
        && !health.met_silence(request.client, master)
}

/// Whether the marker of `server`, at `index` in the handle's list, has changed since the handle last had
/// to notice that. Only a grant checks the marker, so denied and cancelled calls prove nothing.
fn is_first_to_meet_new_marker(
    history: &History,
    call: &Call,
    error: &Error,
    index: usize,
    server: usize,
) -> bool {
    let request = &call.request;
    let has_met_marker = |earlier: &Call| match &earlier.error {
        Some(error) => {
            let answer = error.masters().get(index);
            answer.is_some_and(|it| it.answer().fault_kind() == Some(FaultKind::NotAdmitted))
        }
        None => {
            let mut holds = history.holds.iter();
            holds.any(|hold| hold.request.client == request.client && hold.from == earlier.until)
        }
    };

    // Reading the marker again takes a moment, and other calls can run into that.
    let answered_from = call.from.saturating_sub(answer_age(error) + TIMEOUT);
    let mut earlier = history.calls.iter().filter(|earlier| {
        earlier.request.client == request.client && earlier.until < answered_from
    });
    let noticed = earlier.rfind(|earlier| has_met_marker(earlier));
    let since = noticed
        .map_or(0, |earlier| earlier.from)
        .max(request.built + RECOVERY);

    let changes = lock(&history.markers);
    changes
        .iter()
        .any(|change| change.server == server && (since..=call.until).contains(&change.at))
}

fn met_silence(health: Health<'_>, request: &Request) -> bool {
    let mut list = request.list.iter();
    list.any(|master| health.met_silence(request.client, *master))
}

/// Whether the error tells a caller that it may skip its work, where no other keys can mislead it.
fn is_first_single_try(plan: &Plan, request: &Request, error: &Error) -> bool {
    plan.is_steady()
        && error.kind() == ErrorKind::Held
        && !error.is_split()
        && error.waiters_ahead() == 0
        && request.job != Job::Reader
}

/// A lock at the moment when its release begins.
#[derive(Debug)]
pub(in crate::simulation) struct Releasing {
    held: Held,
    /// `None` if the validity is over.
    pub(in crate::simulation) valid_until: Option<Millis>,
    /// How many masters have its keys.
    copies: usize,
}

impl Releasing {
    pub(in crate::simulation) fn begin(world: &World<'_>, request: &Request, held: Held) -> Self {
        Self {
            valid_until: valid_until(&held),
            copies: copies(world, request, &held),
            held,
        }
    }

    pub(in crate::simulation) fn judge(
        &self,
        world: &World<'_>,
        request: &Request,
        released: &Result<Released, Error>,
    ) {
        let history = &mut *world.history.borrow_mut();
        let health = Health::recently(world.plan, history, 2 * world.plan.ttl);
        let is_forced = history
            .faults
            .iter()
            .any(|fault| fault.0 == Kind::ForceRelease);
        let is_true = match released {
            Ok(Released::WasOurs) if is_forced => self.copies > 0,
            // A snapshot or a promoted replica can bring deleted keys back.
            Ok(Released::WasOurs) => {
                health.has_lost_keys()
                    || copies(world, request, &self.held) < quorum_of(request.list.len())
            }
            Ok(Released::NoLongerOurs) => {
                self.valid_until.is_none_or(|end| end <= now())
                    || health.has_lost_keys()
                    || has_evicted_locks(history, now().saturating_sub(2 * world.plan.ttl))
            }
            Err(error) => error.is_unreachable() && !is_forced && !health.are_all_healthy(request),
        };
        if !is_true {
            history.fail(
                Check::Report,
                format!("{request:?} released {self:?} with {released:?}"),
            );
        } else if self.copies == 0 && self.valid_until.is_some() {
            history.count("a release of a lock that was taken away");
        }
    }

    /// As [`judge`](Self::judge), for a `run` that succeeded. It does so after an unconfirmed release too.
    pub(in crate::simulation) fn judge_success(&self, world: &World<'_>, request: &Request) {
        let history = &mut *world.history.borrow_mut();
        let is_forced = history
            .faults
            .iter()
            .any(|fault| fault.0 == Kind::ForceRelease);
        if self.valid_until.is_none() || is_forced && self.copies == 0 {
            history.fail(
                Check::Report,
                format!("{request:?} succeeded under {self:?}"),
            );
        }
    }
}

fn copies(world: &World<'_>, request: &Request, held: &Held) -> usize {
    let has_keys = |master: &&usize| has_keys(world, **master, held, Duration::ZERO);
    request.list.iter().filter(has_keys).count()
}

/// On healthy masters, `status` names the holder of an exclusive lock.
pub(in crate::simulation) fn judge_status(
    world: &World<'_>,
    request: &Request,
    held: &Held,
    status: &Result<Status, Error>,
) {
    let history = &mut *world.history.borrow_mut();
    let verdict = status.as_ref().map(Status::verdict);
    let is_shown =
        matches!(&verdict, Ok(Verdict::Held { token, .. }) if token == held.token().as_bytes());
    if !is_shown
        && held.is_held()
        && Health::recently(world.plan, history, 2 * world.plan.ttl).are_all_healthy(request)
    {
        history.fail(
            Check::Report,
            format!("{request:?} holds, but its status is {verdict:?}"),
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
    let is_healthy =
        Health::recently(world.plan, history, 2 * world.plan.ttl).are_all_healthy(request);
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
    asked: Millis,
    run: &PeriodRun<()>,
) {
    let history = &mut *world.history.borrow_mut();
    let health = Health::during(
        world.plan,
        history,
        asked.saturating_sub(world.plan.ttl),
        now(),
    );
    let has_witnesses = world.plan.declared_new && health.is_unsuspected(request);
    if health.are_all_healthy(request)
        && (run.record_error.is_some() || run.may_repeat && has_witnesses)
    {
        history.fail(Check::Report, format!("{request:?} ended with {run:?}"));
    }
}
