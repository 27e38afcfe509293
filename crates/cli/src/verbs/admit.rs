//! `quorumlock masters admit`: says of masters that they forgot no lock.

use quorumlock::{Answer as Told, MasterAnswer, Redlock};
use serde_json::json;

use crate::exit::Exit;
use crate::failure::{Failure, master};
use crate::render::Answer;
use crate::sanitize::redact;

/// Admits these, counted from 1, or all that can be reached.
pub(crate) async fn admit(redlock: &Redlock, places: &[u8]) -> Result<Answer, Failure> {
    let places: Vec<usize> = places.iter().map(|place| usize::from(*place) - 1).collect();
    let answers = redlock.admit_masters(&places).await?;
    let asked = answers
        .iter()
        .filter(|of| !matches!(of.answer(), Told::Unanswered));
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
    let told = match master.answer() {
        Told::Granted => "admitted".to_owned(),
        Told::Failed(fault) => format!("not admitted: {}", redact(&fault.to_string())),
        _ => "not asked".to_owned(),
    };
    format!("  {}  {}  {told}", master.index() + 1, master.address())
}
