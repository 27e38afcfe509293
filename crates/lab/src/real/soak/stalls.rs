//! Measures stalls of the host, and withdraws the verdicts that they can explain.
//!
//! A stall stops clients, relays and servers like a fault that nobody planned. It can delay a delete,
//! an extension or the next job. It never excuses a violation of safety, and never upholds a claim.
//!
//! A host that starves only a server or a client is not noticed.

use crate::claims::{Claim, Judge};
use crate::history::{Event, EventKind};
use crate::plan::{Fault, FaultKind, Trigger};
use crate::real::clock::Timestamp;
use crate::real::scripts::SOON;
use crate::scenario::Outcome;
use crate::time::Time;
use std::io;
use std::ops::Range;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::Duration;

const TICK: Duration = Duration::from_millis(10);
/// A longer gap between two ticks is a stall. Shorter ones are small against the time for a delete.
const MAX_GAP: Duration = Duration::from_millis(100);
/// The claims that have a deadline.
const TIMED: [Claim; 3] = [Claim::NothingLeft, Claim::Kept, Claim::Progress];

/// A thread that notices when it is not scheduled. It ends when this is dropped.
pub(super) struct StallMonitor {
    stalls: Receiver<Range<Timestamp>>,
    _stop: Sender<()>,
}

impl StallMonitor {
    pub(super) fn start() -> io::Result<Self> {
        let ((report, stalls), (stop, stopped)) = (mpsc::channel(), mpsc::channel());
        let mut last = Timestamp::now();
        std::thread::Builder::new().spawn(move || {
            while stopped.recv_timeout(TICK) == Err(RecvTimeoutError::Timeout) {
                let now = Timestamp::now();
                if now.since(last) > MAX_GAP && report.send(last..now).is_err() {
                    break;
                }
                last = now;
            }
        })?;
        Ok(Self {
            stalls,
            _stop: stop,
        })
    }

    /// The stalls since the previous call, in the time of a history that `began` then.
    pub(super) fn take(&self, began: Timestamp) -> Vec<Range<Time>> {
        let time = |at: Timestamp| Time::ZERO.plus(at.since(began));
        let stalls = self.stalls.try_iter().filter(|stall| stall.end > began);
        Vec::from_iter(stalls.map(|stall| time(stall.start)..time(stall.end)))
    }
}

/// Makes a broken claim unknown if it would hold, had each stall been a planned pause of all clients.
pub(super) fn withdraw_explained(part: &mut Outcome, stalls: &[Range<Time>], judge: &mut Judge) {
    let (mut plan, mut history) = (part.plan.clone(), part.history.clone());
    for stall in merged(stalls) {
        for client in (0..).take(plan.clients.len()) {
            // Stalls beyond the last index of a fault excuse nothing.
            let Ok(index) = u8::try_from(plan.faults.len()) else {
                break;
            };
            plan.faults.push(Fault {
                when: Trigger::At(stall.start),
                kind: FaultKind::Pause(client, stall.end.since(stall.start)),
            });
            history.events.push(Event {
                at: stall.start,
                what: EventKind::FaultBegins(index),
            });
        }
    }
    history.events.sort_by_key(|event| event.at);
    let with_stalls = judge.judge(&plan, &history);
    for claim in TIMED {
        if part.findings.broken(claim).is_some() && with_stalls.broken(claim).is_none() {
            part.findings.withdraw_stalled(claim);
        }
    }
}

/// Joins stalls that leave no time for a delete between them.
fn merged(stalls: &[Range<Time>]) -> Vec<Range<Time>> {
    let mut merged: Vec<Range<Time>> = Vec::new();
    for stall in stalls {
        match merged.last_mut() {
            Some(last) if stall.start <= last.end.plus(SOON) => last.end = stall.end,
            _ => merged.push(stall.clone()),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claims::Verdict;
    use crate::history::{History, TokenId};
    use crate::real::soak::{self, Report};
    use quorumlock::quorum::AcquireOutcome;

    fn token(client: u8) -> TokenId {
        TokenId { client, attempt: 1 }
    }

    /// A part with these events and stalls, whose times are in milliseconds.
    fn part(events: &[(u64, EventKind)], stalls: &[(u64, u64)]) -> Outcome {
        let event = |(at, what): &(u64, EventKind)| Event {
            at: Time::from_millis(*at),
            what: *what,
        };
        let plan = soak::plan(0);
        let history = History {
            events: events.iter().map(event).collect(),
            ended: Time::from_millis(9_000),
        };
        let findings = Judge::after(0).judge(&plan, &history);
        let mut part = Outcome {
            plan,
            history,
            findings,
        };
        let stall = |(from, to): &(u64, u64)| Time::from_millis(*from)..Time::from_millis(*to);
        let stalls = Vec::from_iter(stalls.iter().map(stall));
        withdraw_explained(&mut part, &stalls, &mut Judge::after(0));
        part
    }

    /// An attempt is refused at 1,010 ms, and its key is deleted at `deleted`.
    fn rollback(deleted: u64) -> [(u64, EventKind); 3] {
        let key = |holder| EventKind::Key {
            master: 0,
            holder,
            until: Time::from_millis(4_000),
        };
        let refused = EventKind::Refused(token(0), AcquireOutcome::Refused);
        [
            (1_000, key(Some(token(0)))),
            (1_010, refused),
            (deleted, key(None)),
        ]
    }

    #[test]
    fn a_late_delete_is_unknown_only_if_a_stall_explains_it() {
        let verdict = |deleted, stalls: &[(u64, u64)]| {
            let findings = part(&rollback(deleted), stalls).findings;
            findings.verdict(Claim::NothingLeft)
        };
        assert_eq!(verdict(2_500, &[]), Verdict::Broken);
        assert_eq!(verdict(2_500, &[(1_020, 2_400)]), Verdict::Unknown);
        let stutter = Vec::from_iter((0..100).map(|step| (1_020 + 14 * step, 1_030 + 14 * step)));
        assert_eq!(verdict(3_300, &stutter), Verdict::Unknown);
        for unrelated in [(100, 900), (2_100, 2_400), (1_020, 1_200)] {
            assert_eq!(verdict(2_500, &[unrelated]), Verdict::Broken);
        }
        assert_eq!(verdict(1_500, &[(1_020, 1_400)]), Verdict::Upheld);
    }

    #[test]
    fn a_stall_never_excuses_two_holders() {
        let holds = |client| EventKind::Holds {
            token: token(client),
            until: Time::from_millis(4_000),
            fence: 0,
        };
        let part = part(&[(1_000, holds(0)), (3_000, holds(1))], &[(500, 5_000)]);
        assert_eq!(part.findings.verdict(Claim::OneHolder), Verdict::Broken);
    }

    #[test]
    fn the_report_counts_a_stalled_part_as_neither_tested_nor_broken() {
        let mut report = Report::default();
        report.add(&part(&rollback(2_500), &[(1_020, 2_400)]), &[]);
        assert_eq!(report.of(Claim::NothingLeft), soak::Counts::default());
        assert_eq!(report.stalled(Claim::NothingLeft), 1);
        assert_eq!(report.stalled(Claim::Kept), 0);
    }
}
