//! Case 40: SIGTERM is sent early enough that SIGKILL, after the grace period, falls within the
//! validity.
//!
//! COMMAND ignores SIGTERM and holds a `flock` in all its processes, so any overlap makes the
//! second command's `flock` fail.

use std::path::Path;
use std::time::Duration;

use crate::support::{JobOutput, Running, SOON, WAIT_LIMIT, on, run, steal};
use quorumlock_masters::{Fleet, Stopwatch, pause};

const TTL: Duration = Duration::from_millis(1_500);
const THEFTS: usize = 40;
const THREADS: usize = 4;
const OUTAGES: usize = 12;

/// Takes the file lock or prints OVERLAP, then starts three processes that ignore TERM.
const FIRST: &str = r#"exec 8>>"$1"; flock -n 8 || { echo OVERLAP; exit 1; }
    trap "" TERM; sleep 100 & setsid sleep 100 & echo ready; sleep 100"#;
const SECOND: &str = r#"exec 8>>"$1"; flock -n 8 || { echo OVERLAP; exit 1; }; echo second"#;

/// `inject` makes a running command lose its lock. A waiting one must not start before it has ended.
fn check(fleet: &Fleet, folder: &Path, name: &str, inject: impl FnOnce()) {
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
    let options = format!("{name} --ttl {}ms", TTL.as_millis());
    let first = Running::start(on(fleet), run(&options, &with_file(one.script(FIRST))));
    one.expect("ready");
    let second = Running::start(on(fleet), run(&options, &with_file(two.script(SECOND))));
    inject();
    assert_eq!(
        two.ended(WAIT_LIMIT),
        ["second"],
        "{name}: the second command"
    );
    second.end().expect(0);
    assert_eq!(one.ended(WAIT_LIMIT), [""; 0], "{name}: the first command");
    first.end().expect(76);
    fleet.assert_no_key(name, SOON);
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
                    check(fleet, folder, &name, || steal(fleet, &name, TTL));
                }
            });
        }
    });
}

#[test]
fn case_40_no_second_child_before_the_first_has_ended_over_outages() {
    let (fleet, folder) = (Fleet::start(3), tempfile::tempdir().unwrap());
    let watch = Stopwatch::start();
    for round in 0..OUTAGES {
        check(&fleet, folder.path(), &format!("outage-{round}"), || {
            fleet[0].pause();
            fleet[1].pause();
            // After a TTL the first command's keys have expired, so the second can acquire at once.
            pause(TTL);
            fleet[0].resume();
            fleet[1].resume();
        });
    }
    assert!(watch.elapsed() > TTL * u32::try_from(OUTAGES).unwrap());
}
