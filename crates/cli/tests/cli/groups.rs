//! Every subcommand on a real Sentinel group and a real Cluster, and what `doctor` says of replicas.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use quorumlock_masters::{Cluster, Group, SentinelGroup, Server, eventually};
use serde_json::{Value, json};

use crate::operating::doctor::{DoctorRun, run_doctor};
use crate::support::{Said, WAIT_LIMIT, bare, default_timeouts, output, run, words};

/// Options under which a busy machine causes no timeouts.
const LONG_TIMEOUTS: &str = "--timeout 20s --max-ttl 10m";

fn assert_no_password(said: &Said) {
    assert!(!format!("{said:?}").contains("s3cret"), "{said:?}");
}

/// Runs `doctor`, and asserts which kind of guarantee it states.
fn doctor(urls: &[String], options: &str, guarantee: &str) -> DoctorRun {
    let report = run_doctor(urls, &format!("{LONG_TIMEOUTS} {options}"));
    assert_no_password(&report.said);
    let json = report.said.json();
    assert_eq!(json["guarantee"]["kind"], guarantee, "{json:#}");
    report
}

/// Runs every subcommand on a group that holds no lock. `base` makes the command with its masters.
fn exercise(base: impl Fn() -> Command, primary: &Server, prefix: &str) {
    let command = || {
        let mut command = base();
        command
            .args(words(LONG_TIMEOUTS))
            .args(["--prefix", prefix]);
        command
    };
    let ask = |line: &str| {
        let said = output(command(), words(line));
        assert_no_password(&said);
        said
    };
    ask("masters admit").expect(0);
    for kind in [
        "",
        "--fenced",
        "--shared",
        "--permits 2",
        "--label me",
        "--once-per 1d",
    ] {
        let said = output(command(), run(&format!("job -n {kind}"), &["echo", "ran"]));
        assert_eq!(said.expect(0).out, "ran\n", "{kind}");
    }
    assert!(ask("forget job --json").expect(0).json()["forgotten"].is_object());
    ask("raise-fence k --seen 34").expect(0);

    let lock = ask("acquire k -n --ttl 5m --fenced --json")
        .expect(0)
        .json();
    let token = lock["token"].as_str().unwrap();
    assert_eq!(lock["fence"], 35);
    assert_eq!(primary.get(format!("{prefix}k")), Some(token.into()));
    ask("acquire k -n --ttl 5m").expect(75);
    let assert_listed = |listing: Value| {
        let found = listing["resources"].as_array().unwrap().iter();
        let found = Vec::from_iter(found.map(|it| json!([it["resource"], it["token"]])));
        assert_eq!(found, [json!(["k", token])], "{listing}");
    };
    for line in ["status k", "status", "status --matching *"] {
        assert_listed(ask(&format!("{line} --json")).expect(0).json());
    }
    let mut watch = command();
    watch.args(words("status --json --watch 100ms"));
    let mut watch = watch.stdout(Stdio::piped()).spawn().unwrap();
    let lines = BufReader::new(watch.stdout.take().unwrap()).lines();
    let lines: Vec<String> = lines.take(2).flatten().collect();
    watch.kill().unwrap();
    watch.wait().unwrap();
    assert_listed(serde_json::from_str(&lines[1]).unwrap());
    ask(&format!("extend k --token {token} --ttl 9m")).expect(0);
    ask(&format!("release k --token {token}")).expect(0);
    assert!(!primary.exists(format!("{prefix}k")));

    ask("bench --duration 100ms").expect(0);
    ask("masters repair").expect(0);
    ask("masters set-max-ttl 10m").expect(0);
}

#[track_caller]
fn assert_healthy(report: &DoctorRun, primary: &Server, replicas: usize) {
    report.said.expect(0);
    report.assert_none("unknown");
    let json = report.said.json();
    let all = json!({"configured": replicas, "connected": replicas, "confirming": replicas});
    assert_eq!(json["masters"][0]["replicas"], all);
    assert_eq!(json["masters"][0]["primary"], primary.address().to_string());
    assert!(json["numbers"]["acquire_us"].is_u64(), "{json}");
    let findings = json["findings"].as_array().unwrap();
    let is_ok = |check| {
        findings
            .iter()
            .filter(move |it| it["check"] == check)
            .all(|it| it["level"] == "ok")
    };
    assert!(
        ["rights", "fence_storage", "failover", "sentinel", "mode"]
            .into_iter()
            .all(is_ok),
        "{json:#}"
    );
}

#[test]
fn every_subcommand_works_through_sentinels() {
    let group = Group::with(2, &Server::builder().password("data-s3cret"));
    let group = SentinelGroup::around(group, &Server::builder().password("own-s3cret"));
    let (url, folder) = (group.url(), tempfile::tempdir().unwrap());
    let file = folder.path().join("masters");
    std::fs::write(&file, format!("{url} # the group\n")).unwrap();
    let from_file = || {
        let mut command = bare();
        command.arg("--masters-file").arg(&file);
        command
    };
    exercise(from_file, &group[0], "app:");
    let healthy = doctor(std::slice::from_ref(&url), "", "confirmed");
    assert_healthy(&healthy, &group[0], 2);

    let twice = doctor(&[url.clone(), Group::url(&group, 0)], "", "unknown");
    twice.assert_finding("danger", "same_server", &[0, 1], "The same server");
    for (from, to, cause) in [
        ("own-s3cret", "other-s3cret", "sentinel_password"),
        ("/locks", "/other", "no group named"),
    ] {
        let urls = [url.replace(from, to)];
        doctor(&urls, "", "unknown").assert_finding("danger", "reachable", &[0], cause);
        let said = output(
            default_timeouts::on_urls(&urls),
            run(&format!("k {LONG_TIMEOUTS}"), &["true"]),
        );
        assert_no_password(&said);
        assert!(said.expect(69).err.contains(cause), "{said:?}");
    }
    // A second URL where a resource belongs would be printed as its name.
    let stray = url.replace(":data-s3cret@", "");
    assert_no_password(output(bare(), ["status", "--masters", &url, &stray]).expect(2));
}

#[test]
#[ignore = "slow"]
fn every_subcommand_works_on_a_cluster() {
    let cluster = Cluster::with(1, &Server::builder().password("s3cret"));
    let (urls, primary) = ([cluster.url()], &cluster[cluster.primary("{locks}")]);
    let said = output(default_timeouts::on_urls(&urls), words("status k"));
    assert!(said.expect(2).err.contains("{locks}:"), "{said:?}");
    doctor(&urls, "", "unknown").assert_finding("danger", "reachable", &[0], "hash tag");
    let new = doctor(&urls, "--prefix {locks}:", "confirmed");
    new.assert_finding("danger", "restarts", &[0], "No lock can be acquired");

    // Put a lock with another hash tag on the same node: `status` must not list it.
    let mut others = (0..).map(|number| format!("{{{number}}}:k"));
    let other = others.find(|key| cluster.primary(key) == cluster.primary("{locks}"));
    let token = "3f1c9a2b3f1c4a2b8f1c9a2b3f1c9a2b";
    let set = ["SET", &other.unwrap(), token, "EX", "300"];
    primary.command(&set).unwrap();
    let from_flag = || {
        let mut command = bare();
        command.args(["--masters", &urls[0]]);
        command
    };
    exercise(from_flag, primary, "{locks}:");
    let healthy = doctor(&urls, "--prefix {locks}:", "confirmed");
    assert_healthy(&healthy, primary, 1);
    healthy.assert_finding("warning", "replicas", &[0], "no more may fail");

    let ask = |line: &str| {
        output(
            default_timeouts::on_urls(&urls),
            words(&format!(
                "{line} {LONG_TIMEOUTS} --prefix {{locks}}: --json"
            )),
        )
    };
    let lock = ask("acquire k -n --ttl 5m").expect(0).json();
    let promoted = &cluster[cluster.force_failover("{locks}")];
    cluster.await_replicas();
    let listing = ask("status").expect(69).json();
    assert_eq!(
        listing["resources"][0]["resource"], lock["resource"],
        "{listing}"
    );
    let after = doctor(&urls, "--prefix {locks}:", "confirmed");
    after.assert_finding("danger", "restarts", &[0], "after a failover");
    assert_eq!(
        after.said.json()["masters"][0]["primary"],
        promoted.address().to_string()
    );
}

#[test]
fn doctor_compares_the_url_with_the_replicas() {
    let group = Group::start(2);
    let with = |query: &str| [format!("{}{query}", group[0].url())];
    let admit = format!("masters admit {LONG_TIMEOUTS}");
    output(
        default_timeouts::on_urls(&with("?replicas=2")),
        words(&admit),
    )
    .expect(0);

    let plain = doctor(&with(""), "", "unconfirmed");
    plain.assert_finding("warning", "failover", &[0], "Replication");
    assert!(
        plain.said.out.contains("add ?replicas=2"),
        "{:?}",
        plain.said
    );
    doctor(&with("?replicas=0"), "", "unconfirmed");
    doctor(&with("?replicas=2"), "--restarts off", "unwatched");
    let surplus = doctor(&with("?replicas=1"), "", "unknown");
    surplus.assert_finding("danger", "replicas", &[0], "2 replicas are connected");

    let user = "ACL SETUSER app on >s3cret ~* +@all -wait";
    group[0].command(&words(user)).unwrap();
    let denied = with("?replicas=2").map(|url| url.replace("//", "//app:s3cret@"));
    doctor(&denied, "", "unknown").assert_finding("danger", "replicas", &[0], "WAIT is refused");

    let reduce_replicas_to = |left: usize| {
        group[left + 1].kill();
        let line = format!("connected_slaves:{left}");
        let info = || group[0].command(&["INFO", "replication"]).unwrap().text();
        assert!(eventually(WAIT_LIMIT, || info().contains(&line)));
    };
    reduce_replicas_to(1);
    let fewer = doctor(&with("?replicas=2"), "", "confirmed");
    fewer.assert_finding("warning", "replicas", &[0], "1 of 2 replicas");
    fewer.said.expect(0);
    reduce_replicas_to(0);
    // The default timeout, since this run waits it out.
    let alone = run_doctor(&with("?replicas=2"), "--max-ttl 10m");
    alone.assert_finding("danger", "replicas", &[0], "0 of 2 replicas");
    assert_eq!(alone.said.expect(1).json()["guarantee"]["kind"], "unknown");
}

#[test]
fn doctor_finds_a_replica_of_a_replica() {
    let group = Group::start(3);
    group.follow(3, 1);
    let info = || group[0].command(&["INFO", "replication"]).unwrap().text();
    assert!(eventually(WAIT_LIMIT, || info().contains("connected_slaves:2")));
    let urls = [format!("{}?replicas=2", group[0].url())];
    let chained = doctor(&urls, "", "unknown");
    chained.assert_finding("danger", "replicas", &[0], "has a replica of its own");

    group[3].kill();
    group[1]
        .command(&words("ACL SETUSER default -info"))
        .unwrap();
    let hidden = doctor(&urls, "", "unknown");
    hidden.assert_finding("unknown", "replicas", &[0], "replicas of its own");
}

#[test]
fn the_child_sees_a_flagged_token_until_the_group_is_admitted() {
    let group = Group::start(1);
    let ask = |arguments: Vec<String>| {
        let mut command = default_timeouts::on_urls(&[group.url(0)]);
        command.args(words("--max-ttl 2s --timeout 1s"));
        command.env("QUORUMLOCK_FENCE_JUMP", "off");
        output(command, arguments)
    };
    let flag = || {
        let child = ["printenv", "QUORUMLOCK_FENCE_MAY_REPEAT"];
        let arguments = run("k --fenced --wait 1m", &child);
        ask(Vec::from_iter(arguments.iter().map(ToString::to_string)))
    };
    assert_eq!(flag().expect(0).out, "1\n");
    ask(vec!["masters".into(), "admit".into()]).expect(0);
    assert_eq!(flag().expect(0).out, "0\n");
}
