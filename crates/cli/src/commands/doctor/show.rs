//! Formats findings as text and JSON.

use clap::builder::styling::AnsiColor;
use serde_json::{Value, json};

use super::advice::Advice;
use super::findings::{Finding, Level, named};
use super::guarantee::Guarantee;
use super::pause;
use super::readings::Deployment;
use crate::output::durations::{show, show_finely};
use crate::output::layout;

/// Where the text of a finding begins.
const INDENT: usize = 9;

pub(super) fn text(
    deployment: &Deployment,
    findings: &[Finding],
    guarantee: &Guarantee,
    advice: Option<&Advice>,
    width: usize,
) -> String {
    let (all, quorum) = (deployment.masters.len(), deployment.quorum());
    let masters = if all == 1 { "master" } else { "masters" };
    let head = format!("{all} {masters}, quorum {quorum}: {}", summary(findings));
    let (good, others): (Vec<&Finding>, Vec<&Finding>) = findings
        .iter()
        .partition(|finding| finding.level == Level::Ok);
    let mut parts = vec![layout::bold(&head)];
    parts.extend(others.iter().map(|finding| paragraph(finding, width)));
    let good: Vec<String> = good
        .iter()
        .map(|finding| paragraph(finding, width))
        .collect();
    parts.extend((!good.is_empty()).then(|| good.join("\n")));
    let head = "Guarantee: ";
    parts.push(layout::hang(head, head.len(), &guarantee.text, width));
    parts.extend(advice.map(|advice| estimates(deployment, advice, width)));
    let head = "Pause: ";
    parts.extend(
        pause::describe(deployment).map(|text| layout::hang(head, head.len(), &text, width)),
    );
    parts.join("\n\n")
}

/// `1 danger, 2 warnings, 1 unknown`.
fn summary(findings: &[Finding]) -> String {
    let count = |level: Level| {
        findings
            .iter()
            .filter(|finding| finding.level == level)
            .count()
    };
    let part = |(level, one, more): (Level, &str, &str)| match count(level) {
        0 => None,
        1 => Some(format!("1 {one}")),
        number => Some(format!("{number} {more}")),
    };
    let severe = [
        (Level::Danger, "danger", "dangers"),
        (Level::Warning, "warning", "warnings"),
        (Level::Unknown, "unknown", "unknown"),
    ];
    let parts: Vec<String> = severe.into_iter().filter_map(part).collect();
    if parts.is_empty() {
        "no problems found".to_owned()
    } else {
        parts.join(", ")
    }
}

fn paragraph(finding: &Finding, width: usize) -> String {
    let colour = match finding.level {
        Level::Danger => AnsiColor::Red,
        Level::Warning => AnsiColor::Yellow,
        Level::Unknown | Level::Note => AnsiColor::Cyan,
        Level::Ok => AnsiColor::Green,
    };
    let word = finding.level.word();
    let gap = " ".repeat(INDENT.saturating_sub(word.len()));
    let head = layout::coloured(word, colour) + &gap;
    if finding.level == Level::Note {
        // A note needs no fix, so it is one paragraph.
        let all = [&*finding.what, &finding.why, &finding.fix].join(" ");
        return layout::hang(&head, INDENT, all.trim_end(), width);
    }
    let mut text = layout::hang(&head, INDENT, &finding.what, width);
    for (head, more) in [("Why: ", &finding.why), ("Fix: ", &finding.fix)] {
        if !more.is_empty() {
            let blank = " ".repeat(INDENT);
            text.push('\n');
            text.push_str(&layout::hang(
                &blank,
                INDENT,
                &format!("{head}{more}"),
                width,
            ));
        }
    }
    text
}

fn estimates(deployment: &Deployment, advice: &Advice, width: usize) -> String {
    let write = advice.longest_write;
    let outcome = if write.has_failed {
        ", where it failed"
    } else {
        ""
    };
    let rows = [
        (
            "acquire latency",
            format!(
                "p50 {}, max {}",
                show_finely(advice.median),
                show_finely(advice.worst)
            ),
        ),
        (
            "per-master timeout",
            format!(
                "{}, which leaves headroom above the slowest reply",
                show(advice.timeout)
            ),
        ),
        (
            "minimum TTL",
            format!(
                "{}, so that a failed extension can be retried",
                show(advice.min_ttl)
            ),
        ),
        (
            "slowest write",
            format!(
                "{}, on {}{outcome}",
                show_finely(write.took),
                named(deployment, &[write.master])
            ),
        ),
        (
            "sampled for",
            format!(
                "only {}, which can miss packet loss and occasional stalls; watch the clients' metrics for those",
                show(advice.sampled_for)
            ),
        ),
    ];
    let head = format!(
        "Estimates for this network, from {} writes to each master:",
        advice.samples
    );
    let row = |(name, text): &(&str, String)| {
        const VALUE_COLUMN: usize = 22;
        layout::hang(&format!("  {name:20}"), VALUE_COLUMN, text, width)
    };
    let rows: Vec<String> = rows.iter().map(row).collect();
    format!("{head}\n{}", rows.join("\n"))
}

pub(super) fn to_json(
    deployment: &Deployment,
    findings: &[Finding],
    guarantee: &Guarantee,
    advice: Option<&Advice>,
) -> Value {
    let finding = |finding: &Finding| {
        json!({
            "check": finding.check,
            "level": finding.level.word(),
            "masters": finding.masters,
            "what": finding.what,
            "why": finding.why,
            "mend": finding.fix,
        })
    };
    let master = |(index, master): (usize, &super::readings::Master)| {
        let info = master
            .server
            .as_ref()
            .ok()
            .and_then(|server| server.info.as_ref().ok());
        let version = info.and_then(|info| info.version());
        let replicas = master.replicas.map(|configured| {
            json!({
                "configured": configured,
                "connected": master.connected_replicas(),
                "confirming": master.confirming_replicas(),
            })
        });
        json!({
            "index": index,
            "address": master.address,
            "reached": master.server.is_ok(),
            "version": version.map(|(product, version)| format!("{product} {version}")),
            "primary": master.primary,
            "replicas": replicas,
        })
    };
    let worst = findings
        .iter()
        .map(|finding| finding.level)
        .max()
        .unwrap_or(Level::Ok);
    let advice = advice.map(|advice| {
        json!({
            "acquire_us": advice.median.as_micros(),
            "acquire_worst_us": advice.worst.as_micros(),
            "timeout_ms": advice.timeout.as_millis(),
            "least_ttl_ms": advice.min_ttl.as_millis(),
        })
    });
    json!({
        "worst": worst.word(),
        "guarantee": {"kind": guarantee.kind, "text": guarantee.text},
        "quorum": deployment.quorum(),
        "masters": deployment.masters.iter().enumerate().map(master).collect::<Vec<_>>(),
        "findings": findings.iter().map(finding).collect::<Vec<_>>(),
        "numbers": advice,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_says_what_why_and_how_below_each_other() {
        let finding = Finding::danger(
            "count",
            &[0],
            "It is so, and has been so for long.".to_owned(),
        )
        .with_advice("It matters.", "Repair it.");
        let text = anstream::adapter::strip_str(&paragraph(&finding, 34)).to_string();
        let expected = "danger   It is so, and has been so\n         for long.\n         Why: It matters.\n         Fix: Repair it.";
        assert_eq!(text, expected);
    }

    #[test]
    fn the_summary_counts_dangers_and_warnings() {
        let danger = || Finding::danger("a", &[], String::new());
        let warning = Finding::warning("b", &[], String::new());
        assert_eq!(
            summary(&[danger(), danger(), warning, Finding::ok("c", "")]),
            "2 dangers, 1 warning"
        );
        assert_eq!(summary(&[Finding::ok("c", "")]), "no problems found");
    }
}
