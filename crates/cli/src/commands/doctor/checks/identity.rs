//! Checks reachability, duplicate entries, shards, server roles and versions.

use quorumlock::__private::Reason;
use quorumlock::FaultKind;
use quorumlock::config::Topology;

use crate::commands::doctor::findings::{
    CHANGING_THE_LIST, Finding, RENEW_CERTIFICATE, group_equal, list, named, on, undetermined,
    unknown, unreported,
};
use crate::commands::doctor::readings::{Deployment, Info, Location, Master, Server, SpreadKeys};

pub(super) fn reachable(deployment: &Deployment) -> Vec<Finding> {
    let (all, quorum) = (deployment.masters.len(), deployment.quorum());
    let up = deployment.reached().count();
    if up == all {
        let what = if all == 1 {
            "The master is reachable.".to_owned()
        } else {
            format!("All {all} masters are reachable.")
        };
        return vec![Finding::ok("reachable", what)];
    }
    let why = match up.checked_sub(quorum) {
        None => format!("A lock needs {quorum} of {all} masters, so no lock can be acquired."),
        Some(0) => {
            format!("A lock needs {quorum} of {all} masters: one more failure loses the quorum.")
        }
        Some(more) => format!("A lock needs {quorum} of {all} masters: {more} more may fail."),
    };
    let masters = deployment.masters.iter().enumerate();
    let down = masters.filter_map(|(index, master)| Some((index, master.server.as_ref().err()?)));
    let finding = |(index, error): (usize, &crate::client::direct::QueryError)| {
        let who = named(deployment, &[index]);
        let what = format!("No votes from {who}: {}.", error.text);
        let fix = match error.kind {
            _ if error.reason == Some(Reason::ProtectedMode) => {
                "Set a password on the server, and put it in the URL: redis://USER:PASSWORD@HOST:PORT."
            }
            _ if error.reason == Some(Reason::ClientCertificate) => {
                "Give a certificate that the server accepts, with --tls-cert and --tls-key."
            }
            _ if error.reason == Some(Reason::ExpiredClientCertificate) => {
                "Renew the client certificate in --tls-cert, and restart the clients that use it, since they read it only once."
            }
            _ if error.reason == Some(Reason::ExpiredServerCertificate) => RENEW_CERTIFICATE,
            _ if error.reason == Some(Reason::SentinelLogin) => {
                "Put the Sentinels' credentials in the URL: &sentinel_username=USER&sentinel_password=PASSWORD."
            }
            _ if error.reason == Some(Reason::NoHashTag) => {
                "Give every client the same prefix with a hash tag. If others already lock on this Cluster, use theirs; otherwise choose one, such as --prefix '{locks}:'."
            }
            _ if error.reason == Some(Reason::SystemAuthorities) => {
                "Repair that file, or trust the certificate's authority with --tls-ca. Its file replaces the system's authorities, so include those of all masters."
            }
            FaultKind::NoPrimary => {
                "Start the Sentinels or cluster nodes that the URL lists, or check the network path to them."
            }
            FaultKind::Auth => "Put valid credentials in the URL: redis://USER:PASSWORD@HOST:PORT.",
            FaultKind::NoPermission => {
                "Check the user's ACL permissions and the database number in the URL."
            }
            FaultKind::WrongPlace | FaultKind::Protocol => {
                "Correct the URL: its scheme, port, group name or database number. All clients need the same."
            }
            FaultKind::Untrusted => {
                "Trust the certificate's authority with --tls-ca, or pin it with ?tls_fingerprint= in the URL. The file of --tls-ca replaces the system's authorities, so include those of all masters."
            }
            FaultKind::Server | FaultKind::Loading | FaultKind::Busy => {
                "The server is running: resolve its error."
            }
            _ => "Start the server, or check the network path to it.",
        };
        Finding::danger("reachable", &[index], what).with_advice(&why, fix)
    };
    down.map(finding).collect()
}

/// Reports a denied `INFO` once, rather than in every check that needs it.
pub(super) fn with_info(deployment: &Deployment) -> Vec<Finding> {
    let what = "the server's identity, eviction policy and persistence";
    let fix =
        "Allow INFO (+info). Without it, replicas, duplicate entries and restarts go undetected.";
    unknown("info", deployment, what, fix, |server| {
        server.info.as_ref().err()
    })
}

pub(super) fn same_server(deployment: &Deployment) -> Vec<Finding> {
    let masters = &deployment.masters;
    let mut findings = Vec::new();
    let mut reported = vec![false; masters.len()];
    for one in 0..masters.len() {
        let duplicates = (one + 1..masters.len()).filter(|other| !reported[*other]);
        let duplicates: Vec<usize> = duplicates
            .filter(|other| is_same(masters, one, *other))
            .collect();
        if duplicates.is_empty() || reported[one] {
            continue;
        }
        duplicates
            .iter()
            .for_each(|duplicate| reported[*duplicate] = true);
        let group: Vec<usize> = [one].into_iter().chain(duplicates).collect();
        let what = format!(
            "The same server is listed as {}.",
            named(deployment, &group)
        );
        findings.push(Finding::danger("same_server", &group, what).with_advice(
            "It would vote twice, so two clients could each get a quorum. Clients that detect this refuse to start.",
            "List each server once.",
        ));
    }
    if findings.is_empty() && deployment.reached().count() > 1 {
        let unidentified = unidentified(deployment);
        findings.push(if unidentified.is_empty() {
            Finding::ok("same_server", "No server is listed twice.")
        } else {
            undetermined(
                "same_server",
                deployment,
                &unidentified,
                "whether a server is listed twice",
                "there is no run_id, and scratch keys cannot be compared",
                "Make sure that the addresses lead to different servers.",
            )
        });
    }
    findings
}

/// The masters without a `run_id` whose scratch key would not be visible through another entry.
fn unidentified(deployment: &Deployment) -> Vec<usize> {
    let databases = || deployment.masters.iter().map(|master| master.database);
    let one_database = databases().min() == databases().max();
    let unidentified = deployment.reached().filter(|(_, server)| {
        let has_id = server
            .info
            .as_ref()
            .is_ok_and(|info| info.get("run_id").is_some());
        !has_id && (!one_database || server.latencies.is_empty())
    });
    unidentified.map(|(index, _)| index).collect()
}

fn is_same(masters: &[Master], one: usize, other: usize) -> bool {
    if is_same_location(&masters[one].location, &masters[other].location)
        || masters[one].address == masters[other].address
    {
        return true;
    }
    let (Ok(first), Ok(second)) = (&masters[one].server, &masters[other].server) else {
        return false;
    };
    let run_id = |info: &Info| info.get("run_id").map(str::to_owned);
    let ids = [&first.info, &second.info].map(|info| info.as_ref().ok().and_then(run_id));
    match ids {
        [Some(one), Some(other)] => one == other,
        // Without a `run_id`, detect duplicates through the scratch keys.
        _ => first.shares_keys_with.contains(&other) || second.shares_keys_with.contains(&one),
    }
}

fn is_same_location(one: &Location, other: &Location) -> bool {
    let shared = one.hosts.iter().any(|host| other.hosts.contains(host));
    shared && one.port == other.port
}

pub(super) fn replica(deployment: &Deployment) -> Vec<Finding> {
    let replicas = deployment
        .with_info()
        .filter(|(.., info)| info.is_replica());
    let upstream = |info: &Info| {
        let part = |field| info.get(field).unwrap_or("?").to_owned();
        (part("master_host"), part("master_port"))
    };
    let (announced, replicas): (Vec<_>, Vec<_>) =
        replicas.partition(|(index, ..)| deployment.masters[*index].topology == Topology::Sentinel);
    let with_primary: Vec<(usize, Option<usize>, String)> = replicas
        .into_iter()
        .map(|(index, _, info)| {
            let (host, port) = upstream(info);
            (
                index,
                listed_primary(deployment, index, info, &host, &port),
                format!("{host}:{port}"),
            )
        })
        .collect();
    let (listed, foreign): (Vec<_>, Vec<_>) = with_primary
        .into_iter()
        .partition(|(_, entry, _)| entry.is_some());
    let (what, fix) = (
        "whether the server is a replica",
        "Make sure that it is a primary.",
    );
    let mut findings = unreported("replica", deployment, what, fix, |info| info.lacks("role"));
    for (index, _, info) in announced {
        let (host, port) = upstream(info);
        let what = format!(
            "No votes from {}: server is a replica (the Sentinels name {} as the primary, but it follows {host}:{port}).",
            named(deployment, &[index]),
            deployment.masters[index].primary.as_deref().unwrap_or("?"),
        );
        findings.push(Finding::danger("replica", &[index], what).with_advice(
            "Its role was changed without the Sentinels, or they have not caught up with a failover yet.",
            "Wait for their next failover, and run doctor again. Move a primary with SENTINEL FAILOVER, never with the server's own FAILOVER or REPLICAOF.",
        ));
    }
    for (index, entry, _) in listed {
        let master = entry.unwrap_or(index);
        let what = format!(
            "A replica of {} is listed as {}.",
            named(deployment, &[master]),
            named(deployment, &[index])
        );
        findings.push(replica_finding(&[index, master], what));
    }
    for (indices, host) in group_equal(foreign.into_iter().map(|(index, _, host)| (index, host))) {
        let who = named(deployment, &indices);
        let what = match indices.len() {
            1 => format!("A replica of {host} is listed as {who}."),
            _ => format!("Replicas of {host} are listed as {who}."),
        };
        findings.push(replica_finding(&indices, what));
    }
    if findings.is_empty() && deployment.covers_all_reached(deployment.with_info().count()) {
        findings.push(Finding::ok("replica", "No server is a replica."));
    }
    findings
}

fn replica_finding(masters: &[usize], what: String) -> Finding {
    Finding::danger("replica", masters, what).with_advice(
        "Replication is asynchronous, so a replica cannot vote. It still counts towards the quorum size.",
        &format!("List an independent master instead, or the whole group as one master: its primary with ?replicas=R, or a redis+sentinel:// URL. {CHANGING_THE_LIST}"),
    )
}

/// Finds a replica's primary in the list, by replication id or address.
fn listed_primary(
    deployment: &Deployment,
    replica: usize,
    info: &Info,
    host: &str,
    port: &str,
) -> Option<usize> {
    let replication_id = info
        .get("master_replid")
        .filter(|id| id.bytes().any(|byte| byte != b'0'));
    let same_replication_id = deployment.with_info().find(|(index, _, other)| {
        *index != replica
            && !other.is_replica()
            && replication_id.is_some()
            && other.get("master_replid") == replication_id
    });
    let same_address = || {
        let masters = deployment.masters.iter().enumerate();
        let mut others = masters.filter(|(index, _)| *index != replica);
        let is_there = |master: &Master| {
            let hosts = &master.location.hosts;
            master.address == format!("{host}:{port}")
                || host.parse().is_ok_and(|host| hosts.contains(&host))
                    && port == master.location.port.to_string()
        };
        others
            .find(|(_, master)| is_there(master))
            .map(|(index, _)| index)
    };
    same_replication_id
        .map(|(index, ..)| index)
        .or_else(same_address)
}

pub(super) fn mode(deployment: &Deployment) -> Vec<Finding> {
    let wrong_mode = |(index, _, info): (usize, _, &Info)| {
        let mode = deployment.masters[index].wrong_mode(info)?;
        Some((index, mode.to_owned()))
    };
    let finding = |(indices, mode): (Vec<usize>, String)| {
        let who = named(deployment, &indices);
        let (what, why, group) = if mode == "sentinel" {
            (
                format!("A Sentinel, which stores no keys: {who}."),
                "A plain URL does not ask it for the primary.",
                "redis+sentinel://HOST:PORT,HOST:PORT/NAME?replicas=R",
            )
        } else {
            (
                format!("Part of a cluster: {who}."),
                "A cluster stores each key on one shard, migrates it, and fails over to replicas that may lack the latest locks.",
                "redis+cluster://HOST:PORT,HOST:PORT?replicas=R",
            )
        };
        Finding::danger("mode", &indices, what).with_advice(
            why,
            &format!("List independent standalone masters by their own addresses, or write {group} as one master. {CHANGING_THE_LIST}"),
        )
    };
    let (what, fix) = ("whether cluster mode is off", "Make sure that it is.");
    let mut findings = unreported("mode", deployment, what, fix, |info| {
        info.mode().is_none().then_some("redis_mode")
    });
    let groups = group_equal(deployment.with_info().filter_map(wrong_mode));
    findings.extend(groups.into_iter().map(finding));
    findings
}

/// Warns of masters that a Sentinel may fail over to a replica, unless their URL expects that.
pub(super) fn watched(deployment: &Deployment) -> Vec<Finding> {
    let deployment = &deployment.without(|master| master.replicas.is_some());
    let what = "whether Sentinel failover is enabled";
    let fix = "Allow PUBSUB NUMSUB (+pubsub|numsub).";
    let mut findings = unknown("sentinel", deployment, what, fix, |server| {
        server.watched.as_ref().err()
    });
    let watched = deployment
        .reached()
        .filter(|(_, server)| server.watched == Ok(true));
    let indices: Vec<usize> = watched.map(|(index, _)| index).collect();
    if !indices.is_empty() {
        let what = format!(
            "A Sentinel may fail over {} to a replica.",
            named(deployment, &indices)
        );
        findings.push(Finding::warning("sentinel", &indices, what).with_advice(
            "The replica may lack the latest locks, so another client could acquire them.",
            "Write redis+sentinel://HOST:PORT,HOST:PORT/NAME?replicas=R instead. Or, if the quorum already provides fault tolerance, stop monitoring it (SENTINEL REMOVE).",
        ));
    }
    findings
}

/// Reports each master that stores keys on several shards, where a script sees only one of them.
pub(super) fn shards(deployment: &Deployment) -> Vec<Finding> {
    let finding = |(index, server): (usize, &Server)| {
        let SpreadKeys { existing, missed } = server.spread_keys?;
        let what = format!(
            "Keys are spread over several shards {}: a script missed {missed} of {existing} keys.",
            on(deployment, &[index])
        );
        Some(Finding::danger("shards", &[index], what).with_advice(
            "A proxy runs a whole script on the shard of its first key. A set of names can then have two holders, and so can a single lock if clients take the proxy for a server.",
            "Enable hash tags in the proxy, and give every client the same prefix with one: --prefix '{locks}:'. That renames every lock and moves other keys that have braces, so first read 'A proxy spreads the keys over shards' in docs/operating.md.",
        ))
    };
    deployment.reached().filter_map(finding).collect()
}

/// Minimum Redis version. Every Valkey version is supported.
const MIN_VERSION: (u32, u32) = (6, 0);

pub(super) fn version(deployment: &Deployment) -> Vec<Finding> {
    let versions = || {
        deployment
            .with_info()
            .filter_map(|(index, _, info)| Some((index, info.version()?)))
    };
    let too_old = versions().filter(|(_, (product, version))| {
        *product == "redis" && major_minor(version) < MIN_VERSION
    });
    let mut findings: Vec<Finding> =
        group_equal(too_old.map(|(index, (_, version))| (index, version.to_owned())))
            .into_iter()
            .map(|(indices, version)| {
                let what = format!("Redis {version} {}.", on(deployment, &indices));
                Finding::danger("version", &indices, what).with_advice(
                    "This version lacks required commands and cannot vote.",
                    "Upgrade to Redis 6.0 or later, or any Valkey.",
                )
            })
            .collect();
    let fix = "Make sure that it is compatible with Redis 6.0 or later.";
    findings.extend(unreported(
        "version",
        deployment,
        "the version",
        fix,
        |info| info.version().is_none().then_some("redis_version"),
    ));
    let with_info = deployment.with_info().count();
    let count = |(indices, version): (Vec<usize>, String)| match indices.len() {
        count if count == with_info => version,
        count => format!("{version} on {count}"),
    };
    let all = group_equal(
        versions().map(|(index, (product, version))| (index, format!("{product} {version}"))),
    );
    if findings.is_empty() && deployment.covers_all_reached(versions().count()) {
        // Redis 8.4 added DELEX, and Valkey 9.0 DELIFEQ.
        let native = versions().filter(|(_, (product, version))| {
            major_minor(version) >= if *product == "redis" { (8, 4) } else { (9, 0) }
        });
        let by = match native.count() {
            0 => "locks are released by a script".to_owned(),
            count => format!("{count} can release locks with a native command"),
        };
        let all: Vec<String> = all.into_iter().map(count).collect();
        findings.push(Finding::ok("version", format!("{}; {by}.", list(&all))));
    }
    findings
}

fn major_minor(version: &str) -> (u32, u32) {
    let mut parts = version.split('.').map(|part| part.parse().unwrap_or(0));
    (parts.next().unwrap_or(0), parts.next().unwrap_or(0))
}
