//! Runs the checks on synthetic readings of a multi-host deployment, one defect at a time.
//!
//! The CLI's integration tests cover what real servers on one host can reproduce.

use std::time::Duration;

use quorumlock::config::Topology;
use quorumlock::{Diagnosis, FaultKind, Membership, Restarts};

use super::run_all;
use crate::client::direct::{QueryError, timeout_error};
use crate::commands::doctor::findings::{Finding, Level};
use crate::commands::doctor::readings::{
    ClockReading, Deployment, Fsync, Info, KeySample, Location, Master, Permission, Purpose,
    Server, Stall, UnexpiringKeys,
};
use crate::commands::doctor::{advice, guarantee};
use crate::sys::clock::Instant;

const NOW: Duration = Duration::from_secs(1_800_000_000);

fn info(index: usize) -> String {
    format!(
        "redis_version:8.4.0\nredis_mode:standalone\nrun_id:run{index}\nrole:master\nmaster_replid:a{index}\n\
         maxmemory:1000\nused_memory:10\nmaxmemory_policy:noeviction\naof_enabled:1\n\
         connected_slaves:0\nsync_full:0\nlatest_fork_usec:0\nuptime_in_seconds:900"
    )
}

fn reading(at_ms: u64, server_time: Duration) -> ClockReading {
    let sent = Instant::from_nanos(at_ms * 1_000_000);
    ClockReading {
        sent,
        answered: sent,
        here: NOW + Duration::from_millis(at_ms),
        server_time,
    }
}

fn clock(ahead: Duration) -> [ClockReading; 2] {
    [0, 300].map(|ms| reading(ms, NOW + ahead + Duration::from_millis(ms)))
}

fn fsync(policy: &str, pauses: bool) -> Fsync {
    let policy = policy.to_owned();
    Fsync { policy, pauses }
}

fn master(index: usize) -> Master {
    let mut diagnosis = Diagnosis::default();
    (
        diagnosis.membership,
        diagnosis.was_admitted,
        diagnosis.bounded,
    ) = (Membership::Member, true, Some(false));
    let server = Server {
        info: Ok(Info::read(&info(index))),
        fsync: Ok(fsync("always", false)),
        diagnosis,
        lock_error: None,
        open: Ok(false),
        clock: Ok(clock(Duration::ZERO)),
        confirmations: None,
        chained: Vec::new(),
        latencies: vec![Duration::from_micros(300); 20],
        failed_write: None,
        sampled_for: Duration::from_millis(300),
        permissions: Vec::new(),
        stalls: Ok(Vec::new()),
        unexpiring: Ok(UnexpiringKeys {
            all: true,
            ..UnexpiringKeys::default()
        }),
        sample: Ok(KeySample::default()),
        watched: Ok(false),
        shares_keys_with: Vec::new(),
        spread_keys: None,
    };
    let host = format!("10.0.0.{}", index + 1);
    Master {
        address: format!("{host}:6379"),
        topology: Topology::Single,
        replicas: None,
        primary: None,
        location: Location {
            hosts: vec![host.parse().unwrap()],
            port: 6379,
            ..Location::default()
        },
        database: 0,
        server: Ok(server),
        peers: Vec::new(),
    }
}

fn healthy(count: usize) -> Deployment {
    Deployment {
        max_ttl: Duration::from_secs(60),
        timeout: None,
        refusal: None,
        restarts: Restarts::Guarded,
        masters: (0..count).map(master).collect(),
    }
}

fn server(deployment: &mut Deployment, index: usize) -> &mut Server {
    deployment.masters[index].server.as_mut().unwrap()
}

/// Gives a master the healthy `INFO`, with the fields in `line` added or replaced.
fn override_info(deployment: &mut Deployment, index: usize, line: &str) {
    let text = format!("{}\n{line}", info(index));
    server(deployment, index).info = Ok(Info::read(&text));
}

fn severe(findings: &[Finding]) -> Vec<&Finding> {
    findings
        .iter()
        .filter(|finding| finding.level > Level::Note)
        .collect()
}

/// Asserts that the defect produces one finding above a note: this check, level and masters.
#[track_caller]
fn check(misconfigure: impl Fn(&mut Deployment), expected: (&str, Level, &[usize])) {
    let mut deployment = healthy(5);
    misconfigure(&mut deployment);
    let findings = run_all(&deployment);
    let [found] = severe(&findings)[..] else {
        panic!("{expected:?}: {findings:#?}");
    };
    assert_eq!(
        (found.check, found.level, &*found.masters),
        expected,
        "{found:?}"
    );
    assert!(!found.why.is_empty() && !found.fix.is_empty(), "{found:?}");
}

#[test]
fn a_healthy_deployment_has_only_notes_and_passes() {
    let findings = run_all(&healthy(5));
    assert_eq!(severe(&findings).len(), 0, "{findings:#?}");
    assert!(findings.len() > 12, "{findings:#?}");
}

#[test]
fn a_missing_or_empty_field_makes_its_check_unknown() {
    for (field, name) in [
        ("redis_version", "version"),
        ("redis_mode", "mode"),
        ("role", "replica"),
        ("maxmemory", "head_room"),
        ("used_memory", "head_room"),
        ("maxmemory_policy", "eviction"),
        ("aof_enabled", "persistence"),
        ("connected_slaves", "failover"),
        ("latest_fork_usec", "stalls"),
    ] {
        let omit = |d: &mut Deployment| {
            let text = info(2).replace(&format!("{field}:"), "other:");
            server(d, 2).info = Ok(Info::read(&text));
        };
        check(omit, (name, Level::Unknown, &[2]));
        check(
            |d| override_info(d, 2, &format!("{field}:")),
            (name, Level::Unknown, &[2]),
        );
        let mut deployment = healthy(5);
        omit(&mut deployment);
        assert_eq!(levels(&deployment, name), [Level::Unknown], "{field}");
    }
}

#[test]
fn the_mode_is_read_under_the_name_of_each_product() {
    for field in ["server_mode", "redict_mode"] {
        let mut deployment = healthy(5);
        server(&mut deployment, 2).info = Ok(Info::read(&info(2).replace("redis_mode", field)));
        assert_eq!(
            levels(&deployment, "mode"),
            levels(&healthy(5), "mode"),
            "{field}"
        );
    }
}

fn levels(deployment: &Deployment, check: &str) -> Vec<Level> {
    let findings = run_all(deployment).into_iter();
    let of_check = findings.filter(|found| found.check == check);
    of_check.map(|found| found.level).collect()
}

#[test]
fn an_evicting_policy_is_only_a_warning_with_a_ledger() {
    for policy in ["volatile-lru", "allkeys-lfu"] {
        let mut deployment = healthy(3);
        override_info(&mut deployment, 0, &format!("maxmemory_policy:{policy}"));
        let server = deployment.masters[0].server.as_mut().unwrap();
        server.diagnosis.keeps_ledger = true;
        assert_eq!(levels(&deployment, "eviction"), [Level::Warning]);
    }
}

#[test]
fn only_a_volatile_policy_may_be_changed_on_the_running_server() {
    for (policy, may_change) in [("volatile-lru", true), ("allkeys-lru", false)] {
        let mut deployment = healthy(3);
        override_info(&mut deployment, 0, &format!("maxmemory_policy:{policy}"));
        let findings = run_all(&deployment);
        let finding = findings.iter().find(|found| found.check == "eviction");
        assert_eq!(format!("{finding:?}").contains("CONFIG SET"), may_change);
    }
}

#[test]
fn without_a_ledger_it_is_a_danger_unless_memory_is_known_to_be_unlimited() {
    for (lines, expected) in [
        ("maxmemory_policy:volatile-lru", &[Level::Danger][..]),
        (
            "maxmemory_policy:volatile-lru\nmaxmemory:",
            &[Level::Danger],
        ),
        (
            "maxmemory_policy:volatile-lru\nmaxmemory:0",
            &[Level::Warning],
        ),
        ("maxmemory_policy:\nmaxmemory:", &[Level::Unknown]),
        (
            "maxmemory_policy:\nevicted_keys:4",
            &[Level::Warning, Level::Unknown],
        ),
    ] {
        let mut deployment = healthy(3);
        override_info(&mut deployment, 0, lines);
        assert_eq!(levels(&deployment, "eviction"), expected, "{lines}");
    }
}

#[test]
fn a_check_without_its_reading_does_not_pass() {
    let unidentified = |d: &mut Deployment| {
        override_info(d, 1, "run_id:");
        server(d, 1).latencies.clear();
    };
    check(unidentified, ("same_server", Level::Unknown, &[1]));
    let no_clock = |d: &mut Deployment| server(d, 1).clock = Err(timeout_error());
    check(no_clock, ("clocks", Level::Unknown, &[1]));
    let unanswered = |d: &mut Deployment| {
        server(d, 1).permissions = vec![Permission {
            command: "GET",
            purpose: Purpose::Locks,
            answer: Err(timeout_error()),
        }];
    };
    check(unanswered, ("rights", Level::Unknown, &[1]));
    let mut unresolved = healthy(3);
    unresolved.masters[0].location.hosts.clear();
    assert_eq!(levels(&unresolved, "host"), []);
    assert_eq!(levels(&unresolved, "tls"), []);
}

#[test]
fn hosts_that_are_shared_are_named() {
    let with = |count: usize| {
        move |deployment: &mut Deployment| {
            for (index, master) in deployment.masters.iter_mut().take(count).enumerate() {
                master.location = Location {
                    hosts: vec!["10.0.0.9".parse().unwrap()],
                    port: 7000 + u16::try_from(index).unwrap(),
                    ..Location::default()
                };
            }
        }
    };
    check(with(2), ("host", Level::Warning, &[0, 1]));
    check(with(3), ("host", Level::Warning, &[0, 1, 2]));
    let here = |deployment: &mut Deployment| {
        deployment.masters[3].location.hosts = vec!["127.0.0.1".parse().unwrap()];
    };
    check(here, ("host", Level::Warning, &[3]));
}

#[test]
fn a_public_network_wants_tls() {
    let public = |deployment: &mut Deployment| {
        deployment.masters[1].location.hosts = vec!["203.0.113.7".parse().unwrap()];
    };
    check(public, ("tls", Level::Warning, &[1]));
    let safe = |deployment: &mut Deployment| {
        public(deployment);
        deployment.masters[1].location.tls = true;
        server(deployment, 0).open = Ok(true);
    };
    check(safe, ("access", Level::Warning, &[0]));
}

#[test]
fn old_versions_sentinels_and_replicas_are_dangers() {
    check(
        |d| override_info(d, 2, "redis_version:5.0.7"),
        ("version", Level::Danger, &[2]),
    );
    check(
        |d| override_info(d, 2, "redis_mode:sentinel"),
        ("mode", Level::Danger, &[2]),
    );
    let replica = "role:slave\nmaster_host:10.0.0.77\nmaster_port:6379\nmaster_replid:b";
    check(
        |d| override_info(d, 2, replica),
        ("replica", Level::Danger, &[2]),
    );
    let both = |d: &mut Deployment| {
        [1, 3]
            .into_iter()
            .for_each(|index| override_info(d, index, replica))
    };
    check(both, ("replica", Level::Danger, &[1, 3]));
    let of_an_entry = "role:slave\nmaster_host:10.0.0.1\nmaster_port:6379\nmaster_replid:0";
    check(
        |d| override_info(d, 2, of_an_entry),
        ("replica", Level::Danger, &[2, 0]),
    );
}

#[test]
fn without_info_a_duplicate_is_detected_by_scratch_keys() {
    let mut deployment = healthy(3);
    let forbidden = QueryError::new(FaultKind::NoPermission, "NOPERM");
    for index in [0, 2] {
        server(&mut deployment, index).info = Err(forbidden.clone());
    }
    server(&mut deployment, 2).shares_keys_with = vec![0];
    let findings = run_all(&deployment);
    let found: Vec<_> = severe(&findings)
        .iter()
        .map(|found| (found.check, found.masters.clone()))
        .collect();
    assert_eq!(found, [("same_server", vec![0, 2]), ("info", vec![0, 2])]);
}

#[test]
fn no_check_passes_on_readings_from_only_some_masters() {
    let mut deployment = healthy(3);
    let silent = server(&mut deployment, 1);
    let text = "NOPERM".to_owned();
    silent.info = Err(QueryError::new(FaultKind::NoPermission, text));
    silent.diagnosis.membership = Membership::Unwatched;
    silent.clock = Err(silent.info.clone().unwrap_err());
    let findings = run_all(&deployment);
    let fine = findings.iter().filter(|found| found.level == Level::Ok);
    for found in fine {
        let of_all = "replica version eviction persistence restarts clocks stalls";
        assert!(!of_all.contains(found.check), "{found:?}");
    }
}

#[test]
fn clocks_are_judged_by_the_others_and_by_their_rate() {
    let ahead = |by: Duration| move |d: &mut Deployment| server(d, 4).clock = Ok(clock(by));
    check(
        ahead(Duration::from_secs(3)),
        ("clocks", Level::Warning, &[4]),
    );
    check(
        ahead(Duration::from_secs(3_600)),
        ("clocks", Level::Danger, &[4]),
    );
    let frozen = |d: &mut Deployment| server(d, 4).clock = Ok([0, 300].map(|ms| reading(ms, NOW)));
    check(frozen, ("clocks", Level::Danger, &[4]));
}

#[test]
fn one_clock_is_compared_with_this_hosts() {
    let findings = run_all(&healthy(1));
    assert!(!findings.iter().any(|it| it.what.contains("masters'")));
}

#[test]
fn restarts_are_dangerous_once_a_quorum_is_kept_out() {
    let quarantine = |indices: &'static [usize]| {
        move |d: &mut Deployment| {
            for index in indices {
                server(d, *index).diagnosis.membership = Membership::Quarantined {
                    left: Duration::from_secs(9),
                };
            }
        }
    };
    check(quarantine(&[2]), ("restarts", Level::Warning, &[2]));
    let mut deployment = healthy(5);
    quarantine(&[0, 1, 2])(&mut deployment);
    let findings = run_all(&deployment);
    let found: Vec<_> = severe(&findings)
        .iter()
        .map(|found| (found.check, found.level))
        .collect();
    assert_eq!(found, [("restarts", Level::Danger)]);
}

/// A commit's hash looks like a token, and a single server is often used for more than locks.
#[test]
fn what_looks_like_a_lock_on_one_master_alone_is_no_danger() {
    let level = |count: usize| {
        let mut deployment = healthy(count);
        for index in 0..count {
            let keys = vec![b"build:sha".to_vec()];
            let unexpiring = UnexpiringKeys {
                keys,
                ..UnexpiringKeys::default()
            };
            server(&mut deployment, index).unexpiring = Ok(unexpiring);
        }
        let mut findings = run_all(&deployment).into_iter();
        findings
            .find(|found| found.check == "endless")
            .map(|found| found.level)
    };
    assert_eq!(level(1), Some(Level::Warning));
    assert_eq!(level(3), Some(Level::Danger));
}

/// Today's persistence settings do not prove that an earlier restart lost nothing.
#[test]
fn fencing_numbers_may_repeat_once_most_masters_restarted() {
    let after_restarts = |d: &mut Deployment| {
        for index in 0..5 {
            server(d, index).diagnosis.needs_repair = true;
        }
    };
    let level = |deployment: &Deployment| {
        let findings = run_all(deployment).into_iter();
        let mut of_fences = findings.filter(|found| found.check == "fences");
        of_fences.next().map(|found| found.level)
    };
    let mut deployment = healthy(5);
    assert_eq!(level(&deployment), None);
    after_restarts(&mut deployment);
    assert_eq!(level(&deployment), Some(Level::Note));
}

#[test]
fn weak_persistence_is_a_danger_with_restart_detection_off() {
    let pausing = |d: &mut Deployment| server(d, 1).fsync = Ok(fsync("always", true));
    check(pausing, ("persistence", Level::Warning, &[1]));
    let lazy = |d: &mut Deployment| server(d, 1).fsync = Ok(fsync("everysec", false));
    check(lazy, ("persistence", Level::Warning, &[1]));
    let unwatched = |d: &mut Deployment| {
        lazy(d);
        d.restarts = Restarts::Off;
    };
    check(unwatched, ("persistence", Level::Danger, &[1]));
    let restarted = |d: &mut Deployment| {
        override_info(d, 3, "uptime_in_seconds:12");
        d.restarts = Restarts::Off;
    };
    check(restarted, ("restarts", Level::Warning, &[3]));
}

#[test]
fn a_master_monitored_by_a_sentinel_gets_a_warning() {
    let watched = |d: &mut Deployment| server(d, 2).watched = Ok(true);
    check(watched, ("sentinel", Level::Warning, &[2]));
}

#[test]
fn the_level_of_a_missing_permission_depends_on_its_purpose() {
    let lacks = |purpose: Purpose| {
        move |d: &mut Deployment| {
            let answer = Err(QueryError::new(FaultKind::NoPermission, "NOPERM"));
            server(d, 1).permissions = vec![Permission {
                command: "SET",
                purpose,
                answer,
            }];
        }
    };
    check(lacks(Purpose::Locks), ("rights", Level::Danger, &[1]));
    check(lacks(Purpose::Notes), ("rights", Level::Warning, &[1]));
    let mut deployment = healthy(5);
    lacks(Purpose::Releases)(&mut deployment);
    let findings = run_all(&deployment);
    assert_eq!(severe(&findings).len(), 0);
    let levels = findings.iter().filter(|found| found.check == "rights");
    let levels: Vec<_> = levels.map(|found| found.level).collect();
    assert_eq!(levels, [Level::Note, Level::Ok]);
}

#[test]
fn memory_without_a_limit_is_compared_with_the_hosts() {
    let unlimited = |used: u64| {
        move |d: &mut Deployment| {
            let reported = format!("maxmemory:0\ntotal_system_memory:1000\nused_memory:{used}");
            override_info(d, 4, &reported);
        }
    };
    check(unlimited(600), ("head_room", Level::Warning, &[4]));
    let mut deployment = healthy(5);
    unlimited(400)(&mut deployment);
    assert_eq!(severe(&run_all(&deployment)).len(), 0);
}

#[test]
fn a_stall_is_reported_for_24_hours() {
    let stall = |hours: u64| {
        move |d: &mut Deployment| {
            let stall = Stall {
                took: Duration::from_millis(80),
                by: "KEYS".to_owned(),
                ago: Some(Duration::from_secs(hours * 3_600)),
            };
            server(d, 0).stalls = Ok(vec![stall]);
        }
    };
    check(stall(23), ("stalls", Level::Warning, &[0]));
    let mut deployment = healthy(5);
    stall(24)(&mut deployment);
    assert_eq!(severe(&run_all(&deployment)).len(), 0);
}

#[test]
fn settings_are_compared_with_what_the_network_allows() {
    let slow = |d: &mut Deployment| server(d, 4).latencies[7] = Duration::from_millis(80);
    let short_timeout = |d: &mut Deployment| {
        slow(d);
        d.timeout = Some(Duration::from_millis(20));
    };
    check(short_timeout, ("limits", Level::Warning, &[0, 1, 2, 3, 4]));
    let short = |d: &mut Deployment| {
        slow(d);
        d.max_ttl = Duration::from_secs(1);
    };
    check(short, ("limits", Level::Warning, &[0, 1, 2, 3, 4]));
}

/// One master behind Sentinels, with the replicas that are configured, connected and confirming.
fn group(configured: Option<usize>, connected: usize, confirming: usize) -> Deployment {
    let mut deployment = healthy(1);
    deployment.masters[0].replicas = configured;
    override_info(&mut deployment, 0, &format!("connected_slaves:{connected}"));
    let server = server(&mut deployment, 0);
    (server.watched, server.diagnosis.replicated) = (Ok(true), true);
    server.confirmations = (configured > Some(0)).then_some(Ok(confirming));
    deployment
}

#[test]
fn the_replicas_are_compared_with_the_url() {
    for (configured, connected, confirming, level, words) in [
        (
            2,
            2,
            2,
            Level::Ok,
            "2 of 2 replicas, and a lock needs 1: 1 more",
        ),
        (1, 1, 1, Level::Warning, "needs 1: no more may fail"),
        (2, 2, 1, Level::Warning, "needs 1: no more may fail"),
        (4, 3, 3, Level::Warning, "needs 2: 1 more may fail"),
        (
            3,
            3,
            1,
            Level::Danger,
            "1 of 3 replicas, and a lock needs 2.",
        ),
        (2, 3, 2, Level::Danger, "3 replicas are connected"),
    ] {
        let mut findings = run_all(&group(Some(configured), connected, confirming));
        findings.retain(|found| found.check == "replicas" || found.level > Level::Note);
        let [found] = &findings[..] else {
            panic!("{words}: {findings:#?}");
        };
        assert!(
            found.level == level && found.what.contains(words),
            "{found:?}"
        );
    }
}

#[test]
fn the_guarantee_needs_evidence() {
    let check = |deployment: &Deployment, kind: &str, words: &str| {
        let said = guarantee::of(deployment, &run_all(deployment));
        assert!(said.kind == kind && said.text.contains(words), "{said:?}");
    };
    check(&healthy(3), "independent", "one holder");
    check(&group(Some(2), 2, 1), "confirmed", "during a failover");
    check(&group(Some(0), 2, 0), "unconfirmed", "replicas=0");
    check(&group(None, 2, 0), "unconfirmed", "add ?replicas=2");
    check(&group(Some(2), 3, 2), "unknown", "dangers");
    let check_guarantee = |misconfigure: fn(&mut Deployment), kind: &str, words: &str| {
        let mut deployment = group(Some(2), 2, 2);
        misconfigure(&mut deployment);
        check(&deployment, kind, words);
    };
    check_guarantee(
        |d| d.restarts = Restarts::Off,
        "unwatched",
        "--restarts off",
    );
    check_guarantee(
        |d| override_info(d, 0, "connected_slaves:"),
        "unknown",
        "checked",
    );
    check_guarantee(
        |d| server(d, 0).confirmations = Some(Err(timeout_error())),
        "unknown",
        "checked",
    );
    check_guarantee(
        |d| server(d, 0).diagnosis.membership = Membership::BadMarker,
        "unknown",
        "checked",
    );
}

#[test]
fn the_longest_write_is_attributed_even_if_it_timed_out() {
    let longest = |deployment: &Deployment| {
        let write = advice::advise(deployment).unwrap().longest_write;
        (write.master, write.has_failed)
    };
    let mut deployment = healthy(5);
    deployment.masters[0].server = Err(QueryError::new(FaultKind::Unreachable, ""));
    server(&mut deployment, 2).latencies[7] = Duration::from_millis(200);
    // A prompt refusal is not slow.
    server(&mut deployment, 3).failed_write = Some(Duration::from_millis(1));
    assert_eq!(longest(&deployment), (2, false));

    server(&mut deployment, 3).failed_write = Some(Duration::from_secs(1));
    assert_eq!(longest(&deployment), (3, true));
}
