//! Answers the playground's one question: what happens in this scenario with these overrides?

use quorumlock::quorum::RestartPolicy;
use quorumlock_lab::plan::{Plan, Strike};
use quorumlock_lab::scenario::{self, Override, ScenarioFile};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::study::options::as_arguments;
use crate::study::unknown;

const MAX_OVERRIDES: usize = 200;

/// The state in the page's URL.
#[derive(Deserialize)]
struct State {
    /// The name of a built-in scenario, used unless there is a `toml`.
    scenario: String,
    toml: Option<String>,
    set: Vec<String>,
}

pub(super) fn simulate(request: &[u8]) -> Result<Value, Failure> {
    let state: State = serde_json::from_slice(request)
        .map_err(|error| Failure::bad_input(format!("invalid request: {error}")))?;
    if state.set.len() > MAX_OVERRIDES {
        return Err(Failure::bad_input(format!(
            "more than {MAX_OVERRIDES} changes; apply the scenario file to merge them"
        )));
    }
    let changes = state.set.iter().map(|change| change.parse());
    let changes: Vec<Override> = changes.collect::<Result<_, _>>()?;
    let (mut file, arguments) = match (&state.toml, scenario::file(&state.scenario)) {
        (Some(toml), _) => (
            ScenarioFile::parse(toml.as_bytes())?,
            "scenario.toml".to_owned(),
        ),
        (None, Some(file)) => (file.clone(), state.scenario + &as_arguments(&changes)),
        (None, None) => {
            return Err(unknown(
                "scenario",
                &state.scenario,
                scenario::all().map(|of| of.name),
            ));
        }
    };
    let mut warnings = file.apply(&changes)?;
    let outcome = file.run();
    warnings.extend(file.warnings(&outcome.history));
    let faults = file.faults(&outcome.history).into_iter().map(|fault| {
        json!({
            "label": fault.label,
            "at_ns": fault.at.map(|at| at.as_nanos()),
            "length": fault.length,
        })
    });
    Ok(json!({
        "page": file.page(&outcome, &format!("quorumlock study run {arguments}")),
        "toml": file.to_string(),
        "warnings": warnings,
        "controls": controls(&outcome.plan),
        "clients": outcome.plan.clients.len(),
        "faults": faults.collect::<Vec<_>>(),
    }))
}

/// The position of each control, by the key that it overrides.
fn controls(plan: &Plan) -> Value {
    let setting = &plan.setting;
    let pause = plan.faults.iter().find_map(|fault| match fault.strike {
        Strike::Pause(_, span)
        | Strike::Suspend(_, span)
        | Strike::Freeze(_, span)
        | Strike::Block(_, span) => Some(span.as_millis()),
        _ => None,
    });
    let drift = setting.clocks_ppm[..setting.masters]
        .iter()
        .max_by_key(|ppm| ppm.abs());
    json!({
        "ttl": setting.ttl.as_millis(),
        "pause": pause,
        "drift": drift.map(|ppm| f64::from(*ppm) / 10_000.0),
        "masters": setting.masters,
        "watchdog": plan.clients.iter().all(|client| client.watchdog),
        "fencing": setting.resource.fence && plan.clients.iter().all(|client| client.fenced),
        "restarts": setting.restarts != RestartPolicy::Off,
    })
}
