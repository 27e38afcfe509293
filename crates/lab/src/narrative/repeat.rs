//! Collapses repeated attempts and extensions into one step with a count.

use super::grouping::{Bundle, Topic};
use super::narrator::Narrator;
use super::sentence::{client, list, moment, number};
use crate::history::{RequestKind, TokenId};
use crate::time::Time;
use std::collections::{BTreeMap, BTreeSet};

/// Outcomes that the trace has already reported.
#[derive(Debug, Default)]
pub(super) struct Reported {
    /// For each client, the key that blocked its last attempt.
    holders: BTreeMap<u8, TokenId>,
    /// Descriptions of failed attempts and extensions.
    failures: BTreeSet<String>,
}

/// Why a bundle can be collapsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Repeat {
    /// An attempt was refused because of this holder, like the client's previous one.
    Refused(u8),
    /// An attempt failed in the same way as an earlier one.
    Failed,
    /// An uneventful, successful extension.
    Extended,
    /// An extension failed in the same way as an earlier one.
    NotExtended,
}

impl Reported {
    pub(super) fn remember(&mut self, narrator: &Narrator<'_>, bundle: &Bundle) {
        match bundle.topic {
            Topic::Attempt(token) => {
                self.holders.remove(&token.client);
                let holder = narrator.refused_because_of(bundle, token);
                let newest = holder.and_then(|holder| keys_met(narrator, bundle, holder).max());
                if let Some(key) = newest {
                    self.holders.insert(token.client, key);
                }
                if narrator.has_failed(bundle) {
                    self.failures.insert(narrator.attempt(bundle, token));
                }
            }
            Topic::Extension(token) if narrator.is_failed_extension(bundle, token) => {
                self.failures.insert(narrator.extension(bundle, token));
            }
            _ => {}
        }
    }

    /// How `bundle` repeats what the trace has reported, if it does.
    fn again(&self, narrator: &Narrator<'_>, bundle: &Bundle) -> Option<Repeat> {
        match bundle.topic {
            Topic::Attempt(token) => {
                let holder = narrator.refused_because_of(bundle, token);
                let known = self.holders.get(&token.client).map(|key| key.client);
                match holder.filter(|holder| known == Some(*holder)) {
                    Some(holder) => Some(Repeat::Refused(holder)),
                    None if !narrator.has_failed(bundle) => None,
                    None => {
                        let is_reported = self.failures.contains(&narrator.attempt(bundle, token));
                        is_reported.then_some(Repeat::Failed)
                    }
                }
            }
            Topic::Extension(token) if narrator.is_smooth_extension(bundle, token) => {
                Some(Repeat::Extended)
            }
            Topic::Extension(token) => {
                let is_reported = self.failures.contains(&narrator.extension(bundle, token));
                is_reported.then_some(Repeat::NotExtended)
            }
            _ => None,
        }
    }

    /// Counts and summarizes the repetitions at the start of `next`, if there are any.
    pub(super) fn repeated(
        &self,
        narrator: &Narrator<'_>,
        next: &[Bundle],
    ) -> Option<(usize, String)> {
        let again = next.iter().map_while(|bundle| self.again(narrator, bundle));
        let again: Vec<Repeat> = again.collect();
        let run = &next[..again.len()];
        match again[..] {
            // A single extension keeps its own sentence, which shows the new deadline.
            [] | [Repeat::Extended] => None,
            _ => Some((run.len(), self.summarize(narrator, run, &again))),
        }
    }

    fn summarize(&self, narrator: &Narrator<'_>, run: &[Bundle], again: &[Repeat]) -> String {
        let having = |is_meant: fn(Repeat) -> bool| -> Vec<&Bundle> {
            let meant = run.iter().zip(again).filter(|(_, again)| is_meant(**again));
            meant.map(|(bundle, _)| bundle).collect()
        };
        let attempts = having(|again| matches!(again, Repeat::Refused(_) | Repeat::Failed));
        let extended = having(|again| again == Repeat::Extended);
        let failed = having(|again| again == Repeat::NotExtended);

        let Some(last) = attempts.last() else {
            let (who, s) = subject(&[&extended[..], &failed].concat());
            let last = moment(run.last().map_or(Time::ZERO, |bundle| bundle.at));
            return extensions(&who, s, (extended.len(), failed.len()), &last);
        };

        let (who, s) = subject(&attempts);
        let verb = if s.is_empty() { "try" } else { "tries" };
        let often = match attempts.len() {
            1 => "again".to_owned(),
            count => format!("{} more times until {}", number(count), moment(last.at)),
        };

        let holder = only_holder(again);
        let obstacle = holder.and_then(|holder| self.obstacle(narrator, &attempts, holder));
        let why = match &obstacle {
            Some(obstacle) => format!(": {obstacle}"),
            None => ", without success".to_owned(),
        };
        let mut text = format!("{who} {verb} {often}{why}");

        if !extended.is_empty() {
            let ((who, s), often) = (subject(&extended), times(extended.len()));
            let is_holder = holder.is_some_and(|holder| client(holder).to_string() == who);
            text += &match is_holder && obstacle.is_some() {
                true => format!(" and extends it {often}"),
                false => format!("; {who} extend{s} the lock {often}"),
            };
        }
        if !failed.is_empty() {
            let ((who, s), often) = (subject(&failed), times(failed.len()));
            text += &format!("; {who} fail{s} to extend the lock {often}");
        }
        text
    }

    /// Says how `holder` blocks these attempts, unless that differs between them.
    fn obstacle(
        &self,
        narrator: &Narrator<'_>,
        attempts: &[&Bundle],
        holder: u8,
    ) -> Option<String> {
        // The holder may have released its key and set another since the contender last tried.
        let meets_old_key = |attempt: &Bundle| {
            let known = actor(attempt).and_then(|contender| self.holders.get(&contender));
            keys_met(narrator, attempt, holder).any(|key| Some(&key) <= known)
        };
        let is_old = meets_old_key(attempts[0]);
        if attempts.iter().any(|one| meets_old_key(one) != is_old) {
            return None;
        }

        let a = client(holder);
        Some(match (is_old, narrator.holds_at(holder, attempts[0].at)) {
            (true, true) => format!("{a} still holds the lock"),
            (true, false) => format!("{a}'s key still exists"),
            (false, true) => format!("{a} holds the lock with a newer key"),
            (false, false) => format!("a new attempt by {a} gets there first"),
        })
    }
}

/// The holder that blocked every attempt of a run, if there is one.
fn only_holder(run: &[Repeat]) -> Option<u8> {
    let mut holders = run.iter().filter_map(|again| match again {
        Repeat::Refused(holder) => Some(Some(*holder)),
        Repeat::Failed => Some(None),
        Repeat::Extended | Repeat::NotExtended => None,
    });
    let first = holders.next()?;

    first.filter(|_| holders.all(|other| other == first))
}

/// The keys of `holder` that denied this attempt.
fn keys_met<'a>(
    narrator: &'a Narrator<'_>,
    attempt: &'a Bundle,
    holder: u8,
) -> impl Iterator<Item = TokenId> {
    let requests = narrator.exchanges(attempt, RequestKind::Set);
    let keys = requests.filter_map(|request| request.holder);
    keys.filter(move |key| key.client == holder)
}

/// The client that makes an attempt or an extension.
fn actor(bundle: &Bundle) -> Option<u8> {
    match bundle.topic {
        Topic::Attempt(token) | Topic::Extension(token) => Some(token.client),
        _ => None,
    }
}

/// The clients that act in these bundles, and the ending of their verb.
fn subject(bundles: &[&Bundle]) -> (String, &'static str) {
    let actors: BTreeSet<u8> = bundles.iter().filter_map(|bundle| actor(bundle)).collect();
    let s = if actors.len() == 1 { "s" } else { "" };

    (list(actors.into_iter().map(client)), s)
}

/// Summarizes a sequence that contains only extensions. `s` is the ending of its verbs.
fn extensions(who: &str, s: &str, (extended, failed): (usize, usize), last: &str) -> String {
    match (extended, failed) {
        (_, 0) => {
            let times = times(extended);
            format!("{who} extend{s} the lock {times}, most recently at {last}")
        }
        (0, 1) => format!("{who} fail{s} to extend the lock again"),
        (0, _) => {
            let times = number(failed);
            format!("{who} fail{s} to extend the lock {times} more times until {last}")
        }
        (_, _) => {
            let (times, all) = (number(extended), number(extended + failed));
            format!("{who} attempts {all} more extensions until {last}, {times} of them successful")
        }
    }
}

fn times(count: usize) -> String {
    match count {
        1 => "once".to_owned(),
        2 => "twice".to_owned(),
        _ => format!("{} times", number(count)),
    }
}
