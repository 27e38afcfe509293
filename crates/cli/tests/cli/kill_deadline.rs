//! Case 40: SIGTERM is sent early enough that SIGKILL, after the grace period, falls within the
//! validity.
//!
//! COMMAND ignores SIGTERM and holds a `flock` in all its processes, so any overlap makes the
//! second command's `flock` fail.

use std::path::Path;
use std::time::Duration;

use crate::support::{
    JobOutput, Running, SOON, WAIT_LIMIT, children, default_timeouts, run, steal,
};
use quorumlock_masters::{Fleet, eventually, pause};
use rustix::process::{Signal, kill_process};

const TTL: Duration = Duration::from_millis(1_500);
/// Long enough that a healthy holder survives a busy host.
const LONG_TTL: Duration = Duration::from_secs(8);
const THEFTS: usize = 40;
const THREADS: usize = 4;
const OUTAGES: usize = 12;

/// Takes the file lock or prints OVERLAP, then starts three processes that ignore TERM.
const FIRST: &str = r#"exec 8>>"$1"; flock -n 8 || { echo OVERLAP; exit 1; }
    trap "" TERM; sleep 100 & setsid sleep 100 & echo ready; sleep 100"#;
const SECOND: &str = r#"exec 8>>"$1"; flock -n 8 || { echo OVERLAP; exit 1; }; echo second"#;

/// `inject` makes a running command lose its lock. A waiting one must not start before it has ended.
///
/// Returns the exit status of the first `quorumlock`.
fn check(
    fleet: &Fleet,
    folder: &Path,
    name: &str,
    ttl: Duration,
    inject: impl FnOnce(&Running),
) -> i32 {
    let (one, two) = (
        JobOutput::new(folder, &format!("{name}.1")),
        JobOutput::new(folder, &format!("{name}.2")),
    );
    let file = folder
        .join(format!("{name}.lock"))
        .to_str()
        .unwrap()
        .to_owned();
    let with_file = |mut words: Vec<String>| {
        words.push(file.clone());
        words
    };
    let options = format!("{name} --ttl {}ms", ttl.as_millis());
    let first = Running::start(
        default_timeouts::on(fleet),
        run(&options, &with_file(one.script(FIRST))),
    );
    one.expect("ready");
    let second = Running::start(
        default_timeouts::on(fleet),
        run(&options, &with_file(two.script(SECOND))),
    );

    inject(&first);
    assert_eq!(
        two.ended(WAIT_LIMIT),
        ["second"],
        "{name}: the second command"
    );
    second.end().expect(0);
    assert_eq!(one.ended(WAIT_LIMIT), [""; 0], "{name}: the first command");

    // It may have been stopped.
    first.signal(Signal::CONT);
    let status = first.end().code();
    fleet.assert_no_key(name, SOON);
    status
}

#[test]
#[ignore = "long"]
fn case_40_no_second_child_before_the_first_has_ended_over_thefts() {
    let (fleet, folder) = (Fleet::start(3), tempfile::tempdir().unwrap());
    std::thread::scope(|scope| {
        for worker in 0..THREADS {
            let (fleet, folder) = (&fleet, folder.path());
            scope.spawn(move || {
                for round in 0..THEFTS / THREADS {
                    let name = format!("theft-{worker}-{round}");
                    let theft = |_: &Running| steal(fleet, &name, TTL);
                    assert_eq!(check(fleet, folder, &name, TTL, theft), 76);
                }
            });
        }
    });
}

#[test]
#[ignore = "slow"]
fn case_40_no_second_child_before_the_first_has_ended_over_outages() {
    let (fleet, folder) = (Fleet::start(3), tempfile::tempdir().unwrap());
    for round in 0..OUTAGES {
        let name = format!("outage-{round}");
        let status = check(&fleet, folder.path(), &name, TTL, |_| {
            fleet[0].pause();
            fleet[1].pause();
            // After a TTL the first command's keys have expired, so the second can acquire at once.
            pause(TTL);
            fleet[0].resume();
            fleet[1].resume();
        });
        assert_eq!(status, 76);
    }
}

/// As [`check`], once, with a grace period of 2 s and masters of its own.
fn check_once(inject: impl FnOnce(&Fleet, &Running)) -> i32 {
    let fleet = Fleet::start(3);
    let folder = tempfile::tempdir().unwrap();
    check(&fleet, folder.path(), "k", LONG_TTL, |first| {
        inject(&fleet, first)
    })
}

#[test]
fn quorumlock_is_stopped_and_the_warden_acts_alone() {
    assert_eq!(check_once(|_, first| first.signal(Signal::STOP)), 76);
}

#[test]
fn case_40_no_second_child_after_quorumlock_is_killed() {
    assert_eq!(check_once(|_, first| first.signal(Signal::KILL)), 137);
}

/// A whole grace period from the moment of the kill would end after the keys have expired.
#[test]
fn case_40_no_second_child_after_quorumlock_is_killed_near_the_deadline() {
    let status = check_once(|fleet, first| {
        // The grant needed only a quorum.
        assert!(eventually(WAIT_LIMIT, || fleet[0].exists("k")));
        first.signal(Signal::STOP);

        let is_near = || fleet[0].pttl("k") < Some(Duration::from_secs(1));
        assert!(eventually(WAIT_LIMIT, is_near));
        first.signal(Signal::KILL);
    });
    assert_eq!(status, 137);
}

#[test]
fn the_warden_is_stopped_and_quorumlock_does_its_work() {
    let status = check_once(|fleet, first| {
        kill_process(children(first.pid())[0], Signal::STOP).unwrap();
        steal(fleet, "k", LONG_TTL);
    });
    assert_eq!(status, 76);
}
