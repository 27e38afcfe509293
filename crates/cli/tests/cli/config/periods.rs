//! The spellings of `--once-per`, `--offset` and `--time-zone`.

use crate::support::{on, output, run};
use quorumlock::Schedule;
use quorumlock_masters::Fleet;
use std::process::Command;

#[test]
fn adverbs_name_periods() {
    for (adverb, period) in [
        ("daily", "day"),
        ("Weekly", "week"),
        ("monthly", "month"),
        ("hourly", "1h"),
        ("hour", "1h"),
        ("minute", "1m"),
    ] {
        assert_eq!(adverb.parse::<Schedule>(), Ok(period.parse().unwrap()));
    }
}

/// The seconds from midnight, UTC, to the start of the period.
#[track_caller]
fn start_of_period(command: Command, options: &str) -> u64 {
    let job = run(options, &["printenv", "QUORUMLOCK_PERIOD_START"]);
    let said = output(command, job);
    said.expect(0).out.trim().parse::<u64>().unwrap() % 86_400
}

#[test]
fn an_offset_may_be_a_time_of_day() {
    let fleet = Fleet::start(1);
    for (offset, seconds) in [("03:00", 10_800), ("3:30", 12_600), ("23:59:30", 86_370)] {
        let options = format!("{offset} --once-per daily --offset {offset}");
        assert_eq!(start_of_period(on(&fleet), &options), seconds);
    }
    for (options, cause) in [
        ("--once-per day --offset 03:60", "HH:MM"),
        ("--once-per day --offset 3:5", "HH:MM"),
        ("--once-per day --offset 24:00", "less than the period"),
        // Minutes and seconds, or hours and minutes?
        ("--ttl 01:30", "not a duration"),
    ] {
        let said = output(on(&fleet), run(&format!("k {options}"), &["true"]));
        assert!(said.expect(2).err.contains(cause), "{said:?}");
    }
}

#[test]
fn a_zone_that_the_host_lacks_comes_from_the_bundled_rules() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    // The host's only zone: a TZif file that puts Tokyo one hour ahead of UTC.
    let counts = [0_u32, 0, 0, 0, 1, 4].map(u32::to_be_bytes).concat();
    let rule = [&3_600_u32.to_be_bytes()[..], b"\0\0ONE\0"].concat();
    let tzif = [&b"TZif"[..], &[0; 16], &counts, &rule].concat();
    std::fs::write(folder.path().join("Japan"), tzif).unwrap();
    for (zone, start) in [("Japan", 23 * 3_600), ("US/Arizona", 7 * 3_600)] {
        let mut command = on(&fleet);
        command.env("TZDIR", folder.path());
        let options = format!("{zone} --once-per day --time-zone {zone}");
        assert_eq!(start_of_period(command, &options), start);
    }
}
