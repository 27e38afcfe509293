//! Keeps a scenario's `assumption` from being stated for a run that it does not describe.
//!
//! It is prose about the run that its author had in mind. Only a violation of A6, a late write, can
//! be read from a history.

use super::{Outcome, ScenarioFile};
use crate::history::{EventKind, History};
use std::collections::BTreeMap;

const LATE_WRITE: &str = "A6 is violated";

impl ScenarioFile {
    /// Like [`notes`](Self::notes), but without an assumption that this run contradicts.
    pub fn notes_for(&self, outcome: &Outcome) -> Vec<(&'static str, &str)> {
        let is_current = self.is_as_expected(&outcome.findings)
            && (!self.assumption.starts_with(LATE_WRITE) || has_late_write(&outcome.history));
        let mut notes = self.notes();
        notes.retain(|(label, _)| is_current || *label != "Assumption");
        notes
    }

    /// What remains true of the assumption after changes that lead to `history`.
    pub(super) fn assumption_after_changes(&self, history: &History) -> String {
        match self.assumption.starts_with(LATE_WRITE) && has_late_write(history) {
            true => format!("{LATE_WRITE}: a write arrives after its lock's validity has ended"),
            false => String::new(),
        }
    }
}

fn has_late_write(history: &History) -> bool {
    let mut valid_until = BTreeMap::new();
    history.events.iter().any(|event| match event.what {
        EventKind::Holds { token, until, .. } | EventKind::Extended(token, until) => {
            valid_until.insert(token, until);
            false
        }
        EventKind::Charged { token, .. } => valid_until
            .get(&token)
            .is_some_and(|until| event.at > *until),
        _ => false,
    })
}
