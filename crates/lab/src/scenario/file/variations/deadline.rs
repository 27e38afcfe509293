//! Ends a holder's work just before it gives up its lock.
//!
//! A holder that loses its lock abandons its work, and one with little work is done before a rival
//! arrives. Neither does any harm. The lengths that do can span a few milliseconds, which random
//! ones miss, so the latest is read from a run in which the work was abandoned.

use super::draw::{millis, parse};
use super::{Override, Variations};
use crate::claims::Claim;
use crate::history::{self, Answer, EventKind};
use crate::scenario::Outcome;
use crate::time::{Clock, Time};
use std::time::Duration;

/// A seed's variation, simulated.
pub(super) struct Trial {
    pub(super) groups: Vec<Vec<Override>>,
    pub(super) outcome: Outcome,
}

impl Variations<'_> {
    /// Simulates a seed's variation, unless it exceeds a limit of the format. Abandoned work is
    /// shortened if that breaks more claims.
    pub(super) fn trial(&self, seed: u64) -> Option<Trial> {
        let run = |groups: Vec<Vec<Override>>| {
            let outcome = self.vary(&groups)?.run();
            Some(Trial { groups, outcome })
        };
        let drawn = run(self.draw(seed))?;
        if self.is_narrow {
            return Some(drawn);
        }
        let worse = (0..self.file.size().clients)
            .filter_map(|client| finish_in_time(&drawn.outcome, client))
            .filter_map(|changes| run([drawn.groups.clone(), vec![parse(&changes)]].concat()))
            .find(|shortened| breaks_more(&shortened.outcome, &drawn.outcome));
        worse.or(Some(drawn))
    }
}

/// Whether `one` breaks every safety claim that `other` does, and another.
fn breaks_more(one: &Outcome, other: &Outcome) -> bool {
    let breaks = |claim: &Claim| [one, other].map(|run| run.findings.broken(*claim).is_some());
    let pairs = Vec::from_iter(Claim::SAFETY.iter().map(breaks));
    pairs.contains(&[true, false]) && !pairs.contains(&[false, true])
}

/// The changes that shorten a client's work to fit the first lock that it lost.
fn finish_in_time(run: &Outcome, client: u8) -> Option<Vec<String>> {
    let plan = &run.plan.clients[usize::from(client)];
    let (read, deadline) = first_lost_hold(run, client)?;
    // The work begins with the reply to the read, and is timed by the client's own clock.
    let began = read.plus(run.plan.setting.most_delay);
    let clock = Clock::new(0, plan.clock_ppm);
    let work = Duration::from_nanos(clock.at(deadline).checked_sub(clock.at(began))?);
    let name = history::name(client);
    let mut changes = vec![format!("{name}.work={}", millis(work))];
    if !plan.more_work.is_zero() {
        changes.push(format!("{name}.work-jitter=0s"));
    }
    (work < plan.work + plan.more_work).then_some(changes)
}

/// When the client read the job's status under that lock, and until when it would have written.
fn first_lost_hold(run: &Outcome, client: u8) -> Option<(Time, Time)> {
    let (mut read, mut valid_until) = (None, Time::NEVER);
    for event in &run.history.events {
        match event.what {
            EventKind::Holds { token, until, .. } if token.client == client => {
                (read, valid_until) = (None, until);
            }
            EventKind::Extended(token, until) if token.client == client => valid_until = until,
            EventKind::Looked { token, answer, .. } if token.client == client => {
                read = (answer != Answer::Again).then_some(event.at);
            }
            EventKind::Lost(token, _) if token.client == client => {
                return Some((read?, valid_until.min(event.at)));
            }
            _ => {}
        }
    }
    None
}
