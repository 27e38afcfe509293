//! `quorumlock release`: deletes a lock by its owner token, or by force.

use quorumlock::quorum::{Certainty, slot_name};
use quorumlock::{Answer as Reply, Error, MasterAnswer, Redlock, Released};
use serde_json::{Map, Value, json};

use super::slot::{check_other_slots, other_taken_slots};
use super::status;
use crate::args::Release;
use crate::client::settings::{self, Settings};
use crate::output::failure::{Failure, master};
use crate::output::render::{self, Answer};
use crate::output::sanitize::{escape_controls, redact};
use crate::output::{holder, names, removed};
use crate::sys::exit::Exit;

pub(crate) async fn release(
    redlock: &Redlock,
    settings: &Settings,
    args: &Release,
) -> Result<Answer, Failure> {
    let name = settings::resource(args.resource.name())?;
    match &args.token {
        Some(token) => by_token(redlock, &name, args.slot, token).await,
        None => by_force(redlock, settings, &name, args.slot).await,
    }
}

async fn by_token(
    redlock: &Redlock,
    name: &[u8],
    slot: usize,
    token: &str,
) -> Result<Answer, Failure> {
    // Slot 0, the default, is the name itself, so this covers plain locks too.
    let resource = slot_name(name, slot);
    let released = redlock.release(&resource, token).await;
    if released.map_err(Failure::for_existing_lock)? == Released::NoLongerOurs {
        check_other_slots(redlock, name, slot, token).await?;
        return Err(Failure::lost(format!(
            "the lock on \"{}\" is not held with this token; nothing was released",
            names::show(&resource)
        )));
    }

    Ok(Answer {
        json: Some(to_json(&resource, true)),
        ..Answer::only(Exit::Done)
    })
}

async fn by_force(
    redlock: &Redlock,
    settings: &Settings,
    name: &[u8],
    slot: usize,
) -> Result<Answer, Failure> {
    let resource = slot_name(name, slot);
    let key = [settings.prefix().unwrap_or_default(), &resource].concat();
    let answers = match delete(redlock, &resource).await {
        Ok(answers) => answers,
        Err(error) => return Err(failed(settings, &key, error).await),
    };

    let deleted = answers.iter().any(removed::is_deleted);
    let others = other_taken_slots(redlock, name, slot).await;
    let certainty = if deleted {
        Certainty::Certain
    } else {
        let lacking = answers
            .iter()
            .filter(|master| matches!(master.answer(), Reply::Denied));
        let lacking = lacking.map(MasterAnswer::index).collect();
        redlock.certainty_of_absence(lacking).await?
    };
    let is_unknown = certainty != Certainty::Certain;

    let locks = removed::locks(&answers);
    let failures: String = answers.iter().filter_map(describe_failure).collect();
    let shown = names::show(&resource);
    let mut note = if !locks.is_empty() {
        let holders = Vec::from_iter(locks.iter().copied().map(removed::holder_of));
        format!("removed the lock of {}", holders.join(", and keys of "))
    } else if deleted {
        format!("deleted the key of \"{shown}\"")
    } else if is_unknown {
        let doubt = status::doubt(certainty);
        format!("no key was found, but it is unknown whether \"{shown}\" is locked: {doubt}")
    } else if !failures.is_empty() {
        format!("the masters that answered, a quorum, have no key of \"{shown}\"")
    } else if !others.is_empty() {
        format!("slot {slot} of \"{}\" was free", names::show(name))
    } else {
        format!("\"{shown}\" was not locked")
    };

    if !others.is_empty() {
        let options = Vec::from_iter(others.iter().map(|slot| format!("--slot {slot}")));
        note += &format!(
            "; other permits are taken, and are released one at a time: {}",
            options.join(", ")
        );
    } else if !deleted {
        note.extend(status::pattern_hint(name).map(|hint| format!(" {hint}")));
    }
    note += &failures;

    // The JSON has the values itself, and goes to standard output, which has no time limit.
    if let Some(undo) = removed::undo(&key, &answers).filter(|_| !settings.json()) {
        render::err_in_full(escape_controls(&note)).await;
        render::err_in_full(undo).await;
        note.clear();
    }

    let mut json = to_json(&resource, deleted);
    json["masters"] = answers.iter().map(master).collect();
    if is_unknown {
        json["verdict"] = json!("unknown");
    }
    if let Some(holder) = locks.first().and_then(|lock| lock.holder.as_ref()) {
        json["holder"] = holder::to_json(holder);
    }

    Ok(Answer {
        note,
        json: Some(json),
        ..Answer::only(status::exit(certainty))
    })
}

/// Deletes the key. The output may then be the only copy of some data, and so must not be cut off.
async fn delete(redlock: &Redlock, resource: &[u8]) -> Result<Vec<MasterAnswer>, Error> {
    let result = redlock.force_release(resource).await;
    if removed::has_data(result.as_deref().unwrap_or_else(Error::masters)) {
        render::wait_for_readers();
    }
    result
}

/// A further line for a master that may still have the key.
fn describe_failure(master: &MasterAnswer) -> Option<String> {
    let Reply::Failed(fault) = master.answer() else {
        return None;
    };
    Some(format!(
        "\n  master {} ({}): {}",
        master.index() + 1,
        master.address(),
        redact(&fault.to_string())
    ))
}

/// A minority may have deleted data. That is kept out of the message, which gets redacted.
async fn failed(settings: &Settings, key: &[u8], error: Error) -> Failure {
    match removed::undo(key, error.masters()) {
        // The JSON has the values too, and its reader may not read standard error until it has come.
        Some(undo) if settings.json() => render::err_escaped(undo),
        Some(undo) => render::err_in_full(undo).await,
        None => {}
    }
    Failure::for_existing_lock(error)
}

fn to_json(resource: &[u8], released: bool) -> Value {
    let mut json = Map::new();
    names::put(&mut json, "resource", resource);
    json.insert("released".to_owned(), json!(released));
    Value::Object(json)
}
