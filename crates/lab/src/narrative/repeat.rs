//! Collapses repeated attempts and extensions into one step with a count.

use super::grouping::{Bundle, Topic};
use super::narrator::Narrator;
use super::sentence::{client, list, moment, number};
use crate::time::Time;
use std::collections::{BTreeMap, BTreeSet};

/// Outcomes that the trace has already reported.
#[derive(Debug, Default)]
pub(super) struct Reported {
    /// For each client, the holder that blocked its last attempt.
    holders: BTreeMap<u8, u8>,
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
                if let Some(holder) = narrator.refused_because_of(bundle, token) {
                    self.holders.insert(token.client, holder);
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
                let known = self.holders.get(&token.client);
                match holder.filter(|holder| known == Some(holder)) {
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
            _ => Some((run.len(), summarize(narrator, run, &again))),
        }
    }
}

fn summarize(narrator: &Narrator<'_>, run: &[Bundle], again: &[Repeat]) -> String {
    let last = moment(run.last().map_or(Time::ZERO, |bundle| bundle.at));
    let mut contenders = BTreeSet::new();
    let mut holders = BTreeSet::new();
    let mut extenders = BTreeSet::new();
    let mut has_other_failure = false;
    for (bundle, again) in run.iter().zip(again) {
        match (bundle.topic, again) {
            (Topic::Attempt(token), again) => {
                contenders.insert(client(token.client));
                match again {
                    Repeat::Refused(holder) => _ = holders.insert(*holder),
                    _ => has_other_failure = true,
                }
            }
            (Topic::Extension(token), _) => _ = extenders.insert(client(token.client)),
            _ => {}
        }
    }
    let count = |kind: Repeat| again.iter().filter(|other| **other == kind).count();
    let (extended, failed) = (count(Repeat::Extended), count(Repeat::NotExtended));
    let tries = again.len() - extended - failed;
    let s = if extenders.len() == 1 { "s" } else { "" };
    if tries == 0 {
        return extensions(&list(&extenders), s, (extended, failed), &last);
    }
    let (who, verb) = (
        list(&contenders),
        if contenders.len() == 1 {
            "tries"
        } else {
            "try"
        },
    );
    let often = match tries {
        1 => "again".to_owned(),
        _ => format!("{} more times until {last}", number(tries)),
    };
    let holder = holders
        .first()
        .filter(|_| !has_other_failure && holders.len() == 1);
    let why = match holder {
        Some(holder) if narrator.holds_at(*holder, run[0].at) => {
            format!(": {} still holds the lock", client(*holder))
        }
        Some(holder) => format!(": {}'s key still exists", client(*holder)),
        None => ", without success".to_owned(),
    };
    let own = extenders
        .iter()
        .eq(holder.map(|holder| client(*holder)).iter());
    let also = match (extended, own) {
        (0, _) => String::new(),
        (_, true) => format!(" and extends it {}", times(extended)),
        (_, false) => format!(
            "; {} extend{s} the lock {}",
            list(&extenders),
            times(extended)
        ),
    };
    format!("{who} {verb} {often}{why}{also}")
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
