//! Divides time into the periods of a job: calendar days, weeks or months, or a fixed length.
//!
//! Invariant: a calendar period starts at the first instant at which the zone's clocks show its
//! start time or a later one. Periods therefore never overlap, and a skipped hour leaves no gap.

use super::period::Period;
use crate::config::{ConfigError, parse_duration, unquote};
use crate::error::Error;
use crate::quorum::{BadInput, EARLY_START, PeriodStart, ServerTime};
use crate::sys::clock;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase};
use jiff::{Span, Timestamp};
use std::str::FromStr;
use std::time::{Duration, SystemTime};

/// How often a job runs; gives the [`Period`] for [`Lock::while_held_once`](crate::Lock::while_held_once).
///
/// It parses from `day`, `week`, `month` or `hour`, from `daily` and the like, or from a
/// [duration](crate::config::parse_duration). Needs the feature `calendar`.
///
/// # Examples
/// ```
/// use quorumlock::Schedule;
/// use std::time::Duration;
///
/// let from_three = Schedule::daily().offset(Duration::from_secs(3 * 3_600));
/// let tonight = from_three.time_zone("Europe/Berlin").current()?;
/// # Ok::<(), quorumlock::Error>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub struct Schedule {
    length: Length,
    offset: Duration,
    time_zone: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Length {
    Fixed(Duration),
    Calendar(Unit),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Day,
    Week,
    Month,
}

impl Schedule {
    /// Calendar days, from midnight.
    pub fn daily() -> Self {
        Self::new(Length::Calendar(Unit::Day))
    }

    /// Calendar weeks, from Monday.
    pub fn weekly() -> Self {
        Self::new(Length::Calendar(Unit::Week))
    }

    /// Calendar months, from the first.
    pub fn monthly() -> Self {
        Self::new(Length::Calendar(Unit::Month))
    }

    /// Periods of a fixed length, as in [`Period::current`].
    pub fn every(length: Duration) -> Self {
        Self::new(Length::Fixed(length))
    }

    /// Starts each period this much later. In a calendar period it is wall-clock time: three hours
    /// mean 03:00, also on the day when summer time begins.
    pub fn offset(mut self, offset: Duration) -> Self {
        self.offset = offset;
        self
    }

    /// Sets the calendar's IANA time zone, such as `Europe/Berlin`.
    ///
    /// The default is UTC and never the host's zone, because all hosts must agree. The rules come
    /// from the host's time zone database, or from a bundled copy if it lacks the zone. Hosts whose
    /// rules differ still run a job once per period.
    pub fn time_zone(mut self, name: impl Into<String>) -> Self {
        self.time_zone = Some(name.into());
        self
    }

    /// The length of its periods, unless they follow the calendar.
    pub fn fixed_length(&self) -> Option<Duration> {
        match self.length {
            Length::Fixed(length) => Some(length),
            Length::Calendar(_) => None,
        }
    }

    /// The period of a job that starts now, by this host's wall clock.
    ///
    /// Call it for each run, and before waiting for the lock, since the wait may cross a boundary.
    ///
    /// # Errors
    /// [`ErrorKind::BadInput`](crate::ErrorKind::BadInput): the time zone is unknown or was given for
    /// a fixed length, the length is below a millisecond, or the offset is not below it. A month
    /// counts as 28 days for this.
    pub fn current(&self) -> Result<Period, Error> {
        self.at(clock::wall())
    }

    /// The period of a job that starts at `time`; see [`Period::at`].
    ///
    /// # Errors
    /// As [`current`](Self::current). A calendar also ends with the year 9999.
    pub fn at(&self, time: SystemTime) -> Result<Period, Error> {
        match (self.length, &self.time_zone) {
            (Length::Fixed(length), None) => Period::at(time, length, self.offset),
            (Length::Fixed(_), Some(_)) => Err(Error::bad_input(BadInput::Incompatible {
                one: "a time zone",
                other: "a period of fixed length; use day, week or month",
            })),
            (Length::Calendar(unit), _) => {
                self.calendar_period(unit, time).map_err(Error::bad_input)
            }
        }
    }

    fn new(length: Length) -> Self {
        Self {
            length,
            offset: Duration::ZERO,
            time_zone: None,
        }
    }

    fn calendar_period(&self, unit: Unit, time: SystemTime) -> Result<Period, BadInput> {
        let offset = self.offset;
        let length = unit.shortest();
        if offset >= length {
            return Err(BadInput::OffsetBeyondPeriod { offset, length });
        }

        let zone = self.time_zone.as_deref().map_or(Ok(TimeZone::UTC), zone)?;
        let (day, start) =
            latest_start(unit, offset, &zone, time).map_err(|_| BadInput::TimeOutOfRange)?;

        // The calendar's last period has no successor.
        let next_start = unit
            .next_first_day(day)
            .and_then(|next_day| start_on(next_day, offset, &zone))
            .map_or(ServerTime::from_millis(u64::MAX), server_time);

        let start = PeriodStart {
            time: server_time(start),
            is_zoned: zone.to_fixed_offset().is_err(),
        };
        Ok(Period::between(start, next_start))
    }
}

impl FromStr for Schedule {
    type Err = ConfigError;

    fn from_str(text: &str) -> Result<Self, ConfigError> {
        let text = unquote(text);
        if let Some(count) = text.strip_suffix('M').map(str::trim_end)
            && count.parse::<f64>().is_ok()
        {
            return Err(ConfigError::new(format!(
                "'{text}' is ambiguous; write month for a calendar month, or {count}m for minutes"
            )));
        }
        match &*text.to_ascii_lowercase() {
            "minute" => Ok(Self::every(Duration::from_secs(60))),
            "hour" | "hourly" => Ok(Self::every(Duration::from_secs(3_600))),
            "day" | "daily" => Ok(Self::daily()),
            "week" | "weekly" => Ok(Self::weekly()),
            "month" | "monthly" => Ok(Self::monthly()),
            _ => parse_duration(text)
                .map(Self::every)
                .map_err(|error| ConfigError::new(format!("{error}; or write day, week or month"))),
        }
    }
}

impl Unit {
    fn shortest(self) -> Duration {
        let days = match self {
            Self::Day => 1,
            Self::Week => 7,
            Self::Month => 28,
        };
        Duration::from_secs(days * 86_400)
    }

    /// The first day of the unit that contains `date`.
    fn first_day(self, date: Date) -> Result<Date, jiff::Error> {
        match self {
            Self::Day => Ok(date),
            Self::Week => {
                date.checked_sub(Span::new().days(date.weekday().to_monday_zero_offset()))
            }
            Self::Month => Ok(date.first_of_month()),
        }
    }

    /// The first day of the unit after the one that begins on `first_day`.
    fn next_first_day(self, first_day: Date) -> Result<Date, jiff::Error> {
        first_day.checked_add(match self {
            Self::Day => Span::new().days(1),
            Self::Week => Span::new().weeks(1),
            Self::Month => Span::new().months(1),
        })
    }
}

fn zone(name: &str) -> Result<TimeZone, BadInput> {
    TimeZone::get(name)
        // Debian and Ubuntu package names such as `US/Eastern` separately.
        .or_else(|_| TimeZoneDatabase::bundled().get(name))
        .ok()
        // Many databases have this link to the host's own zone.
        .filter(|zone| !zone.is_unknown() && !name.eq_ignore_ascii_case("localtime"))
        .ok_or_else(|| BadInput::UnknownTimeZone {
            name: name.to_owned(),
        })
}

/// The first day of the period that contains `time`, and that period's start.
fn latest_start(
    unit: Unit,
    offset: Duration,
    zone: &TimeZone,
    time: SystemTime,
) -> Result<(Date, Timestamp), jiff::Error> {
    let now = Timestamp::try_from(time)?.checked_add(EARLY_START)?;
    // Tomorrow may have begun already, if the clocks were then set back across midnight.
    let mut day = unit.first_day(zone.to_datetime(now).date().tomorrow()?)?;
    loop {
        let start = start_on(day, offset, zone)?;
        if start <= now {
            return Ok((day, start));
        }
        day = unit.first_day(day.yesterday()?)?;
    }
}

fn start_on(first_day: Date, offset: Duration, zone: &TimeZone) -> Result<Timestamp, jiff::Error> {
    first_instant(zone, first_day.to_datetime(Time::MIN).checked_add(offset)?)
}

fn server_time(time: Timestamp) -> ServerTime {
    ServerTime::from_millis(time.as_millisecond().try_into().unwrap_or_default())
}

/// When the zone's clocks first show `time` or a later one.
fn first_instant(zone: &TimeZone, time: DateTime) -> Result<Timestamp, jiff::Error> {
    let instant = zone.to_ambiguous_timestamp(time);
    let is_skipped = matches!(instant.offset(), AmbiguousOffset::Gap { .. });
    let earlier = instant.earlier()?;
    // Cron starts the jobs of a skipped hour right after the change.
    let change = is_skipped.then(|| zone.following(earlier).next()).flatten();
    Ok(change.map_or(earlier, |change| change.timestamp()))
}
