//! The rows of a search by kind of fault, as JSON.

use quorumlock_lab::claims::Verdict;
use quorumlock_lab::scenario::{ClaimResult, Counterexample, Examination};
use serde_json::{Value, json};

/// Whether a claim broke. A search cannot show that it never does.
pub(crate) fn answer(result: &ClaimResult) -> String {
    let answer = match result.verdict {
        Verdict::Broken => "yes",
        Verdict::Upheld => "not found",
        Verdict::Unknown => "unknown",
    };
    format!("{}: {answer}.", result.label)
}

/// A row as JSON. Each counterexample has a field `key` with the means to `open` it.
pub(crate) fn to_json(
    row: &Examination,
    key: &str,
    open: impl Fn(&Counterexample) -> String,
) -> Value {
    let with = |mut json: Value, example: &Option<Counterexample>| {
        if let Some(example) = example {
            add_counterexample(&mut json, example);
            json[key] = json!(open(example));
        }
        json
    };
    let claims = row.claims.iter().map(|one| {
        let json = json!({
            "claim": one.claim.name(),
            "verdict": one.verdict.to_string(),
            "text": answer(one),
        });
        with(json, &one.counterexample)
    });
    let json = json!({
        "kind": row.class.name(),
        "verdict": row.verdict.to_string(),
        "description": row.description,
        "histories": row.found.histories,
        "cut_short": row.found.cut_short(),
        "not_tried": row.not_tried,
        "claims": Vec::from_iter(claims),
    });
    with(json, &row.counterexample)
}

pub(crate) fn add_counterexample(json: &mut Value, example: &Counterexample) {
    json["seed"] = json!(example.seed);
    json["broken"] = json!(example.claim.name());
    json["changes"] = example.changes.iter().map(ToString::to_string).collect();
    json["fingerprint"] = json!(format!("{:016x}", example.file.run().history.fingerprint()));
}
