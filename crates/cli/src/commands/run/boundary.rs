//! The error for a start that is probably meant for the next period, and the options that end it.

use std::time::{Duration, UNIX_EPOCH};

use jiff::tz::TimeZone;
use quorumlock::__private::Skip;
use quorumlock::Schedule;

use crate::output::durations::show_briefly;
use crate::output::failure::Failure;
use crate::output::{dates, names};
use crate::sys::exit::Exit;

/// `idle` is the time since the job's previous start.
pub(super) fn failure(
    resource: &[u8],
    schedule: &Schedule,
    skip: &Skip,
    idle: Duration,
) -> Failure {
    let host = TimeZone::system();
    let (for_next, for_same) = options(schedule, skip, host.iana_name());
    let message = format!(
        "\"{}\" was not run, because the period from {} is recorded. This is probably the next \
         period's start: that begins at {}, and `run` has not started the job for {}\n  \
         hint: add {for_next}. Do so on every host first, since one without it can repeat the job. \
         Then run the job before {}, or that run takes the place of the next one\n  \
         hint: if this start is only a retry within the recorded period, add {for_same} instead",
        names::show(resource),
        dates::show(UNIX_EPOCH + skip.period.start),
        dates::show(UNIX_EPOCH + skip.period.end),
        show_briefly(idle),
        dates::show(UNIX_EPOCH + skip.period.end + middle(schedule, skip)),
    );
    Failure::new("ambiguous_start", Exit::Unavailable, message)
}

/// An offset that puts the boundary far from the starts on both sides, in whole minutes.
fn middle(schedule: &Schedule, skip: &Skip) -> Duration {
    let half = match schedule.fixed_length() {
        Some(length) => length / 2,
        // A month's offset must also fit February.
        None => Duration::from_hours(14 * 24).min(skip.length() / 2),
    };
    Duration::from_mins(half.as_secs() / 60)
}

/// The options under which this start is due, and the one under which it stays a skip.
fn options(schedule: &Schedule, skip: &Skip, zone: Option<&str>) -> (String, String) {
    let half = middle(schedule, skip);
    let offset = match half.as_secs() / 60 {
        minutes if minutes.is_multiple_of(24 * 60) => format!("`--offset {}d`", minutes / 24 / 60),
        minutes if minutes.is_multiple_of(60) => format!("`--offset {}h`", minutes / 60),
        minutes => format!("`--offset {minutes}m`"),
    };

    // A fixed length has no zone. Nor does one help whose period began soon after the recorded one,
    // since that record would count for it.
    let local = zone.and_then(|zone| {
        let period = schedule.clone().time_zone(zone).at(UNIX_EPOCH + skip.time);
        let start = dates::since_1970(period.ok()?.start());
        Some((format!("`--time-zone {zone}`"), start))
    });
    let unchanged = "`--offset 0s`".to_owned();
    match local {
        Some((zone, start)) if start >= skip.period.start + half => (
            format!("{zone} if each start is meant for its local date, or else {offset}"),
            unchanged,
        ),
        Some((zone, start)) if start <= skip.period.start => (offset, zone),
        _ => (offset, unchanged),
    }
}
