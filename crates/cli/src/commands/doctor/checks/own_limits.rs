//! Corrects the advice where this process, and not a server or a setting, has caused a failure.

use crate::commands::doctor::findings::Finding;

/// The library's words for a lack of threads or descriptors.
const AT_LIMIT: [&str; 3] = [
    "this client cannot start a thread",
    "is at its limit of open files",
    "cannot start the background thread",
];

const FIX: &str = "Raise this host's limit of open files or threads, and run doctor again. The server may be healthy.";

/// Any check can meet such a limit, so this runs on the findings of all.
pub(super) fn advise(mut finding: Finding) -> Finding {
    if AT_LIMIT.iter().any(|words| finding.what.contains(words)) {
        finding.fix = FIX.to_owned();
    }
    finding
}
