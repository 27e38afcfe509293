//! Finds the annotations of a history by simulating its plan again.

use crate::history::History;
use crate::plan::Plan;
use crate::simulator::{self, Annotations};

/// The annotations of `history`, if simulating `plan` gives the same events.
///
/// Other histories, such as those of real servers, have none, and their narrative leaves out what it
/// cannot know.
pub(crate) fn annotations(plan: &Plan, history: &History) -> Annotations {
    if plan.model.is_real {
        return Annotations::default();
    }

    let mut plan = plan.clone();
    plan.model.is_annotated = true;
    let mut repeated = History::default();
    let annotations = simulator::run_into(&plan, &mut repeated);

    match repeated.events == history.events {
        true => annotations,
        false => Annotations::default(),
    }
}
