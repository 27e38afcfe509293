//! Maps time to position, compressing idle periods so that milliseconds and minutes fit together.
//!
//! The scale is linear between points called *knots*. A segment's width grows with the logarithm of
//! its duration.

use crate::time::Time;
use std::fmt;

/// A fraction of the timeline's width, in units of 0.001%.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fraction(u64);

const WHOLE: u64 = 100_000;

/// Times closer than this many nanoseconds share a knot.
const SAME: u64 = 150_000;

#[derive(Debug)]
pub(super) struct Scale {
    /// Pairs of time in nanoseconds and position in pixels, at the minimum width.
    knots: Vec<(u64, u64)>,
}

impl Scale {
    /// Builds a scale that separates `moments`. Segments within `busy` are three times as wide.
    pub(super) fn new(moments: impl IntoIterator<Item = Time>, busy: &[(Time, Time)]) -> Self {
        let mut moments: Vec<u64> = moments.into_iter().map(Time::as_nanos).collect();
        moments.sort_unstable();
        let mut knots: Vec<(u64, u64)> = Vec::new();
        for moment in moments {
            match knots.last() {
                None => knots.push((moment, 0)),
                Some((last, _)) if moment - last < SAME => {}
                Some((last, position)) => {
                    let is_busy = busy.iter().any(|(from, until)| {
                        from.as_nanos() <= *last && moment <= until.as_nanos()
                    });
                    let factor = if is_busy { 3 } else { 1 };
                    knots.push((moment, position + width_of(moment - last) * factor));
                }
            }
        }
        Self { knots }
    }

    /// Makes the interval between two of the scale's moments at least this many pixels wide.
    pub(super) fn widen(&mut self, from: Time, until: Time, pixels: u64) {
        let knot = |time: Time| {
            let next = self
                .knots
                .partition_point(|(moment, _)| *moment <= time.as_nanos());
            next.saturating_sub(1)
        };
        let (first, last) = (knot(from), knot(until));
        if first >= last {
            return;
        }

        let missing = pixels.saturating_sub(self.knots[last].1 - self.knots[first].1);
        for (_, position) in &mut self.knots[last..] {
            *position += missing;
        }
    }

    /// The minimum width in pixels.
    pub(super) fn width(&self) -> u64 {
        self.knots
            .last()
            .map_or(1, |(_, position)| *position)
            .max(1)
    }

    /// The position of `time`, clamped to the scale.
    pub(super) fn at(&self, time: Time) -> Fraction {
        let time = time.as_nanos();
        let next = self.knots.partition_point(|(moment, _)| *moment <= time);
        let position = match (
            next.checked_sub(1).map(|last| self.knots[last]),
            self.knots.get(next),
        ) {
            (None, _) => 0,
            (Some((_, position)), None) => position,
            (Some((from, position)), Some((to, next_position))) => {
                let part = u128::from(time - from) * u128::from(next_position - position)
                    / u128::from(to - from);
                position + u64::try_from(part).unwrap_or(0)
            }
        };
        Fraction(position * WHOLE / self.width())
    }

    /// The segments compressed to more than 5 ms per pixel.
    pub(super) fn folds(&self) -> Vec<(Time, Time)> {
        let stretches = self.knots.windows(2).map(|ends| (ends[0], ends[1]));
        let folded = stretches.filter(|((from, position), (to, next_position))| {
            to - from > (next_position - position) * 5_000_000
        });
        let folded =
            folded.map(|((from, _), (to, _))| (Time::from_nanos(from), Time::from_nanos(to)));
        folded.collect()
    }

    /// The knots as JSON, in nanoseconds and percent, for scripts that map positions to times.
    pub(super) fn to_json(&self) -> String {
        let knots = self
            .knots
            .iter()
            .map(|(time, _)| format!("[{time},{}]", self.at(Time::from_nanos(*time))));
        format!("[{}]", knots.collect::<Vec<_>>().join(","))
    }

    /// The distance between two times.
    pub(super) fn between(&self, from: Time, until: Time) -> Fraction {
        Fraction(self.at(until).0.saturating_sub(self.at(from).0))
    }
}

/// A segment's width in pixels: 9 for a millisecond, 36 for a second.
fn width_of(nanos: u64) -> u64 {
    let size = u64::from((nanos / 1_000).max(1).ilog2()) + 1;
    (size * size / 11).max(3)
}

impl Fraction {
    /// Converts to pixels, given the total width.
    pub(super) fn pixels(self, whole: u64) -> u64 {
        self.0 * whole / WHOLE
    }

    /// The alignment that keeps a label at this position inside the timeline.
    pub(super) fn side(self) -> &'static str {
        match self.0 * 100 / WHOLE {
            0..10 => "after",
            10..90 => "",
            _ => "before",
        }
    }
}

impl fmt::Display for Fraction {
    /// Writes a percentage without the unit.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:03}", self.0 / 1_000, self.0 % 1_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quiet_times_are_folded_and_the_order_stays() {
        let moments = [0, 1, 2, 102, 3_102].map(Time::from_millis);
        let scale = Scale::new(moments, &[]);
        let places = moments.map(|moment| scale.at(moment));
        assert!(places.is_sorted_by(|one, next| one < next), "{places:?}");
        assert_eq!(
            (places[0].to_string(), places[4].to_string()),
            ("0.000".into(), "100.000".into())
        );
        let (short, long) = (places[1], scale.between(moments[3], moments[4]));
        assert!(
            long > short && long < Fraction(short.0 * 6),
            "{short} {long}"
        );
    }
}
