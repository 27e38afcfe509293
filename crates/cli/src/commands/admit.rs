//! `quorumlock masters admit`: lets masters skip quarantine.

use quorumlock::{Answer as Reply, MasterAnswer, Redlock};
use serde_json::json;

use crate::exit::Exit;
use crate::failure::{Failure, master};
use crate::render::Answer;
use crate::sanitize::redact;

/// Admits the given masters, counted from 1, or all reachable ones if none is given.
pub(crate) async fn admit(redlock: &Redlock, places: &[u8]) -> Result<Answer, Failure> {
    let places: Vec<usize> = places.iter().map(|place| usize::from(*place) - 1).collect();
    let answers = redlock.admit_masters(&places).await?;
    let asked = answers
        .iter()
        .filter(|of| !matches!(of.answer(), Reply::Unanswered));
    let lines: Vec<String> = asked.map(line).collect();
    Ok(Answer {
        leaves: None,
        text: lines.join("\n"),
        note: String::new(),
        json: Some(json!({"masters": answers.iter().map(master).collect::<Vec<_>>()})),
        ..Answer::only(Exit::Done)
    })
}

fn line(master: &MasterAnswer) -> String {
    let outcome = match master.answer() {
        Reply::Granted => "admitted".to_owned(),
        Reply::Failed(fault) => format!("not admitted: {}", redact(&fault.to_string())),
        _ => "skipped".to_owned(),
    };
    format!("  {}  {}  {outcome}", master.index() + 1, master.address())
}
