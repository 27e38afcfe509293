//! What a release recorded after a loss still holds: clock floors, forgotten jobs and repaired periods.

use super::stored::{PERIOD, new, old};
use super::{Release, dump, fleet_with_users};
use quorumlock_masters::Fleet;

const SETTINGS: &str = "--max-ttl 5s --timeout 4s";

fn job(name: &str) -> String {
    format!("run {name} {PERIOD} --at-most-once --wait 1m -- echo ran")
}

fn run_old(fleet: &Fleet, line: &str) {
    old(fleet, &format!("{SETTINGS} {line}")).expect(0);
}

/// Masters that have issued a token for `used`, and recorded the job `done`.
fn used_fleet() -> Fleet {
    let fleet = fleet_with_users(3);
    for line in ["masters admit", "run used --fenced -- true", &job("done")] {
        run_old(&fleet, line);
    }
    fleet
}

/// Two of three masters were emptied together and repaired, and the job `forgotten` was forgotten.
fn record_jump() -> String {
    let fleet = used_fleet();
    fleet[0].restart();
    fleet[1].restart();
    run_old(&fleet, "masters repair");
    run_old(&fleet, "forget forgotten");
    dump::dump(&fleet)
}

/// Two of three masters were emptied and repaired, one after the other.
fn record_rolling_restart() -> String {
    let fleet = used_fleet();
    for server in &fleet[..2] {
        server.restart();
        run_old(&fleet, "masters repair");
    }
    dump::dump(&fleet)
}

#[track_caller]
fn assert_job(fleet: &Fleet, name: &str, status: i32, output: &str) {
    let said = new(fleet, &format!("{SETTINGS} {}", job(name)));
    assert_eq!(said.expect(status).out, output, "{said:?}");
}

#[test]
fn a_clock_floor_and_a_forgotten_job_are_honoured() {
    Release::record("jumped.jsonl", record_jump);
    for release in Release::since(5) {
        let fleet = fleet_with_users(3);
        dump::load(&fleet, &release.read("jumped.jsonl"), |_| true);
        let record = String::from_utf8(fleet[0].get("quorumlock:repair").unwrap()).unwrap();
        let floor: u64 = record.split_once(";floor ").unwrap().1.parse().unwrap();
        // A second jump would go to today's clock.
        for name in ["used", "unused"] {
            let line = format!("{SETTINGS} acquire {name} --fenced --ttl 5s --wait 1m --json");
            let lock = new(&fleet, &line).expect(0).json();
            assert_eq!(lock["fence"], floor + 1, "{lock}");
            assert_eq!(lock["fence_may_repeat"], false, "{lock}");
        }
        assert_job(&fleet, "forgotten", 0, "ran\n");
        assert_job(&fleet, "due", 69, "");
    }
}

#[test]
#[ignore = "slow"]
fn repaired_periods_are_honoured() {
    Release::record("periods.jsonl", record_rolling_restart);
    for release in Release::since(5) {
        for (has_record, status, output) in [(true, 0, "ran\n"), (false, 69, "")] {
            let fleet = fleet_with_users(3);
            dump::load(&fleet, &release.read("periods.jsonl"), |key| {
                has_record || !key.ends_with("quorumlock:periods")
            });
            assert_job(&fleet, "due", status, output);
            assert_job(&fleet, "done", 0, "");
        }
    }
}
