//! What happens again and again is told once, with how often.

use super::bundle::{Bundle, Topic};
use super::sentence::{client, list, moment, number};
use super::tale::Tale;
use crate::time::Time;
use std::collections::{BTreeMap, BTreeSet};

/// What has been told already.
#[derive(Debug, Default)]
pub(super) struct Told {
    /// By client: who had the lock when it was last refused.
    holders: BTreeMap<u8, u8>,
    /// How attempts and extensions failed.
    failures: BTreeSet<String>,
}

/// Why a bundle is no news.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Again {
    /// The same client has the lock as before.
    Refused(u8),
    /// An attempt failed as one before it.
    InVain,
    /// An extension went as it should.
    Extended,
    /// An extension failed as one before it.
    NotExtended,
}

impl Told {
    pub(super) fn remember(&mut self, tale: &Tale<'_>, bundle: &Bundle) {
        match bundle.topic {
            Topic::Attempt(token) => {
                self.holders.remove(&token.client);
                if let Some(holder) = tale.refused_because_of(bundle) {
                    self.holders.insert(token.client, holder);
                }
                if tale.has_failed(bundle) {
                    self.failures.insert(tale.attempt(bundle, token));
                }
            }
            Topic::Extension(token) if !tale.has_extended(bundle) => {
                self.failures.insert(tale.extension(bundle, token));
            }
            _ => {}
        }
    }

    fn again(&self, tale: &Tale<'_>, bundle: &Bundle) -> Option<Again> {
        match bundle.topic {
            Topic::Attempt(token) => {
                let holder = tale.refused_because_of(bundle);
                let known = self.holders.get(&token.client);
                match holder.filter(|holder| known == Some(holder)) {
                    Some(holder) => Some(Again::Refused(holder)),
                    None if !tale.has_failed(bundle) => None,
                    None => {
                        let is_told = self.failures.contains(&tale.attempt(bundle, token));
                        is_told.then_some(Again::InVain)
                    }
                }
            }
            Topic::Extension(_) if tale.is_smooth_extension(bundle) => Some(Again::Extended),
            Topic::Extension(token) => {
                let is_told = self.failures.contains(&tale.extension(bundle, token));
                is_told.then_some(Again::NotExtended)
            }
            _ => None,
        }
    }

    /// How many of the next bundles are no news, and what they come to; `None` if the next is.
    pub(super) fn repeated(&self, tale: &Tale<'_>, next: &[Bundle]) -> Option<(usize, String)> {
        let again = next.iter().map_while(|bundle| self.again(tale, bundle));
        let again: Vec<Again> = again.collect();
        let run = &next[..again.len()];
        match again[..] {
            // One extension is worth its own sentence: it says until when.
            [] | [Again::Extended] => None,
            _ => Some((run.len(), tell_run(tale, run, &again))),
        }
    }
}

fn tell_run(tale: &Tale<'_>, run: &[Bundle], again: &[Again]) -> String {
    let last = moment(run.last().map_or(Time::ZERO, |bundle| bundle.at));
    let mut triers = BTreeSet::new();
    let mut holders = BTreeSet::new();
    let mut extenders = BTreeSet::new();
    let mut is_in_vain = false;
    for (bundle, again) in run.iter().zip(again) {
        match (bundle.topic, again) {
            (Topic::Attempt(token), again) => {
                triers.insert(client(token.client));
                match again {
                    Again::Refused(holder) => _ = holders.insert(*holder),
                    _ => is_in_vain = true,
                }
            }
            (Topic::Extension(token), _) => _ = extenders.insert(client(token.client)),
            _ => {}
        }
    }
    let count = |kind: Again| again.iter().filter(|other| **other == kind).count();
    let (extended, failed) = (count(Again::Extended), count(Again::NotExtended));
    let tries = again.len() - extended - failed;
    if tries == 0 {
        return extensions(&list(&extenders), (extended, failed), &last);
    }
    let (who, verb) = (
        list(&triers),
        if triers.len() == 1 { "tries" } else { "try" },
    );
    let often = match tries {
        1 => "again".to_owned(),
        _ => format!("{} more times until {last}", number(tries)),
    };
    let holder = holders
        .first()
        .filter(|_| !is_in_vain && holders.len() == 1);
    let why = match holder {
        Some(holder) if tale.holds_at(*holder, run[0].at) => {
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
            "; {} extends the lock {}",
            list(&extenders),
            times(extended)
        ),
    };
    format!("{who} {verb} {often}{why}{also}")
}

/// Nothing but extensions: so many that went well, and so many that did not.
fn extensions(who: &str, (extended, failed): (usize, usize), last: &str) -> String {
    match (extended, failed) {
        (_, 0) => {
            let times = times(extended);
            format!("{who} extends the lock {times}, most recently at {last}")
        }
        (0, 1) => format!("{who} fails to extend the lock again"),
        (0, _) => {
            let times = number(failed);
            format!("{who} fails to extend the lock {times} more times until {last}")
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
