//! `quorumlock release`: deletes a lock by its owner token, or by force.

use quorumlock::{Answer as Reply, Redlock, Released};
use serde_json::{Map, Value, json};

use crate::args::Release;
use crate::exit::Exit;
use crate::failure::{Failure, master};
use crate::render::Answer;
use crate::{names, settings};

pub(crate) async fn release(redlock: &Redlock, args: &Release) -> Result<Answer, Failure> {
    let resource = settings::resource(args.resource.name())?;
    let mut json = Map::new();
    names::put(&mut json, "resource", &resource);
    let mut deleted = true;
    if let Some(token) = &args.token {
        let released = redlock.release(&resource, token).await;
        if released.map_err(Failure::for_existing_lock)? == Released::NoLongerOurs {
            let name = names::show(&resource);
            return Err(Failure::lost(format!(
                "the lock on \"{name}\" is not held with this token; nothing was released"
            )));
        }
    } else {
        let answers = redlock.force_release(&resource).await;
        let answers = answers.map_err(Failure::for_existing_lock)?;
        deleted = answers
            .iter()
            .any(|answer| matches!(answer.answer(), Reply::Granted));
        json.insert("masters".to_owned(), answers.iter().map(master).collect());
    }
    json.insert("released".to_owned(), json!(deleted));
    Ok(Answer {
        text: String::new(),
        note: if deleted {
            String::new()
        } else {
            format!("\"{}\" was not locked", names::show(&resource))
        },
        json: Some(Value::Object(json)),
        ..Answer::only(Exit::Done)
    })
}
