//! Durations on the command line and in output. Whatever is printed can be parsed again.

use std::time::Duration;

use quorumlock::__private::unquote;
use quorumlock::config::parse_duration;

/// Parses a duration, or says how to write one.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    parse_duration(text).map_err(|error| error.to_string())
}

/// Like [`parse`], but a bare number means seconds, as in `flock -w`.
pub(crate) fn parse_seconds(text: &str) -> Result<Duration, String> {
    match unquote(text) {
        number if number.parse::<f64>().is_ok() => parse(&format!("{number}s")),
        text => parse(text),
    }
}

/// Like [`parse`], but also takes a time of day. Elsewhere, `01:30` might be minutes and seconds.
pub(crate) fn parse_offset(text: &str) -> Result<Duration, String> {
    let text = unquote(text);
    let Some((_, after_hours)) = text.split_once(':') else {
        return parse(text);
    };
    let seconds = if after_hours.contains(':') { "" } else { ":00" };
    let has_minutes = matches!(after_hours.as_bytes(), [b'0'..=b'5', b'0'..=b'9', ..]);
    let offset = parse(&format!("{text}{seconds}")).ok();
    offset.filter(|_| has_minutes).ok_or_else(|| {
        "this is not a time of day; write HH:MM, or a duration such as 3h30m".to_owned()
    })
}

/// Like [`parse`], for `--timeout`, which flock(1) also has, with another meaning.
pub(crate) fn parse_timeout(text: &str) -> Result<Duration, String> {
    parse(text).map_err(|error| match unquote(text) {
        number if parse_seconds(number).is_ok() => format!(
            "'{number}' has no unit; to limit the wait for the lock, as flock's --timeout does, write \
             --wait {number}s, because this --timeout limits each master's reply"
        ),
        _ => error,
    })
}

/// Writes a duration in the largest unit that keeps it readable: `950ms`, `29.7s`, `2m05s`.
pub(crate) fn show(duration: Duration) -> String {
    let ms = duration.as_millis();
    match ms {
        0..1_000 => format!("{ms}ms"),
        1_000..60_000 => format!("{}.{}s", ms / 1_000, ms % 1_000 / 100),
        _ => format!("{}m{:02}s", ms / 60_000, ms % 60_000 / 1_000),
    }
}

/// Like [`show`], but with hours and minutes for a long duration: `96h00m`.
pub(crate) fn show_briefly(duration: Duration) -> String {
    match duration.as_secs() / 60 {
        0..60 => show(duration),
        minutes => format!("{}h{:02}m", minutes / 60, minutes % 60),
    }
}

/// Like [`show`], with sub-millisecond precision: `0.31ms`, `4.2ms`, `31ms`.
pub(crate) fn show_finely(duration: Duration) -> String {
    let us = duration.as_micros();
    match us {
        0..1_000 => format!("0.{:02}ms", us / 10),
        1_000..10_000 => format!("{}.{}ms", us / 1_000, us % 1_000 / 100),
        _ => show(duration),
    }
}

/// Writes how long ago something was, roughly: `45 s`, `12 min`, `17 h`.
pub(crate) fn show_roughly(duration: Duration) -> String {
    match duration.as_secs() {
        secs @ 0..120 => format!("{secs} s"),
        secs @ 120..7_200 => format!("{} min", secs / 60),
        secs => format!("{} h", secs / 3_600),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_shown_in_a_readable_unit() {
        assert_eq!(show(Duration::from_millis(950)), "950ms");
        assert_eq!(show(Duration::from_millis(29_712)), "29.7s");
        assert_eq!(show(Duration::from_millis(125_000)), "2m05s");
        for (secs, text) in [(119, "119 s"), (120, "2 min"), (61_300, "17 h")] {
            assert_eq!(show_roughly(Duration::from_secs(secs)), text);
        }
        for (us, text) in [
            (0, "0.00ms"),
            (318, "0.31ms"),
            (4_260, "4.2ms"),
            (31_900, "31ms"),
        ] {
            assert_eq!(show_finely(Duration::from_micros(us)), text);
        }
    }
}
