//! Reports the settings of a group's servers that cost availability. `docs/replicas.md` lists them.
//!
//! They are the servers' defaults, so none is a danger.

use std::collections::BTreeMap;

use crate::commands::doctor::findings::{Finding, Level, list, named, undetermined};
use crate::commands::doctor::readings::{Deployment, Peer, Role};

const CHECK: &str = "availability";
/// The longest `failover-timeout` that gets no note: Sentinel's default time to detect a failure.
const MAX_FAILOVER_TIMEOUT_MS: u64 = 30_000;

struct Rule {
    setting: &'static str,
    /// Whether this value is costly, given the server's other settings.
    is_costly: fn(&str, &BTreeMap<String, String>) -> bool,
    level: Level,
    why: &'static str,
    fix: &'static str,
}

const RULES: [Rule; 4] = [
    Rule {
        setting: "cluster-require-full-coverage",
        is_costly: |value, _| value == "yes",
        level: Level::Warning,
        why: "The loss of any other shard stops this one too, which ends its held locks.",
        fix: "CONFIG SET cluster-require-full-coverage no on every node, and the same in its configuration file.",
    },
    Rule {
        setting: "cluster-allow-replica-migration",
        is_costly: |value, _| value == "yes",
        level: Level::Warning,
        why: "After failures, replicas move between shards and stay there. The shard can then have fewer than replicas= says, or more, which is unsafe.",
        fix: "CONFIG SET cluster-allow-replica-migration no on every node, and the same in its configuration file.",
    },
    Rule {
        setting: "repl-diskless-sync-delay",
        is_costly: |value, all| {
            value != "0" && all.get("repl-diskless-sync").is_some_and(|it| it == "yes")
        },
        level: Level::Note,
        why: "A replica waits that many seconds for a full synchronization and confirms nothing meanwhile, so even a planned failover can end a holder with a short TTL.",
        fix: "CONFIG SET repl-diskless-sync-delay 0 on every node, and the same in its configuration file.",
    },
    Rule {
        setting: "failover-timeout",
        is_costly: |value, _| {
            value
                .parse()
                .is_ok_and(|ms: u64| ms > MAX_FAILOVER_TIMEOUT_MS)
        },
        level: Level::Note,
        why: "A replica that misses a failover follows the new primary only after that many milliseconds, and locks may need its confirmation.",
        fix: "SENTINEL SET NAME failover-timeout 30000, or less, on every Sentinel. Leave time for a full synchronization.",
    },
];

pub(super) fn settings(deployment: &Deployment) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (index, _) in deployment.reached() {
        let master = &deployment.masters[index];
        // Without confirmations, locks wait for no replica.
        let rules = RULES
            .iter()
            .filter(|rule| master.needed_replicas() > 0 || rule.setting == RULES[0].setting);
        for rule in rules {
            for (value, addresses) in costly_values(rule, &master.peers) {
                let (setting, who) = (rule.setting, named(deployment, &[index]));
                let what = format!(
                    "{setting} is {} at {}, of {who}.",
                    value.escape_debug(),
                    list(&addresses)
                );
                let finding =
                    Finding::warning(CHECK, &[index], what).with_advice(rule.why, rule.fix);
                findings.push(Finding {
                    level: rule.level,
                    ..finding
                });
            }
        }
        let refusals = master
            .peers
            .iter()
            .filter_map(|peer| Some((peer, peer.reading.as_ref().ok()?.settings.as_ref().err()?)));
        let (sentinels, nodes): (Vec<_>, Vec<_>) =
            refusals.partition(|(peer, _)| peer.role == Role::Sentinel);
        for (refusals, fix) in [
            (
                nodes,
                "Allow +config|get, or compare them with the manual's page on replicas.",
            ),
            (
                sentinels,
                "Allow +sentinel|master +sentinel|ckquorum, or compare them with the manual's page on replicas.",
            ),
        ] {
            if let Some((_, error)) = refusals.first() {
                let addresses =
                    Vec::from_iter(refusals.iter().map(|(peer, _)| peer.address.clone()));
                let what = format!("the failover settings of {}", list(&addresses));
                findings.push(undetermined(
                    CHECK,
                    deployment,
                    &[index],
                    &what,
                    &error.text,
                    fix,
                ));
            }
        }
    }
    findings
}

/// The addresses of the servers that have each costly value.
fn costly_values<'a>(rule: &Rule, peers: &'a [Peer]) -> BTreeMap<&'a str, Vec<String>> {
    let mut values: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for peer in peers {
        if let Ok(reading) = &peer.reading
            && let Ok(settings) = &reading.settings
            && let Some(value) = settings.get(rule.setting)
            && (rule.is_costly)(value, settings)
        {
            values.entry(value).or_default().push(peer.address.clone());
        }
    }
    values
}
