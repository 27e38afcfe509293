//! Parameter sweeps: a failure rate or latency as a function of one parameter.
//!
//! Each point summarizes many histories that differ only in their seed. The parameters come from
//! the Redlock debate; a fault's axis starts within the assumptions and extends beyond them.

mod axes;

use crate::claims::{Claim, Judge};
use crate::history::{EventKind, History};
use crate::page::{self, Axis, Chart, Numbers, Spacing};
use crate::plan::Plan;
use crate::rng::SeededRng;
use crate::simulator::run_into;
use crate::time::Time;
use std::time::Duration;

/// One chart: how a figure depends on a parameter.
#[derive(Clone, Copy, Debug)]
pub struct Sweep {
    /// Its name on the command line.
    pub name: &'static str,
    /// Its headline.
    pub title: &'static str,
    /// An explanation of the setup and result.
    pub story: &'static str,
    /// The varied parameter, with its unit.
    pub x: &'static str,
    /// What is measured, with its unit.
    pub y: &'static str,
    /// The values of the parameter.
    pub values: &'static [u32],
    lines: &'static [&'static str],
    /// Builds the plan for a line and parameter value. The caller sets its seed.
    plan: fn(usize, u32, &mut SeededRng) -> Plan,
    measure: Measure,
}

/// What is measured at each point.
#[derive(Clone, Copy, Debug)]
enum Measure {
    /// The percentage of histories that violate the claim.
    Broken(Claim),
    /// The percentage of histories with no acquisition within this time.
    NotWithin(Duration),
    /// The median time from a client's first attempt to its acquisition, in milliseconds.
    MedianWait,
}

/// One line of a chart.
#[derive(Clone, Debug, PartialEq)]
pub struct Line {
    /// Its label in the legend.
    pub name: &'static str,
    /// One figure for each of the sweep's values.
    pub points: Vec<f64>,
}

/// Every sweep.
pub fn all() -> &'static [Sweep] {
    axes::SWEEPS
}

impl Sweep {
    /// Builds a chart from the result of [`run`](Self::run).
    pub fn chart(&self, lines: &[Line]) -> Chart<'static> {
        let axis = |name| Axis {
            name,
            numbers: Numbers::Plain,
            spacing: Spacing::Even,
        };
        let across = self.values.iter().copied().map(f64::from);
        let drawn = |line: &Line| page::Line {
            name: line.name,
            points: across.clone().zip(line.points.iter().copied()).collect(),
        };
        Chart {
            title: self.title,
            note: self.story,
            across: axis(self.x),
            up: axis(self.y),
            lines: lines.iter().map(drawn).collect(),
        }
    }

    /// The total number of histories for `each` per point.
    pub fn histories(&self, each: u32) -> u64 {
        let points = self.lines.len() * self.values.len();
        u64::try_from(points).unwrap_or(0) * u64::from(each)
    }

    /// The kinds of fault that none of its histories has.
    pub fn not_tried(&self) -> Vec<&'static str> {
        let lines = 0..self.lines.len();
        let points = lines.flat_map(|line| self.values.iter().map(move |value| (line, *value)));
        let plans = points.flat_map(|(line, value)| {
            (0..8_u64).map(move |seed| (self.plan)(line, value, &mut SeededRng::new(!seed)))
        });
        crate::search::not_tried(plans)
    }

    /// Runs `each` histories per point, calling `progress` with the number completed.
    pub fn run(&self, each: u32, progress: &mut dyn FnMut(u64)) -> Vec<Line> {
        let mut done = 0;
        let (mut history, mut judge) = (History::default(), Judge::default());
        let lines = self.lines.iter().enumerate();
        let line = |(line, name): (usize, &&'static str)| {
            let points = self.values.iter().map(|value| {
                let mut tally = Tally::default();
                for seed in 0..u64::from(each) {
                    // Invert the seed so that the plan and the simulation use different random
                    // streams.
                    let mut plan = (self.plan)(line, *value, &mut SeededRng::new(!seed));
                    plan.seed = seed;
                    run_into(&plan, &mut history);
                    tally.note(self.measure, &plan, &history, &mut judge);
                    done += 1;
                }
                progress(done);
                tally.figure(self.measure)
            });
            Line {
                name,
                points: points.collect(),
            }
        };
        lines.map(line).collect()
    }
}

#[derive(Default)]
struct Tally {
    histories: u32,
    hits: u32,
    spans: Vec<Duration>,
}

impl Tally {
    fn note(&mut self, measure: Measure, plan: &Plan, history: &History, judge: &mut Judge) {
        self.histories += 1;
        let hit = match measure {
            Measure::Broken(claim) => judge.judge(plan, history).broken(claim).is_some(),
            Measure::NotWithin(span) => {
                let held =
                    |event: &crate::history::Event| matches!(event.what, EventKind::Holds { .. });
                let first = history.events.iter().find(|event| held(event));
                first.is_none_or(|event| event.at.since(Time::ZERO) > span)
            }
            Measure::MedianWait => {
                self.spans.extend(waits(history));
                false
            }
        };
        self.hits += u32::from(hit);
    }

    fn figure(&mut self, measure: Measure) -> f64 {
        match measure {
            Measure::Broken(_) | Measure::NotWithin(_) => {
                f64::from(self.hits) * 100.0 / f64::from(self.histories.max(1))
            }
            Measure::MedianWait => {
                self.spans.sort_unstable();
                let middle = self.spans.get(self.spans.len() / 2);
                middle.map_or(f64::NAN, |span| span.as_secs_f64() * 1_000.0)
            }
        }
    }
}

/// How long each client waited for its first lock.
fn waits(history: &History) -> Vec<Duration> {
    // Per client: its index, the start of its first attempt, and whether it has acquired.
    let mut clients: Vec<(u8, Time, bool)> = Vec::new();
    let mut waits = Vec::new();
    for event in &history.events {
        match event.what {
            EventKind::Tries(token)
                if !clients.iter().any(|(client, ..)| *client == token.client) =>
            {
                clients.push((token.client, event.at, false));
            }
            EventKind::Holds { token, .. } => {
                let first = clients
                    .iter_mut()
                    .find(|(client, _, has_acquired)| *client == token.client && !has_acquired);
                if let Some((_, since, has_acquired)) = first {
                    *has_acquired = true;
                    waits.push(event.at.since(*since));
                }
            }
            _ => {}
        }
    }
    waits
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(name: &str, line: usize) -> Vec<f64> {
        let sweep = all().iter().find(|sweep| sweep.name == name);
        sweep.expect("a sweep").run(60, &mut |_| {})[line]
            .points
            .clone()
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn late_writes_begin_where_the_pause_outlasts_the_lock_and_fencing_stops_them() {
        let (plain, fenced) = (line("pause", 0), line("pause", 1));
        assert!(
            plain[0] == 0.0 && plain[plain.len() - 1] > 50.0,
            "{plain:?}"
        );
        assert!(fenced.iter().all(|share| *share == 0.0), "{fenced:?}");
    }

    /// Two holders require a majority to lose the key. For equal quorum sizes, the even count is
    /// safer.
    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn more_masters_are_safer_as_long_as_each_is_likely_to_remember() {
        let seldom = line("forgetting", 1);
        assert!(seldom[0] > seldom[6], "{seldom:?}");
        for even in [1, 3, 5] {
            assert!(seldom[even] < seldom[even + 1], "{seldom:?}");
        }
        let often = line("forgetting", 2);
        assert!(often[6] > often[0], "{often:?}");
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn masters_that_crash_are_harmless_if_they_stay_away_for_a_ttl() {
        let (at_once, half, whole) = (line("crashes", 0), line("crashes", 1), line("crashes", 2));
        assert_eq!(at_once[0], 0.0);
        assert!(
            at_once.is_sorted() && half.is_sorted(),
            "{at_once:?} {half:?}"
        );
        let last = at_once.len() - 1;
        assert!(
            at_once[last] > half[last] && half[last] > 0.0,
            "{at_once:?} {half:?}"
        );
        assert!(whole.iter().all(|share| *share == 0.0), "{whole:?}");
        let quarantined = line("crashes", 3);
        assert!(quarantined[last] < at_once[last] / 2.0, "{quarantined:?}");
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "long: simulations")]
    fn every_chart_has_a_point_that_differs_from_its_first() {
        for sweep in all() {
            let lines = sweep.run(40, &mut |_| {});
            let moves = |line: &Line| line.points.iter().any(|point| *point != line.points[0]);
            assert!(lines.iter().any(moves), "{}: {lines:?}", sweep.name);
        }
    }
}
