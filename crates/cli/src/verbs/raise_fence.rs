//! `quorumlock raise-fence`: goes on behind the number that a resource has seen, after masters lost theirs.

use quorumlock::Redlock;
use quorumlock::quorum::Fence;
use serde_json::{Map, Value, json};

use crate::args::RaiseFence;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::render::Answer;
use crate::{names, settings};

/// Raises the counters of a quorum, and never lowers one.
pub(crate) async fn raise_fence(redlock: &Redlock, args: &RaiseFence) -> Result<Answer, Failure> {
    let resource = settings::resource(args.resource.name())?;
    // No resource ever saw half of all numbers: a slip of the hand would leave too few.
    let most = Fence::LARGEST.number() / 2;
    let seen = Fence::new(args.seen).filter(|seen| seen.number() <= most);
    let seen = seen.ok_or_else(|| {
        Failure::bad_input(format!("--seen is a fencing number: from 1 to {most}"))
    })?;
    let raised = redlock.raise_fence(&resource, seen).await;
    raised.map_err(Failure::of_a_step)?;
    let mut json = Map::new();
    names::put(&mut json, "resource", &resource);
    json.insert("seen".to_owned(), json!(seen.number()));
    let name = names::show(&resource);
    Ok(Answer {
        text: format!(
            "the next fencing number of \"{name}\" is greater than {}",
            seen.number()
        ),
        json: Some(Value::Object(json)),
        ..Answer::only(Exit::Done)
    })
}
