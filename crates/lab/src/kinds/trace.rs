//! Prints a history: its faults, holders and periodic jobs.

use super::{JobEvent, LockKind, Run};
use crate::history::{Deed, Kind, TokenId, What};
use crate::telling::sentence::{client, list, master};
use crate::telling::{describe_fault, moment};
use quorumlock::quorum::PeriodVerdict;
use std::collections::BTreeSet;
use std::fmt;

impl fmt::Display for Run {
    /// Writes one line per step. `!!` marks the violation.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let events = self.history.events.iter();
        let events = events.filter_map(|event| Some((event.at, "", self.describe(event.what)?)));
        let jobs = self.jobs.iter().filter_map(|(at, who, event)| {
            Some((
                *at,
                "",
                format!("{} {}", client(*who), describe_job(*event)?),
            ))
        });
        let violation = self
            .check()
            .violation
            .map(|(at, text)| (at, "!!", text.to_owned()));
        let mut lines: Vec<_> = jobs.chain(events).chain(violation).collect();
        lines.sort_by_key(|(at, ..)| *at);
        lines
            .iter()
            .try_for_each(|(at, mark, text)| writeln!(f, "{:>12} {mark:<2} {text}", moment(*at)))
    }
}

impl Run {
    fn describe(&self, what: What) -> Option<String> {
        let (token, text) = match what {
            What::Struck(fault) => {
                let strike = self.plan.faults[usize::from(fault)].strike;
                return Some(describe_fault(&[strike], self.plan.setting.masters));
            }
            What::Holds { token, .. } => (token, self.describe_grant(token)),
            What::Refused(token, _) if token.attempt == 1 => {
                (token, "is refused, and waits".to_owned())
            }
            What::Lost(token, _) => (token, "loses the lock".to_owned()),
            What::LetsGo(token) => (token, "releases".to_owned()),
            _ => return None,
        };
        Some(format!("{} {text}", client(token.client)))
    }

    fn describe_grant(&self, token: TokenId) -> String {
        let events = self.history.events.iter().map(|event| event.what);
        let grants = events
            .take_while(|what| *what != What::Wins(token))
            .filter_map(|what| match what {
                What::Done(request, Deed::Yes)
                    if request.token == token && request.kind == Kind::Set =>
                {
                    Some(request.master)
                }
                _ => None,
            });
        let lock = match self.kind {
            LockKind::Permits => "a permit",
            kind if kind.is_reader(token.client) => "a read lock",
            _ => "the exclusive lock",
        };
        format!(
            "holds {lock} on {}",
            list(grants.collect::<BTreeSet<_>>().into_iter().map(master))
        )
    }
}

fn describe_job(event: JobEvent) -> Option<&'static str> {
    Some(match event {
        JobEvent::Checks | JobEvent::Succeeds => return None,
        JobEvent::Decides(PeriodVerdict::Done) => "finds the record, and skips the job",
        JobEvent::Decides(PeriodVerdict::Due) => "starts the job",
        JobEvent::Decides(PeriodVerdict::Unknown) => "starts the job, and warns that it may repeat",
        JobEvent::Decides(PeriodVerdict::Refused) => {
            "cannot tell whether the job has run, and fails"
        }
        JobEvent::Decides(PeriodVerdict::Unconfirmed) => "cannot record the period, and fails",
        JobEvent::Recorded => "has completed the job",
    })
}
