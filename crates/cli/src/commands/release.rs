//! `quorumlock release`: deletes a lock by its owner token, or by force.

use quorumlock::quorum::{Certainty, slot_name};
use quorumlock::{Answer as Reply, MasterAnswer, Redlock, Released};
use serde_json::{Map, Value, json};

use super::slot::{check_other_slots, other_taken_slots};
use super::status;
use crate::args::Release;
use crate::client::settings;
use crate::output::failure::{Failure, master};
use crate::output::render::Answer;
use crate::output::sanitize::redact;
use crate::output::{holder, names, removed};
use crate::sys::exit::Exit;

pub(crate) async fn release(redlock: &Redlock, args: &Release) -> Result<Answer, Failure> {
    let name = settings::resource(args.resource.name())?;
    match &args.token {
        Some(token) => by_token(redlock, &name, args.slot, token).await,
        None => by_force(redlock, &name, args.slot).await,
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
            "the lock on \"{}\" is not held with this token",
            names::show(&resource)
        )));
    }

    Ok(Answer {
        json: Some(to_json(&resource, true)),
        ..Answer::only(Exit::Done)
    })
}

async fn by_force(redlock: &Redlock, name: &[u8], slot: usize) -> Result<Answer, Failure> {
    let resource = slot_name(name, slot);
    let result = redlock.force_release(&resource).await;
    let answers = result.map_err(Failure::for_existing_lock)?;

    let locks = removed::locks(&answers);
    let deleted = !locks.is_empty();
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

    let failures: String = answers.iter().filter_map(describe_failure).collect();
    let shown = names::show(&resource);
    let mut note = if deleted {
        let holders = Vec::from_iter(locks.iter().copied().map(removed::holder_of));
        format!("removed the lock of {}", holders.join(", and keys of "))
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

fn to_json(resource: &[u8], released: bool) -> Value {
    let mut json = Map::new();
    names::put(&mut json, "resource", resource);
    json.insert("released".to_owned(), json!(released));
    Value::Object(json)
}
