//! Searches one scenario's neighbourhood: the same settings under other timings and faults.
//!
//! A variation is a list of overrides, so every counterexample can be replayed with `--set`.
//! `known` has the counterexamples to try first. `ingredients` lists the combinations that follow,
//! `planned` builds them, and `draw` adds random variations. `aim` times their rivals, `deadline`
//! their holders' work, and `class` gives a verdict for one kind of fault at a time.

mod aim;
mod class;
mod deadline;
mod draw;
mod ingredients;
mod known;
mod planned;
#[cfg(test)]
mod tests;

pub use self::class::{ClaimResult, Examination, FaultClass};

use super::fault::FaultSpec;
use super::{Override, ScenarioFile};
use crate::claims::{Claim, Findings};
use crate::history::{self, History};
use crate::narrative::{Sentence, describe_fault, skipped_quarantine, span};
use crate::search::{Found, not_tried, search_seeds};
use std::ops::Range;

/// The random variations of a scenario.
///
/// They change the seed, the clients' starts and work, and when the faults begin. They keep the
/// faults' kinds and lengths, and may add network faults. Seed 0 is the scenario itself.
#[derive(Clone, Copy, Debug)]
pub struct Variations<'a> {
    file: &'a ScenarioFile,
    faults: u8,
    /// Any class but `Own` replaces the scenario's faults.
    class: FaultClass,
    /// Whether the variations are purely random: nothing is planned, and neither a rival's start nor
    /// a holder's work is fitted to a fault. `--narrow` promises that, and a sweep needs it because
    /// planned variations add faults.
    is_narrow: bool,
}

/// A variation that breaks a claim, and needs every one of its changes to do so.
#[derive(Clone, Debug)]
pub struct Counterexample {
    /// The seed of the variation that it was shrunk from.
    pub seed: u64,
    /// The broken claim.
    pub claim: Claim,
    /// Its differences from the scenario; none if that breaks the claim itself.
    pub changes: Vec<Override>,
    /// The changed scenario, with a title and a story of its own if there are changes.
    pub file: ScenarioFile,
    /// The violation and the changes, in the words of a trace.
    pub description: String,
}

impl<'a> Variations<'a> {
    /// Varies `file`, adding up to `faults` network faults.
    pub fn new(file: &'a ScenarioFile, faults: u8) -> Self {
        Self {
            file,
            faults,
            class: FaultClass::Own,
            is_narrow: true,
        }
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
        let simulate = |seed, history: &mut History, _: &mut _| {
            let outcome = self.trial(seed).map(|trial| trial.outcome);
            let result = outcome.map(|outcome| (outcome.history, outcome.findings));
            // A variation beyond the format's limits tests nothing.
            let findings: Findings;
            (*history, findings) = result.unwrap_or_default();
            findings
        };
        search_seeds(seeds, threads, stops_at, &simulate, progress)
    }

    /// The kinds of fault that the variations of `seeds` lack, as in [`not_tried`].
    pub fn not_tried(&self, seeds: Range<u64>) -> Vec<&'static str> {
        // The first seeds are planned and the others random, so both ends are sampled.
        let sample = seeds.clone().take(32).chain(seeds.rev().take(32));
        not_tried(sample.filter_map(|seed| Some(self.vary(&self.draw(seed))?.plan())))
    }

    /// Shrinks the first violation of a safety claim that a search has found.
    pub fn counterexample(&self, found: &Found) -> Option<Counterexample> {
        let firsts = Claim::SAFETY
            .iter()
            .filter_map(|claim| Some((found.of(*claim).first?, *claim)));
        let (seed, claim) = firsts.min_by_key(|(seed, _)| *seed)?;
        self.shrink(seed, claim)
    }

    fn shrink(&self, seed: u64, claim: Claim) -> Option<Counterexample> {
        let breaks = |findings: Findings| findings.broken(claim).is_some();
        let mut groups = self.trial(seed)?.groups;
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
        let changes = [self.removals(), groups.concat()].concat();
        let mut file = self.file.clone();
        file.apply(&changes).ok()?;
        let outcome = file.run();
        let headline = outcome.findings.headline(claim);
        let mut description = match self.differences(&file).join("; ") {
            none if none.is_empty() => format!("{headline} in the scenario as it is."),
            differences => format!("{headline}: {differences}."),
        };
        let before = &outcome.history.events[..outcome.findings.broken(claim)?.at];
        if let Some(reason) = skipped_quarantine(before) {
            description += &format!(" {}.", Sentence::read(&reason));
        }
        if !changes.is_empty() {
            file.title = format!("Counterexample: {}", self.class.title());
            file.story.clone_from(&description);
            file.source = format!("a search from '{}'", self.file.title);
            file.twin.clear();
        }
        Some(Counterexample {
            seed,
            claim,
            changes,
            file,
            description,
        })
    }

    /// How `varied` differs from the scenario.
    fn differences(&self, varied: &ScenarioFile) -> Vec<String> {
        let mut found = Vec::new();
        let kept = self.kept_faults();
        for (index, fault) in varied.faults.iter().enumerate() {
            if kept.get(index) != Some(fault) {
                let kinds: Vec<_> = fault.expand().iter().map(|one| one.kind).collect();
                found.push(describe_fault(&varied.plan(), &kinds, fault.when).to_string());
            }
        }
        for (index, (old, new)) in (0..).zip(self.file.clients.iter().zip(&varied.clients)) {
            let name = history::name(index);
            if old.plan.connects != new.plan.connects {
                found.push(match new.plan.connects.is_zero() {
                    true => format!("{name} is already connected"),
                    false => format!("{name} first connects at {}", span(new.plan.connects)),
                });
            }
            if old.plan.starts != new.plan.starts {
                found.push(format!("{name} starts at {}", span(new.plan.starts)));
            }
            if old.plan.work != new.plan.work {
                found.push(format!("{name} works for {}", span(new.plan.work)));
            }
        }
        if varied.seed != self.file.seed {
            found.push(format!("the latencies are those of seed {}", varied.seed));
        }
        if !found.is_empty() && kept.iter().any(|fault| varied.faults.contains(fault)) {
            found.push("the scenario's other faults remain".to_owned());
        }
        found
    }

    /// The scenario's own faults, unless the class replaces them.
    fn kept_faults(&self) -> &[FaultSpec] {
        match self.class {
            FaultClass::Own => &self.file.faults,
            _ => &[],
        }
    }

    /// The changes that remove the scenario's own faults, if the class replaces them.
    fn removals(&self) -> Vec<Override> {
        let numbers = (1..=self.file.faults.len()).rev();
        let numbers = numbers.filter(|_| self.class != FaultClass::Own);
        let changes = numbers.filter_map(|number| format!("fault.{number}=none").parse().ok());
        changes.collect()
    }

    /// The changed scenario, unless it exceeds a limit of the format.
    fn vary(&self, groups: &[Vec<Override>]) -> Option<ScenarioFile> {
        let mut file = self.file.clone();
        self.removals()
            .iter()
            .chain(groups.iter().flatten())
            .try_for_each(|change| file.change(change))
            .ok()?;
        file.validate_changes().ok().map(|()| file)
    }
}
