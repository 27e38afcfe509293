//! `quorumlock extend`: extends a lock by its owner token.

use quorumlock::quorum::slot_name;
use quorumlock::{Error, Parts, Redlock};
use serde_json::{Map, Value, json};

use super::slot::check_other_slots;
use crate::args::Extend;
use crate::client::settings;
use crate::output::failure::Failure;
use crate::output::names;
use crate::output::render::Answer;
use crate::sys::exit::Exit;

/// Extends, if the token still owns the lock.
pub(crate) async fn extend(redlock: &Redlock, args: &Extend) -> Result<Answer, Failure> {
    let name = settings::resource(args.resource.name())?;
    // Slot 0, the default, is the name itself, so this covers plain locks too.
    let resource = slot_name(&name, args.slot);
    let parts = Parts::new(&resource, &args.token).ttl(args.ttl);
    // `adopt` extends the lock, and `into_parts` detaches the guard without releasing.
    let adopted = redlock.adopt(parts).await;
    if adopted.as_ref().is_err_and(Error::is_lost) {
        check_other_slots(redlock, &name, args.slot, &args.token).await?;
    }
    let parts = adopted.map_err(Failure::for_existing_lock)?.into_parts();
    let validity = parts.validity().as_millis();
    let mut json = Map::new();
    names::put(&mut json, "resource", &resource);
    json.insert("token".to_owned(), json!(args.token));
    json.insert("validity_ms".to_owned(), json!(validity));
    Ok(Answer {
        text: format!("validity_ms={validity}"),
        note: String::new(),
        json: Some(Value::Object(json)),
        ..Answer::only(Exit::Done)
    })
}
