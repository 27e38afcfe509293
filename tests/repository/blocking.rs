//! Checks that the blocking API has every method of the async one.

use crate::files::{report, sources};
use std::collections::BTreeSet;

/// The public, documented methods of a type, in any of its `impl` blocks in a folder.
fn methods(folder: &str, name: &str) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for file in sources(&[folder]) {
        for block in file.text.split(&format!("\nimpl {name} {{\n")).skip(1) {
            let (block, _) = block.split_once("\n}\n").unwrap_or((block, ""));
            let mut is_hidden = false;
            for line in block.lines().map(str::trim) {
                let signature = line
                    .strip_prefix("pub fn ")
                    .or(line.strip_prefix("pub async fn "));
                if !is_hidden {
                    found.extend(
                        signature
                            .and_then(|rest| rest.split(['(', '<']).next())
                            .map(str::to_owned),
                    );
                }
                is_hidden = line.starts_with("#[doc(hidden)]");
            }
        }
    }
    found
}

#[test]
fn every_async_method_has_a_blocking_counterpart() {
    // A blocking guard derefs to the blocking `Held`, and that to the async `Held`.
    let inherited = &methods("src/blocking", "Held") | &methods("src/lock", "Held");
    let mut faults = Vec::new();
    for name in [
        "Redlock",
        "Lock",
        "Guard",
        "Owner",
        "Election",
        "Leadership",
    ] {
        let expected = methods("src/lock", name);
        assert!(expected.len() >= 3, "{name} has only {expected:?}");
        let mut blocking = methods("src/blocking", name);
        if name == "Guard" {
            blocking.extend(inherited.clone());
        }
        let missing = expected.difference(&blocking);
        faults.extend(missing.map(|method| format!("blocking::{name} lacks `{method}`")));
    }
    report(&faults);
}
