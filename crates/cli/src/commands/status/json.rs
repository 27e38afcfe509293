//! Formats lock status as JSON.

use quorumlock::{KeyState, MasterStatus, Membership, Status, Verdict};
use serde_json::{Map, Value, json};

use super::Snapshot;
use super::text::NOT_A_LOCK;
use crate::output::sanitize::redact;
use crate::output::{dates, names};

/// Omits the fencing token and hold time if they are unknown. Only a resource that `is_named` was
/// searched for permits; a listing has an entry for each slot instead.
pub(super) fn snapshot(snapshot: &Snapshot, is_named: bool) -> Value {
    let status = &snapshot.status;
    let mut json = Map::new();
    names::put(&mut json, "resource", &snapshot.resource);
    let (verdict, holder) = match status.verdict() {
        Verdict::Free => ("free", None),
        Verdict::Held { token, masters } => ("held", Some((token, masters))),
        Verdict::Shared { tokens } => {
            json.insert("readers".to_owned(), json!(tokens));
            ("shared", None)
        }
        Verdict::Permits { .. } => ("permits", None),
        Verdict::NotALock => ("not_a_lock", None),
        Verdict::Split => ("split", None),
        _ => ("unknown", None),
    };
    json.insert("verdict".to_owned(), json!(verdict));
    match holder {
        Some((token, masters)) => {
            names::put(&mut json, "token", &token);
            json.insert("held_on".to_owned(), json!(masters));
        }
        None => {
            json.insert("token".to_owned(), Value::Null);
            json.insert("held_on".to_owned(), json!(0));
        }
    }
    json.insert("quorum".to_owned(), json!(status.quorum()));
    json.insert(
        "masters".to_owned(),
        status
            .masters()
            .iter()
            .map(|it| master(it, snapshot))
            .collect(),
    );
    if let Some(fence) = status.fence() {
        json.insert("fence".to_owned(), json!(fence.number()));
    }
    json.insert(
        "holder".to_owned(),
        json!(status.holder().map(crate::output::holder::to_json)),
    );
    if is_named {
        let permits = status.permits().ok();
        let permits = permits.map(|permits| permits.into_iter().map(permit).collect::<Value>());
        json.insert("permits".to_owned(), json!(permits));
    }
    let unreadable = super::unreadable(status).into_iter().map(|(part, _)| part);
    let last_period = status.last_period().ok().flatten().map(dates::period);
    for (field, value) in [
        ("waiting_writers", json!(status.waiting_writers().ok())),
        ("waiters", json!(status.waiters().ok())),
        ("last_period", json!(last_period)),
        ("unreadable", unreadable.collect()),
    ] {
        json.insert(field.to_owned(), value);
    }
    if let Some(hold_time) = snapshot.hold_time {
        json.insert(
            "held_for_ms".to_owned(),
            json!(hold_time.held_for.as_millis()),
        );
        json.insert("saw_begin".to_owned(), json!(hold_time.saw_begin));
    }
    Value::Object(json)
}

/// `{slot, token, holder}`. The token is null unless a quorum has it.
fn permit((slot, status): (usize, &Status)) -> Value {
    let mut json = Map::new();
    json.insert("slot".to_owned(), json!(slot));
    match status.verdict() {
        Verdict::Held { token, .. } => names::put(&mut json, "token", &token),
        _ => drop(json.insert("token".to_owned(), Value::Null)),
    }
    let holder = status.holder().map(crate::output::holder::to_json);
    json.insert("holder".to_owned(), json!(holder));
    Value::Object(json)
}

fn master(master: &MasterStatus, snapshot: &Snapshot) -> Value {
    let mut json = Map::new();
    json.insert("index".to_owned(), json!(master.index()));
    json.insert("address".to_owned(), json!(master.address()));
    let (state, detail) = match master.state() {
        KeyState::Free => ("free", Value::Null),
        KeyState::Held { token, ttl_left } => {
            names::put(&mut json, "token", token);
            json.insert("ttl_ms".to_owned(), json!(ttl_left.as_millis()));
            ("held", Value::Null)
        }
        KeyState::NotALock => ("not_a_lock", json!(NOT_A_LOCK)),
        KeyState::Failed(fault) => ("failed", json!(redact(&fault.to_string()))),
        _ => ("unknown", Value::Null),
    };
    if let Some(lock) = (snapshot.unconfirmed.iter()).find(|lock| lock.master == master.index()) {
        let mut seen = Map::new();
        names::put(&mut seen, "token", &lock.token);
        seen.insert("ttl_ms".to_owned(), json!(lock.ttl_left.as_millis()));
        json.insert("unconfirmed".to_owned(), Value::Object(seen));
    }
    let (membership, left) = match master.membership() {
        Membership::Member => ("member", None),
        Membership::Unwatched => ("unwatched", None),
        Membership::Quarantined { left } => ("quarantined", Some(left)),
        Membership::Undecided { left } => ("undecided", left),
        Membership::BadMarker => ("bad_marker", None),
        _ => ("unknown", None),
    };
    json.insert("membership".to_owned(), json!(membership));
    let left = left.map(|left| left.as_millis());
    json.insert("left_ms".to_owned(), json!(left));
    json.insert("state".to_owned(), json!(state));
    json.insert("detail".to_owned(), detail);
    if let Some(fence) = master.fence() {
        json.insert("fence".to_owned(), json!(fence.number()));
    }
    if let Some(holder) = master.holder()
        && snapshot.status.verdict() == Verdict::Unknown
    {
        json.insert("holder".to_owned(), crate::output::holder::to_json(holder));
    }
    Value::Object(json)
}
