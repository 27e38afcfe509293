//! `quorumlock acquire`: acquires a lock that outlives the process.

use quorumlock::Redlock;
use quorumlock::any::Guard;
use serde_json::{Map, Value, json};

use super::label;
use crate::args::Acquire;
use crate::client::waiting::Waiting;
use crate::client::{session, settings};
use crate::output::failure::Failure;
use crate::output::names;
use crate::output::render::Answer;
use crate::sys::exit::Exit;

pub(crate) const MAY_REPEAT: &str = "the fencing token may repeat: too many masters may have lost their counters; `quorumlock doctor` names the remedy";

pub(crate) async fn acquire(
    redlock: &Redlock,
    args: &Acquire,
    waiting: &Waiting,
) -> Result<Answer, Failure> {
    let resource = settings::resource(args.resource.name())?;
    let mut lock = redlock.lock(&resource).ttl(args.ttl).without_watchdog();
    if let Some(label) = &args.label {
        lock = lock.label(label);
    }
    if args.fenced {
        lock = lock.fenced();
    }
    let Guard::Redlock(guard) = waiting.acquire(args.sharing.apply(lock.into())).await? else {
        return Err(Failure::bad_input("this lock cannot outlive the process"));
    };
    if args.label.is_some() {
        session::close(redlock).await;
        label::warn_if_unrecorded(redlock);
    }
    let (grants, fence) = (guard.grants(), guard.fence());
    let may_repeat = guard.fence_may_repeat();
    let (resource, slot) = (guard.resource().to_vec(), guard.slot());
    let parts = guard.into_parts();
    let validity = parts.validity();
    let mut json = Map::new();
    names::put(&mut json, "resource", &resource);
    json.insert("token".to_owned(), json!(parts.token()));
    json.insert("validity_ms".to_owned(), json!(validity.as_millis()));
    json.insert("grants".to_owned(), json!(grants));
    let mut text = format!(
        "token={}\nvalidity_ms={}",
        parts.token(),
        validity.as_millis()
    );
    if let Some(fence) = fence {
        json.insert("fence".to_owned(), json!(fence.number()));
        json.insert("fence_may_repeat".to_owned(), json!(may_repeat));
        text.push_str(&format!("\nfence={fence}"));
    }
    if let Some(slot) = slot {
        json.insert("slot".to_owned(), json!(slot));
        text.push_str(&format!("\nslot={slot}"));
    }
    let note = if may_repeat {
        MAY_REPEAT.to_owned()
    } else {
        String::new()
    };
    Ok(Answer {
        text,
        note,
        json: Some(Value::Object(json)),
        new_lock: Some((resource, parts.token().to_owned())),
        ..Answer::only(Exit::Done)
    })
}
