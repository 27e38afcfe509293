//! Summarizes a history's setup and violations.

use super::fault;
use super::narrator::Narrator;
use super::sentence::{Name, Sentence, capital_number, client, list, master, moment, uncapitalize};
use super::settings::{describe_drift, describe_quorum};
use super::spans::lasting;
use crate::claims::{Break, Claim, Findings};
use crate::history::{Effect, Event, EventKind, TokenId};
use crate::plan::{FaultKind, List, LockStrategy};
use crate::time::Time;
use std::collections::BTreeSet;

/// A history in a few sentences.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Summary {
    /// The outcome in one line.
    pub(crate) headline: String,
    /// The participants and injected faults.
    pub(crate) run: Vec<Sentence>,
    /// An explanation of each violated claim.
    pub(crate) breaks: Vec<(Claim, Vec<Sentence>)>,
}

/// The headline for each violation, the easiest to understand first.
const HEADLINES: [(Claim, &str); Claim::ALL.len()] = [
    (Claim::Once, "The same job was done twice"),
    (
        Claim::OneHolder,
        "Two clients held the lock at the same time",
    ),
    (
        Claim::InOrder,
        "The resource accepted a write from a stale holder",
    ),
    (
        Claim::Alive,
        "A client acquired a lock that had already expired",
    ),
    (
        Claim::OwnKeysOnly,
        "A client modified a key that it did not own",
    ),
    (Claim::FencesGrow, "Fencing tokens did not increase"),
    (Claim::NothingLeft, "A key was left behind"),
    (Claim::Kept, "A lock was lost without a sufficient fault"),
    (
        Claim::AtOnce,
        "New masters were slow to grant the first lock",
    ),
    (
        Claim::Progress,
        "A client made progress too late or not at all",
    ),
];

/// The headline for a violation of `claim`.
pub fn broken(claim: Claim) -> &'static str {
    let found = HEADLINES.iter().find(|(other, _)| *other == claim);
    found.map_or(claim.sentence(), |(_, headline)| headline)
}

impl Findings {
    /// Like [`broken`], but worded for the kind of lock in this run.
    pub(crate) fn headline(&self, claim: Claim) -> &'static str {
        match claim {
            Claim::OneHolder if self.model.permits.is_some() => {
                "There were more holders than permits"
            }
            Claim::OneHolder if self.model.readers != 0 => "A writer was not the only holder",
            _ => broken(claim),
        }
    }
}

pub(super) fn summary(narrator: &Narrator<'_>, findings: &Findings) -> Summary {
    let broken = HEADLINES
        .iter()
        .filter_map(|(claim, _)| Some((*claim, findings.broken(*claim)?)));
    let mut broken: Vec<(Claim, Break)> = broken.collect();
    // Earliest first. The sort is stable, so ties keep the order of `HEADLINES`.
    broken.sort_by_key(|(claim, broken)| narrator.breaks_at(*claim, *broken));
    let tested = Claim::ALL
        .into_iter()
        .any(|claim| findings.is_tested(claim));
    let headline = match (broken.first(), findings.undecided()) {
        (Some((claim, _)), _) => findings.headline(*claim).to_owned(),
        (None, Some(reason)) => format!("No verdict: {}", reason.text()),
        (None, None) if tested => "All tested claims were upheld".to_owned(),
        (None, None) => "No claim was tested".to_owned(),
    };
    let mut causes = BTreeSet::new();
    let breaks = broken.into_iter().map(|(claim, broken)| {
        let at = narrator.breaks_at(claim, broken);
        let reasons = [
            narrator.cause(at, broken),
            skipped_quarantine(&narrator.history.events[..at]),
        ];
        let reasons = reasons
            .into_iter()
            .flatten()
            .filter(|cause| causes.insert(cause.clone()));
        let text = std::iter::once(narrator.broken(claim, broken)).chain(reasons);
        let text = text.map(|text| Sentence::read(&text));
        (claim, text.collect())
    });
    Summary {
        headline,
        run: narrator.run(),
        breaks: breaks.collect(),
    }
}

impl Narrator<'_> {
    /// The participants and injected faults.
    fn run(&self) -> Vec<Sentence> {
        let clients = self.plan.clients.len();
        let lockers = self.lockers();
        let quorum = describe_quorum(self.plan, &lockers);
        let who = match (clients, &quorum) {
            (_, None) => format!("{} clients work without a lock", capital_number(clients)),
            (_, _) if lockers.len() < clients => format!(
                "{} clients work, but the lock is used only by {}",
                capital_number(clients),
                list(lockers.iter().map(|(me, _)| client(*me)))
            ),
            (_, _) if self.plan.model.permits.is_some() => {
                format!(
                    "{} clients compete for the permits of one lock",
                    capital_number(clients)
                )
            }
            (1, _) => "One client requests a lock".to_owned(),
            _ => format!("{} clients compete for one lock", capital_number(clients)),
        };
        let groups = self.simultaneous_faults().into_iter();
        let phrases = groups.map(|(at, kinds)| {
            let injected = self.injection(&kinds, at);
            format!("{}, at {}", uncapitalize(&injected), moment(at))
        });
        let phrases: Vec<String> = phrases.collect();
        let drift = describe_drift(self.plan);
        let faults = match phrases.len() {
            0 if drift.is_some() => "No other fault was injected".to_owned(),
            0 => "No fault was injected".to_owned(),
            1 => format!("One fault was injected: {}", phrases[0]),
            count => {
                let count = capital_number(count);
                let text = if phrases.len() > 3 {
                    String::new()
                } else {
                    format!(": {}", phrases.join("; "))
                };
                format!("{count} faults were injected{text}")
            }
        };
        let text = [Some(who), quorum, self.group(), drift, Some(faults)];
        text.iter()
            .flatten()
            .map(|text| Sentence::read(text))
            .collect()
    }

    /// Each client that locks, with the masters that it asks. A naive lock asks only the first.
    fn lockers(&self) -> Vec<(u8, List)> {
        // Only a simulated run's model marks its plain clients, but their requests always do.
        let is_naive = |me: u8, first: u8| {
            let mut requests = self.exchanges.iter().map(|exchange| exchange.message);
            !self.plan.model.is_plain(me)
                && requests.all(|request| request.token.client != me || request.master == first)
        };

        let clients = (0_u8..).zip(&self.plan.clients);
        let lockers = clients.filter_map(|(me, plan)| match plan.recipe {
            LockStrategy::None => None,
            LockStrategy::ByHand { .. } if is_naive(me, plan.list.master(0)) => {
                Some((me, List::of([plan.list.master(0)])))
            }
            LockStrategy::ByHand { .. } | LockStrategy::Quorumlock => Some((me, plan.list)),
        });
        lockers.collect()
    }

    /// Describes a violation.
    fn broken(&self, claim: Claim, broken: Break) -> String {
        let event = self.history.events[broken.at];
        let with = broken.with.map(|with| self.history.events[with]);
        let who = whose(event.what).map_or("a client".to_owned(), name);
        let at = format!("At {} {who}", moment(event.at));
        let other = with.and_then(|with| Some((name(whose(with.what)?), moment(with.at))));
        let is_read = matches!(event.what, EventKind::Looked { .. });
        match (claim, other) {
            (Claim::OneHolder, _) if self.plan.model.permits.is_some() => {
                format!("{at} holds a permit, although others hold them all")
            }
            (Claim::Once, Some((other, before))) if is_read => {
                format!("{at} starts a job that {other} had already run by {before}")
            }
            (Claim::Progress, _) if is_read && self.plan.model.period.is_some() => {
                format!("{at} skips a job that has never succeeded")
            }
            (Claim::OneHolder, Some((other, since))) => format!(
                "{at} holds the lock, although {other} has held it since {since} and still relies on it"
            ),
            (Claim::Alive, _) => format!("{at} acquires a lock that has already expired"),
            (Claim::InOrder, Some((other, since))) if other == who => {
                format!(
                    "{at} writes under an old lock, although it acquired a newer one at {since}"
                )
            }
            (Claim::InOrder, Some((other, since))) => {
                format!(
                    "{at} writes to the account, although {other} acquired the lock after it, at {since}"
                )
            }
            (Claim::Once, Some((other, before))) => {
                let other = if other == who { "it".to_owned() } else { other };
                format!("{at} charges the account for a payment that {other} made at {before}")
            }
            (Claim::FencesGrow, Some((other, before))) => {
                format!("{at} receives the fencing token that {other} received at {before}")
            }
            (Claim::FencesGrow, None) => {
                format!("{at} receives a fencing token that does not exceed all earlier ones")
            }
            (Claim::OwnKeysOnly, _) => match event.what {
                EventKind::Done(message, Effect::ToAnother(owner)) => {
                    let (at, m, owner) = (moment(event.at), master(message.master), name(owner));
                    match owner == who {
                        true => {
                            format!(
                                "At {at} a stale request from {who} modifies its new key on {m}"
                            )
                        }
                        false => format!("At {at} {who} modifies {owner}'s key on {m}"),
                    }
                }
                _ => format!("{at} modifies a key that it does not own"),
            },
            (Claim::NothingLeft, _) => self.orphaned_key(event.at, event.what),
            (Claim::Kept, _) => format!("{at} loses the lock, although it was being extended"),
            (Claim::AtOnce, _) => {
                "No client acquires the lock for half the maximum TTL, although all masters are up"
                    .to_owned()
            }
            (Claim::Progress, _) => self.stalled(broken.at),
            (Claim::OneHolder | Claim::InOrder | Claim::Once, None) => {
                format!("{at} violates the claim")
            }
        }
    }

    fn stalled(&self, index: usize) -> String {
        let unfinished = self.unfinished();
        if unfinished.is_empty() || index + 1 < self.history.events.len() {
            let until = self.history.events[index].at;
            let text = format!("No client makes progress until {}", moment(until));
            return match lasting(self.fault_intervals, until).next() {
                Some(_) => text,
                None => format!("{text}, although no fault is active"),
            };
        }
        let (end, unfinished) = (moment(self.history.ended), list(unfinished));
        format!("Progress is overdue when the run ends at {end}, with work left for {unfinished}")
    }

    fn orphaned_key(&self, at: Time, what: EventKind) -> String {
        let key = self.keys.iter().find(|key| match what {
            EventKind::Key { master, .. } => key.master == master && key.from == at,
            _ => false,
        });
        let Some(key) = key else {
            return "A master keeps an orphaned key".to_owned();
        };
        let (m, a) = (master(key.master), name(key.holder));
        match key.until < self.history.ended {
            true => {
                let until = moment(key.until);
                format!("{m} keeps {a}'s orphaned key until {until}")
            }
            false => format!("{m} keeps {a}'s orphaned key"),
        }
    }

    fn unfinished(&self) -> Vec<Name> {
        let clients = 0..u8::try_from(self.plan.clients.len()).unwrap_or(u8::MAX);
        let is_finished = |client: &u8| {
            let crashed = self
                .fault_intervals
                .iter()
                .any(|interval| self.fault_kind(interval.fault) == Some(FaultKind::Crash(*client)));
            let mut events = self.history.events.iter();
            let ends = [EventKind::Finished(*client), EventKind::GivesUp(*client)];
            crashed || events.any(|event| ends.contains(&event.what))
        };
        clients
            .filter(|client| !is_finished(client))
            .map(client)
            .collect()
    }

    /// The last fault before `event` that delayed its client or the expiry of the key that has `broken` a
    /// claim, or else the last fault of any kind.
    fn cause(&self, event: usize, broken: Break) -> Option<String> {
        let event = self.history.events[event];
        let who = whose(event.what).map(|token| token.client);
        let groups = self.simultaneous_faults();
        let before = || groups.iter().rev().filter(|(at, _)| *at <= event.at);
        let concerns = |(_, kinds): &&(Time, Vec<FaultKind>)| {
            let stops = kinds.iter().filter(|kind| stops_a_client(kind));
            let mut stopped = stops.flat_map(|kind| fault::targets_of(*kind).0);
            stopped.any(|client| Some(client) == who)
        };
        let prolongs_key = |(_, kinds): &&(Time, Vec<FaultKind>)| {
            let EventKind::Key { master, .. } = self.history.events[broken.at].what else {
                return false;
            };
            (kinds.iter()).any(|kind| matches!(kind, FaultKind::SetClock(of, ..0) if *of == master))
        };

        let direct = before().find(|group| concerns(group) || prolongs_key(group));
        let (at, kinds) = direct.or_else(|| before().next())?;
        Some(format!(
            "Preceding fault at {}: {}",
            moment(*at),
            uncapitalize(&self.injection(kinds, *at))
        ))
    }
}

/// Explains why emptied masters were not quarantined, if a roll call admitted them in `events`.
pub(crate) fn skipped_quarantine(events: &[Event]) -> Option<String> {
    let a = client(events.iter().find_map(Event::misled_client)?);
    Some(format!(
        "No client objected to the roll call of the emptied masters, so {a} let them vote \
         without a quarantine"
    ))
}

fn stops_a_client(kind: &FaultKind) -> bool {
    matches!(
        kind,
        FaultKind::Pause(..)
            | FaultKind::Suspend(..)
            | FaultKind::Freeze(..)
            | FaultKind::Block(..)
            | FaultKind::DelayWrites(..)
    )
}

fn name(token: TokenId) -> String {
    client(token.client).to_string()
}

/// The attempt that an event belongs to.
fn whose(what: EventKind) -> Option<TokenId> {
    match what {
        EventKind::Tries(token)
        | EventKind::Refused(token, _)
        | EventKind::Wins(token)
        | EventKind::Holds { token, .. }
        | EventKind::Extended(token, _)
        | EventKind::Lost(token, _)
        | EventKind::Releases(token)
        | EventKind::Released(token, _)
        | EventKind::Checks(token)
        | EventKind::Looked { token, .. }
        | EventKind::Charged { token, .. } => Some(token),
        EventKind::Sent(message) | EventKind::Done(message, _) | EventKind::Heard(message, _) => {
            Some(message.token)
        }
        EventKind::Key { holder, .. } => holder,
        EventKind::Finished(_)
        | EventKind::GivesUp(_)
        | EventKind::FaultBegins(_)
        | EventKind::FaultEnds(_) => None,
    }
}
