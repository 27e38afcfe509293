//! Progress messages, interruption and total duration of a wait.

use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

use crate::support::{
    Running, Said, WAIT_LIMIT, default_timeouts, on, on_urls, output, run, steal, words,
};
use quorumlock_masters::{Fleet, Network, Rule, Stopwatch, eventually};
use rustix::process::{Pid, Signal, kill_process};

#[test]
fn a_bounded_wait_is_bounded_in_all_also_when_a_majority_hangs() {
    let fleet = Fleet::start(3);
    fleet[1].pause();
    fleet[2].pause();
    let wait = Duration::from_secs(1);
    let gives_up = |line: &str| {
        let mut command = default_timeouts::on(&fleet);
        // A step that the wait does not bound would last for one of these.
        command
            .env("QUORUMLOCK_CONNECT_TIMEOUT", "60s")
            .env("QUORUMLOCK_TIMEOUT", "10s");
        let watch = Stopwatch::start();
        let said = output(command, line.split(' '));
        let elapsed = watch.elapsed();
        assert!(elapsed < wait * 4, "{line} took {elapsed:?}: {said:?}");
        // This excludes starting the process, and is printed in tenths of a second.
        let reported = reported_wait(&said.expect(69).err);
        let range = wait..=elapsed + Duration::from_millis(50);
        assert!(
            range.contains(&reported),
            "{elapsed:?} were reported as {reported:?}"
        );
        assert!(reported < wait * 2, "connecting did not count: {said:?}");
    };
    std::thread::scope(|scope| {
        scope.spawn(|| gives_up("acquire k --ttl 60s --wait 1s"));
        gives_up("run k --ttl 60s --wait 1s -- true");
    });
    fleet[1].resume();
    fleet[2].resume();
    fleet.assert_no_key("k", crate::support::SOON);
}

/// The duration reported in a wait-timeout message.
fn reported_wait(message: &str) -> Duration {
    let (_, after) = message
        .split_once("timed out waiting for \"k\" after ")
        .unwrap();
    let (reported, _) = after.split_once(' ').unwrap();
    let millis = reported
        .strip_suffix("ms")
        .map(|ms| ms.parse::<f64>().unwrap());
    let secs = millis.map_or_else(
        || reported.trim_end_matches('s').parse().unwrap(),
        |ms| ms / 1000.0,
    );
    Duration::from_secs_f64(secs)
}

#[test]
fn a_short_wait_gets_a_free_lock_while_a_minority_hangs() {
    let network = Network::start(3);
    let run_within = |options: &str| {
        output(
            default_timeouts::on_urls(&network.relay_urls()),
            run(options, &["true"]),
        )
    };
    // Admit all masters first: an incomplete new deployment would be quarantined.
    run_within("k").expect(0);
    network.answers(Rule::Delay(Duration::from_millis(4)));
    network[2].pause();
    // Retried, because a busy machine may spend the whole wait on connecting.
    let gets_it = || run_within("k --wait 100ms").code() == 0;
    assert!(
        eventually(WAIT_LIMIT, gets_it),
        "a wait of 100 ms never succeeded"
    );
    network[2].resume();
}

#[test]
fn a_bounded_wait_that_finds_the_lock_held_says_so() {
    let fleet = Fleet::start(3);
    steal(&fleet, "k", Duration::from_secs(60));
    let said = output(on(&fleet), words("acquire k --ttl 1s --wait 500ms --json"));
    assert_eq!(said.expect(75).json()["error"]["kind"], "gave_up");
}

#[test]
fn an_interrupted_wait_reports_the_last_refusal() {
    let fleet = Fleet::start(1);
    steal(&fleet, "k", Duration::from_secs(60));
    for line in ["acquire k --ttl 30s --json", "run k --json -- true"] {
        let monitor = fleet[0].monitor().unwrap();
        let running = Running::start(on(&fleet), line.split(' '));
        // The second attempt follows the report of the first refusal.
        let attempts = || {
            let lines = monitor.lines_of("SET");
            lines.iter().filter(|line| line.contains("\"k\"")).count()
        };
        assert!(
            eventually(WAIT_LIMIT, || attempts() >= 2),
            "{line}: no second attempt was seen"
        );
        running.signal(Signal::INT);
        let said = running.end();
        let json = if line.starts_with("run") {
            said.expect(130).report()
        } else {
            said.expect(130).json()
        };
        let error = &json["error"];
        assert_eq!(
            (&error["kind"], &error["exit"]),
            (&"signal".into(), &130.into())
        );
        assert_eq!(error["masters"][0]["answer"], "denied", "{error}");
        assert!(
            said.err.contains("\"k\" is held by another client"),
            "{said:?}"
        );
    }
}

/// A parent that dies during the wait leaves no orphaned waiter.
#[test]
fn a_wait_ends_with_standard_input_if_that_is_asked_for() {
    let fleet = Fleet::start(1);
    steal(&fleet, "k", Duration::from_secs(60));
    let monitor = fleet[0].monitor().unwrap();
    let mut command = on(&fleet);
    command.args(run("k --until-eof", &["cat"]));
    let streams = command.stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut child = streams.spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    // Input meant for COMMAND does not end the wait.
    std::io::Write::write_all(&mut input, b"a line\n").unwrap();
    let tries = || {
        let lines = monitor.lines_of("SET");
        lines.iter().filter(|line| line.contains("\"k\"")).count()
    };
    assert!(eventually(WAIT_LIMIT, || tries() >= 2), "it does not wait");
    drop(input);
    let said = Said::from(child.wait_with_output().unwrap());
    let reported = &said.expect(75).err;
    assert!(reported.contains("standard input was closed"), "{reported}");
}

#[test]
fn a_long_wait_prints_progress_with_the_cause() {
    // Nobody listens on port 1.
    let urls = [
        "redis://127.0.0.1:1",
        "redis://127.0.0.1:2",
        "redis://127.0.0.1:3",
    ];
    let mut command = on_urls(&urls.map(str::to_owned));
    command.args(run("k --wait 60s", &["true"]));
    let mut child = command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut stderr = BufReader::new(child.stderr.take().unwrap());
    let mut line = String::new();
    stderr.read_line(&mut line).unwrap();
    // Terminate before asserting, so that a failure leaks no process.
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    let status = child.wait().unwrap();
    assert!(
        line.starts_with("quorumlock: waiting for 5.0s now; "),
        "{line}"
    );
    assert!(line.contains("no quorum for"), "{line}");
    assert_eq!(status.code(), Some(143));
    let mut rest = String::new();
    std::io::Read::read_to_string(&mut stderr, &mut rest).unwrap();
    let (progress, _) = rest.split_once("quorumlock: ").unwrap();
    assert!(progress.contains("127.0.0.1:2"), "{rest}");
    assert!(
        rest.contains("interrupted by signal 15; nothing is held"),
        "{rest}"
    );
}
