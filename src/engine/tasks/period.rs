//! Reads, writes and deletes the record of a periodic job on every master.
//!
//! A round ends when its replies decide. A read then waits a little for the other masters that are
//! responsive, because any one may have the last copy of a record.

use super::inspect::broadcast;
use crate::engine::client::{Command, Link, Replay};
use crate::engine::{Engine, Membership};
use crate::master::parse::{self, into_result};
use crate::master::{Fault, FaultKind, ask, period_record, period_record_of, was_recorded};
use crate::quorum::{MAX_TIMEOUT, Marker, PeriodCheck, PeriodReply, PeriodStep, ServerTime};
use crate::sys::clock;
use redis::Value;
use std::rc::Rc;

type Results = Vec<Result<PeriodReply, Fault>>;

/// Performs the next step of `check`, and returns what each master knew about the period.
pub(super) async fn period_round(
    engine: &Rc<Engine>,
    key: &[u8],
    start: ServerTime,
    check: PeriodCheck,
) -> Results {
    let was_settled = engine.links().is_settled();
    let results = ask_period(engine, key, start, check).await;
    // If masters were still connecting, ask once more. A claim cannot be repeated: it would find
    // its own record and take the period for done.
    if was_settled || check.step() == PeriodStep::Claim || is_decided(check, &results) {
        return results;
    }
    engine.settled(engine.core.timeout()).await;
    ask_period(engine, key, start, check).await
}

async fn ask_period(
    engine: &Rc<Engine>,
    key: &[u8],
    start: ServerTime,
    check: PeriodCheck,
) -> Results {
    let (core, reads) = (&engine.core, check.step() == PeriodStep::Read);
    let (memberships, timeout) = (core.memberships(), core.timeout());
    // A new socket may lead to a restarted server, for which `memberships` is out of date. Only a
    // plain write, which does not depend on them, may be replayed there.
    let replay = match check.step() {
        PeriodStep::Write => Replay::Always,
        PeriodStep::Read | PeriodStep::Claim => Replay::Never,
    };
    // The marker is read second, so that it reveals a flush before the record was read.
    let command = |master: usize| {
        let marker = ask(&[b"GET", &engine.group(master).marker_key()]);
        Command::Many(vec![period_record(key, start, !reads), marker])
    };
    let (mut pending, end) = (core.all_masters(), clock::now().plus(timeout));
    let mut replies = engine.send(pending, replay, timeout.max(MAX_TIMEOUT), command);
    let mut results = vec![Err(Fault::new(FaultKind::Timeout)); engine.quorum_config.masters];
    let mut deadline = end;
    while let Some((master, result)) = replies.next(deadline).await {
        pending.remove(master);
        results[master] =
            result.and_then(|value| period_reply(engine, value, memberships[master], start));
        if is_decided(check, &results) {
            let responsive = engine.links().matching(Link::is_responsive);
            if !reads || !pending.iter().any(|master| responsive.contains(master)) {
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
    engine: &Engine,
    values: Value,
    membership: Membership,
    start: ServerTime,
) -> Result<PeriodReply, Fault> {
    let mut values = parse::values(values);
    if was_recorded(into_result(values.next()))? {
        return Ok(PeriodReply::Recorded);
    }
    let quarantine = engine.core.settings.markers.config().quarantine();
    Ok(match (membership, values.next()) {
        (Membership::Unwatched, _) => PeriodReply::Unrecorded,
        (Membership::Member, Some(Value::BulkString(marker))) => {
            PeriodReply::without_record(Marker::parse(&marker).ok(), start, quarantine)
        }
        _ => PeriodReply::Unsure,
    })
}

/// Deletes the record on every master, and returns what each had stored.
pub(super) async fn delete_period(
    engine: &Engine,
    key: &[u8],
) -> Vec<Result<Option<Vec<u8>>, Fault>> {
    let record = period_record_of(key);
    let commands = [ask(&[b"GET", &record]), ask(&[b"DEL", &record])];
    let results = broadcast(engine, engine.core.all_masters(), Replay::Always, &commands).await;
    let deleted = results.map(|values| {
        let mut values = values?;
        let stored = match values.next() {
            Some(Value::BulkString(text)) => Some(text),
            _ => None,
        };
        into_result(values.next()).map(|_| stored)
    });
    deleted.collect()
}

/// The replies as a [`PeriodCheck`] takes them.
pub(crate) fn period_replies(results: &[Result<PeriodReply, Fault>]) -> Vec<PeriodReply> {
    let reply = |result: &Result<_, _>| *result.as_ref().unwrap_or(&PeriodReply::Failed);
    results.iter().map(reply).collect()
}

fn is_decided(check: PeriodCheck, results: &Results) -> bool {
    check.is_decided(&period_replies(results))
}
