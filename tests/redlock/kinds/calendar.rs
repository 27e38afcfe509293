//! Calendar periods through a year of clock changes.

use super::{bad_input, runs};
use crate::support::secs;
use jiff::civil::{Date, Weekday, date};
use jiff::tz::{AmbiguousOffset, TimeZone};
use jiff::{Timestamp, ToSpan};
use quorumlock::{BadInput, Period, Redlock, Schedule};
use std::assert_matches;
use std::time::SystemTime;

const HOUR: u64 = 3_600;

fn time(text: &str) -> SystemTime {
    system_time(text.parse().unwrap())
}

fn system_time(time: Timestamp) -> SystemTime {
    time.try_into().unwrap()
}

/// Two times at which cron may start a job that is due at 02:15; on most days they are equal.
///
/// If 02:15 occurs twice, these are both occurrences. If it is skipped, they are the moment of the
/// clock change, and 02:15 by the old UTC offset.
fn starts(zone: &TimeZone, day: Date) -> [Timestamp; 2] {
    let due = zone.to_ambiguous_timestamp(day.at(2, 15, 0, 0));
    let (earlier, later) = (due.earlier().unwrap(), due.later().unwrap());
    match due.offset() {
        AmbiguousOffset::Gap { .. } => [zone.following(earlier).next().unwrap().timestamp(), later],
        _ => [earlier, later],
    }
}

#[tokio::test]
#[ignore = "long"]
async fn a_year_of_nightly_starts_gives_one_run_per_period() {
    let masters = Redlock::in_memory(1).await.unwrap();
    let is_first_day: [fn(Date) -> bool; 3] = [
        |_| true,
        |day| day.weekday() == Weekday::Monday,
        |day| day.day() == 1,
    ];
    // Lord Howe Island changes by half an hour, and Santiago at midnight.
    for name in ["Europe/Berlin", "Australia/Lord_Howe", "America/Santiago"] {
        let zone = TimeZone::get(name).unwrap();
        for (unit, is_first_day) in ["day", "week", "month"].into_iter().zip(is_first_day) {
            let schedule = unit.parse::<Schedule>().unwrap();
            let schedule = schedule.time_zone(name).offset(secs(2 * HOUR + 15 * 60));
            let mut previous = None;
            // A leap year that starts on a Monday.
            for day in date(2024, 1, 1).series(1.day()).take(366) {
                let [first, second] = starts(&zone, day).map(system_time);
                // The first host's clock is slow.
                for (start, expected) in [(first - secs(20), is_first_day(day)), (second, false)] {
                    let lock = masters.lock(format!("{name} {unit}"));
                    let period = schedule.at(start).unwrap();
                    // Asking the masters about the same period again would only slow this test.
                    let is_new = previous.replace(period) != Some(period);
                    let ran = is_new && runs(lock, period).await.unwrap();
                    assert_eq!(ran, expected, "{name}, {unit}, {day}");
                }
            }
        }
    }
}

#[test]
fn a_period_starts_when_the_clocks_first_reach_its_time() {
    // Columns: unit, time zone, offset in minutes, current time, expected start of the period.
    for row in [
        // A start up to 30 s early belongs to the next period.
        "day UTC 0 2026-03-29T23:59:29Z 2026-03-29T00:00:00Z",
        "day UTC 0 2026-03-29T23:59:30Z 2026-03-30T00:00:00Z",
        "day Europe/London 180 2026-03-29T02:00:00Z 2026-03-29T02:00:00Z",
        // 02:30 is skipped in March, and occurs twice in October.
        "day Europe/Berlin 150 2026-03-29T01:00:00Z 2026-03-29T01:00:00Z",
        "day Europe/Berlin 150 2026-10-25T01:10:00Z 2026-10-25T00:30:00Z",
        // Midnight is skipped; the clocks go from 00:01 back to 23:01; a whole day is skipped.
        "day America/Santiago 0 2024-09-08T12:00:00Z 2024-09-08T04:00:00Z",
        "day America/St_Johns 0 2010-11-07T02:45:00Z 2010-11-07T02:30:00Z",
        "day Pacific/Apia 180 2011-12-30T11:00:00Z 2011-12-30T10:00:00Z",
        "week Asia/Kolkata 0 2026-01-04T18:00:00Z 2025-12-28T18:30:00Z",
        "month UTC 20160 2024-03-14T12:00:00Z 2024-02-15T00:00:00Z",
    ] {
        let [unit, zone, minutes, now, start] = row.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{row}");
        };
        let schedule = unit.parse::<Schedule>().unwrap().time_zone(zone);
        let schedule = schedule.offset(secs(60 * minutes.parse::<u64>().unwrap()));
        assert_eq!(
            schedule.at(time(now)).unwrap().start(),
            time(start),
            "{row}"
        );
    }
}

#[test]
fn the_next_period_starts_where_this_one_ends() {
    // Columns: unit, time zone, offset in minutes, current time, expected start of the next period.
    for row in [
        // An early start belongs to the next period, so the job must not sleep for just 20 s.
        "day UTC 0 2026-03-29T23:59:40Z 2026-03-31T00:00:00Z",
        // Days of 23 and 25 hours.
        "day Europe/Berlin 0 2026-03-29T12:00:00Z 2026-03-29T22:00:00Z",
        "day Europe/Berlin 0 2026-10-25T12:00:00Z 2026-10-25T23:00:00Z",
        // 02:30 is skipped; a whole day is skipped, with and without an offset.
        "day Europe/Berlin 150 2026-03-28T12:00:00Z 2026-03-29T01:00:00Z",
        "day Pacific/Apia 180 2011-12-30T11:00:00Z 2011-12-30T13:00:00Z",
        "day Pacific/Apia 0 2011-12-30T11:00:00Z 2011-12-31T10:00:00Z",
        "week Asia/Kolkata 0 2026-01-04T18:00:00Z 2026-01-04T18:30:00Z",
        "month UTC 20160 2024-03-14T12:00:00Z 2024-03-15T00:00:00Z",
        "month UTC 0 2026-12-31T12:00:00Z 2027-01-01T00:00:00Z",
    ] {
        let [unit, zone, minutes, now, next] = row.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{row}");
        };
        let schedule = unit.parse::<Schedule>().unwrap().time_zone(zone);
        let schedule = schedule.offset(secs(60 * minutes.parse::<u64>().unwrap()));

        let next_start = schedule.at(time(now)).unwrap().next_start();
        assert_eq!(next_start, time(next), "{row}");
        assert_eq!(schedule.at(next_start).unwrap().start(), next_start);
    }

    let last = Schedule::monthly()
        .at(time("9999-12-15T00:00:00Z"))
        .unwrap();
    assert!(last.next_start() > time("9999-12-30T00:00:00Z"));
}

#[test]
fn durations_keep_their_meaning() {
    let now = time("2026-06-17T12:34:56Z");
    for (text, length) in [
        ("1m", 60),
        ("PT1M", 60),
        ("1H30M", 5_400),
        ("7d", 168 * HOUR),
    ] {
        let period = text.parse::<Schedule>().unwrap().at(now).unwrap();
        assert_eq!(period, Period::at(now, secs(length), secs(0)).unwrap());
    }
    assert_eq!(
        Schedule::daily().offset(secs(3 * HOUR)).at(now).unwrap(),
        Period::at(now, secs(24 * HOUR), secs(3 * HOUR)).unwrap()
    );
}

#[test]
fn unclear_schedules_are_refused() {
    for text in ["1M", "3 M", "1.5M", "1mo", ""] {
        let error = text.parse::<Schedule>().unwrap_err().to_string();
        assert!(error.contains("month"), "{error}");
    }
    for name in [
        "Europe/Berln",
        "",
        "localtime",
        "Etc/Unknown",
        "../zoneinfo/UTC",
    ] {
        assert_eq!(
            bad_input(Schedule::daily().time_zone(name).current()),
            BadInput::UnknownTimeZone { name: name.into() }
        );
    }
    assert_matches!(
        bad_input(Schedule::every(secs(HOUR)).time_zone("UTC").current()),
        BadInput::Incompatible { .. }
    );
    assert_matches!(
        bad_input(Schedule::monthly().offset(secs(28 * 24 * HOUR)).current()),
        BadInput::OffsetBeyondPeriod { .. }
    );
    assert_eq!(
        bad_input(Schedule::weekly().at(SystemTime::UNIX_EPOCH + secs(1 << 40))),
        BadInput::TimeOutOfRange
    );
}

/// Two zones an hour apart stand in for two versions of one zone's rules.
/// The other host's day may have begun an hour earlier, and its record have been lost since.
#[tokio::test]
async fn a_restart_shortly_before_a_zones_midnight_counts_against_the_day() {
    let server = quorumlock_masters::Server::start();
    let redlock = crate::support::connect_all([server.url()]).await;
    let marker = crate::restarts::marker(&server);
    let schedule = Schedule::daily().time_zone("America/Vancouver");
    let period = schedule.at(time("2024-01-10T12:00:00Z")).unwrap();
    for (restart, is_due) in [("07:30", false), ("06:50", true)] {
        let since: Timestamp = format!("2024-01-10T{restart}:00Z").parse().unwrap();
        let text = format!("member {} {} 60000", marker[1], since.as_millisecond());
        server
            .command(&["SET", "quorumlock:member", &text])
            .unwrap();
        let ran = runs(redlock.lock("job"), period.at_most_once()).await;
        assert_eq!(ran.ok(), is_due.then_some(true), "{restart}");
    }
}
