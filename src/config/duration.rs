//! Durations, parsed by jiff. A unit is never guessed.

use super::text::is_blank;
use super::{ConfigError, unquote};
use jiff::{SignedDuration, Span, SpanRelativeTo};
use std::time::Duration;

/// Parses a duration such as `500ms`, `1.5s`, `1m30s`, `30 s`, `5min`, `PT30S` or `0`.
///
/// Case does not matter, and a day has 24 hours. Needs the feature `durations`.
///
/// # Errors
/// A number other than zero without a unit, a negative duration, more than `u64::MAX` milliseconds,
/// an ambiguous comma as in `1,500ms`, or text that is not a duration.
pub fn parse_duration(text: &str) -> Result<Duration, ConfigError> {
    let mut text = unquote(text).replace(is_blank, " ").to_ascii_lowercase();
    if text.len() > 1 && text.starts_with('.') {
        text.insert(0, '0');
    }
    if text.split('.').count() <= 2 && text.split('.').all(is_number) {
        return match text.trim_matches(['0', '.']) {
            "" => Ok(Duration::ZERO),
            _ => Err(ConfigError::new(format!(
                "'{text}' has no unit; write {text}ms, {text}s, {text}m or {text}h"
            ))),
        };
    }
    // jiff stops at `i64::MAX` units, and scripts write `u64::MAX` milliseconds for "forever".
    if let Some(Ok(millis)) = text.strip_suffix("ms").map(str::parse) {
        return Ok(Duration::from_millis(millis));
    }
    let digits = |part: &str| part.bytes().take_while(u8::is_ascii_digit).count();
    if text.split(',').skip(1).any(|part| digits(part) == 3) {
        return Err(ConfigError::new(
            "the comma may mark decimals or thousands; write 1.5s or 1500ms",
        ));
    }
    let with_days = |_| {
        text.parse::<Span>()?
            .to_duration(SpanRelativeTo::days_are_24_hours())
    };
    let signed = text.parse::<SignedDuration>().or_else(with_days).ok();
    signed
        .and_then(|signed| Duration::try_from(signed).ok())
        .filter(|duration| *duration <= Duration::from_millis(u64::MAX))
        .ok_or_else(|| {
            ConfigError::new(
                "this is not a duration, or is negative or too long; write 500ms, 1.5s, 1m30s or 1h",
            )
        })
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
