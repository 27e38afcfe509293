//! Answers the playground's questions: what happens in this scenario, and is it always safe?

use quorumlock::quorum::RestartPolicy;
use quorumlock_lab::plan::{FaultKind, LockStrategy, Persistence};
use quorumlock_lab::scenario::{self, FaultClass, Override, ScenarioFile};
use serde::Deserialize;
use serde_json::{Value, json};

use super::rows;
use super::text::{self, as_arguments};
use crate::output::sanitize::{escape_controls, mask_url};

/// The bytes of a scenario file in a JSON string, and of its overrides.
pub(crate) const MAX_REQUEST: usize = 2 * ScenarioFile::MAX_BYTES;
const MAX_OVERRIDES: usize = 200;
/// A fault that is dragged on the timeline snaps to events. Finding those takes one more run per
/// fault, so only this many faults get them.
const MAX_SNAPPING_FAULTS: usize = 16;

/// The state in the page's URL.
#[derive(Deserialize)]
struct State {
    /// The name of a built-in scenario, used unless there is a `toml`.
    scenario: String,
    toml: Option<String>,
    set: Vec<String>,
    /// The kind of fault to search.
    #[serde(default)]
    kind: String,
}

/// A scenario before and after the overrides.
struct Loaded {
    original: ScenarioFile,
    file: ScenarioFile,
    /// The arguments of `study run` that replay it.
    arguments: String,
    warnings: Vec<String>,
    kind: String,
}

/// Why a request has no answer, in words for the page.
type Refusal = Box<dyn std::error::Error>;

fn unknown<'a>(what: &str, name: &str, names: impl Iterator<Item = &'a str>) -> Refusal {
    text::unknown(what, &escape_controls(&mask_url(name)), names).into()
}

/// The page's reader may not have the command, which lists the scenarios.
fn unknown_scenario(name: &str) -> Refusal {
    let name = escape_controls(&mask_url(name));
    let meant = text::did_you_mean(&name, scenario::files().map(|(name, ..)| name));

    format!("unknown scenario '{name}'; choose one from the menus.{meant}").into()
}

/// The name and the menu entry of each built-in scenario.
pub(crate) fn scenarios() -> impl Iterator<Item = (&'static str, Value)> {
    scenario::files().map(|(name, family, file)| {
        let entry =
            json!({ "name": name, "family": family, "title": file.title, "twin": file.twin });
        (name, entry)
    })
}

fn load(request: &[u8]) -> Result<Loaded, Refusal> {
    if request.len() > MAX_REQUEST {
        return Err(format!(
            "the scenario with its changes exceeds {} KiB",
            MAX_REQUEST / 1024
        )
        .into());
    }
    let state: State =
        serde_json::from_slice(request).map_err(|error| format!("invalid request: {error}"))?;
    if state.set.len() > MAX_OVERRIDES {
        return Err(format!(
            "more than {MAX_OVERRIDES} changes; apply the scenario file to merge them"
        )
        .into());
    }
    let changes = state.set.iter().map(|change| change.parse());
    let changes: Vec<Override> = changes.collect::<Result<_, _>>()?;
    let (original, arguments) = match (&state.toml, scenario::file(&state.scenario)) {
        (Some(toml), _) => (
            ScenarioFile::parse(toml.as_bytes())?,
            "scenario.toml".to_owned(),
        ),
        (None, Some(file)) => (file.clone(), state.scenario + &as_arguments(&changes)),
        (None, None) => return Err(unknown_scenario(&state.scenario)),
    };
    let mut file = original.clone();
    let warnings = file.apply(&changes)?;
    Ok(Loaded {
        original,
        file,
        arguments,
        warnings,
        kind: state.kind,
    })
}

pub(crate) fn simulate(request: &[u8]) -> Result<Value, Refusal> {
    let Loaded {
        original,
        file,
        arguments,
        mut warnings,
        ..
    } = load(request)?;
    let outcome = file.run();
    warnings.extend(file.warnings(&outcome.history));
    let faults = file.faults(&outcome.history).into_iter().enumerate().map(|(index, fault)| {
        let points = if index < MAX_SNAPPING_FAULTS { file.snap_points(index, &original) } else { Vec::new() };
        let points = points.iter().map(|point| {
            json!({ "at_ns": point.at.as_nanos(), "when": point.when, "after": point.after, "current": point.is_current })
        });
        json!({
            "label": fault.label,
            "at_ns": fault.at.map(|at| at.as_nanos()),
            "length": fault.length,
            "points": points.collect::<Vec<_>>(),
        })
    });
    Ok(json!({
        "page": file.page(&outcome, &format!("quorumlock study run {arguments}")),
        "toml": file.to_string(),
        "twin": file.twin,
        "warnings": warnings,
        "controls": controls(&file),
        "defaults": controls(&original),
        "clients": outcome.plan.clients.len(),
        "faults": faults.collect::<Vec<_>>(),
    }))
}

/// Returns the verdict for one kind of fault, with each counterexample as a scenario file.
pub(crate) fn search(request: &[u8]) -> Result<Value, Refusal> {
    let Loaded { file, kind, .. } = load(request)?;
    let classes = || FaultClass::ALL.iter();
    let class = classes().find(|class| class.name() == kind);
    let class = class.ok_or_else(|| unknown("kind", &kind, classes().map(|class| class.name())))?;

    let row = file.examine_briefly(*class);
    Ok(rows::to_json(&row, "toml", |example| {
        example.file.to_string()
    }))
}

/// The position of each control, by its ID in the page; null where it cannot apply.
fn controls(file: &ScenarioFile) -> Value {
    let plan = file.plan();
    let setting = &plan.setting;
    let has_quarantine = plan
        .clients
        .iter()
        .any(|client| client.recipe == LockStrategy::Quorumlock);
    let pause = plan.faults.iter().find_map(|fault| match fault.kind {
        FaultKind::Pause(_, span)
        | FaultKind::Suspend(_, span)
        | FaultKind::Freeze(_, span)
        | FaultKind::Block(_, span) => Some(span.as_millis()),
        _ => None,
    });
    let drift = setting.clocks_ppm[..setting.masters]
        .iter()
        .max_by_key(|ppm| ppm.abs());
    json!({
        "ttl": setting.ttl.as_millis(),
        "pause": pause,
        // From parts per million to percent.
        "drift": drift.map(|ppm| f64::from(*ppm) / 10_000.0),
        "masters": setting.masters,
        "watchdog": plan.clients.iter().all(|client| client.watchdog),
        "lock": file.lock(),
        "fencing": file.supports_fencing().then(|| setting.resource.fence && plan.clients.iter().all(|client| client.fenced)),
        "restarts": has_quarantine.then_some(setting.restarts != RestartPolicy::Off),
        "strict": has_quarantine.then_some(setting.restarts == RestartPolicy::Strict),
        "persistence": setting.persistence == Persistence::Always,
    })
}
