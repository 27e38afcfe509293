//! A run's steps and events as JSON, documented in `docs/scenarios.md`.

use quorumlock_lab::history::{
    Answer, Effect, Event, EventKind, Message, RequestKind, TokenId, name,
};
use quorumlock_lab::narrative::{Who, label, narrate, targets_of};
use quorumlock_lab::plan::Plan;
use quorumlock_lab::scenario::Outcome;
use quorumlock_lab::time::Time;
use serde_json::{Value, json};

/// The lines of the trace, each with the indices of its events.
pub(super) fn steps(outcome: &Outcome) -> Value {
    let steps = narrate(&outcome.plan, &outcome.history, &outcome.findings).steps;
    let steps = steps.iter().map(|step| {
        let breaks: Vec<&str> = step.breaks.iter().map(|claim| claim.name()).collect();
        json!({ "at_ns": step.at.as_nanos(), "text": step.text.to_string(), "breaks": breaks, "events": step.events })
    });
    steps.collect()
}

pub(super) fn events(outcome: &Outcome) -> Value {
    let event = |event: &Event| {
        let (kind, token, mut json) = describe(&outcome.plan, event.what);
        json["at_ns"] = json!(event.at.as_nanos());
        json["event"] = json!(kind);
        if let Some(token) = token {
            json["client"] = json!(name(token.client));
            json["attempt"] = json!(token.attempt);
        }
        json
    };
    outcome.history.events.iter().map(event).collect()
}

/// An event's name, the attempt that it belongs to, and its other fields.
fn describe(plan: &Plan, what: EventKind) -> (&'static str, Option<TokenId>, Value) {
    let time = |time: Time| (time != Time::NEVER).then_some(time.as_nanos());
    match what {
        EventKind::Tries(token) => ("tries", Some(token), json!({})),
        EventKind::Sent(request) => ("sent", Some(request.token), message(request, None)),
        EventKind::Done(request, result) => (
            "executed",
            Some(request.token),
            message(request, Some(result)),
        ),
        EventKind::Heard(request, result) => (
            "received",
            Some(request.token),
            message(request, Some(result)),
        ),
        EventKind::Key {
            master,
            holder,
            until,
        } => {
            let master = Who::Master(master).to_string();
            (
                "key",
                holder,
                json!({ "master": master, "until_ns": holder.and(time(until)) }),
            )
        }
        EventKind::Refused(token, _) => ("refused", Some(token), json!({})),
        EventKind::Wins(token) => ("wins", Some(token), json!({})),
        EventKind::Holds {
            token,
            until,
            fence,
        } => (
            "holds",
            Some(token),
            json!({ "until_ns": time(until), "fence": (fence > 0).then_some(fence) }),
        ),
        EventKind::Extended(token, until) => {
            ("extended", Some(token), json!({ "until_ns": time(until) }))
        }
        EventKind::Lost(token, _) => ("loses", Some(token), json!({})),
        EventKind::Releases(token) => ("releases", Some(token), json!({})),
        EventKind::Released(token, _) => ("released", Some(token), json!({})),
        EventKind::Checks(token) => ("checks", Some(token), json!({})),
        EventKind::Looked { token, job, answer } => ("read", Some(token), access(job, answer)),
        EventKind::Charged { token, job, answer } => ("write", Some(token), access(job, answer)),
        EventKind::Finished(client) => ("finishes", None, json!({ "client": name(client) })),
        EventKind::GivesUp(client) => ("gives-up", None, json!({ "client": name(client) })),
        EventKind::FaultBegins(index) => ("fault-begins", None, fault(plan, index)),
        EventKind::FaultEnds(index) => ("fault-ends", None, fault(plan, index)),
    }
}

fn message(message: Message, result: Option<Effect>) -> Value {
    let request = match message.kind {
        RequestKind::Set => "set",
        RequestKind::Heal => "repair",
        RequestKind::Extend => "extend",
        RequestKind::Release => "release",
        RequestKind::Undo => "rollback",
        RequestKind::Raise => "raise-fence",
        RequestKind::Spread => "spread-fence",
        RequestKind::Count => "query",
        RequestKind::Admit => "marker",
        RequestKind::Inspect => "check-key",
        RequestKind::Listen => "subscribe",
        RequestKind::Expire => "expire",
    };
    let result = result.map(|result| match result {
        Effect::Yes => "ok",
        Effect::Foreign => "denied",
        Effect::Missing => "missing",
        Effect::ToAnother(_) => "changed-other-key",
        Effect::Unmarked => "marker-changed",
        Effect::Full => "out-of-memory",
        Effect::NoScript => "no-script",
    });
    json!({ "master": Who::Master(message.master).to_string(), "request": request, "result": result })
}

fn access(job: u8, answer: Answer) -> Value {
    let result = match answer {
        Answer::Accepted => "ok",
        Answer::Again => "already-done",
        Answer::Stale => "rejected",
    };
    json!({ "job": job, "result": result })
}

fn fault(plan: &Plan, index: u8) -> Value {
    let fault_kind = plan.faults[usize::from(index)].kind;
    let (clients, masters) = targets_of(fault_kind);
    let targets = clients
        .into_iter()
        .map(Who::Client)
        .chain(masters.into_iter().map(Who::Master));
    let targets: Vec<Who> = targets.collect();
    let text = targets.first().map(|who| label(&[fault_kind], *who));
    json!({ "fault": index, "targets": targets.iter().map(ToString::to_string).collect::<Vec<_>>(), "text": text })
}
