//! Counterexamples that a brief search would miss, and which every search therefore tries first.
//!
//! Each belongs to a disabled rule, and is timed for that rule's built-in scenario. It is simulated
//! like any other variation, so it breaks only the settings that it really breaks.

use super::FaultClass::{Network, Pause, Restart};
use super::{FaultClass, Variations};

/// A disabled rule, a class, and the faults of that class that exploit the rule.
const COUNTEREXAMPLES: [(&str, FaultClass, &[&str]); 3] = [
    // A rollback is stranded until a later attempt has succeeded with the same token.
    (
        "fresh-token",
        Network,
        &[
            r#"kind="cut",client="a",master=["M1","M2","M3"],for="1500ms",direction="requests""#,
            r#"kind="strand",client="a",master=["M1","M2","M3"],for="3s",when="a sends rollback""#,
        ],
    ),
    // The restart only loses a request, so the client waits for two grants that have expired.
    (
        "elapsed-and-timeout",
        Restart,
        &[
            r#"kind="cut",client="a",master=["M4","M5"],for="2s",direction="replies""#,
            r#"kind="restart",master="M1",for="3s",when="a tries""#,
        ],
    ),
    // The holder stalls once it has shortened its keys. Its many extensions use up a brief search.
    (
        "extension-lengthens",
        Pause,
        &[r#"kind="pause",client="a",for="1500ms",when="a sends extend""#],
    ),
];

impl Variations<'_> {
    /// The changes of the counterexample for this scenario's disabled rule and this class, if any.
    pub(super) fn known_counterexample(&self) -> Option<Vec<String>> {
        let disabled = self.file.without?.name;
        let (.., faults) = COUNTEREXAMPLES
            .iter()
            .find(|(rule, class, _)| (*rule, *class) == (disabled, self.class))?;

        let changes = faults.iter().map(|keys| format!("fault={{{keys}}}"));
        Some(changes.collect())
    }
}
