//! `--once-per`, `--permits` and `--shared` across processes, on masters that fail.

use crate::published::rights::user_without;
use crate::support::{
    JobOutput, Running, Said, WAIT_LIMIT, default_timeouts, on, on_urls, output, run, words,
};
use quorumlock_masters::{Fleet, eventually};
use rustix::process::Signal;
use std::fs;

/// Options for a daily job whose period starts `ahead` seconds from now, and that start.
fn daily(fleet: &Fleet, ahead: u64) -> (String, u64) {
    let now = fleet[0]
        .command(&["EVAL", "return redis.call('TIME')[1]", "0"])
        .unwrap()
        .text();
    let start = now.parse::<u64>().unwrap() + ahead;
    (
        format!("--once-per 1d --offset {}s --report -", start % 86_400),
        start,
    )
}

fn shell(fleet: &Fleet, options: &str, script: &str) -> Said {
    output(on(fleet), run(options, &["sh", "-c", script]))
}

/// Runs one process per entry of `options` on five masters, and returns the most that worked at once.
///
/// The first `together` hold the lock while one master is killed and another restarts empty. Each logs
/// its role, which is its slot or else `r` or `w`; `conflict` says which roles must never overlap.
fn most_holders(options: &[&str], together: usize, conflict: fn(&str, &str) -> bool) -> usize {
    const JOB: &str = r#"cd "$0"; role=${QUORUMLOCK_SLOT:-$1}; echo "+$role" >>log
        until [ -e go ]; do sleep 0.02; done; sleep 0.05; echo "-$role" >>log"#;
    let (fleet, folder) = (Fleet::start(5), tempfile::tempdir().unwrap());
    output(on(&fleet), ["masters", "admit"]).expect(0);
    let log = || fs::read_to_string(folder.path().join("log")).unwrap_or_default();
    let start = |options: &&str| {
        let role = if options.contains("--shared") {
            "r"
        } else {
            "w"
        };
        Running::start(
            on(&fleet),
            run(
                &format!("job {options}"),
                &["sh", "-c", JOB, folder.path().to_str().unwrap(), role],
            ),
        )
    };
    let mut jobs: Vec<_> = options[..together].iter().map(start).collect();
    // Counts the holders on a master: one per slot key, or one per space in a list of readers.
    let listed = |master: &quorumlock_masters::Server| -> usize {
        let values = ["job", "job#slot:1"]
            .into_iter()
            .filter_map(|key| master.get(key));
        values
            .map(|value| value.iter().filter(|byte| **byte == b' ').count().max(1))
            .sum()
    };
    assert!(eventually(WAIT_LIMIT, || log().lines().count() == together
        && fleet.iter().all(|master| listed(master) == together)));
    fleet[0].kill();
    jobs.extend(options[together..].iter().map(start));
    fleet[1].kill();
    fleet[1].restart();
    shell(&fleet, &format!("job -n {}", options[together]), "true").expect(75);
    fs::write(folder.path().join("go"), "").unwrap();
    for job in jobs {
        job.end().expect(0);
    }
    let (log, mut inside, mut most) = (log(), Vec::<&str>::new(), 0);
    assert_eq!(log.lines().count(), 2 * options.len());
    for (sign, role) in log.lines().map(|line| line.split_at(1)) {
        if sign == "+" {
            assert!(!inside.iter().any(|other| conflict(role, other)), "{log}");
            inside.push(role);
        } else {
            inside.remove(inside.iter().position(|other| *other == role).unwrap());
        }
        most = most.max(inside.len());
    }
    most
}

#[test]
fn permits_limit_processes_while_masters_fail() {
    assert_eq!(
        most_holders(&["--permits 2"; 8], 2, |one, other| one == other),
        2
    );
}

#[test]
fn readers_and_writers_exclude_each_other_while_masters_fail() {
    let options = [
        "--shared", "--shared", "--shared", "", "--shared", "", "--shared", "",
    ];
    assert!(most_holders(&options, 3, |one, other| one == "w" || other == "w") >= 3);
}

#[test]
fn a_periodic_job_runs_once_while_masters_fail() {
    let fleet = Fleet::start(5);
    output(on(&fleet), ["masters", "admit"]).expect(0);
    // These hosts start just before the boundary, as they would with slow clocks.
    let (daily, start) = daily(&fleet, 5);
    let three_hosts = |name: &str| {
        let args = run(
            &format!("{name} {daily}"),
            &["printenv", "QUORUMLOCK_PERIOD_START"],
        );
        let hosts = [(); 3].map(|()| Running::start(on(&fleet), &args));
        hosts.map(|host| host.end().expect(0).out.clone()).concat()
    };
    shell(&fleet, &format!("before {daily}"), "exit 3").expect(3);
    assert_eq!(three_hosts("before"), format!("{start}\n"));
    fleet[0].kill();
    fleet[1].kill();
    fleet[1].restart();
    assert_eq!(three_hosts("before"), "");
    assert_eq!(three_hosts("after --at-most-once"), format!("{start}\n"));
    let late = shell(&fleet, &format!("after {daily}"), "false");
    assert!(
        late.expect(0)
            .err
            .contains("has already run in this period")
    );
    assert_eq!(late.report()["outcome"], "skipped");
}

#[test]
fn a_crashed_job_runs_again_unless_it_is_at_most_once() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    for (name, expected) in [("a", "again\n"), ("b --at-most-once", "")] {
        let options = format!("{name} {}", daily(&fleet, 0).0);
        let job_output = JobOutput::new(folder.path(), name);
        let host = Running::start(
            on(&fleet),
            run(
                &format!("{options} --ttl 2s"),
                &job_output.script("echo started; sleep 60"),
            ),
        );
        job_output.expect("started");
        host.signal(Signal::KILL);
        assert_eq!(
            shell(&fleet, &options, "echo again").expect(0).out,
            expected
        );
    }
}

#[test]
fn a_lost_record_repeats_the_job_with_a_warning_or_fails_if_at_most_once() {
    let fleet = Fleet::start(3);
    let options = format!("job {}", daily(&fleet, 0).0);
    shell(&fleet, &options, "true").expect(0);
    for master in fleet.iter() {
        master.kill();
        master.restart();
        output(on(&fleet), ["masters", "admit"]).expect(0);
    }
    let refused = shell(
        &fleet,
        &format!("{options} --at-most-once -E 0"),
        "echo ran",
    );
    assert!(
        refused.expect(69).out.is_empty()
            && refused.err.contains("may have lost this period's record"),
        "{refused:?}"
    );
    let repeated = shell(&fleet, &options, "echo ran");
    assert!(
        repeated.expect(0).out == "ran\n" && repeated.err.contains("may already have run"),
        "{repeated:?}"
    );
    assert_eq!(repeated.report()["period"]["may_repeat"], true);
}

#[test]
fn an_acl_without_queues_and_periods_allows_readers_and_permits_and_names_the_right() {
    let fleet = Fleet::start(1);
    let missing = ["~quorumlock:queue:locks:*", "~quorumlock:done:locks:*"];
    let urls = [user_without(&fleet[0], &missing)];
    let command = |line: &str| output(on_urls(&urls), words(&format!("--prefix locks: {line}")));
    for (kind, status) in [
        ("--shared", "shared by 2 readers"),
        ("--permits 2", "2 permits taken"),
    ] {
        let locks = [(); 2].map(|()| {
            command(&format!("acquire a --ttl 1m -n --json {kind}"))
                .expect(0)
                .json()
        });
        let shown = command("status a").out;
        assert!(shown.starts_with(&format!("a: {status}")), "{shown}");
        assert!(
            shown.contains("cannot read waiters, last period"),
            "{shown}"
        );
        command("run a -n -- true").expect(75);
        for lock in locks {
            let lock = format!(
                "a --token {} --slot {}",
                lock["token"].as_str().unwrap(),
                lock["slot"].as_u64().unwrap_or(0)
            );
            command(&format!("extend {lock} --ttl 1m")).expect(0);
            command(&format!("release {lock}")).expect(0);
        }
    }
    let refused = command("run a --once-per 1d -- echo ran");
    assert!(
        refused.expect(2).out.is_empty() && refused.err.contains("~quorumlock:done:locks:*"),
        "{refused:?}"
    );
    assert_eq!(fleet.total_keys(), 0);
}

#[test]
fn bad_options_are_refused_before_connecting() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    for (scheme, options, message) in [
        ("redis", "--permits 0", "1..=256"),
        ("redis", "--permits 257", "1..=256"),
        ("redis", "--once-per 0", "at least one second"),
        ("redis", "--once-per 1h --offset 3h", "less than the period"),
        (
            "redis",
            "--once-per 1M",
            "month for a calendar month, or 1m",
        ),
        (
            "redis",
            "--once-per day --time-zone Berlin",
            "unknown time zone",
        ),
        (
            "redis",
            "--once-per 1d --time-zone UTC",
            "use day, week or month",
        ),
        ("redis", "--time-zone UTC", "--once-per"),
        ("redis", "--at-most-once", "--once-per"),
        ("redis", "--at-most-once --shared", "cannot be used with"),
        ("redis", "--shared --fenced", "cannot be used with"),
        ("redis", "--shared --permits 2", "cannot be used with"),
        ("redis", "--once-per 1d --permits 2", "cannot be used with"),
        (
            "postgres",
            "--permits 2",
            "--permits cannot be used with PostgreSQL",
        ),
    ] {
        let url = format!("{scheme}://{}", listener.local_addr().unwrap());
        let said = output(
            default_timeouts::on_urls(&[url]),
            run(&format!("a -n {options}"), &["true"]),
        );
        assert!(said.expect(2).err.contains(message), "{said:?}");
        assert!(listener.accept().is_err(), "{options}");
    }
}

#[test]
fn a_permit_is_shown_and_its_missing_slot_is_named() {
    let fleet = Fleet::start(1);
    let command = |line: &str| output(on(&fleet), words(line));
    command("acquire gpu --ttl 1m").expect(0);
    let permit = command("acquire gpu --permits 2 --ttl 1m --label สำรองข้อมูล --json").json();
    command("release gpu --force").expect(0);
    let shown = command("status gpu").out;
    assert!(shown.starts_with("gpu: 1 permit taken"), "{shown}");
    assert!(
        shown.contains("slot 1: held by") && shown.contains("สำรองข้อมูล"),
        "{shown}"
    );
    let status = &command("status gpu --json").json()["resources"][0];
    assert_eq!(status["verdict"], "permits");
    assert_eq!(status["permits"][0]["token"], permit["token"]);
    let token = permit["token"].as_str().unwrap();
    for verb in ["extend --ttl 1m", "release"] {
        let said = command(&format!("{verb} gpu --token {token}"));
        assert!(said.expect(2).err.contains("pass --slot 1"), "{said:?}");
        command(&format!("{verb} gpu --token another")).expect(76);
    }
}

#[test]
fn a_period_below_one_second_is_refused() {
    shell(&Fleet::start(1), "job --once-per 200ms", "true").expect(2);
}
