//! `study soak`: runs real servers and clients under random faults.
//!
//! The run is divided into parts. After each, the faults stop and its history is checked.

use std::time::Duration;

use quorumlock_lab::claims::Claim;
use quorumlock_lab::history::{Event, EventKind};
use quorumlock_lab::narrative::span;
use quorumlock_lab::page::{PageOf, page};
use quorumlock_lab::real::soak::{
    self, CLIENTS, Failure as SoakFailure, MASTERS, Report, TTL, Usage,
};
use serde_json::{Value, json};

use super::progress::Progress;
use super::run::line;
use super::{verdict, with_page};
use crate::args::study::SoakArgs;
use crate::output::failure::Failure;
use crate::output::render::Answer;
use crate::sys::exit::Exit;

pub(super) fn soak(args: &SoakArgs) -> Result<Answer, Failure> {
    if args.span.is_zero() {
        return Err(Failure::bad_input(
            "--for must be greater than zero, for example --for 1m",
        ));
    }
    let progress = Progress::begin("seconds", args.span.as_secs());
    let report = soak::run(args.seed, args.span, |report| {
        progress.set(report.length.as_secs());
    });
    drop(progress);
    let report = report.map_err(|error| {
        let message = format!("the soak test failed to run: {error}");
        Failure::new("system", Exit::Other, message)
    })?;
    let span = match args.span.subsec_millis() {
        0 => format!("{}s", args.span.as_secs()),
        _ => format!("{}ms", args.span.as_millis()),
    };
    let replay = format!("quorumlock study soak --for {span} --seed {}", args.seed);
    let mut text = format_report(args.seed, &report);
    if let Some(broke) = &report.broke {
        text += &format_failure(broke);
    }
    line(&mut text, &format!("\nReplay: {replay}"));
    let mut json = figures(&report);
    json["seed"] = json!(args.seed);
    json["replay"] = json!(replay);
    let answer = Answer {
        text,
        json: Some(json),
        ..Answer::only(verdict(report.is_good()))
    };
    Ok(match &report.broke {
        Some(broke) => with_page(answer, args.page.as_deref(), || page_of(broke, &replay)),
        None => answer,
    })
}

fn format_report(seed: u64, report: &Report) -> String {
    let seconds = Duration::from_secs(report.length.as_secs());
    let parts = if report.parts == 1 { "part" } else { "parts" };
    let mut text = format!(
        "Seed {seed}: {MASTERS} masters and {CLIENTS} clients for {}, in {} {parts}; TTL {}\n\n",
        span(seconds),
        report.parts,
        span(TTL)
    );
    let mut count = |count: u64, what: &str| line(&mut text, &format!("{count:>9}  {what}"));
    count(report.holds, "acquisitions");
    count(report.hand_overs, "handovers to another client");
    count(report.requests, "requests to masters");
    for (kind, times) in &report.faults {
        count(*times, &format!("times {kind}"));
    }
    line(
        &mut text,
        &format!(
            "\nWait for the lock: p50 {}, p99 {}, max {}",
            span(report.wait(50)),
            span(report.wait(99)),
            span(report.wait(100))
        ),
    );
    if let Some((first, last)) = &report.usage {
        let used = |of: &Usage| {
            let (files, threads) = (of.descriptors, of.threads);
            format!(
                "{} KiB, {files} open files, {threads} threads",
                of.resident_kib
            )
        };
        line(
            &mut text,
            &format!(
                "The long-lived client used {} after the first part; {} at the end",
                used(first),
                used(last)
            ),
        );
    }
    line(
        &mut text,
        &format!("\n{:14} {:>10} {:>8}", "claim", "tested in", "broken"),
    );
    for claim in Claim::ALL {
        let counts = report.of(claim);
        line(
            &mut text,
            &format!("{claim:14} {:>10} {:>8}", counts.tested, counts.broken),
        );
    }
    text + &format_verdict(report)
}

fn format_verdict(report: &Report) -> String {
    let mut text = String::from("\n");
    let mut verdict = "No violations.";
    for claim in Claim::ALL {
        if let stalled @ 1.. = report.stalled(claim) {
            let parts = report.parts;
            text += &format!(
                "{claim} is unknown in {stalled} of {parts} parts: a deadline passed while the host stalled.\n"
            );
            verdict = "No other violations. Repeat the test on an idle host.";
        }
    }
    if !report.is_good() {
        verdict = "NOT as expected.";
    }
    line(&mut text, verdict);
    text
}

/// Formats a failure with the surrounding events and all faults.
fn format_failure(broke: &SoakFailure) -> String {
    let mut text = format!("\n{}\n", broke.why);
    let events = &broke.part.history.events;
    let broken = Claim::ALL
        .into_iter()
        .filter_map(|claim| broke.part.findings.broken(claim));
    for found in broken {
        for at in [found.with, Some(found.at)].into_iter().flatten() {
            text += "\n";
            for (place, event) in context(events, at) {
                let mark = if place == at { "!!" } else { "" };
                line(
                    &mut text,
                    &format!("{:>14} {mark:2} {:?}", event.at.to_string(), event.what),
                );
            }
        }
    }
    let is_fault = |event: &&Event| {
        matches!(
            event.what,
            EventKind::FaultBegins(_) | EventKind::FaultEnds(_)
        )
    };
    text += "\n";
    for event in events.iter().filter(is_fault) {
        let (EventKind::FaultBegins(place) | EventKind::FaultEnds(place)) = event.what else {
            continue;
        };
        let fault_kind = broke.part.plan.faults[usize::from(place)].kind;
        let ends = if matches!(event.what, EventKind::FaultEnds(_)) {
            "ended: "
        } else {
            ""
        };
        line(
            &mut text,
            &format!("{:>14}    {ends}{fault_kind:?}", event.at.to_string()),
        );
    }
    text
}

/// The events around the one at `at`. If that created a key, also the later messages about the key,
/// which show why it stayed.
fn context(events: &[Event], at: usize) -> impl Iterator<Item = (usize, &Event)> {
    /// Events of context on each side.
    const AROUND: usize = 60;
    let key = events.get(at).and_then(|event| match event.what {
        EventKind::Key { master, holder, .. } => Some((master, holder?)),
        _ => None,
    });
    let is_about_key = move |event: &Event| match event.what {
        EventKind::Sent(message) | EventKind::Done(message, _) | EventKind::Heard(message, _) => {
            key == Some((message.master, message.token))
        }
        _ => false,
    };
    let events = events.iter().enumerate();
    events.filter(move |(place, event)| place.abs_diff(at) <= AROUND || is_about_key(event))
}

fn page_of(broke: &SoakFailure, replay: &str) -> String {
    page(&PageOf {
        title: "Soak test failure",
        story: "Real servers and clients, under random faults.",
        notes: &[],
        plan: &broke.part.plan,
        history: &broke.part.history,
        findings: &broke.part.findings,
        expected: &[],
        replay,
    })
}

fn figures(report: &Report) -> Value {
    let claim = |claim: Claim| {
        let counts = report.of(claim);
        json!({ "claim": claim.name(), "tested": counts.tested, "broken": counts.broken, "stalled": report.stalled(claim) })
    };
    let used = |of: &Usage| json!({ "resident_kib": of.resident_kib, "descriptors": of.descriptors, "threads": of.threads });
    let millis = |percentile: usize| report.wait(percentile).as_millis();
    json!({
        "as_expected": report.is_good(),
        "seconds": report.length.as_secs(),
        "parts": report.parts,
        "holds": report.holds,
        "hand_overs": report.hand_overs,
        "requests": report.requests,
        "faults": report.faults,
        "wait_ms": { "p50": millis(50), "p99": millis(99), "max": millis(100) },
        "usage": report.usage.as_ref().map(|(first, last)| json!({ "first": used(first), "last": used(last) })),
        "broke": report.broke.as_ref().map(|broke| &broke.why),
        "claims": Claim::ALL.into_iter().map(claim).collect::<Vec<Value>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorumlock_lab::history::{Message, RequestKind, TokenId};
    use quorumlock_lab::time::Time;

    #[test]
    fn a_late_delete_is_shown_with_its_key() {
        let token = TokenId {
            client: 1,
            attempt: 1,
        };
        let (at, kind) = (Time::ZERO, RequestKind::Release);
        let delete = |master| {
            EventKind::Sent(Message {
                token,
                master,
                kind,
            })
        };
        let mut kinds = vec![delete(0); 200];
        kinds[0] = EventKind::Key {
            master: 3,
            holder: Some(token),
            until: at,
        };
        kinds[150] = delete(3);
        let events = Vec::from_iter(kinds.into_iter().map(|what| Event { at, what }));
        let shown = context(&events, 0).map(|(place, _)| place);
        assert!(shown.eq((0..=60).chain([150])));
    }
}
