//! The last release's binary and this one on the same masters, under that release's ACL files.

use super::groups::{PREFIX, under_released_acls, with_prefix};
use super::stored::MONTHLY;
use super::{as_user, fleet_with_users, released};
use crate::support::{Said, bare, output, run, undeclared, words};
use quorumlock_masters::{Cluster, Fleet, Group, Server};
use std::fs;
use std::process::Command;

type Binary = fn() -> Command;

/// The release before the current binary, and after it.
const BOTH_ORDERS: [(Binary, Binary); 2] = [(released, bare), (bare, released)];

#[test]
#[ignore = "long: release_binary"]
fn release_binary_starts_masters_that_this_one_stops() {
    let parent = tempfile::tempdir().unwrap();
    let masters = |mut command: Command, verb: &str| {
        command.current_dir(&parent);
        output(command, words(&format!("masters {verb} --dir local")))
    };
    let (old, new) = (masters(released(), "start"), masters(bare(), "start"));
    let stopped = masters(bare(), "stop");
    let removed = !parent.path().join("local").exists();
    masters(released(), "stop");
    assert_eq!(old.expect(0).out, new.expect(0).out);
    assert!(stopped.code() == 0 && removed, "{stopped:?}");
}

/// Runs under the released ACL, with one master restarting on the way.
#[test]
#[ignore = "long: release_binary"]
fn release_binary_and_this_one_contend_for_a_fenced_lock() {
    const TURNS: usize = 30;
    // `mkdir` fails if another holder is inside.
    const WORK: &str = "mkdir held && echo $QUORUMLOCK_FENCE $0 >>log && sleep 0.1 && rmdir held";
    let fleet = fleet_with_users(5);
    let folder = tempfile::tempdir().unwrap();
    let take_turn = |version: &str| {
        let binary = if version == "old" { released() } else { bare() };
        let mut command = as_user(binary, &fleet, "quorumlock");
        command.current_dir(&folder);
        output(
            command,
            run("k --fenced --max-ttl 5s", &["sh", "-c", WORK, version]),
        )
        .expect(0);
    };
    take_turn("old");
    std::thread::scope(|scope| {
        for version in ["old", "new", "old", "new"] {
            scope.spawn(|| (0..TURNS).for_each(|_| take_turn(version)));
        }
        take_turn("new");
        fleet[0].restart();
    });
    let log = fs::read_to_string(folder.path().join("log")).unwrap();
    let turns: Vec<_> = log
        .lines()
        .map(|line| line.split_once(' ').unwrap())
        .collect();
    assert_eq!(turns.len(), 4 * TURNS + 2);
    let fences = turns.iter().map(|turn| turn.0.parse::<u64>().unwrap());
    assert!(
        fences.is_sorted_by(|earlier, later| earlier < later),
        "{log}"
    );
    let alternations = turns
        .windows(2)
        .filter(|pair| pair[0].1 != pair[1].1)
        .count();
    assert!(alternations > 3, "the versions did not contend: {log}");
}

#[test]
#[ignore = "long: release_binary"]
fn release_binary_and_this_one_exclude_each_other() {
    for (first, second) in BOTH_ORDERS {
        let fleet = fleet_with_users(3);
        acquire(first(), &fleet, "read --shared").expect(0);
        acquire(second(), &fleet, "read").expect(75);
        acquire(second(), &fleet, "read --fenced").expect(75);
        acquire(second(), &fleet, "written").expect(0);
        acquire(first(), &fleet, "written").expect(75);
        acquire(first(), &fleet, "written --shared").expect(75);
    }
}

/// Each release goes on where the other has stopped, without a quarantine or a further jump.
#[test]
#[ignore = "long: release_binary"]
fn release_binary_and_this_one_accept_each_others_first_markers() {
    for (first, second) in BOTH_ORDERS {
        let fleet = undeclared(3);
        let token = |binary: Binary| {
            let mut command = binary();
            command.env("QUORUMLOCK_MASTERS", fleet.urls().join(","));
            let line = "k --fenced --no-wait --json --timeout 10s";
            let report = output(command, run(line, &["true"])).expect(0).report();
            assert_eq!(report["fence_may_repeat"], false);
            report["fence"].as_u64().unwrap()
        };

        let clock_floor = |server: &Server| {
            let record = String::from_utf8(server.get("quorumlock:repair")?).unwrap();
            record.contains(";floor ").then_some(record)
        };

        // The first client needs only a quorum, so one master may get its floor later.
        let start = token(first);
        let floors = fleet.iter().filter_map(|it| Some((it, clock_floor(it)?)));
        let floors = Vec::from_iter(floors);
        assert!(floors.len() >= 2);

        let tokens = [start, token(second), token(first), token(second)];
        assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
        for (server, floor) in floors {
            assert_eq!(clock_floor(server), Some(floor));
        }
    }
}

fn acquire(binary: Command, fleet: &Fleet, options: &str) -> Said {
    let arguments = format!("acquire {options} --ttl 1m --no-wait");
    output(as_user(binary, fleet, "quorumlock"), words(&arguments))
}

#[test]
#[ignore = "long: release_binary"]
fn release_binary_and_this_one_share_readers_permits_periods_and_labels() {
    for (first, second) in BOTH_ORDERS {
        let fleet = fleet_with_users(3);
        acquire(first(), &fleet, "read --shared").expect(0);
        acquire(second(), &fleet, "read").expect(75);
        acquire(second(), &fleet, "read --shared").expect(0);

        acquire(first(), &fleet, "pool --permits 2").expect(0);
        acquire(second(), &fleet, "pool --permits 2").expect(0);
        acquire(second(), &fleet, "pool --permits 2").expect(75);

        for (binary, job) in [(first, "true"), (second, "false")] {
            let arguments = run("job --once-per 36500d --offset 20000d", &[job]);
            output(as_user(binary(), &fleet, "quorumlock"), arguments).expect(0);
        }

        acquire(first(), &fleet, "named --label deploy-42").expect(0);
        let refused = acquire(second(), &fleet, "named");
        assert!(refused.expect(75).err.contains("deploy-42"), "{refused:?}");
    }
}

#[test]
#[ignore = "long: release_binary"]
fn release_binary_and_this_one_share_a_group_and_a_calendar_period() {
    for (first, second) in BOTH_ORDERS {
        let (group, cluster) = (Group::start(2), Cluster::start(2));
        for url in [group.url(0), cluster.url()] {
            share_group(first, second, &url, PREFIX);
        }
    }
}

#[test]
#[ignore = "long: release_binary"]
fn release_binary_and_this_one_share_a_group_under_its_acls() {
    for (first, second) in BOTH_ORDERS {
        under_released_acls(|url, prefix| share_group(first, second, url, prefix));
    }
}

fn share_group(first: Binary, second: Binary, url: &str, prefix: &str) {
    let ask = |binary: Binary, line: &str| with_prefix(binary(), url, prefix, line);
    ask(first, "masters admit").expect(0);
    let held = ask(first, "acquire k --ttl 1m --fenced -n --json");
    ask(second, "acquire k --ttl 1m -n").expect(75);
    let token = held.expect(0).json()["token"].as_str().unwrap().to_owned();
    ask(second, &format!("release k --token {token}")).expect(0);
    let next = ask(second, "acquire k --ttl 1m --fenced -n --json");
    let next = next.expect(0).json();
    assert!(next["fence"].as_u64() > held.json()["fence"].as_u64());
    assert_eq!(next["fence_may_repeat"], false);

    ask(first, &format!("run job {MONTHLY} -- true")).expect(0);
    ask(second, &format!("run job {MONTHLY} -- false")).expect(0);
}
