//! Checks a history against the invariants of its kind, in true time.

use super::{JobEvent, LockKind, PERIOD, PERMITS, Run};
use crate::history::{TokenId, What};
use crate::plan::Strike;
use crate::time::Time;
use quorumlock::quorum::PeriodVerdict;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const UNFINISHED: &str = "a client never finishes";

#[derive(Default)]
pub(super) struct Findings {
    pub(super) tested: bool,
    pub(super) violation: Option<(Time, &'static str)>,
}

impl Findings {
    fn note(&mut self, at: Time, violation: Option<&'static str>) {
        self.violation = self.violation.or(violation.map(|text| (at, text)));
    }
}

impl Run {
    /// Describes the first violation of an invariant, if there is one.
    pub fn violation(&self) -> Option<&'static str> {
        self.check().violation.map(|(_, text)| text)
    }

    pub(super) fn check(&self) -> Findings {
        let mut found = self.check_holders();
        if self.kind.is_periodic() {
            found.tested = false;
            self.check_periods(&mut found);
        }
        let ended = self
            .history
            .events
            .iter()
            .filter_map(|event| match event.what {
                What::Finished(client) | What::GivesUp(client) => Some(client),
                What::Struck(fault) => match self.plan.faults[usize::from(fault)].strike {
                    Strike::Crash(client) => Some(client),
                    _ => None,
                },
                _ => None,
            });
        let unfinished = ended.collect::<BTreeSet<_>>().len() < self.plan.clients.len();
        found.note(self.history.ended, unfinished.then_some(UNFINISHED));
        found
    }

    fn check_holders(&self) -> Findings {
        let (mut found, mut holders) = (Findings::default(), BTreeMap::<TokenId, Time>::new());
        for event in &self.history.events {
            let conflict = |token: TokenId| {
                let others = holders
                    .iter()
                    .filter(|(other, until)| **other != token && **until > event.at);
                self.conflict(token.client, others.map(|(other, _)| other.client))
            };
            match event.what {
                What::Tries(token) => found.tested |= conflict(token).is_some(),
                What::Holds { token, until, .. } | What::Extended(token, until) => {
                    found.note(event.at, conflict(token));
                    holders.insert(token, until);
                }
                What::Lost(token, _) | What::LetsGo(token) => drop(holders.remove(&token)),
                _ => {}
            }
        }
        found
    }

    /// Why `client` must not hold the lock beside `others`, if so.
    fn conflict(&self, client: u8, mut others: impl Iterator<Item = u8>) -> Option<&'static str> {
        match self.kind {
            LockKind::Permits => {
                (others.count() >= PERMITS).then_some("three clients hold two permits")
            }
            kind => others
                .any(|other| !kind.is_reader(client) || !kind.is_reader(other))
                .then_some("a writer is not the only holder"),
        }
    }

    fn check_periods(&self, found: &mut Findings) {
        use PeriodVerdict::{Done, Due, Unknown};
        // The period for which a job was scheduled, whatever its host's clock says.
        let period =
            |client: u8| self.plan.clients[usize::from(client)].starts.as_secs() / PERIOD.as_secs();
        let (mut started, mut recorded, mut succeeded) = (BTreeSet::new(), BTreeSet::new(), None);
        // The clients whose check began after their period was recorded.
        let mut late = BTreeSet::new();
        let at_most_once = self.kind == LockKind::AtMostOnce;
        for &(at, client, event) in &self.jobs {
            let period = period(client);
            match event {
                JobEvent::Checks
                    if recorded.contains(&period) || at_most_once && started.contains(&period) =>
                {
                    found.tested = true;
                    late.insert(client);
                }
                JobEvent::Decides(Due | Unknown) if at_most_once => {
                    found.note(
                        at,
                        (!started.insert(period)).then_some("the job starts twice in one period"),
                    );
                }
                JobEvent::Decides(Due) if late.contains(&client) => {
                    found.note(at, Some("a completed job runs again without a warning"));
                }
                JobEvent::Decides(Done) if !at_most_once && succeeded < Some(period) => {
                    found.note(at, Some("a job that never succeeded is skipped"));
                }
                JobEvent::Succeeds => succeeded = succeeded.max(Some(period)),
                JobEvent::Recorded => drop(recorded.insert(period)),
                JobEvent::Checks | JobEvent::Decides(_) => {}
            }
        }
    }
}
