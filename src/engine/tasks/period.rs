//! Reads, writes and deletes the record of a periodic job on every master.
//!
//! A round ends when its replies decide. A read then waits a little for the other masters that are
//! responsive, because any one may have the last copy of a record.

use super::TaskContext;
use super::admission::AdmissionDriver;
use super::inspect::gather;
use crate::answer::Answer;
use crate::engine::client::{Command, Link, Replay};
use crate::engine::shared::{Core, Membership};
use crate::master::commands::counters::raise_keys;
use crate::master::commands::parse::{self, into_result};
use crate::master::commands::period::{
    FORGOTTEN, StoredPeriod, as_witness, delete_record, forgotten_of, witness_record,
};
use crate::master::layout::last_start_of;
use crate::master::{
    Fault, FaultKind, IfUnrecorded, WITNESS_KEY, ask, period_record, period_record_of,
    stored_record,
};
use crate::quorum::{
    MAX_TIMEOUT, Marker, Members, PeriodCheck, PeriodRecord, PeriodReply, PeriodStart, PeriodStep,
    RestartPolicy, ServerTime,
};
use crate::sys::clock;
use redis::Value;

type Results = Vec<Result<PeriodReply, Fault>>;

/// Performs the next step of `check`, and returns what each master knew about the period.
pub(super) async fn period_round(
    admission: &AdmissionDriver,
    key: &[u8],
    start: PeriodStart,
    check: PeriodCheck,
) -> Results {
    let engine = &admission.engine;
    let results = ask_once_ready(admission, key, start, check).await;

    // A placeholder lets a master that may have evicted the record be a witness of later periods. If
    // it is not written, the next read tries again.
    let may_have_evicted = |master: &usize| matches!(results[*master], Ok(PeriodReply::Evicted));
    let doubted: Members = (0..results.len()).filter(may_have_evicted).collect();
    if check.step() == PeriodStep::Read && !doubted.is_empty() {
        let watch = |_| Command::one(period_record(key, start, IfUnrecorded::Watch));
        gather(engine, doubted, Replay::Never, engine.core.timeout(), watch).await;
    }
    results
}

async fn ask_once_ready(
    admission: &AdmissionDriver,
    key: &[u8],
    start: PeriodStart,
    check: PeriodCheck,
) -> Results {
    let engine = &admission.engine;

    // A claim cannot be repeated: it would find its own record and take the period for done. So it
    // waits for a marker that is being read again.
    if check.step() == PeriodStep::Claim {
        let is_ready = || engine.links().is_ready(clock::now());
        engine
            .wait_until(clock::now().plus(engine.core.timeout()), is_ready)
            .await;
        return ask_period(admission, key, start, check).await;
    }

    let was_settled = engine.links().is_settled();
    let results = ask_period(admission, key, start, check).await;

    // If masters were still connecting, or an admission has changed, ask once more.
    let has_changed = |result: &Result<_, Fault>| {
        result
            .as_ref()
            .is_err_and(|fault| fault.kind() == FaultKind::NotAdmitted)
    };
    if was_settled && !results.iter().any(has_changed) || is_decided(check, &results) {
        return results;
    }
    engine.settled(engine.core.timeout()).await;
    ask_period(admission, key, start, check).await
}

async fn ask_period(
    admission: &AdmissionDriver,
    key: &[u8],
    start: PeriodStart,
    check: PeriodCheck,
) -> Results {
    let engine = &admission.engine;
    let core = &engine.core;
    let is_read = check.step() == PeriodStep::Read;
    // Once the job is done, it does not matter what a master knew, or may have lost.
    let is_write = check.step() == PeriodStep::Write;
    let memberships = core.memberships();
    let timeout = core.timeout();

    // A new socket may lead to a restarted server, for which `memberships` is out of date. Only a
    // plain write, which does not depend on them, may be replayed there.
    let replay = match check.step() {
        PeriodStep::Write | PeriodStep::Copy => Replay::Always,
        PeriodStep::Read | PeriodStep::Claim => Replay::Never,
    };

    // The lock may have been granted without a group whose primary was replaced meanwhile.
    let guard = |master| {
        let is_needed = replay == Replay::Never && engine.group(master).confirms();
        is_needed.then(|| admission.grant_check(master))?
    };

    // A master that has evicted gets no copy, which could hide that it has lost a later period.
    let has_evicted = engine.links().matching(Link::has_evicted);
    let action = |master| match check.step() {
        PeriodStep::Read => IfUnrecorded::Leave,
        PeriodStep::Copy if has_evicted.contains(master) => IfUnrecorded::Leave,
        PeriodStep::Copy | PeriodStep::Write | PeriodStep::Claim => IfUnrecorded::Record,
    };

    // Witness records are read before the job's record, which a repair copies first. The marker is
    // read last, so that it reveals a flush.
    let command = |master: usize| {
        if is_write {
            return Command::one(period_record(key, start, action(master)));
        }

        let marker = admission.marker(master).filter(|_| replay == Replay::Never);
        let is_unsure =
            marker.is_some() && without_record(engine, marker, start) == PeriodReply::Unsure;
        let proofs = witness_keys(core, master)
            .into_iter()
            .chain([forgotten_of(key)]);
        let get = |key: Vec<u8>| ask(&[b"GET", &key]);
        let mut commands = Vec::from_iter(proofs.filter(|_| is_unsure).map(get));
        commands.extend([
            period_record(key, start, action(master)),
            get(engine.group(master).marker_key()),
        ]);
        Command::Checked(commands, guard(master))
    };

    let mut pending = core.all_masters();
    let end = clock::now().plus(timeout);
    let mut replies = engine.send(pending, replay, timeout.max(MAX_TIMEOUT), command);
    let mut results = vec![Err(Fault::new(FaultKind::Timeout)); engine.quorum_config.masters];
    let mut deadline = end;
    while let Some((master, result)) = replies.next(deadline).await {
        pending.remove(master);
        admission.handle_checked(master, &result);
        results[master] = match is_write {
            true => stored_record(result).map(|_| PeriodReply::Recorded),
            false => result
                .and_then(|value| period_reply(engine, master, value, memberships[master], start)),
        };

        // A read gives the other responsive masters a little longer: one may have the last copy.
        if is_decided(check, &results) {
            let responsive = engine.links().matching(Link::is_responsive);
            if !is_read || !pending.iter().any(|master| responsive.contains(master)) {
                break;
            }
            deadline = deadline.min(engine.advisory_deadline());
        }
    }

    // Dropping the replies would withdraw the writes to masters that are still connecting.
    engine.spawn(async move |_| while replies.next(end).await.is_some() {});
    results
}

fn period_reply(
    engine: &TaskContext,
    master: usize,
    reply: Value,
    membership: Membership,
    start: PeriodStart,
) -> Result<PeriodReply, Fault> {
    let mut proofs = Vec::from_iter(parse::values(reply));
    let marker = proofs.pop();
    let record = stored_record(into_result(proofs.pop()))?;
    if record == PeriodRecord::Done {
        return Ok(PeriodReply::Recorded);
    }
    if engine.links()[master].has_evicted() && !record.rules_out_eviction(start.witnessed()) {
        return Ok(PeriodReply::Evicted);
    }

    Ok(match (membership, marker) {
        _ if engine.core.settings.admission.policy == RestartPolicy::Off => PeriodReply::Unrecorded,
        (Membership::Member | Membership::Unwatched, Some(Value::BulkString(marker))) => {
            let marker = Marker::parse(&marker).map(|marker| as_witness(marker, &proofs));
            without_record(engine, marker.ok(), start)
        }
        _ => PeriodReply::Unsure,
    })
}

fn without_record(engine: &TaskContext, marker: Option<Marker>, start: PeriodStart) -> PeriodReply {
    let quarantine = engine.core.settings.markers.config().quarantine();
    PeriodReply::without_record(marker, start.witnessed(), quarantine)
}

/// The keys of the witness records for all jobs, and for those of this prefix.
pub(super) fn witness_keys(core: &Core, master: usize) -> [Vec<u8>; 2] {
    core.record_keys(master, WITNESS_KEY)
}

/// Reads the stored record on every master.
pub(super) async fn read_period(engine: &TaskContext, key: &[u8]) -> Vec<StoredPeriod> {
    let timeout = engine.core.timeout();
    engine.settled(timeout).await;

    // The check also tells each link whether its master has evicted, which a delete must know.
    let read = |_| Command::Checked(vec![ask(&[b"GET", &period_record_of(key)])], None);
    let all = engine.core.all_masters();
    let results = gather(engine, all, Replay::Always, timeout, read).await;

    let stored = |reply: Result<Value, Fault>| match into_result(parse::values(reply?).next())? {
        Value::BulkString(record) => Ok(Some(record)),
        _ => Ok(None),
    };
    results.into_iter().map(stored).collect()
}

/// Deletes the records that were `read`, on the masters that answered. Each of them that has restarted
/// or evicted becomes a witness for this job, until it loses data again.
///
/// A delete compares the value, so one that arrives late spares a later period. If no quorum confirms,
/// the records are written back, since the caller is told that it has failed.
pub(super) async fn delete_period(
    admission: &AdmissionDriver,
    key: &[u8],
    read: Vec<StoredPeriod>,
) -> Vec<Answer> {
    let engine = &admission.engine;
    let record_key = period_record_of(key);
    let timeout = engine.core.timeout();
    let answered: Members = (0..read.len()).filter(|&it| read[it].is_ok()).collect();
    let record = |master: usize| read[master].as_ref().ok()?.as_ref();
    let has_evicted = engine.links().matching(Link::has_evicted);

    let delete = |master| {
        let delete = record(master).map(|record| delete_record(key, record));
        let marker = admission.marker(master).filter(Marker::follows_a_loss);
        let vouch = marker.map(|marker| {
            let witness = witness_record(marker, ServerTime::ZERO);
            ask(&[b"SET", &forgotten_of(key), &witness])
        });

        // Where a missing record proves nothing, a placeholder says that the job is due.
        let placeholder =
            (has_evicted.contains(master)).then(|| ask(&[b"SET", &record_key, FORGOTTEN, b"NX"]));

        // A master with nothing to change still has to answer.
        let commands = [
            Some(ask(&[b"GET", &record_key])),
            delete,
            placeholder,
            vouch,
        ];
        Command::Many(commands.into_iter().flatten().collect())
    };
    let results = gather(engine, answered, Replay::Always, timeout, delete).await;
    let answers = Vec::from_iter(results.into_iter().zip(&read).map(|(reply, read)| {
        let reply = read.clone().and(reply);
        let check = |value| into_result(Some(value)).map(drop);
        Answer::of(reply.and_then(|reply| parse::values(reply).try_for_each(check)))
    }));

    if answers.iter().filter(|answer| answer.is_granted()).count() < engine.core.quorum() {
        let start = |master| str::from_utf8(record(master)?).ok()?.parse().ok();
        if let Some(latest) = answered.iter().filter_map(start).max() {
            let restore = |_| Command::one(raise_keys(&[(record_key.to_vec(), latest)]));
            gather(engine, answered, Replay::Always, timeout, restore).await;
        }
        return answers;
    }

    // The job is due whether or not this works. An ACL may allow only the record's own key.
    let delete = |_| Command::one(ask(&[b"DEL", &last_start_of(key)]));
    gather(engine, answered, Replay::Always, timeout, delete).await;
    answers
}

/// The replies as a [`PeriodCheck`] takes them.
pub(crate) fn period_replies(results: &[Result<PeriodReply, Fault>]) -> Vec<PeriodReply> {
    let reply = |result: &Result<_, _>| *result.as_ref().unwrap_or(&PeriodReply::Failed);
    results.iter().map(reply).collect()
}

fn is_decided(check: PeriodCheck, results: &Results) -> bool {
    check.is_decided(&period_replies(results))
}
