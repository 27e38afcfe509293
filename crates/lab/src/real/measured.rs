//! Rewrites a scenario's plan with the durations measured in a real run.
//!
//! A simulation follows its plan exactly. A real run is driven by events, so the planned durations
//! would mislead in a report.

use crate::history::{Answer, EventKind, History};
use crate::narrative::Exchange;
use crate::plan::{FaultKind, Jobs, LockStrategy, Plan, Trigger};
use crate::time::Time;
use std::time::Duration;

/// The plan as it was carried out.
pub(super) fn measured(plan: &Plan, history: &History) -> Plan {
    let mut measured = plan.clone();
    for (index, fault) in (0_u8..).zip(&mut measured.faults) {
        let at = |wanted: EventKind| {
            let event = history.events.iter().find(|event| event.what == wanted);
            event.map(|event| event.at)
        };
        if let Some(injected) = at(EventKind::FaultBegins(index)) {
            let lifted = at(EventKind::FaultEnds(index)).unwrap_or(history.ended);
            fault.when = Trigger::At(injected);
            fault.kind = with_duration(fault.kind, whole_millis(lifted.since(injected)));
        }
    }
    for (me, client) in (0_u8..).zip(&mut measured.clients) {
        let began = history.events.iter().find(|event| match event.what {
            EventKind::Tries(token) | EventKind::Looked { token, .. } => token.client == me,
            _ => false,
        });
        client.starts = began.map_or(client.starts, |event| {
            whole_millis(event.at.since(Time::ZERO))
        });
        client.work = match client.jobs {
            Jobs::Own(1) | Jobs::Shared(1) => work_time(history, me, client.recipe),
            // Several jobs have no single duration.
            Jobs::Own(_) | Jobs::Shared(_) => Duration::ZERO,
        };
    }
    measured
}

/// Sets the plan's one-way delays to half of the measured response times.
pub(super) fn measure_delays(plan: &mut Plan, exchanges: &[Exchange]) {
    let one_way = |one: &Exchange| Some(one.done?.0.since(one.sent?) / 2);
    let mut one_way: Vec<Duration> = exchanges.iter().filter_map(one_way).collect();
    one_way.sort_unstable();
    // The median ignores injected delays.
    let median = one_way.get(one_way.len() / 2).copied().unwrap_or_default();
    // To a multiple of 100 µs.
    let round_up = |span: Duration| {
        let tenths = span.as_micros().div_ceil(100).max(1);
        Duration::from_micros(u64::try_from(tenths * 100).unwrap_or(u64::MAX))
    };
    plan.setting.least_delay = round_up(one_way.first().copied().unwrap_or_default());
    plan.setting.most_delay = round_up(median).max(plan.setting.least_delay);
}

/// The time from the first read that found a pending job to the end of the work.
fn work_time(history: &History, me: u8, strategy: LockStrategy) -> Duration {
    let looked = history.events.iter().find(|event| {
        matches!(event.what, EventKind::Looked { token, answer: Answer::Accepted, .. } if token.client == me)
    });
    let Some(looked) = looked else {
        return Duration::ZERO;
    };
    let done = history.events.iter().find(|event| match event.what {
        EventKind::Checks(token) => token.client == me,
        // A naive client does not check its lock before writing.
        EventKind::Charged { token, .. } => {
            token.client == me && strategy != LockStrategy::Quorumlock
        }
        _ => false,
    });
    done.map_or(Duration::ZERO, |done| {
        whole_millis(done.at.since(looked.at))
    })
}

/// The fault with its duration replaced by `span`.
fn with_duration(kind: FaultKind, span: Duration) -> FaultKind {
    match kind {
        FaultKind::Pause(client, _) => FaultKind::Pause(client, span),
        FaultKind::Block(client, _) => FaultKind::Block(client, span),
        FaultKind::Restart(master, _) => FaultKind::Restart(master, span),
        FaultKind::Cut {
            client,
            master,
            way,
            ..
        } => FaultKind::Cut {
            client,
            master,
            way,
            span,
        },
        FaultKind::Part {
            clients,
            masters,
            breaks,
            ..
        } => FaultKind::Part {
            clients,
            masters,
            breaks,
            span,
        },
        FaultKind::DelayWrites(client, _) => FaultKind::DelayWrites(client, span),
        FaultKind::Strand(client, master, _) => FaultKind::Strand(client, master, span),
        FaultKind::Suspend(..)
        | FaultKind::Freeze(..)
        | FaultKind::Crash(_)
        | FaultKind::Failover(..)
        | FaultKind::ReplicaReturns(_)
        | FaultKind::Flush(_)
        | FaultKind::Evict(_)
        | FaultKind::SetClock(..)
        | FaultKind::Full(..)
        | FaultKind::Break(..) => kind,
    }
}

/// Rounds up, so that the claims excuse a fault's effects for its whole duration.
fn whole_millis(span: Duration) -> Duration {
    let millis = span.as_micros().div_ceil(1_000);
    Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX))
}
