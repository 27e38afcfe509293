//! Generates a seed's variation. The first seeds are [known](super::known) or
//! [planned](super::planned), and the others are random.
//!
//! A *bare quorum* is a client that reaches a majority of its masters and no more, so that one lost
//! key is enough for a second holder. Random cuts rarely produce one.

use super::super::values::HOUR;
use super::{FaultClass, Override, Variations};
use crate::history;
use crate::plan::{ClientPlan, FOREVER, LockStrategy};
use crate::rng::SeededRng;
use quorumlock::quorum::quorum_of;
use std::time::Duration;

/// Below this seed, a scenario's own faults get no random network faults, so that a counterexample
/// without them is found first.
const TIMING_ONLY: u64 = 500;

/// Changes, in groups that can be dropped independently.
type Groups = Vec<Vec<String>>;

/// The keys of a fault's trigger, with their values.
pub(super) type TriggerKeys = Vec<(&'static str, String)>;

impl Variations<'_> {
    /// A seed's changes, in groups that can be dropped independently.
    pub(super) fn draw(&self, seed: u64) -> Vec<Vec<Override>> {
        // A known counterexample takes the first seed, and moves every other variation up by one.
        let (chosen, seed) = match self.known_counterexample() {
            Some(changes) if seed == 0 => (Some(changes), seed),
            Some(_) => (self.planned(seed - 1), seed - 1),
            None => (self.planned(seed), seed),
        };

        let groups = match chosen {
            Some(changes) => changes.into_iter().map(|change| vec![change]).collect(),
            None => self.random(seed),
        };
        groups.iter().map(|group| parse(group)).collect()
    }

    fn random(&self, seed: u64) -> Groups {
        let (draws, ttl) = (&mut SeededRng::new(seed), self.file.setting.ttl);
        let mut groups = vec![vec![format!("seed={seed}")]];
        for (index, plan) in self.clients() {
            let name = history::name(index);
            if draws.happens(500) {
                let work = span(draws, plan.work.max(ttl) * 3 / 2);
                groups.push(vec![format!("{name}.work={work}")]);
            }
            if draws.happens(250) && self.may_move_starts() {
                let start = span(draws, plan.starts + ttl);
                groups.push(vec![format!("{name}.start={start}")]);
            }
        }
        let is_own = self.class == FaultClass::Own;
        for (number, fault) in (1..).zip(&self.file.faults) {
            if is_own && draws.happens(500) {
                let client = fault.clients.first().copied();
                let client = client.unwrap_or_else(|| self.client(draws));
                let keys = trigger(draws, client, ttl).into_iter();
                let keys = keys.map(|(key, value)| format!("fault.{number}.{key}={value}"));
                groups.push(keys.collect());
            }
        }
        let most = u64::from(self.faults);
        let (count, may_be_bare) = match self.class {
            FaultClass::Own if seed < TIMING_ONLY => (0, false),
            FaultClass::Own => (draws.below(most + 1), !self.is_narrow),
            FaultClass::Network => (1 + draws.below(most), true),
            FaultClass::ClientCrash | FaultClass::Pause => (1 + draws.below(2), false),
            FaultClass::Restart | FaultClass::ClockJump => (2, true),
        };
        let bare = self.bare_quorums();
        for index in 0..count {
            let is_bare = index == 0 && may_be_bare && !bare.is_empty() && draws.happens(500);
            groups.push(vec![match is_bare {
                true => self.cut_for_first_job(draws.one_of(&bare)),
                false => self.random_fault(draws),
            }]);
        }
        if !self.is_narrow && draws.happens(333) {
            let aimed = self.aim_at_random(&groups.concat(), self.client(draws), draws);
            groups.extend(aimed.into_iter().map(|change| vec![change]));
        }
        groups
    }

    fn random_fault(&self, draws: &mut SeededRng) -> String {
        let (client, ttl) = (self.client(draws), self.file.setting.ttl);
        let a = history::name(client);
        let masters = names(1 + draws.below((1 << self.file.size().masters) - 1));
        let link = format!(r#"client="{a}",master={masters}"#);
        let outage = span(draws, (ttl * 2).min(FOREVER / 2));
        let keys = match (self.class, draws.below(5)) {
            (FaultClass::Network, 0) => format!(r#"kind="disconnect",{link}"#),
            (FaultClass::Network, 1) => format!(r#"kind="strand",{link},for="{outage}""#),
            (FaultClass::Own | FaultClass::Network, _) => {
                let direction = draws.one_of(&["both", "requests", "replies"]);
                format!(r#"kind="cut",{link},for="{outage}",direction="{direction}""#)
            }
            (FaultClass::ClientCrash, _) => format!(r#"kind="crash",client="{a}""#),
            (FaultClass::Restart, _) => {
                format!(r#"kind="restart",master={masters},for="{outage}""#)
            }
            (FaultClass::Pause, way) => {
                let kind = if way == 0 { "delay-write" } else { "pause" };
                format!(
                    r#"kind="{kind}",client="{a}",for="{}""#,
                    span(draws, ttl * 3)
                )
            }
            (FaultClass::ClockJump, way) => {
                let (sign, by) = (if way == 0 { "-" } else { "" }, span(draws, ttl * 2));
                format!(r#"kind="clock-jump",master={masters},by="{sign}{by}""#)
            }
        };
        new_fault(&keys, &trigger(draws, client, ttl))
    }

    /// Each client with each set of masters whose loss leaves it a bare quorum, last masters first.
    fn bare_quorums(&self) -> Vec<(u8, u64)> {
        let mut found = Vec::new();
        for (client, plan) in self.clients() {
            let Some(spare) = self.spare_masters(client) else {
                continue;
            };
            let all = set_of(plan.list.iter());
            let fits =
                |set: &u64| set & !all == 0 && usize::try_from(set.count_ones()) == Ok(spare);
            found.extend((1..=all).rev().filter(fits).map(|set| (client, set)));
        }
        found
    }

    /// How many masters a client has beyond a quorum, if its lock uses one.
    pub(super) fn spare_masters(&self, client: u8) -> Option<usize> {
        let spec = &self.file.clients[usize::from(client)];
        let count = spec.plan.list.len();
        let has_quorum = spec.is_plain || spec.plan.recipe == LockStrategy::Quorumlock;
        has_quorum.then(|| count - quorum_of(count))
    }

    /// Cuts a client off from a set of masters until after its first job.
    fn cut_for_first_job(&self, (client, masters): (u8, u64)) -> String {
        let plan = self.plan_of(client);
        let length = plan.starts + plan.work + self.file.setting.ttl * 2;
        cut(client, masters, length)
    }

    pub(super) fn plan_of(&self, client: u8) -> &ClientPlan {
        &self.file.clients[usize::from(client)].plan
    }

    fn clients(&self) -> impl Iterator<Item = (u8, &ClientPlan)> {
        (0..).zip(self.file.clients.iter().map(|client| &client.plan))
    }

    fn client(&self, draws: &mut SeededRng) -> u8 {
        u8::try_from(draws.below(self.file.size().clients.into())).unwrap_or(0)
    }

    /// A periodic job's start selects its period.
    fn may_move_starts(&self) -> bool {
        self.file.model().period.is_none()
    }
}

pub(super) fn parse(changes: &[String]) -> Vec<Override> {
    changes
        .iter()
        .filter_map(|change| change.parse().ok())
        .collect()
}

/// The change that adds a fault with these keys.
pub(super) fn new_fault(keys: &str, trigger: &TriggerKeys) -> String {
    let trigger: String = trigger
        .iter()
        .map(|(key, value)| format!(r#",{key}="{value}""#))
        .collect();
    format!("fault={{{keys}{trigger}}}")
}

/// The change that cuts a client off from a set of masters, from the start of the run.
pub(super) fn cut(client: u8, masters: u64, length: Duration) -> String {
    let (a, masters, length) = (history::name(client), names(masters), millis(length));
    format!(r#"fault={{kind="cut",client="{a}",master={masters},for="{length}"}}"#)
}

pub(super) fn set_of(masters: impl Iterator<Item = u8>) -> u64 {
    masters.fold(0, |set, master| set | 1 << master)
}

/// A bit set of masters as a TOML array.
pub(super) fn names(set: u64) -> String {
    let members = (0..8).filter(|index| set >> index & 1 == 1);
    let names: Vec<String> = members
        .map(|index| format!(r#""M{}""#, index + 1))
        .collect();
    format!("[{}]", names.join(","))
}

/// A positive number of milliseconds that a scenario file accepts.
pub(super) fn millis(span: Duration) -> String {
    format!("{}ms", span.min(HOUR).as_millis().max(1))
}

/// A random duration up to `most`.
fn span(draws: &mut SeededRng, most: Duration) -> String {
    millis(draws.span(Duration::ZERO, most))
}

/// The keys of a random trigger.
fn trigger(draws: &mut SeededRng, client: u8, ttl: Duration) -> TriggerKeys {
    let when = |event| ("when", format!("{} {event}", history::name(client)));
    match draws.below(6) {
        0 => vec![("at", span(draws, ttl * 2))],
        1 | 2 => vec![when("holds"), ("after", span(draws, ttl))],
        _ => vec![when(draws.one_of(&[
            "tries",
            "granted 1",
            "wins",
            "checks",
            "checks",
            "sends extend",
        ]))],
    }
}
