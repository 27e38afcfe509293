//! Pure functions from readings to findings, grouped by topic.

mod availability;
mod development;
mod discovery;
mod fences;
mod identity;
mod memory;
mod network;
mod own_limits;
mod permissions;
mod replicas;
mod restarts;
#[cfg(test)]
mod tests;
mod time;

use super::findings::Finding;
use super::readings::Deployment;

type Check = fn(&Deployment) -> Vec<Finding>;

/// Checks that apply to every entry.
const OF_ALL: [Check; 6] = [
    identity::reachable,
    identity::with_info,
    identity::same_server,
    identity::replica,
    identity::mode,
    identity::version,
];

/// Checks that skip replicas, Sentinels and stray cluster nodes.
const OF_MASTERS: [Check; 27] = [
    identity::watched,
    identity::shards,
    network::count,
    network::hosts,
    network::database,
    network::access,
    network::tls,
    permissions::writes,
    permissions::permissions,
    memory::eviction,
    memory::head_room,
    memory::persistence,
    memory::unexpiring,
    replicas::confirmations,
    discovery::peers,
    availability::settings,
    restarts::members,
    restarts::unwatched,
    restarts::failover,
    restarts::periods,
    fences::counters,
    fences::other_prefixes,
    fences::storage,
    fences::growth,
    time::clocks,
    time::stalls,
    time::limits,
];

/// Runs all checks. Returns the findings, including passes, most severe first.
pub(super) fn run_all(deployment: &Deployment) -> Vec<Finding> {
    let masters = deployment.masters_only();
    let of_entries = OF_ALL.iter().flat_map(|check| check(deployment));
    let of_masters = OF_MASTERS.iter().flat_map(|check| check(&masters));
    let findings = of_entries.chain(of_masters).map(own_limits::advise);
    let mut findings = development::fold(deployment, findings.collect());
    findings.sort_by_key(|finding| std::cmp::Reverse(finding.level));
    findings
}
