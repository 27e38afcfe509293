//! Says in one sentence what the deployment guarantees.
//!
//! Invariant: mutual exclusion is promised only if its assumptions were checked on every master.

use quorumlock::{Membership, Restarts};

use super::findings::{Finding, Level, named};
use super::readings::{Deployment, Master, Server};

/// The checks that mutual exclusion depends on, and that can end as unknown.
const ESSENTIAL: [&str; 8] = [
    "info",
    "same_server",
    "replica",
    "replicas",
    "mode",
    "failover",
    "eviction",
    "clocks",
];

#[derive(Debug)]
pub(super) struct Guarantee {
    /// The stable identifier.
    pub(super) kind: &'static str,
    pub(super) text: String,
}

pub(super) fn of(deployment: &Deployment, findings: &[Finding]) -> Guarantee {
    let (kind, text) = if let Some(cause) = unwatched(deployment) {
        let text = format!(
            "A restart or failover that loses a lock can give two holders, because {cause}."
        );
        ("unwatched", text)
    } else if let Some(cause) = unconfirmed(deployment) {
        let text = format!(
            "A failover that leaves the old primary serving can give two holders, because {cause}."
        );
        ("unconfirmed", text)
    } else if let Some(cause) = doubt(deployment, findings) {
        ("unknown", format!("Unknown {cause}."))
    } else if deployment.masters.iter().any(|it| it.needed_replicas() > 0) {
        let text = "Under the documented assumptions, a lock has one holder at a time, also during a failover: a majority of the group confirms each lock, and a promoted replica is quarantined.";
        ("confirmed", text.to_owned())
    } else {
        let limit = match deployment.restarts {
            Restarts::Strict => "also after restarts",
            _ => {
                "unless the masters lose their data while the holder is disconnected, or restart empty while it is frozen or detached"
            }
        };
        (
            "independent",
            format!("Under the documented assumptions, a lock has one holder at a time, {limit}."),
        )
    };
    Guarantee { kind, text }
}

/// Why clients cannot detect restarts, if they cannot.
fn unwatched(deployment: &Deployment) -> Option<String> {
    if deployment.restarts == Restarts::Off {
        return Some("--restarts off disables the quarantine".to_owned());
    }
    let indices = deployment.diagnosed(|it| it.membership == Membership::Unwatched);
    (!indices.is_empty()).then(|| format!("clients cannot watch {}", named(deployment, &indices)))
}

/// Names the first master that can fail over without confirmed writes, and the fix.
fn unconfirmed(deployment: &Deployment) -> Option<String> {
    deployment.reached().find_map(|(index, server)| {
        let master = &deployment.masters[index];
        let who = named(deployment, &[index]);
        let found = master.connected_replicas().filter(|count| *count > 0);
        let count = found.map_or("R".to_owned(), |count| count.to_string());
        match master.replicas {
            Some(0) => Some(format!("replicas=0 waits for no replica of {who}")),
            None if found.is_some() || server.diagnosis.replicated => Some(format!(
                "no replica confirms the locks of {who}: add ?replicas={count} to its URL"
            )),
            _ => None,
        }
    })
}

/// Why no guarantee can be stated, as the end of a sentence that starts with "Unknown".
fn doubt(deployment: &Deployment, findings: &[Finding]) -> Option<&'static str> {
    // A quarantine is a danger to availability only, and `is_examined` covers the rest of its check.
    let is_danger = |it: &Finding| it.level == Level::Danger && it.check != "restarts";
    let is_undetermined =
        |it: &Finding| it.level == Level::Unknown && ESSENTIAL.contains(&it.check);
    if findings.iter().any(is_danger) {
        Some("until the dangers above are resolved")
    } else if findings.iter().any(is_undetermined) || !deployment.masters.iter().all(is_examined) {
        Some("because not every master could be checked")
    } else {
        None
    }
}

/// Whether clients watch the master for restarts, and enough replicas have confirmed a write.
fn is_examined(master: &Master) -> bool {
    let is_watched = |server: &Server| {
        matches!(
            server.diagnosis.membership,
            Membership::Member
                | Membership::Quarantined { .. }
                | Membership::Undecided { left: Some(_) }
        )
    };
    master.server.as_ref().is_ok_and(is_watched)
        && master.confirming_replicas().unwrap_or(0) >= master.needed_replicas()
}
