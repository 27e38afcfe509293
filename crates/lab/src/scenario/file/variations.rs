//! Searches one scenario's neighbourhood: the same settings under other timings.
//!
//! A variation is a list of overrides. It changes the seed, the clients' starts and work, and when
//! the faults begin. It keeps the faults' kinds and lengths, and may add network faults, which
//! Redlock is meant to tolerate. Seed 0 is the scenario itself.

use super::{Override, ScenarioFile};
use crate::claims::{Claim, Findings};
use crate::history;
use crate::plan::FOREVER;
use crate::rng::SeededRng;
use crate::search::{Found, search_seeds};
use std::ops::Range;
use std::time::Duration;

/// Seeds below this only change timings, so a counterexample without added faults is found first.
const TIMING_ONLY: u64 = 500;

/// The random variations of a scenario.
#[derive(Clone, Copy, Debug)]
pub struct Variations<'a> {
    file: &'a ScenarioFile,
    faults: u8,
}

/// A variation that breaks a claim, and needs every one of its changes to do so.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Counterexample {
    /// The seed of the variation that it was shrunk from.
    pub seed: u64,
    /// The broken claim.
    pub claim: Claim,
    /// Its differences from the scenario; none if that breaks the claim itself.
    pub changes: Vec<Override>,
    /// The changed scenario.
    pub file: ScenarioFile,
}

impl<'a> Variations<'a> {
    /// Varies `file`, adding up to `faults` network faults.
    pub fn new(file: &'a ScenarioFile, faults: u8) -> Self {
        Self { file, faults }
    }

    /// Simulates the variations of `seeds`, optionally stopping when one breaks a
    /// [safety claim](Claim::SAFETY). The result does not depend on the number of `threads`.
    pub fn search(
        &self,
        seeds: Range<u64>,
        stops: bool,
        threads: usize,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Found {
        let stops_at = if stops { Claim::SAFETY } else { &[] };
        let simulate = |seed, history: &mut _, _: &mut _| {
            let varied = self.vary(&self.draw(seed));
            let outcome = varied.as_ref().unwrap_or(self.file).run();
            *history = outcome.history;
            outcome.findings
        };
        search_seeds(seeds, threads, stops_at, &simulate, progress)
    }

    /// Shrinks the first violation of a safety claim that a search has found.
    pub fn counterexample(&self, found: &Found) -> Option<Counterexample> {
        let firsts = Claim::SAFETY
            .iter()
            .filter_map(|claim| Some((found.of(*claim).first?, *claim)));
        let (seed, claim) = firsts.min_by_key(|(seed, _)| *seed)?;
        let breaks = |findings: Findings| findings.broken(claim).is_some();
        let mut groups = self.draw(seed);
        let without =
            |groups: &[Vec<Override>], index| [&groups[..index], &groups[index + 1..]].concat();
        while let Some(fewer) =
            (0..groups.len())
                .map(|index| without(&groups, index))
                .find(|fewer| {
                    self.vary(fewer)
                        .is_some_and(|file| breaks(file.run().findings))
                })
        {
            groups = fewer;
        }
        let changes = self.vary(&groups).map_or(Vec::new(), |_| groups.concat());
        let mut file = self.file.clone();
        file.apply(&changes).ok()?;
        Some(Counterexample {
            seed,
            claim,
            changes,
            file,
        })
    }

    /// The changed scenario, unless it exceeds a limit of the format.
    fn vary(&self, groups: &[Vec<Override>]) -> Option<ScenarioFile> {
        let mut file = self.file.clone();
        groups
            .iter()
            .flatten()
            .try_for_each(|change| file.change(change))
            .ok()?;
        file.validate_changes().ok().map(|()| file)
    }

    /// A seed's changes, in groups that can be dropped independently.
    fn draw(&self, seed: u64) -> Vec<Vec<Override>> {
        if seed == 0 {
            return Vec::new();
        }
        let (file, draws) = (self.file, &mut SeededRng::new(seed));
        let ttl = file.setting.ttl;
        let mut groups = vec![vec![format!("seed={seed}")]];
        for (index, client) in (0..).zip(&file.clients) {
            let name = history::name(index);
            if draws.happens(500) {
                groups.push(vec![format!(
                    "{name}.work={}",
                    span(draws, client.plan.work.max(ttl) * 3 / 2)
                )]);
            }
            // A periodic job's start selects its period.
            if draws.happens(250) && file.model().period.is_none() {
                groups.push(vec![format!(
                    "{name}.start={}",
                    span(draws, client.plan.starts + ttl)
                )]);
            }
        }
        for (number, fault) in (1..).zip(&file.faults) {
            if draws.happens(500) {
                let client = fault
                    .clients
                    .first()
                    .copied()
                    .unwrap_or_else(|| self.client(draws));
                let keys = trigger(draws, client, ttl).into_iter();
                groups.push(
                    keys.map(|(key, value)| format!("fault.{number}.{key}={value}"))
                        .collect(),
                );
            }
        }
        if seed >= TIMING_ONLY {
            let count = draws.below(u64::from(self.faults) + 1);
            groups.extend((0..count).map(|_| vec![self.network_fault(draws)]));
        }
        let parse = |group: Vec<String>| {
            group
                .iter()
                .filter_map(|change| change.parse().ok())
                .collect()
        };
        groups.into_iter().map(parse).collect()
    }

    fn client(&self, draws: &mut SeededRng) -> u8 {
        u8::try_from(draws.below(self.file.size().clients.into())).unwrap_or(0)
    }

    /// Cuts a client off from some masters for a while.
    fn network_fault(&self, draws: &mut SeededRng) -> String {
        let (client, ttl, count) = (
            self.client(draws),
            self.file.setting.ttl,
            self.file.size().masters,
        );
        let chosen = 1 + draws.below((1 << count) - 1);
        let masters: Vec<String> = (0..count)
            .filter(|index| chosen >> index & 1 == 1)
            .map(|index| format!("\"M{}\"", index + 1))
            .collect();
        let length = span(draws, (ttl * 2).min(FOREVER / 2));
        let direction = draws.one_of(&["both", "requests", "replies"]);
        let trigger: String = trigger(draws, client, ttl)
            .iter()
            .map(|(key, value)| format!(",{key}=\"{value}\""))
            .collect();
        format!(
            "fault={{kind=\"cut\",client=\"{}\",master=[{}],for=\"{length}\",direction=\"{direction}\"{trigger}}}",
            history::name(client),
            masters.join(",")
        )
    }
}

/// A positive number of milliseconds up to `most`.
fn span(draws: &mut SeededRng, most: Duration) -> String {
    format!("{}ms", draws.span(Duration::ZERO, most).as_millis().max(1))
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
