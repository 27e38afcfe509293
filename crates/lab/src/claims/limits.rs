//! What the time limit and the event limit leave undecided.
//!
//! Invariant: a claim is upheld only if no continuation of the history could break it.

use super::{Claim, Findings};
use crate::history::{EventKind, History};
use crate::plan::{FOREVER, FaultKind, Plan, Trigger};
use crate::time::Time;
use std::time::Duration;

/// No run is lengthened beyond this, which is within the range of the clocks' arithmetic.
const LATEST: Time = Time::from_millis(3 * 3_600_000);

/// Why a claim that is not broken is not upheld either.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    TimeLimit,
    EventLimit,
    MissingFault,
    GaveUp,
    KeysPending,
    ClockStep,
    #[cfg(feature = "real")]
    HostStall,
}

impl Reason {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::TimeLimit => "the run reached its time limit",
            Self::EventLimit => "the run reached the simulator's event limit",
            Self::MissingFault => "a planned fault was never triggered",
            Self::GaveUp => "a client gave up, since it tries only once",
            Self::KeysPending => "the run ended before a key was due to be deleted",
            Self::ClockStep => "a planned step of a clock kept a key beyond its TTL",
            #[cfg(feature = "real")]
            Self::HostStall => "the host stalled",
        }
    }
}

/// Whether a fault stands for an outage that never ends. A paused client or a delayed write never
/// does, because it causes harm only when it ends.
pub(super) fn is_permanent(kind: FaultKind, began: Time, limit: Time) -> bool {
    let is_outage = matches!(
        kind,
        FaultKind::Restart(..)
            | FaultKind::Full(..)
            | FaultKind::Cut { .. }
            | FaultKind::Part { .. }
            | FaultKind::Strand(..)
    );
    is_outage && kind.lasts() >= FOREVER && began.plus(kind.lasts()) >= limit
}

/// Withdraws the claims that could still break in a history that a limit stopped.
pub(super) fn withdraw(plan: &Plan, history: &History, reason: Reason, findings: &mut Findings) {
    let mut clients = (0..).take(plan.clients.len());
    let is_over = |client| last_write(plan, history, client).is_some_and(|at| at < history.ended);
    match clients.all(is_over) {
        // Requests and faults that are still on their way can change keys, but nothing else.
        true => findings.withdraw(&[Claim::OwnKeysOnly, Claim::NothingLeft], reason),
        false => findings.withdraw(&Claim::ALL, reason),
    }
}

/// The latest possible arrival of a client's last write; `None` while the client is still running.
fn last_write(plan: &Plan, history: &History, client: u8) -> Option<Time> {
    let mut delay = Duration::ZERO;
    for event in &history.events {
        let is_end = match event.what {
            EventKind::Finished(of) | EventKind::GivesUp(of) => of == client,
            EventKind::FaultBegins(fault) => match plan.faults[usize::from(fault)].kind {
                FaultKind::DelayWrites(of, by) if of == client => {
                    delay = delay.max(by);
                    false
                }
                kind => kind == FaultKind::Crash(client),
            },
            _ => false,
        };
        if is_end {
            return Some(event.at.plus(plan.setting.most_delay + delay));
        }
    }
    None
}

/// The time by which every fault has played out: it has ended, and all clients have had time to work.
pub(crate) fn played_out(plan: &Plan, history: &History) -> Time {
    let first = |wanted: &dyn Fn(EventKind) -> bool| {
        let event = history.events.iter().find(|event| wanted(event.what));
        event.map(|event| event.at)
    };
    let ends = (0_u8..).zip(&plan.faults).filter_map(|(index, fault)| {
        let began =
            first(&|what| what == EventKind::FaultBegins(index)).or_else(|| match fault.when {
                Trigger::At(time) => Some(time),
                when => Some(when.time_in(history)?.max(history.ended)),
            })?;
        match fault.kind {
            FaultKind::DelayWrites(client, by) => {
                Some(last_write(plan, history, client).unwrap_or(began.plus(by)))
            }
            kind if is_permanent(kind, began, plan.setting.ends) => {
                (began >= history.ended).then_some(began)
            }
            kind => Some(began.plus(kind.lasts())),
        }
    });
    let work = plan.clients.iter().map(|client| {
        (client.work + client.more_work + client.gap) * u32::from(client.jobs.count())
    });
    let recovery = work.sum::<Duration>() + plan.setting.ttl * 2 + plan.setting.max_ttl;
    ends.max()
        .map_or(Time::ZERO, |end| end.plus(recovery).min(LATEST))
}
