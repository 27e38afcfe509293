//! Says how long a restart pauses locks, from the maximum TTL that the masters record.
//!
//! This is no finding, since a long pause may be a deliberate choice.

use std::time::Duration;

use quorumlock::{Membership, Restarts};

use super::findings::named;
use super::readings::{Deployment, Server};
use crate::client::settings::DEFAULT_MAX_TTL;
use crate::output::durations::show_briefly;

/// The longest maximum TTL in any marker. It need not be the one that `doctor` was given.
fn recorded(deployment: &Deployment) -> Option<Duration> {
    deployment
        .reached()
        .filter_map(|(_, server)| server.diagnosis.max_ttl)
        .max()
}

/// Whether a restart can escape the clients. Behind a proxy, it breaks no connection of theirs.
fn may_hide_restarts(server: &Server) -> bool {
    let has_no_role = server
        .info
        .as_ref()
        .is_ok_and(|info| info.get("role").is_none());

    server.diagnosis.membership == Membership::Unwatched
        || server.spread_keys.is_some()
        || has_no_role
}

/// Returns `None` if no master records a maximum TTL, or clients do not quarantine.
pub(super) fn describe(deployment: &Deployment) -> Option<String> {
    let max_ttl = recorded(deployment).filter(|_| deployment.restarts != Restarts::Off)?;
    let event = match deployment.masters.len() {
        1 => "the master restarts or fails over",
        _ => "restarts or failovers leave no quorum",
    };

    let hiding = deployment.reached().filter(|(_, it)| may_hide_restarts(it));
    let hiding = Vec::from_iter(hiding.map(|(index, _)| index));
    let length = show_briefly(max_ttl);
    let mut text = match hiding.is_empty() {
        true => format!("If {event}, no lock is granted for {length}, the recorded maximum TTL."),
        false => format!(
            "Unknown, because clients may not notice a restart or failover of {}, and would then get locks that are still held. The recorded maximum TTL is {length}.",
            named(deployment, &hiding)
        ),
    };
    if max_ttl > DEFAULT_MAX_TTL {
        text.push_str(" Held locks are extended, so long work needs no long TTL. `quorumlock masters set-max-ttl` can lower it.");
    }
    Some(text)
}

/// Appends to `fix` how to end a quarantine, if a raised maximum TTL makes that a long one.
pub(super) fn with_way_out(deployment: &Deployment, fix: &str) -> String {
    match recorded(deployment) {
        Some(max_ttl) if max_ttl > DEFAULT_MAX_TTL => format!(
            "{fix} If the maximum TTL of {} was a mistake, `quorumlock masters admit --max-ttl {}s` replaces it and ends any quarantine. That is safe only after all clients, and all work under their locks, have stopped. If data was lost, periodic jobs can then run again, and fencing tokens can restart at 1.",
            show_briefly(max_ttl),
            DEFAULT_MAX_TTL.as_secs()
        ),
        _ => fix.to_owned(),
    }
}
