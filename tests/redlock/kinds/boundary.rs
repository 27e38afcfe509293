//! The rule by which `run` refuses an ambiguous start, through a year of schedules in every zone.
//!
//! The hosts name no zone, so their periods are those of UTC. The seed is fixed.

use jiff::civil::{Date, Time, Weekday, date, time};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{Timestamp, ToSpan};
use quorumlock::__private::{JobHistory, Skip};
use quorumlock::Schedule;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

const HOUR: u64 = 3_600;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Ran,
    Skipped,
    Refused,
}

/// A host's start of the job, and the day for which it was scheduled.
type Start = (SystemTime, Date);

fn since_1970(time: SystemTime) -> Duration {
    time.duration_since(SystemTime::UNIX_EPOCH).unwrap()
}

/// Plays the starts in their order, as `run` does.
fn play(schedule: &Schedule, mut starts: Vec<Start>) -> Vec<(Date, Outcome)> {
    starts.sort_unstable();
    let mut history = JobHistory::default();
    let mut start = |time| {
        let period = schedule.at(time).unwrap();
        let [time, start, end] = [time, period.start(), period.next_start()].map(since_1970);
        let skip = Skip {
            time,
            period: start..end,
        };
        let outcome = if history.period < Some(start) {
            history.period = Some(start);
            Outcome::Ran
        } else if skip.ambiguous_after(history).is_some() {
            return Outcome::Refused;
        } else {
            Outcome::Skipped
        };
        history.last_start = Some(time);
        outcome
    };
    Vec::from_iter(starts.into_iter().map(|(time, day)| (day, start(time))))
}

/// The days for which some start had one of these `outcomes`.
fn days_with(played: &[(Date, Outcome)], outcomes: &[Outcome]) -> BTreeSet<Date> {
    let matching = played.iter().filter(|(_, it)| outcomes.contains(it));
    matching.map(|(day, _)| *day).collect()
}

fn zones() -> Vec<TimeZone> {
    let database = TimeZoneDatabase::bundled();
    let names = BTreeSet::from_iter(database.available().map(|name| name.to_string()));
    let zones = names.iter().map(|name| database.get(name).unwrap());
    zones.filter(|zone| !zone.is_unknown()).collect()
}

fn year() -> impl Iterator<Item = Date> {
    date(2026, 1, 1).series(1.day()).take(365)
}

fn instant(zone: &TimeZone, day: Date, time: Time) -> SystemTime {
    let instant = zone.to_timestamp(day.to_datetime(time)).unwrap();
    instant.try_into().unwrap()
}

/// By how many seconds the zone's clocks change in the year.
fn shift(zone: &TimeZone) -> u64 {
    let offset = |day| {
        let noon = Timestamp::try_from(instant(zone, day, time(12, 0, 0, 0)));
        zone.to_offset(noon.unwrap()).seconds()
    };
    let offsets = BTreeSet::from_iter(year().map(offset));
    u64::from(offsets.last().unwrap().abs_diff(*offsets.first().unwrap()))
}

/// A random schedule and its days.
fn draw_schedule(random: &mut StdRng) -> (Schedule, Vec<Date>) {
    let is_monday = |day: &Date| day.weekday() == Weekday::Monday;
    let is_first = |day: &Date| day.day() == 1;
    match random.random_range(0..4) {
        0 => (Schedule::weekly(), year().filter(is_monday).collect()),
        1 => (Schedule::monthly(), year().filter(is_first).collect()),
        _ => (Schedule::daily(), year().collect()),
    }
}

#[test]
fn no_scheduled_run_is_lost_without_a_refusal() {
    let mut random = StdRng::seed_from_u64(191);
    let mut lost = 0;
    for zone in zones() {
        let (schedule, days) = draw_schedule(&mut random);
        let hosts = random.random_range(1..=3);

        // The time is near midnight in UTC, where the boundary is.
        let near = date(2026, 1, 1).at(20, 0, 0, 0) + random.random_range(0..6 * 60).minutes();
        let near = TimeZone::UTC.to_timestamp(near).unwrap();
        let scheduled = zone.to_datetime(near).time();

        // The rule covers a spread of three hours, and of four if no start can precede the window.
        let can_precede = days
            .iter()
            .any(|day| since_1970(instant(&zone, *day, scheduled)).as_secs() / HOUR % 24 == 20);
        let spread = if can_precede { 3 * HOUR } else { 4 * HOUR };
        let longest = (spread - shift(&zone)) * random.random_range(0..=2) / 2;

        let mut starts = Vec::new();
        for day in &days {
            for _ in 0..hosts {
                let delay = Duration::from_secs(random.random_range(0..=longest));
                starts.push((instant(&zone, *day, scheduled) + delay, *day));
            }
        }

        let played = play(&schedule, starts);
        let noticed = days_with(&played, &[Outcome::Ran, Outcome::Refused]);
        let silent = Vec::from_iter(days.iter().filter(|day| !noticed.contains(day)));
        assert!(
            silent.is_empty(),
            "{schedule:?} at {scheduled} in {zone:?}, {hosts} hosts, {longest} s late: {silent:?}"
        );
        lost += days.len() - days_with(&played, &[Outcome::Ran]).len();
    }
    assert!(lost > 1_000, "only {lost} runs were threatened");
}

#[test]
fn polls_retries_and_hosts_in_two_zones_are_never_refused() {
    let mut random = StdRng::seed_from_u64(191);
    let at = |zone: &TimeZone, time| Vec::from_iter(year().map(|it| (instant(zone, it, time), it)));
    let assert_never_refused = |case: &str, starts: Vec<Start>| {
        let played = play(&Schedule::daily(), starts);
        let refused = days_with(&played, &[Outcome::Refused]);
        assert!(refused.is_empty(), "{case}: {refused:?}");
        assert!(
            days_with(&played, &[Outcome::Skipped]).len() > 300,
            "{case}"
        );
    };

    for zone in zones() {
        let starts = [at(&zone, time(3, 0, 0, 0)), at(&zone, time(22, 0, 0, 0))];
        assert_never_refused(&format!("a retry in {zone:?}"), starts.concat());
    }

    for (one, other) in [
        ("Europe/Berlin", "America/New_York"),
        ("Europe/London", "Asia/Tokyo"),
        ("America/Los_Angeles", "Asia/Kolkata"),
    ] {
        let zones = [one, other].map(|name| TimeZoneDatabase::bundled().get(name).unwrap());
        let minute = random.random_range(0..60);
        let hours = (0..24).map(|hour| time(hour, minute, 0, 0));
        for scheduled in hours.clone() {
            let starts = zones.iter().flat_map(|zone| at(zone, scheduled)).collect();
            assert_never_refused(&format!("{scheduled} in {one} and {other}"), starts);
        }

        let starts = hours.flat_map(|scheduled| at(&zones[0], scheduled));
        assert_never_refused(&format!("a poll in {one}"), starts.collect());
    }
}
