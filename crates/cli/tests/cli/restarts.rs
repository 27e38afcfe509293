//! Restart quarantine and fencing tokens, as seen by short-lived CLI processes.

use crate::support::{WAIT_LIMIT, default_timeouts, on, output, run, undeclared, words};
use quorumlock_masters::{Fleet, Stopwatch, eventually};

fn memberships(fleet: &Fleet, options: &str) -> Vec<String> {
    let said = output(
        default_timeouts::on(fleet),
        words(&format!("status k --json {options}")),
    );
    let status = said.json();
    let masters = status["resources"][0]["masters"].as_array().unwrap();
    let of = |master: &serde_json::Value| master["membership"].as_str().unwrap().to_owned();
    masters.iter().map(of).collect()
}

/// One-shot commands respect a quarantine that another one began, and its end.
#[test]
fn r25_commands_keep_a_master_out_that_restarted() {
    let fleet = Fleet::start(3);
    // The quarantine must outlast two commands that each wait for the paused master.
    let ttls = "--max-ttl 10s --ttl 3s";
    output(
        default_timeouts::on(&fleet),
        run(&format!("k {ttls}"), &["true"]),
    )
    .expect(0);
    fleet[0].restart();
    output(
        default_timeouts::on(&fleet),
        run(&format!("k {ttls}"), &["true"]),
    )
    .expect(0);
    fleet[1].pause();
    let said = output(
        default_timeouts::on(&fleet),
        run(&format!("k --no-wait {ttls}"), &["true"]),
    );
    let reported = &said.expect(69).err;
    assert!(
        reported.contains("quarantined after a restart"),
        "{reported}"
    );
    let said = output(
        default_timeouts::on(&fleet),
        words("status k --max-ttl 10s"),
    );
    assert!(said.out.contains("quarantined for another"), "{said:?}");
    let verdict = said.out.lines().next().unwrap_or_default();
    assert!(
        verdict.starts_with("k: unknown, and cannot be locked for "),
        "{said:?}"
    );
    output(
        default_timeouts::on(&fleet),
        run(&format!("k --wait 30s {ttls}"), &["true"]),
    )
    .expect(0);
    fleet[1].resume();
    let all = || memberships(&fleet, "--max-ttl 10s") == ["member"; 3];
    assert!(eventually(WAIT_LIMIT, all));
}

#[test]
fn r25_masters_are_admitted_by_hand() {
    let fleet = Fleet::start(3);
    let strict = || {
        let mut command = on(&fleet);
        command.env("QUORUMLOCK_RESTARTS", "strict");
        command
    };
    let said = output(strict(), run("k --no-wait", &["true"]));
    assert!(said.expect(69).err.contains("not admitted"), "{said:?}");
    let said = output(strict(), words("masters admit 1 3"));
    let lines: Vec<_> = said.expect(0).out.lines().collect();
    assert_eq!(lines.len(), 2, "{said:?}");
    assert!(
        lines.iter().all(|line| line.ends_with("admitted")),
        "{said:?}"
    );
    output(strict(), run("k --no-wait", &["true"])).expect(0);
    let reported = output(on(&fleet), words("masters admit --json")).json();
    assert_eq!(
        reported["masters"].as_array().unwrap().len(),
        3,
        "{reported}"
    );
    assert_eq!(memberships(&fleet, ""), ["member"; 3]);
    output(on(&fleet), words("masters admit 4")).expect(2);
    output(on(&fleet), words("masters admit 0")).expect(2);
}

#[test]
fn r25_a_different_max_ttl_is_refused_until_it_is_set() {
    let fleet = Fleet::start(3);
    output(on(&fleet), run("k", &["true"])).expect(0);
    let line = "k --max-ttl 40s --no-wait";
    let said = output(on(&fleet), run(line, &["true"]));
    let reported = &said.expect(2).err;
    assert!(
        reported.contains("60s") && reported.contains("40s"),
        "{reported}"
    );
    output(
        on(&fleet),
        words("masters set-max-ttl 40s --next-max-ttl 40s"),
    )
    .expect(0);
    output(on(&fleet), run(line, &["true"])).expect(0);
}

/// Only the first acquisition fixes a new deployment's maximum TTL.
#[test]
fn r25_subcommands_that_acquire_nothing_record_no_max_ttl() {
    let fleet = undeclared(3);
    assert_eq!(memberships(&fleet, ""), ["undecided"; 3]);
    output(on(&fleet), words("release k --token t")).expect(76);
    output(on(&fleet), words("extend k --token t --ttl 9s")).expect(76);
    assert!(
        fleet
            .iter()
            .all(|server| !server.exists("quorumlock:member"))
    );
    // This maximum is below the default TTL of `run`, which is then capped.
    output(on(&fleet), run("k --max-ttl 20s --no-wait", &["true"])).expect(0);
    assert_eq!(memberships(&fleet, "--max-ttl 20s"), ["member"; 3]);
}

#[test]
fn the_restarts_setting_is_checked() {
    let fleet = Fleet::start(1);
    let said = output(on(&fleet), words("status k --restarts sometimes"));
    assert!(said.expect(2).err.contains("watchful"), "{said:?}");
    let mut command = on(&fleet);
    command.env("QUORUMLOCK_RESTARTS", "sometimes");
    let said = output(command, words("status k"));
    assert!(said.expect(2).err.contains("watchful"), "{said:?}");
    assert_eq!(memberships(&fleet, "--restarts off"), ["unwatched"]);
    output(on(&fleet), run("k", &["true"])).expect(0);
    for restarts in ["default", "watchful"] {
        assert_eq!(
            memberships(&fleet, &format!("--restarts {restarts}")),
            ["member"]
        );
    }
}

/// Fencing tokens increase across invocations and subcommands.
#[test]
fn r23_a_fenced_command_gets_its_number() {
    let fleet = Fleet::start(3);
    let mut last = 0;
    for _ in 0..3 {
        let script = r#"printf %s "$QUORUMLOCK_FENCE""#;
        let said = output(
            on(&fleet),
            run("k --fenced --report -", &["sh", "-c", script]),
        );
        let number: u64 = said.expect(0).out.parse().unwrap();
        assert_eq!(said.report()["fence"], number);
        assert_eq!(said.report()["fence_may_repeat"], false);
        assert!(number > last, "{number} after {last}");
        let acquired = output(on(&fleet), words("acquire k --fenced --ttl 10s --json"));
        last = acquired.expect(0).json()["fence"].as_u64().unwrap();
        assert!(last > number, "{last} after {number}");
        let token = acquired.json()["token"].as_str().unwrap().to_owned();
        output(on(&fleet), words(&format!("release k --token {token}"))).expect(0);
    }
    let said = output(on(&fleet), words("acquire k --fenced --ttl 10s"));
    let number = said
        .expect(0)
        .out
        .lines()
        .find_map(|line| line.strip_prefix("fence="));
    assert!(number.unwrap().parse::<u64>().unwrap() > last, "{said:?}");
    let said = output(
        on(&fleet),
        run("other", &["sh", "-c", "echo ${QUORUMLOCK_FENCE-none}"]),
    );
    assert_eq!(said.expect(0).out, "none\n");
}

#[test]
fn refused_ttl_records_no_maximum() {
    let fleet = undeclared(1);
    for command in ["run k --ttl 5m -- true", "acquire k --ttl 5m"] {
        let said = output(on(&fleet), words(command));
        assert!(said.expect(2).err.contains("--max-ttl"), "{said:?}");
        assert!(!fleet[0].exists("quorumlock:member"));
    }
    output(on(&fleet), run("k --ttl 5m --max-ttl 5m", &["true"])).expect(0);
}

#[test]
fn a_job_that_may_have_run_is_told_apart_from_an_outage() {
    let fleet = Fleet::start(1);
    let failure = || {
        let job = "job --once-per 36500d --at-most-once --no-wait --json";
        let said = output(on(&fleet), run(job, &["true"]));
        let report = said.expect(69).report();
        assert_eq!(report["error"]["kind"], "unreachable", "{report}");
        report["error"]["may_have_run"].as_bool()
    };

    // The marker dates the server's last loss of data within the period.
    output(on(&fleet), run("k", &["true"])).expect(0);
    let marker = String::from_utf8(fleet[0].get("quorumlock:member").unwrap()).unwrap();
    let marker = marker.replace(" 0 ", " 86400000 ");
    let set = ["SET", "quorumlock:member", &marker];
    fleet[0].command(&set).unwrap();
    assert_eq!(failure(), Some(true));

    fleet[0].kill();
    assert_eq!(failure(), Some(false));
}

/// The library would give up after a second.
#[test]
fn a_command_takes_its_whole_wait_in_a_quarantine_and_says_when_to_retry() {
    let fleet = Fleet::start(1);
    output(on(&fleet), words("acquire k --ttl 50s")).expect(0);
    let held = output(on(&fleet), words("acquire k --ttl 9s --no-wait --json"));
    assert!(held.expect(75).json()["error"]["retry_after"].is_null());

    fleet[0].command(&["SAVE"]).unwrap();
    fleet[0].restart();
    let watch = Stopwatch::start();
    let said = output(on(&fleet), words("acquire k --ttl 9s --wait 4s --json"));
    assert!(watch.elapsed().as_secs() >= 3, "{said:?}");

    let retry_after = said.expect(69).json()["error"]["retry_after"].as_u64();
    assert!(matches!(retry_after, Some(20..=60)), "{said:?}");
}
