//! Answers "is it always safe?" for one kind of fault at a time.
//!
//! Invariant: a kind is blamed only for a violation that disappears without its faults.

use super::{Counterexample, ScenarioFile, Variations};
use crate::claims::{Claim, Verdict};
use crate::plan::FaultKind;
use crate::search::{FAULTS, Found};

/// The faults that a search gives a scenario. All but `Own` replace those that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FaultClass {
    /// The scenario's own faults. If it has any, links are also cut.
    Own,
    /// Links between clients and masters are cut or broken.
    Network,
    /// A client crashes.
    ClientCrash,
    /// Masters restart, perhaps while the holder has a bare quorum.
    Restart,
    /// A client is paused, or its write is delayed.
    Pause,
    /// Masters' clocks are stepped, perhaps while the holder has a bare quorum.
    ClockJump,
}

impl FaultClass {
    /// Every class, in the order of a report.
    pub const ALL: &[Self] = &[
        Self::Own,
        Self::Network,
        Self::ClientCrash,
        Self::Restart,
        Self::Pause,
        Self::ClockJump,
    ];

    /// Its name in reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Own => "own",
            Self::Network => "network",
            Self::ClientCrash => "client-crash",
            Self::Restart => "restart",
            Self::Pause => "pause",
            Self::ClockJump => "clock-jump",
        }
    }

    /// What a counterexample of this class shows.
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Own => "another schedule",
            Self::Network => "a network fault",
            Self::ClientCrash => "a client crashes",
            Self::Restart => "a restart of masters",
            Self::Pause => "a pause or a delayed write",
            Self::ClockJump => "a clock jump",
        }
    }

    /// Whether shrinking has left a fault of this class.
    fn is_needed_by(self, example: &Counterexample) -> bool {
        let mut faults = example.file.plan().faults.into_iter();
        self == Self::Own || faults.any(|one| Self::of(one.kind) == Some(self))
    }

    fn of(kind: FaultKind) -> Option<Self> {
        match kind {
            FaultKind::Cut { .. } | FaultKind::Break(..) | FaultKind::Strand(..) => {
                Some(Self::Network)
            }
            FaultKind::Crash(_) => Some(Self::ClientCrash),
            FaultKind::Restart(..) => Some(Self::Restart),
            FaultKind::Pause(..) | FaultKind::DelayWrites(..) => Some(Self::Pause),
            FaultKind::SetClock(..) => Some(Self::ClockJump),
            _ => None,
        }
    }
}

/// Whether a scenario's settings survive one class of faults.
#[derive(Clone, Debug)]
pub struct Examination {
    /// The faults that were tried.
    pub class: FaultClass,
    /// The verdict for all [safety claims](Claim::SAFETY) together.
    pub verdict: Verdict,
    /// The faults that caused no violation, the violation, or why the verdict is unknown.
    pub description: String,
    /// Present if the verdict is `Broken`.
    pub counterexample: Option<Counterexample>,
    /// Separate verdicts for the lock, [`Claim::OneHolder`], and for the job, [`Claim::Once`].
    pub claims: Vec<ClaimResult>,
    /// The counts.
    pub found: Found,
    /// The kinds of fault that no variation had.
    pub not_tried: Vec<&'static str>,
}

/// Whether one claim survives one class of faults.
#[derive(Clone, Debug)]
pub struct ClaimResult {
    /// The claim.
    pub claim: Claim,
    /// Its violation in a few words, such as "Two holders".
    pub label: &'static str,
    /// `Unknown` if no variation tested it, or its first violations need no such fault.
    pub verdict: Verdict,
    /// Present if it is broken, but not by the counterexample of the whole [`Examination`].
    pub counterexample: Option<Counterexample>,
}

/// Either can break without the other: a pause repeats a job, and fencing tolerates two holders.
const SEPARATE: [Claim; 2] = [Claim::OneHolder, Claim::Once];
/// A violation that needs no fault must not hide a later one that does, but shrinking is costly.
const MAX_SHRUNK: u64 = 4;

/// For each of [`SEPARATE`], a counterexample that needs the class's faults.
type Blamed = [Option<Counterexample>; 2];

impl Variations<'_> {
    /// Simulates one seed after another, until both separate claims are decided or `goes_on` objects.
    fn search_separately(&self, goes_on: &dyn Fn(&Found) -> bool) -> (Found, Blamed) {
        let mut found = Found::default();
        let mut blamed = Blamed::default();
        let mut is_open = [true; SEPARATE.len()];
        while is_open.contains(&true) && goes_on(&found) {
            let seed = found.histories;
            let outcome = self.trial(seed).map(|trial| trial.outcome);
            let result = outcome.map(|outcome| (outcome.history.events.len(), outcome.findings));
            let (events, findings) = result.unwrap_or_default();
            found.note(seed, events, &findings);

            for (index, claim) in SEPARATE.into_iter().enumerate() {
                if is_open[index] && findings.broken(claim).is_some() {
                    let example = self.shrink(seed, claim);
                    blamed[index] = example.filter(|example| self.class.is_needed_by(example));
                    is_open[index] = blamed[index].is_none() && found.of(claim).broken < MAX_SHRUNK;
                }
            }
        }
        (found, blamed)
    }

    fn result(
        &self,
        claim: Claim,
        found: &Found,
        blamed: Option<Counterexample>,
        shown: Option<&Counterexample>,
    ) -> ClaimResult {
        let count = found.of(claim);
        let is_shown = shown.is_some_and(|shown| shown.file.run().findings.broken(claim).is_some());
        let counterexample = blamed.filter(|_| !is_shown);
        let verdict = if is_shown || counterexample.is_some() {
            Verdict::Broken
        } else if count.broken == 0 && count.tested > 0 && self.file.clients.len() > 1 {
            Verdict::Upheld
        } else {
            Verdict::Unknown
        };
        let label = match claim {
            Claim::Once => "Charged twice",
            _ if self.file.model().is_shared() => "Too many holders",
            _ => "Two holders",
        };
        ClaimResult {
            claim,
            label,
            verdict,
            counterexample,
        }
    }
}

/// The budget of a brief search. The limit on events shortens a search whose runs are long.
const BRIEF_RUNS: u64 = 1_000;
const BRIEF_EVENTS: u64 = 3_000_000;

impl ScenarioFile {
    /// Like [`examine`](Self::examine), within the playground's budget. That counts runs and events,
    /// so the answer is the same on every machine.
    pub fn examine_briefly(&self, class: FaultClass) -> Examination {
        self.examine(class, &|found| {
            found.histories < BRIEF_RUNS && found.events < BRIEF_EVENTS
        })
    }

    /// Simulates variations with one class of faults until both [claims](Examination::claims) are
    /// decided, or until `goes_on` returns false for the counts so far.
    pub fn examine(&self, class: FaultClass, goes_on: &dyn Fn(&Found) -> bool) -> Examination {
        let is_bare = class == FaultClass::Own && self.faults.is_empty();
        let variations = Variations {
            file: self,
            faults: if is_bare { 0 } else { FAULTS },
            class,
            is_narrow: false,
        };

        let (found, [holders, charges]) = variations.search_separately(goes_on);
        let first = variations
            .counterexample(&found)
            .filter(|example| class.is_needed_by(example));
        let mut claims = [(Claim::OneHolder, holders), (Claim::Once, charges)]
            .map(|(claim, blamed)| variations.result(claim, &found, blamed, first.as_ref()));
        let counterexample =
            first.or_else(|| claims.iter_mut().find_map(|one| one.counterexample.take()));

        let counts = |found: Found| Claim::SAFETY.iter().map(move |claim| found.of(*claim));
        let (verdict, description) = match &counterexample {
            Some(example) => (Verdict::Broken, example.description.clone()),
            None if counts(found).any(|count| count.broken > 0) => (
                Verdict::Unknown,
                "It breaks even without such a fault.".to_owned(),
            ),
            None if self.clients.len() < 2 => {
                (Verdict::Unknown, "The only client has no rival.".to_owned())
            }
            None if counts(found).all(|count| count.tested == 0) => (
                Verdict::Unknown,
                "No variation tested a safety claim to its end.".to_owned(),
            ),
            None => (Verdict::Upheld, nothing_found(class, is_bare, &found)),
        };
        Examination {
            class,
            verdict,
            description,
            counterexample,
            claims: claims.into(),
            found,
            not_tried: variations.not_tried(0..found.histories),
        }
    }
}

fn nothing_found(class: FaultClass, is_bare: bool, found: &Found) -> String {
    let faults = match class {
        FaultClass::Own if is_bare => "other timings without a fault",
        FaultClass::Own => "its faults at other times, and cut links",
        FaultClass::Network => "cut and broken links to the masters",
        FaultClass::ClientCrash => "crashes of clients",
        FaultClass::Restart => "restarts of masters",
        FaultClass::Pause => "pauses and delayed writes",
        FaultClass::ClockJump => "steps of the masters' clocks",
    };
    let limited = match found.cut_short() {
        0 => String::new(),
        1 => "; 1 run reached a limit and upholds nothing".to_owned(),
        count => format!("; {count} runs reached a limit and uphold nothing"),
    };
    format!("No violation found with {faults}{limited}.")
}
