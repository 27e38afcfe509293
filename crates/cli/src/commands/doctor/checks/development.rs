//! Condenses the expected warnings about an all-local development setup into one note.

use crate::commands::doctor::findings::{Finding, Level, list};
use crate::commands::doctor::readings::Deployment;

/// The checks to condense, each with its text in the note.
const PARTS: [(&str, &str); 2] = [
    ("access", "without passwords"),
    ("persistence", "without full persistence"),
];

/// Replaces those warnings with the note if all masters are local.
pub(super) fn fold(deployment: &Deployment, findings: Vec<Finding>) -> Vec<Finding> {
    if !deployment
        .masters
        .iter()
        .all(|master| master.location.is_local())
    {
        return findings;
    }
    let part = |finding: &Finding| {
        let known = PARTS.iter().find(|(check, _)| *check == finding.check);
        known
            .filter(|_| finding.level == Level::Warning)
            .map(|(_, words)| *words)
    };
    let mut words = vec!["all on this host".to_owned()];
    if deployment
        .masters
        .iter()
        .any(|master| !master.location.tls && !master.location.socket)
    {
        words.push("without TLS".to_owned());
    }
    for (_, word) in PARTS {
        if findings.iter().any(|finding| part(finding) == Some(word)) {
            words.push(word.to_owned());
        }
    }
    let what = format!("Development setup: {}.", list(&words));
    let note = Finding::note("trial", what).with_advice(
        "It tolerates no host failure.",
        "In production, give each master its own host, a password and an append-only file.",
    );
    findings
        .into_iter()
        .filter(|finding| part(finding).is_none())
        .chain([note])
        .collect()
}
