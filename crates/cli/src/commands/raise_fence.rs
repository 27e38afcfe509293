//! `quorumlock raise-fence`: recovers from lost fencing counters.

use quorumlock::Redlock;
use quorumlock::quorum::Fence;
use serde_json::{Map, Value, json};

use crate::args::RaiseFence;
use crate::client::settings;
use crate::output::failure::Failure;
use crate::output::names;
use crate::output::render::Answer;
use crate::sys::exit::Exit;

/// Raises the counters of a quorum, and never lowers one.
pub(crate) async fn raise_fence(redlock: &Redlock, args: &RaiseFence) -> Result<Answer, Failure> {
    let resource = settings::resource(args.resource.name())?;
    // A value this large must be a typo, and would nearly exhaust the counter.
    let most = Fence::LARGEST.number() / 2;
    let seen = Fence::new(args.seen).filter(|seen| seen.number() <= most);
    let seen = seen.ok_or_else(|| {
        Failure::bad_input(format!("--seen must be a fencing token from 1 to {most}"))
    })?;
    let raised = redlock.raise_fence(&resource, seen).await;
    raised.map_err(Failure::for_existing_lock)?;
    let mut json = Map::new();
    names::put(&mut json, "resource", &resource);
    json.insert("seen".to_owned(), json!(seen.number()));
    let name = names::show(&resource);
    Ok(Answer {
        text: format!(
            "the next fencing token of \"{name}\" is greater than {}",
            seen.number()
        ),
        json: Some(Value::Object(json)),
        ..Answer::only(Exit::Done)
    })
}
