//! `doctor` finds each misconfiguration of real servers and attributes it to the right masters.
//!
//! Several faults share a run, one per master. Those that need several hosts are unit-tested in
//! `src/commands/doctor/checks/tests.rs`.

use std::time::Duration;

use quorumlock_masters::{Fleet, Relay, Reply, Rule, Server, Shift, eventually};
use serde_json::Value;

use crate::support::{
    Said, WAIT_LIMIT, default_timeouts, on, on_urls, output, run, sentinel, words,
};

/// The result of one `doctor` run.
pub(crate) struct DoctorRun {
    pub(crate) said: Said,
    findings: Vec<Value>,
}

pub(crate) fn run_doctor(urls: &[String], options: &str) -> DoctorRun {
    let said = output(
        default_timeouts::on_urls(urls),
        words(&format!("doctor --json {options}")),
    );
    let findings = said.json()["findings"].as_array().unwrap().clone();
    DoctorRun { said, findings }
}

impl DoctorRun {
    /// Asserts a finding for exactly these masters, with this text, a reason and a fix.
    #[track_caller]
    pub(crate) fn assert_finding(&self, level: &str, check: &str, masters: &[usize], words: &str) {
        let found = self.findings.iter().any(|finding| {
            let text = |field: &str| finding[field].as_str().unwrap();
            finding["masters"] == serde_json::json!(masters)
                && (text("level"), text("check")) == (level, check)
                && text("what").contains(words)
                && !text("why").is_empty()
                && !text("mend").is_empty()
        });
        assert!(
            found,
            "no {level} '{check}' of {masters:?} with '{words}' in {:#?}",
            self.findings
        );
    }

    #[track_caller]
    pub(crate) fn assert_none(&self, level: &str) {
        let found: Vec<_> = self
            .findings
            .iter()
            .filter(|finding| finding["level"] == level)
            .collect();
        assert!(found.is_empty(), "{found:#?}");
    }
}

fn ask(server: &Server, line: &str) {
    server.command(&words(line)).unwrap();
}

fn info(server: &Server, field: &str) -> String {
    let info = server.command(&["INFO"]).unwrap().text();
    let line = info
        .lines()
        .find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    line.unwrap_or_default().trim().to_owned()
}

#[test]
fn local_development_masters_get_no_warning() {
    let fleet = Fleet::start(5);
    // Long limits, so that a busy machine causes no findings about latency.
    let report = run_doctor(&fleet.urls(), "--timeout 20s --max-ttl 10m");
    report.said.expect(0);
    ["danger", "warning", "unknown"]
        .into_iter()
        .for_each(|level| report.assert_none(level));
    let json = report.said.json();
    assert_eq!(json["worst"], "note");
    assert_eq!(json["guarantee"]["kind"], "independent");
    assert!(
        json["numbers"]["least_ttl_ms"].as_u64().unwrap() >= 500,
        "{json}"
    );
    assert_eq!(fleet.total_keys(), 0, "nothing is left behind");
}

/// Each master gets a different fault of its settings, data or clock.
#[test]
fn reports_misconfigured_masters() {
    const TOKEN: &str = "3f1c9a2b3f1c9a2b3f1c9a2b3f1c9a2b";
    let fleet = Fleet::with(9, |place| match place {
        3 => Server::builder().shifted_clock(),
        7 => Server::builder().persistent(),
        _ => Server::builder(),
    });
    let fleet = fleet.unwrap();
    ask(&fleet[0], "CONFIG SET maxmemory 100mb");
    ask(&fleet[0], "CONFIG SET maxmemory-policy allkeys-lru");
    ask(&fleet[1], "CONFIG SET maxmemory 1000");
    for server in &fleet[2..7] {
        ask(server, &format!("SET stuck {TOKEN}"));
    }
    fleet[3].shift_clock(Shift::Ahead(Duration::from_secs(3_600)));
    fleet[4]
        .command(&["EVAL", "for i=1,5e7 do end", "0"])
        .unwrap();
    refuse_writes(&fleet[5]);
    ask(&fleet[6], "CONFIG SET maxmemory 100mb");
    ask(&fleet[6], "CONFIG SET maxmemory-policy volatile-ttl");
    ask(&fleet[8], "CONFIG SET min-replicas-to-write 1");
    let report = run_doctor(&fleet.urls(), "--restarts off");
    report.said.expect(1);
    report.assert_finding("warning", "eviction", &[0], "allkeys-lru");
    report.assert_finding("danger", "writes", &[1], "out of memory");
    report.assert_finding("warning", "head_room", &[1], "maxmemory");
    report.assert_finding("danger", "endless", &[2, 3, 4, 5, 6], "stuck");
    report.assert_finding("danger", "clocks", &[3], "ahead of the others");
    report.assert_finding("warning", "stalls", &[4], "EVAL, ");
    let advice = "These commands need an administrator";
    assert!(report.said.out.contains(advice), "{:?}", report.said);
    report.assert_finding("danger", "writes", &[5], "persistence error");
    report.assert_finding("warning", "eviction", &[6], "volatile-ttl");
    report.assert_finding("danger", "persistence", &[7], "everysec");
    report.assert_finding(
        "danger",
        "persistence",
        &[0, 1, 2, 3, 4, 5, 6, 8],
        "No append-only file",
    );
    report.assert_finding("danger", "writes", &[8], "NOREPLICAS");
}

/// Makes a snapshot fail, after which Redis refuses writes (MISCONF).
fn refuse_writes(server: &Server) {
    std::fs::create_dir(server.folder().join("dump.rdb")).unwrap();
    server
        .command(&["CONFIG", "SET", "save", "3600 1"])
        .unwrap();
    ask(server, "BGSAVE");
    let failed = || info(server, "rdb_last_bgsave_status") == "err";
    assert!(eventually(WAIT_LIMIT, failed), "the snapshot did not fail");
}

/// The list has a duplicate, replicas, a cluster node, a Sentinel and unreachable servers.
#[test]
fn entries_that_are_no_independent_masters_are_named() {
    let folder = tempfile::tempdir().unwrap();
    // The default bus port can lie in the ephemeral range.
    let bus = Server::start().port().to_string();
    let fleet = Fleet::with(8, |place| match place {
        0 => Server::builder().unix_socket(),
        5 => Server::builder().args(["--cluster-enabled", "yes", "--cluster-port", &bus]),
        6 => sentinel(folder.path()),
        7 => Server::builder().password("s3cret"),
        _ => Server::builder(),
    });
    let fleet = fleet.unwrap();
    let upstream = Server::start();
    let follow =
        |server: &Server, of: &Server| ask(server, &format!("REPLICAOF 127.0.0.1 {}", of.port()));
    follow(&fleet[2], &fleet[0]);
    follow(&fleet[3], &upstream);
    follow(&fleet[4], &upstream);
    let mut urls = fleet.urls();
    urls[1] = format!("unix://{}", fleet[0].socket().unwrap().display());
    urls[7] = fleet[7].url().replace("s3cret", "wr0ng");
    urls.push("redis://127.0.0.1:1".to_owned());
    let hung = Server::start();
    hung.pause();
    urls.push(hung.url());
    let monitor = format!("SENTINEL MONITOR it 127.0.0.1 {} 2", fleet[0].port());
    ask(&fleet[6], &monitor);
    let watched = || {
        let reported = fleet[0].command(&["PUBSUB", "NUMSUB", "__sentinel__:hello"]);
        let listens =
            matches!(reported, Ok(Reply::Array(reported)) if reported[1].as_int() == Some(1));
        listens && info(&fleet[0], "connected_slaves") == "1"
    };
    assert!(
        eventually(WAIT_LIMIT, watched),
        "the Sentinel does not watch"
    );
    let report = run_doctor(&urls, "");
    report.said.expect(1);
    report.assert_finding("warning", "sentinel", &[0, 1], "A Sentinel");
    report.assert_finding("danger", "same_server", &[0, 1], "The same server");
    report.assert_finding("danger", "replica", &[2, 0], "replica of master 1");
    report.assert_finding(
        "danger",
        "replica",
        &[3, 4],
        &format!("Replicas of 127.0.0.1:{}", upstream.port()),
    );
    report.assert_finding("danger", "mode", &[5], "cluster");
    report.assert_finding("danger", "mode", &[6], "Sentinel");
    report.assert_finding("danger", "reachable", &[7], "authentication failed");
    report.assert_finding("danger", "reachable", &[8], "connection failed");
    report.assert_finding("danger", "reachable", &[9], "timed out");
    for secret in ["s3cret", "wr0ng"] {
        assert!(
            !report.said.out.contains(secret) && !report.said.err.contains(secret),
            "{:?}",
            report.said
        );
    }
}

/// Bad restart markers, an even number of masters, mixed databases, and a timeout below the latency.
#[test]
fn lists_and_settings_that_do_not_fit_are_named() {
    let fleet = Fleet::start(4);
    let id = |place: usize| info(&fleet[place], "run_id");
    let marker = |place: usize, text: &str| {
        fleet[place]
            .command(&["SET", "quorumlock:member", text])
            .unwrap()
    };
    // A restart marker has the server's run ID second, and the maximum TTL in milliseconds last.
    marker(0, &format!("member {} 0 60000", id(0)));
    marker(1, &format!("member {} 0 30000", id(1)));
    marker(2, "member another 0 60000");
    marker(3, "somebody else's");
    let relay = Relay::to(fleet[3].address());
    relay.answers(Rule::Delay(Duration::from_millis(30)));
    let mut urls = fleet.urls();
    urls[0].push_str("/2");
    urls[3] = relay.url();
    let report = run_doctor(&urls, "--timeout 10ms");
    report.said.expect(1);
    report.assert_finding("warning", "count", &[0, 1, 2, 3], "even");
    report.assert_finding("warning", "database", &[0, 1, 2, 3], "different databases");
    // That database of the first master has no marker, and gets none while the others disagree.
    report.assert_finding("danger", "restarts", &[0, 1], "maximum TTL of 30s");
    report.assert_finding("danger", "restarts", &[3], "quorumlock:member");
    report.assert_finding("warning", "limits", &[0, 1, 2, 3], "10ms");
    report.assert_finding("danger", "restarts", &[2], "quarantined after a restart");
}

/// With restricted ACLs, forbidden checks are unknown and missing lock permissions are named.
#[test]
fn users_with_few_rights_get_an_answer_too() {
    const LOCKS: &str = "+set +get +del +pttl +pexpire +eval";
    const REST: &str = "+incr +info +time +publish +subscribe +unsubscribe &quorumlock:free:* \
                        +pubsub|numsub +script|load +script|exists &quorumlock:roll:*";
    let rights = [
        format!("~* {LOCKS} {REST}"),
        format!("~* {LOCKS} {REST} -info"),
        format!("~* {LOCKS} {REST} -pexpire"),
        format!("~cron:* {LOCKS}"),
        format!("~* {LOCKS} {REST}"),
    ];
    let fleet = Fleet::start(rights.len());
    for (server, rights) in fleet.iter().zip(&rights) {
        ask(
            server,
            &format!("ACL SETUSER app on >s3cret resetchannels {rights}"),
        );
        ask(server, "ACL SETUSER default >0ther");
    }
    let urls: Vec<String> = fleet
        .urls()
        .iter()
        .map(|url| url.replace("://", "://app:s3cret@"))
        .collect();
    let good = run_doctor(&[urls[0].clone(), urls[4].clone()], "");
    good.assert_none("danger");
    assert_eq!(
        good.findings
            .iter()
            .filter(|finding| finding["level"] == "warning")
            .count(),
        1,
        "{:#?}",
        good.findings
    );
    good.assert_finding("warning", "count", &[0, 1], "even");
    let report = run_doctor(&urls, "--like cron:");
    report.said.expect(1);
    report.assert_finding("unknown", "info", &[1, 3], "the server's identity");
    report.assert_finding("danger", "rights", &[2], "PEXPIRE");
    report.assert_finding("warning", "rights", &[3], "quorumlock:member");
    report.assert_finding("warning", "rights", &[3], "SUBSCRIBE");
    report.assert_finding("warning", "rights", &[3], "quorumlock:roll:*");
    assert!(!report.said.out.contains("s3cret"), "{:?}", report.said);
}

/// While a master is unreachable, a new deployment looks to clients like one that lost its data.
#[test]
fn a_new_deployment_that_is_not_complete_is_named() {
    let fleet = Fleet::start(3);
    fleet[2].pause();
    let seen = run_doctor(&fleet.urls(), "--max-ttl 10m");
    seen.said.expect(1);
    seen.assert_finding("danger", "restarts", &[0, 1], "No lock can be acquired");
    output(
        default_timeouts::on(&fleet),
        run("k --no-wait --max-ttl 10m", &["true"]),
    )
    .expect(69);
    fleet[2].resume();
    run_doctor(&fleet.urls(), "--max-ttl 10m --timeout 20s").assert_none("danger");
    let strict = run_doctor(&fleet.urls(), "--max-ttl 10m --restarts strict");
    strict.assert_finding("danger", "restarts", &[0, 1, 2], "No lock can be acquired");
}

#[test]
fn without_a_quorum_the_status_says_so() {
    let server = Server::start();
    let urls = [
        server.url(),
        "redis://127.0.0.1:1".to_owned(),
        "redis://127.0.0.1:2".to_owned(),
    ];
    let report = run_doctor(&urls, "");
    report.said.expect(69);
    report.assert_finding("danger", "reachable", &[1], "127.0.0.1:1");
    let text = output(on_urls(&urls), words("doctor"));
    assert!(
        text.expect(69).out.contains("so no lock can be acquired"),
        "{text:?}"
    );
    assert!(
        !text.out.contains('\x1b') && text.out.lines().all(|line| line.chars().count() <= 80),
        "{text:?}"
    );
    let unread = output(
        on(&Fleet::start(1)),
        words("doctor --masters redis://h:99999"),
    );
    assert!(unread.expect(2).err.contains("master 1: "), "{unread:?}");
}

/// Both scans are long: with a prefix, that for locks without an expiry reads all keys too.
#[test]
#[ignore = "slow"]
fn a_distant_master_with_many_keys_is_reachable() {
    let server = Server::start();
    for batch in 0..12 {
        let script = "for i=1,5000 do redis.call('SET','cache:'..ARGV[1]..':'..i,1) end";
        let command = ["EVAL", script, "0", &batch.to_string()];
        server.command(&command).unwrap();
    }
    let relay = Relay::to(server.address());
    relay.answers(Rule::Delay(Duration::from_millis(360)));

    let doctor = run_doctor(&[relay.url()], "--timeout 10s --prefix locks:");
    for check in ["reachable", "endless"] {
        let finding = doctor.findings.iter().find(|it| it["check"] == check);
        assert_eq!(finding.unwrap()["level"], "ok", "{:?}", doctor.said);
    }
}
