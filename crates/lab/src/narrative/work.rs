//! Describes clients' accesses to the protected resource.

use super::grouping::{Bundle, Topic};
use super::narrator::Narrator;
use super::sentence::{client, moment, span};
use super::spans::checked_fence;
use crate::history::{Answer, Event, EventKind, History, TokenId};
use crate::plan::{FaultKind, Flaw, LockModel};
use crate::time::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// An access that shows the account a higher fencing token than any before.
pub(super) struct NewestFence {
    event: usize,
    fence: u64,
    token: TokenId,
}

pub(super) fn newest_fences(model: &LockModel, history: &History) -> Vec<NewestFence> {
    let mut fences = BTreeMap::new();
    let mut newest: Vec<NewestFence> = Vec::new();

    for (event, Event { what, .. }) in history.events.iter().enumerate() {
        let token = match *what {
            EventKind::Holds { token, fence, .. } => {
                fences.insert(token, fence);
                continue;
            }
            EventKind::Looked { token, .. } if model.fences_reads(token.client) => token,
            EventKind::Charged { token, .. } => token,
            _ => continue,
        };

        let fence = fences.get(&token).copied().unwrap_or(0);
        if fence > newest.last().map_or(0, |seen| seen.fence) {
            newest.push(NewestFence {
                event,
                fence,
                token,
            });
        }
    }
    newest
}

impl Narrator<'_> {
    /// Describes a read, a validity check, a write, or a check followed by a write.
    pub(super) fn work(&self, bundle: &Bundle, token: TokenId) -> String {
        let a = client(token.client);
        let checks = self
            .events(bundle)
            .any(|event| matches!(event.what, EventKind::Checks(_)));
        let checks = match checks || matches!(bundle.topic, Topic::Check(_)) {
            true => "finds its lock still valid and ",
            false => "",
        };
        for index in &bundle.events {
            match self.history.events[*index].what {
                EventKind::Looked { answer, .. } if self.plan.model.period.is_some() => {
                    return format!("{a} {}", self.period_step(token, *index, answer));
                }
                EventKind::Looked { job, answer, .. } => {
                    return self.look(token, (*index, job), answer);
                }
                EventKind::Charged { job, answer, .. } => {
                    let charge = self.charge(token, (*index, job), answer);
                    return format!("{a} {checks}{charge}");
                }
                _ => {}
            }
        }
        format!(
            "{a} checks its lock for the last time: still valid. Its next instruction is the write"
        )
    }

    /// The time of a client's last lock check, if the write that it allowed arrives after `bundle`.
    pub(super) fn pending_write(&self, bundle: &Bundle, client: u8) -> Option<(TokenId, Time)> {
        let (before, after) = self.history.events.split_at(*bundle.events.first()?);
        let is_attempt = |event: &&Event| matches!(event.what, EventKind::Tries(token) if token.client == client);
        let mut attempt = before.iter().rev().take_while(|event| !is_attempt(event));
        let (checked, at) = attempt.find_map(|event| match event.what {
            EventKind::Checks(token) if token.client == client => Some((token, event.at)),
            _ => None,
        })?;
        let is_write = |event: &Event| matches!(event.what, EventKind::Charged { token, .. } if token == checked);
        after.iter().any(is_write).then_some((checked, at))
    }

    /// Whether a client that checked its lock at `checked_at` has certainly sent its write by `now`.
    pub(super) fn has_sent_write(&self, client: u8, checked_at: Time, now: Time) -> bool {
        let plan = self.plan.clients.get(usize::from(client));
        let due = checked_at.plus(plan.map_or(Duration::ZERO, |plan| plan.gap));

        let is_blocked = self.fault_intervals.iter().any(|interval| {
            let kind = self.fault_kind(interval.fault);
            matches!(kind, Some(FaultKind::Block(of, _)) if of == client)
                && (interval.from..interval.until).contains(&now)
        });

        due <= now && !is_blocked
    }

    /// Describes what the masters told a periodic job at this event.
    fn period_step(&self, token: TokenId, index: usize, answer: Answer) -> &'static str {
        let (before, after) = self.history.events.split_at(index);
        let writes = |events: &[Event]| {
            events.iter().any(
                |event| matches!(event.what, EventKind::Charged { token: of, .. } if of == token),
            )
        };
        match answer {
            Answer::Accepted => "finds no record of the period, and starts the job",
            Answer::Again if writes(before) && self.plan.model.flaw == Some(Flaw::NoRecord) => {
                "is done, but the masters keep no record of the period"
            }
            Answer::Again if writes(before) => "has recorded the period on a quorum",
            Answer::Again => "finds the period's record, and skips the job",
            Answer::Stale if writes(after) => {
                "cannot tell whether the job has run, and starts it with a warning"
            }
            Answer::Stale => "cannot tell whether the job has run",
        }
    }

    fn look(&self, token: TokenId, (index, job): (usize, u8), answer: Answer) -> String {
        // Omit a randomized duration; the time of the write shows it.
        let work = self.plan.clients.get(usize::from(token.client));
        let work = work.filter(|client| client.more_work.is_zero());
        let work = work.map_or(Duration::ZERO, |client| client.work);
        let found = match answer {
            Answer::Accepted if work.is_zero() => ": unpaid".to_owned(),
            Answer::Accepted => format!(": unpaid. It works for {}", span(work)),
            Answer::Again => ": already paid".to_owned(),
            Answer::Stale => format!(
                ": rejected by the account, which {}",
                self.why_stale(token, index)
            ),
        };

        let presented = match checked_fence(self.plan, self.hold_intervals, token) {
            None => String::new(),
            Some(fence) if self.plan.model.fences_reads(token.client) => {
                format!(", presenting token {fence}")
            }
            Some(_) => " without presenting its token".to_owned(),
        };

        format!(
            "{} reads the status of {}{presented}{found}",
            client(token.client),
            self.job(job)
        )
    }

    fn charge(&self, token: TokenId, (index, job): (usize, u8), answer: Answer) -> String {
        let mut before = self.history.events[..index].iter();
        let earlier = before.find_map(|event| match event.what {
            EventKind::Charged {
                token,
                job: other,
                answer: Answer::Accepted,
            } if other == job => Some((token.client, moment(event.at))),
            _ => None,
        });
        let job = self.job(job);
        match (answer, earlier) {
            (Answer::Accepted, None) => format!("charges the account for {job}"),
            (Answer::Accepted, Some((first, at))) if first == token.client => {
                format!("charges the account for {job} again, as it did at {at}")
            }
            (Answer::Accepted, Some((first, at))) => {
                let b = client(first);
                format!("charges the account for {job} again: {b} did so at {at}")
            }
            (Answer::Again, _) => {
                format!("submits {job}, which the account ignores as a duplicate")
            }
            (Answer::Stale, _) => {
                format!(
                    "is rejected by the account, which {}",
                    self.why_stale(token, index)
                )
            }
        }
    }

    /// The verb phrase for why the account rejects the access in the event with this index.
    fn why_stale(&self, token: TokenId, index: usize) -> String {
        let earlier = self
            .newest_fences
            .partition_point(|seen| seen.event < index);
        let seen = self.newest_fences[..earlier].last();
        let seen = seen.map(|seen| (seen.fence, seen.token));

        match (checked_fence(self.plan, self.hold_intervals, token), seen) {
            (Some(own), Some((highest, _))) if own < highest => {
                "has seen a higher fencing token".to_owned()
            }
            (Some(own), Some((highest, first))) if own == highest && first != token => {
                format!(
                    "has seen the same fencing token from {}",
                    client(first.client)
                )
            }
            _ if self.plan.setting.resource.token => "stores another owner token".to_owned(),
            _ => "has seen a newer holder".to_owned(),
        }
    }

    /// A job's name. Jobs are numbered from one across all clients.
    fn job(&self, job: u8) -> String {
        if self.plan.model.period.is_some() {
            return format!("the payment of period {}", u16::from(job) + 1);
        }
        let clients = (0_u8..).zip(&self.plan.clients);
        let ids = clients.flat_map(|(me, client)| {
            let indices = 0..client.jobs.count();
            indices.map(move |index| client.jobs.id(me, index))
        });
        let mut ids: Vec<u8> = ids.collect();
        ids.sort_unstable();
        ids.dedup();
        match ids.iter().position(|id| *id == job) {
            Some(index) if ids.len() > 1 => format!("payment {}", index + 1),
            _ => "the payment".to_owned(),
        }
    }
}
