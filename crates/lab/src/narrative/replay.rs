//! Finds the annotations of a history by simulating its plan again.
//!
//! They are used only if that gives the same events. Other histories, such as those of real servers,
//! have none, and their narrative leaves out what it cannot know.

use super::fault::targets_of;
use crate::ablation;
use crate::history::History;
use crate::plan::{FaultKind, LockModel, MAX_MASTERS, Plan};
use crate::simulator::Annotations;
use quorumlock::quorum::{Drift, Lease};

/// The model under which a history came about, and its annotations.
pub(crate) struct Replay {
    pub(crate) model: LockModel,
    pub(crate) annotations: Annotations,
}

impl Replay {
    pub(crate) fn of(plan: &Plan, model: &LockModel, history: &History) -> Self {
        let unknown = || Self {
            model: *model,
            annotations: Annotations::default(),
        };
        if model.is_real || !can_be_simulated(plan) {
            return unknown();
        }

        let mut repeated = History::default();
        let found = candidates(*model).into_iter().find_map(|model| {
            let annotations = ablation::simulator(model.without)(plan, &model, &mut repeated);
            (repeated.events == history.events).then_some(Self { model, annotations })
        });
        found.unwrap_or_else(unknown)
    }
}

/// The models to try. That of a random history names neither a disabled rule nor its plain clients.
fn candidates(model: LockModel) -> Vec<LockModel> {
    let model = LockModel {
        is_annotated: true,
        ..model
    };
    if model.is_scenario {
        return vec![model];
    }

    let plain = LockModel {
        plain: u8::MAX,
        ..model
    };
    let ablated = ablation::all().map(|rule| LockModel {
        without: Some(rule.name),
        ..model
    });
    [model, plain].into_iter().chain(ablated).collect()
}

/// The simulator panics on an invalid plan, which a caller may pass with a history of its own.
fn can_be_simulated(plan: &Plan) -> bool {
    let setting = &plan.setting;
    let is_master = |master: u8| usize::from(master) < setting.masters;
    let is_client = |client: u8| usize::from(client) < plan.clients.len();

    let ttls = [setting.ttl, setting.longest_ttl].into_iter();
    let has_valid_ttls = ttls
        .chain(setting.extension)
        .all(|ttl| Lease::new(ttl, Drift::default(), setting.longest_ttl).is_ok());
    let mut lists = plan.clients.iter().map(|client| client.list);
    let has_valid_lists = lists.all(|list| !list.is_empty() && list.iter().all(is_master));
    let has_valid_targets = plan.faults.iter().all(|fault| match fault.strike {
        // A partition ignores the members that do not exist.
        FaultKind::Part { .. } => true,
        kind => {
            let (clients, masters) = targets_of(kind);
            clients.into_iter().all(is_client) && masters.into_iter().all(is_master)
        }
    });

    setting.masters <= MAX_MASTERS && has_valid_ttls && has_valid_lists && has_valid_targets
}
