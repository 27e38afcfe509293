//! Generates a seed's variation. The first seeds are the known ways to break a lock, smallest first,
//! and the others are random.
//!
//! A *bare quorum* is a client that reaches a majority of its masters and no more, so that one lost
//! key is enough for a second holder. Random cuts rarely produce one.

use super::super::values::HOUR;
use super::aim::{Opening, Roles};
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

impl Variations<'_> {
    /// A seed's changes, in groups that can be dropped independently.
    pub(super) fn draw(&self, seed: u64) -> Vec<Vec<Override>> {
        let planned = usize::try_from(seed)
            .ok()
            .and_then(|seed| self.planned(seed));
        let groups = planned.unwrap_or_else(|| self.random(seed));
        groups.iter().map(|group| parse(group)).collect()
    }

    /// The planned variation with this index, if there are so many.
    fn planned(&self, index: usize) -> Option<Groups> {
        let bare_quorum = |index| Some(vec![self.cut(*self.bare_quorums().get(index)?)]);
        let changes = match self.class {
            FaultClass::Own if index == 0 => Vec::new(),
            FaultClass::Own if self.faults == 0 || self.is_narrow => return None,
            // Every second seed is random, so that a short search has both.
            FaultClass::Own if !index.is_multiple_of(2) => bare_quorum(index / 2)?,
            FaultClass::Network if index.is_multiple_of(2) => bare_quorum(index / 2)?,
            FaultClass::Own => {
                let (roles, opening) =
                    self.turn(index / 2 - 1, &[Opening::Expiry, Opening::Fault])?;
                self.aim(Vec::new(), &roles, opening)
            }
            // The holder works beyond its lock, or finishes and cannot tell the masters.
            FaultClass::Network => {
                let ttl = self.file.setting.ttl;
                let (roles, work) = self.turn(index / 2, &[ttl * 3 / 2, ttl / 10])?;
                let mut changes = self.prepare(roles.holder, work);
                changes.push(self.isolate(roles.holder));
                self.aim(changes, &roles, Opening::Expiry)
            }
            FaultClass::ClientCrash => self.crash(index)?,
            FaultClass::Pause => self.stall(index)?,
            FaultClass::Restart | FaultClass::ClockJump => {
                let mut losses = self.roles().flat_map(|roles| {
                    let most = self.plan_of(roles.holder).list.len() + 1;
                    (1..=most).map(move |count| (roles.clone(), count))
                });
                let (roles, count) = losses.nth(index)?;
                self.lose_keys(&roles, count)
            }
        };
        Some(changes.into_iter().map(|change| vec![change]).collect())
    }

    /// The combination of roles and one of `ways` with this index, if there are so many.
    fn turn<T: Copy>(&self, index: usize, ways: &[T]) -> Option<(Roles, T)> {
        Some((
            self.roles().nth(index / ways.len())?,
            ways[index % ways.len()],
        ))
    }

    /// Connects `holder` in time and gives it this much work, and the others a short job.
    fn prepare(&self, holder: u8, work: Duration) -> Vec<String> {
        let works = self.clients().map(|(client, _)| {
            let work = if client == holder {
                work
            } else {
                self.file.setting.ttl / 10
            };
            format!("{}.work={}", history::name(client), millis(work))
        });
        works
            .chain([format!("{}.connect=0s", history::name(holder))])
            .collect()
    }

    /// Crashes the holder at each stage of its job in turn, and last at its write.
    fn crash(&self, index: usize) -> Option<Vec<String>> {
        let (roles, event) = self.turn(
            index,
            &[Some("holds"), Some("granted 1"), Some("checks"), None],
        )?;
        let a = history::name(roles.holder);
        let mut changes = self.prepare(roles.holder, self.file.setting.ttl / 10);
        let (trigger, opening) = if let Some(event) = event {
            (format!(r#"when="{a} {event}""#), Opening::Fault)
        } else {
            let at = self.first_write(&changes, &roles)?.as_micros();
            (format!(r#"at="{at}us""#), Opening::Expiry)
        };
        changes.push(format!(r#"fault={{kind="crash",client="{a}",{trigger}}}"#));
        Some(self.aim(changes, &roles, opening))
    }

    /// The trigger for the start of a holder's work. A periodic job first consults the masters.
    fn when_working(&self, holder: u8) -> String {
        let when = format!(r#"when="{} holds""#, history::name(holder));
        match self.file.model().period {
            Some(_) => format!(
                r#"{when},after="{}""#,
                millis(self.file.setting.most_delay * 6)
            ),
            None => when,
        }
    }

    /// Cuts a holder off from all its masters until its keys have expired.
    fn isolate(&self, holder: u8) -> String {
        let plan = self.plan_of(holder);
        let (a, masters) = (history::name(holder), names(set_of(plan.list.iter())));
        let long = millis(self.file.setting.longest_ttl * 2);
        let when = self.when_working(holder);
        format!(r#"fault={{kind="cut",client="{a}",master={masters},for="{long}",{when}}}"#)
    }

    /// Stalls the holder beyond the TTL.
    fn stall(&self, index: usize) -> Option<Vec<String>> {
        const WAYS: [&[(&str, &str)]; 5] = [
            &[("pause", "checks")],
            // This pause ends during the work of the next holder, so that the late write is the first.
            &[("pause", "checks")],
            &[("pause", "holds")],
            &[("delay-write", "holds")],
            // A client then repeats its own job, which needs no rival.
            &[("delay-write", "holds"), ("pause", "checks")],
        ];
        let (roles, faults) = self.turn(index, &WAYS)?;
        let (a, ttl) = (history::name(roles.holder), self.file.setting.ttl);
        let mut changes = self.prepare(roles.holder, ttl / 10);
        let long = if index % WAYS.len() == 1 {
            let rivals = roles.rivals.iter().copied().map(history::name);
            changes.extend(rivals.map(|b| format!("{b}.work={}", millis(ttl * 4 / 5))));
            millis(ttl * 5 / 4)
        } else {
            millis(self.file.setting.longest_ttl * 2)
        };
        changes.extend(faults.iter().map(|(kind, event)| {
            format!(r#"fault={{kind="{kind}",client="{a}",for="{long}",when="{a} {event}"}}"#)
        }));
        Some(self.aim(changes, &roles, Opening::Expiry))
    }

    /// The first `count` masters lose the key of a holder with a bare quorum, and the others arrive.
    /// Beyond its list, which may lack some, all masters lose their keys, and the holder cannot
    /// reach them to start a quarantine.
    fn lose_keys(&self, roles: &Roles, count: usize) -> Vec<String> {
        let (holder, plan) = (roles.holder, self.plan_of(roles.holder));
        let (when, ttl) = (self.when_working(holder), self.file.setting.ttl);
        let mut changes = self.prepare(holder, ttl * 4 / 5);
        let masters = if count <= plan.list.len() {
            let mut bare = self.bare_quorums().into_iter();
            let bare = bare.find(|(client, _)| *client == holder);
            changes.extend(bare.map(|bare| self.cut(bare)));
            names(set_of(plan.list.iter().take(count)))
        } else {
            changes.push(self.isolate(holder));
            names(set_of(0..self.file.size().masters))
        };
        let keys = match self.class {
            FaultClass::Restart => format!(r#"kind="restart",for="{}""#, millis(ttl / 100)),
            _ => format!(
                r#"kind="clock-jump",by="{}""#,
                millis(self.file.setting.longest_ttl * 2)
            ),
        };
        changes.push(format!(r#"fault={{{keys},master={masters},{when}}}"#));
        self.aim(changes, roles, Opening::Fault)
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
                true => self.cut(draws.one_of(&bare)),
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
        // Another draw would change the variations of released seeds.
        let way = if self.is_narrow { 0 } else { draws.below(5) };
        let keys = match (self.class, way) {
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
        let trigger = trigger(draws, client, ttl).into_iter();
        let trigger: String = trigger
            .map(|(key, value)| format!(r#",{key}="{value}""#))
            .collect();
        format!("fault={{{keys}{trigger}}}")
    }

    /// Each client with each set of masters whose loss leaves it a bare quorum, last masters first.
    fn bare_quorums(&self) -> Vec<(u8, u64)> {
        let mut found = Vec::new();
        for ((client, plan), spec) in self.clients().zip(&self.file.clients) {
            let all = set_of(plan.list.iter());
            let spare = plan.list.len() - quorum_of(plan.list.len());
            let fits =
                |set: &u64| set & !all == 0 && usize::try_from(set.count_ones()) == Ok(spare);
            if spec.is_plain || plan.recipe == LockStrategy::Quorumlock {
                found.extend((1..=all).rev().filter(fits).map(|set| (client, set)));
            }
        }
        found
    }

    /// Cuts a client off from a set of masters, from the start until after its first job.
    fn cut(&self, (client, masters): (u8, u64)) -> String {
        let plan = self.plan_of(client);
        let length = millis(plan.starts + plan.work + self.file.setting.ttl * 2);
        let (a, masters) = (history::name(client), names(masters));
        format!(r#"fault={{kind="cut",client="{a}",master={masters},for="{length}"}}"#)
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

fn set_of(masters: impl Iterator<Item = u8>) -> u64 {
    masters.fold(0, |set, master| set | 1 << master)
}

/// A bit set of masters as a TOML array.
fn names(set: u64) -> String {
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
fn trigger(draws: &mut SeededRng, client: u8, ttl: Duration) -> Vec<(&'static str, String)> {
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
