//! `--once-per` with a start just before a boundary: no scheduled run is lost with exit status 0.
//!
//! faketime sets the hosts' clocks to past dates, whose periods a server accepts.

use crate::support::{Running, Said, WAIT_LIMIT, on_urls, output, program, run, words};
use quorumlock_masters::{Fleet, Postgres, eventually};
use std::process::Command;

/// Hosts in one time zone.
#[derive(Clone, Copy)]
struct Hosts<'a> {
    urls: &'a [String],
    zone: &'a str,
}

impl Hosts<'_> {
    fn command(self, local_time: &str) -> Command {
        let plain = on_urls(self.urls);
        let settings = plain.get_envs().filter_map(|(name, it)| Some((name, it?)));
        let mut command = program("faketime");
        command.envs(settings).env("TZ", self.zone);
        command.args(["--exclude-monotonic", "-f", &format!("@{local_time}")]);
        command.arg(env!("CARGO_BIN_EXE_quorumlock"));
        command
    }

    fn start(self, local_time: &str, options: &str) -> Said {
        output(self.command(local_time), run(options, &["echo", "ran"]))
    }

    #[track_caller]
    fn runs(self, local_time: &str, options: &str) {
        assert_eq!(self.start(local_time, options).expect(0).out, "ran\n");
    }

    #[track_caller]
    fn skips(self, local_time: &str, options: &str) {
        let said = self.start(local_time, &format!("{options} --quiet"));
        assert_eq!((&*said.expect(0).out, &*said.err), ("", ""));
    }

    /// Returns the options that each of the two hints names.
    #[track_caller]
    fn refuses(self, local_time: &str, options: &str) -> [Vec<String>; 2] {
        let said = self.start(local_time, &format!("{options} --quiet --report -"));
        assert_eq!(said.expect(69).out, "");
        assert_eq!(said.report()["error"]["kind"], "ambiguous_start");
        assert!(said.err.contains("probably the next period's start"));

        let hints = said.err.lines().filter(|line| line.starts_with("  hint:"));
        let quoted = |line: &str| {
            let spans = line.split('`').skip(1).step_by(2);
            spans.map(str::to_owned).collect()
        };
        Vec::from_iter(hints.map(quoted)).try_into().unwrap()
    }
}

/// A zone and a period, two starts that are meant for different periods, and the options that fit.
const LOST_RUNS: [(&str, &str, [&str; 2], &[&str]); 6] = [
    (
        "Europe/London",
        "month",
        ["2026-03-01 00:00:01", "2026-04-01 00:00:01"],
        &["--time-zone Europe/London", "--offset 14d"],
    ),
    (
        "Europe/Berlin",
        "day",
        ["2026-01-13 02:10:00", "2026-01-14 00:40:00"],
        &["--time-zone Europe/Berlin", "--offset 12h"],
    ),
    (
        "Europe/Berlin",
        "week",
        ["2026-03-23 01:30:00", "2026-03-30 01:30:00"],
        &["--time-zone Europe/Berlin", "--offset 84h"],
    ),
    // The record would count for that zone's day too.
    (
        "America/New_York",
        "day",
        ["2026-03-07 19:30:00", "2026-03-08 19:30:00"],
        &["--offset 12h"],
    ),
    (
        "UTC",
        "hour",
        ["2026-01-13 02:01:00", "2026-01-13 02:55:00"],
        &["--offset 30m"],
    ),
    (
        "Europe/Berlin",
        "24h",
        ["2026-01-13 02:10:00", "2026-01-14 00:40:00"],
        &["--offset 12h"],
    ),
];

fn lost_runs_are_refused_and_each_hint_works(urls: &[String]) {
    for (case, (zone, period, [first, second], expected)) in LOST_RUNS.into_iter().enumerate() {
        let hosts = Hosts { urls, zone };
        for (variant, option) in expected.iter().enumerate() {
            let job = format!("job{case}.{variant} --once-per {period}");
            hosts.runs(first, &job);
            hosts.skips(first, &job);

            // The next host, or a retry, must not take the refusal for a skip.
            hosts.refuses(second, &job);
            let [for_next, for_retry] = hosts.refuses(second, &job);
            assert_eq!(for_next, expected);

            hosts.skips(second, &format!("{job} {}", for_retry[0]));
            hosts.runs(second, &format!("{job} {option}"));
            hosts.skips(second, &format!("{job} {option}"));
        }
    }
}

fn harmless_starts_are_skipped(urls: &[String]) {
    let hosts = Hosts {
        urls,
        zone: "Europe/London",
    };
    let day = |time| format!("2026-01-13 {time}:00");
    for (job, first, later) in [
        ("retry", "03:00", &["22:00"][..]),
        ("poll", "00:00", &["12:00", "23:00"]),
        ("before-window", "00:00", &["20:59"]),
        ("late-hosts", "22:00", &["22:01", "23:59"]),
        // A host that has waited stores an earlier time after a later one.
        ("out-of-order", "00:00", &["12:00", "00:01", "23:00"]),
        ("zoned --time-zone UTC", "00:00", &["23:00"]),
        ("offset --offset 0s", "00:00", &["23:00"]),
    ] {
        let job = format!("{job} --once-per day");
        hosts.runs(&day(first), &job);
        for time in later {
            hosts.skips(&day(time), &job);
        }
    }

    // This retry cannot be told from the next day's start, so it has to name its zone.
    let job = "late-retry --once-per day";
    hosts.runs(&day("00:00"), job);
    let [_, for_retry] = hosts.refuses(&day("23:00"), job);
    assert_eq!(for_retry, ["--time-zone Europe/London"]);
}

/// The record is read without the lock then.
fn a_start_is_judged_while_the_lock_is_held(urls: &[String]) {
    let hosts = Hosts { urls, zone: "UTC" };
    let [lost, polled] = ["lost", "polled"].map(|name| {
        hosts.runs("2026-01-13 00:10:00", &format!("{name} --once-per day"));
        let holder = Running::start(on_urls(urls), run(name, &["sleep", "1000"]));
        let status = || output(on_urls(urls), ["status", name]).out;
        assert!(eventually(WAIT_LIMIT, || status().contains("held")));

        let job = format!("{name} --once-per day --no-wait --conflict-exit 0");
        (job, holder)
    });

    hosts.refuses("2026-01-13 23:00:00", &lost.0);
    hosts.skips("2026-01-13 12:00:00", &polled.0);
    hosts.skips("2026-01-13 23:00:00", &polled.0);
}

#[test]
#[ignore = "needs faketime"]
fn on_redis_an_ambiguous_start_fails_and_others_are_skipped() {
    let fleet = Fleet::start(3);
    lost_runs_are_refused_and_each_hint_works(&fleet.urls());
    harmless_starts_are_skipped(&fleet.urls());
    a_start_is_judged_while_the_lock_is_held(&fleet.urls());
}

/// The role has only the grants of the manual, and does not own the table.
#[cfg(feature = "postgres")]
#[test]
#[ignore = "needs faketime, postgres"]
fn on_postgres_an_ambiguous_start_fails_and_others_are_skipped() {
    let server = Postgres::start();
    server.sql("CREATE USER app").unwrap();
    let urls = [server.url().replace("postgres@", "app@")];
    let refused = output(on_urls(&urls), run("job --once-per day", &["true"]));
    let setup = refused.err.lines().filter(|line| line.ends_with(';'));
    server.sql(&setup.collect::<String>()).unwrap();

    lost_runs_are_refused_and_each_hint_works(&urls);
    harmless_starts_are_skipped(&urls);
    a_start_is_judged_while_the_lock_is_held(&urls);

    // A job needs one connection, and `forget` leaves nothing of it.
    let server_urls = [server.url()];
    let count = "SELECT count(*) FROM quorumlock_jobs.periods";
    let before = server.sql(count).unwrap();
    server
        .sql("CREATE USER one CONNECTION LIMIT 1 IN ROLE app")
        .unwrap();
    let limited = on_urls(&[server.url().replace("postgres@", "one@")]);
    let said = output(limited, run("job --once-per day", &["true"]));
    assert_eq!(said.expect(0).err, "");
    output(on_urls(&server_urls), words("forget job")).expect(0);
    assert_eq!(server.sql(count).unwrap(), before);
}

#[test]
#[ignore = "needs faketime"]
fn a_time_counts_only_for_the_recorded_period() {
    let fleet = Fleet::start(1);
    let urls = &fleet.urls();
    let hosts = Hosts { urls, zone: "UTC" };
    let job = "job --once-per day";

    // As 0.2.0 or a library records 14 January, and later the 16th.
    let record = |start| fleet[0].command(&["SET", "quorumlock:done:job", start]);
    hosts.runs("2026-01-13 00:10:00", job);
    record("1768348800000").unwrap();
    hosts.skips("2026-01-14 23:00:00", job);
    hosts.runs("2026-01-15 00:10:00", job);
    record("1768521600000").unwrap();
    hosts.skips("2026-01-15 23:00:00", job);

    output(on_urls(urls), words("forget job")).expect(0);
    assert!(!fleet[0].exists("quorumlock:done:job#last-start"));
}

#[test]
fn a_user_who_may_not_store_the_time_runs_skips_and_forgets_in_silence() {
    let fleet = Fleet::start(1);
    let rules = "ACL SETUSER default resetkeys ~job ~quorumlock:done:job ~quorumlock:[^d]*";
    fleet[0].command(&words(rules)).unwrap();

    let job = || {
        output(
            on_urls(&fleet.urls()),
            run("job --once-per 36500d --quiet", &["echo", "ran"]),
        )
    };
    for expected in ["ran\n", ""] {
        let said = job();
        assert_eq!((&*said.expect(0).out, &*said.err), (expected, ""));
    }
    output(on_urls(&fleet.urls()), words("forget job")).expect(0);
    assert_eq!(job().expect(0).out, "ran\n");
}

#[test]
#[ignore = "needs faketime"]
fn an_ambiguous_start_is_refused_with_any_one_master_down() {
    let fleet = Fleet::start(3);
    let urls = &fleet.urls();
    let hosts = Hosts { urls, zone: "UTC" };
    let job = "job --once-per day";
    hosts.runs("2026-01-13 00:10:00", job);

    for master in fleet.iter() {
        master.pause();
        hosts.refuses("2026-01-13 23:00:00", &format!("{job} --timeout 1s"));
        master.resume();
    }
}
