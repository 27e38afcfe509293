//! Renders sweeps as line charts, each with a table of its values.
//!
//! Lines differ in colour, dash pattern and marker. Values are not smoothed.

use super::{STYLE, render};
use askama::Template;

/// A line chart.
#[derive(Clone, Debug)]
pub struct Chart<'a> {
    /// The heading.
    pub title: &'a str,
    /// The caption.
    pub note: &'a str,
    /// The x axis.
    pub across: Axis<'a>,
    /// The y axis, which starts at zero.
    pub up: Axis<'a>,
    /// The lines, in the order of the legend.
    pub lines: Vec<Line<'a>>,
}

/// A chart axis.
#[derive(Clone, Copy, Debug)]
pub struct Axis<'a> {
    /// Its name, with the unit.
    pub name: &'a str,
    /// The format of its values.
    pub numbers: Numbers,
    /// Its scale.
    pub spacing: Spacing,
}

/// A number format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Numbers {
    /// A plain decimal.
    Plain,
    /// A fraction, shown as a percentage.
    Percent,
}

/// An axis scale.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spacing {
    /// Linear.
    Even,
    /// Logarithmic, for positive values.
    Doubling,
}

/// One line of a chart.
#[derive(Clone, Debug)]
pub struct Line<'a> {
    /// Its name in the legend.
    pub name: &'a str,
    /// Its points, from left to right.
    pub points: Vec<(f64, f64)>,
}

#[derive(Template)]
#[template(path = "charts.html")]
struct Charts<'a> {
    style: &'static str,
    title: &'a str,
    intro: &'a str,
    charts: Vec<Drawn<'a>>,
}

/// A laid-out chart. Coordinates are percentages from the top left.
struct Drawn<'a> {
    of: &'a Chart<'a>,
    /// The x axis's tick positions and labels; `up` has those of the y axis.
    across: Vec<(f64, String)>,
    up: Vec<(f64, String)>,
    lines: Vec<DrawnLine<'a>>,
    /// The table: an x value, and each line's y value.
    rows: Vec<(String, Vec<String>)>,
}

struct DrawnLine<'a> {
    name: &'a str,
    /// The coordinates and tooltip of each point.
    points: Vec<(f64, f64, String)>,
}

/// Renders charts as a self-contained HTML page.
pub fn charts(title: &str, intro: &str, charts: &[Chart<'_>]) -> String {
    render(&Charts {
        style: STYLE,
        title,
        intro,
        charts: charts.iter().map(draw).collect(),
    })
}

fn draw<'a>(chart: &'a Chart<'a>) -> Drawn<'a> {
    let points = || chart.lines.iter().flat_map(|line| &line.points);
    let mut x_values: Vec<f64> = points().map(|(across, _)| *across).collect();
    x_values.sort_by(f64::total_cmp);
    x_values.dedup();
    let highest = points().map(|(_, up)| *up).fold(0.0, f64::max);
    let y_ticks = round_numbers(highest);
    let (left, right) = (x_values.first().copied(), x_values.last().copied());
    let across = |value| place(chart.across.spacing, value, left, right);
    let top = y_ticks.last().copied();
    let up = |value| 100.0 - place(Spacing::Even, value, Some(0.0), top);
    let tooltip = |(x, y)| {
        let (x, y) = (chart.across.numbers.write(x), chart.up.numbers.write(y));
        format!("{}: {x}; {}: {y}", chart.across.name, chart.up.name)
    };
    let line = |line: &'a Line<'a>| DrawnLine {
        name: line.name,
        points: line
            .points
            .iter()
            .map(|(x, y)| (across(*x), up(*y), tooltip((*x, *y))))
            .collect(),
    };
    let row = |x: &f64| {
        let found = chart.lines.iter().map(|line| {
            let point = line.points.iter().find(|(other, _)| other == x);
            point.map_or("–".to_owned(), |(_, y)| chart.up.numbers.write(*y))
        });
        (chart.across.numbers.write(*x), found.collect())
    };
    Drawn {
        of: chart,
        across: match chart.across.spacing {
            Spacing::Even => {
                let round = round_numbers(right.unwrap_or(1.0)).into_iter();
                let inside = round.filter(|value| (left..=right).contains(&Some(*value)));
                named(inside, across, chart.across.numbers)
            }
            Spacing::Doubling => named(x_values.iter().copied(), across, chart.across.numbers),
        },
        up: y_ticks
            .iter()
            .map(|value| (up(*value), chart.up.numbers.write(*value)))
            .collect(),
        lines: chart.lines.iter().map(line).collect(),
        rows: x_values.iter().map(row).collect(),
    }
}

/// Positions tick labels, skipping those that would overlap.
fn named(
    values: impl Iterator<Item = f64>,
    place: impl Fn(f64) -> f64,
    numbers: Numbers,
) -> Vec<(f64, String)> {
    let mut named: Vec<(f64, String)> = Vec::new();
    for value in values {
        let at = place(value);
        // Four digits need about a tenth of a phone's width.
        if named.last().is_none_or(|(last, _)| at - last >= 11.0) {
            named.push((at, numbers.write(value)));
        }
    }
    named
}

/// A value's position between `from` and `to`, as a percentage.
fn place(spacing: Spacing, value: f64, from: Option<f64>, to: Option<f64>) -> f64 {
    let scaled = |value: f64| match spacing {
        Spacing::Even => value,
        Spacing::Doubling => value.max(f64::MIN_POSITIVE).log2(),
    };
    let (from, to) = (scaled(from.unwrap_or(0.0)), scaled(to.unwrap_or(1.0)));
    if to > from {
        (scaled(value) - from) / (to - from) * 100.0
    } else {
        50.0
    }
}

/// Round tick values from zero to at least `highest`.
fn round_numbers(highest: f64) -> Vec<f64> {
    let highest = if highest > 0.0 { highest } else { 1.0 };
    let magnitude = 10_f64.powf((highest / 5.0).log10().floor());
    let sizes = [1.0, 2.0, 2.5, 5.0, 10.0].map(|size| size * magnitude);
    let step = sizes.into_iter().find(|step| step * 5.0 >= highest * 0.999);
    let step = step.unwrap_or(highest);
    let mut numbers = vec![0.0];
    while numbers.last().is_some_and(|last| *last < highest * 0.999) {
        numbers.push(step * f64::from(u32::try_from(numbers.len()).unwrap_or(u32::MAX)));
    }
    numbers
}

impl Numbers {
    /// Formats with at most three decimals and no trailing zeros.
    fn write(self, number: f64) -> String {
        let (number, sign) = match self {
            Self::Plain => (number, ""),
            Self::Percent => (number * 100.0, " %"),
        };
        let text = format!("{number:.3}");
        let text = text.trim_end_matches('0').trim_end_matches('.');
        format!("{text}{sign}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_axis_ends_above_the_highest_number_in_round_steps() {
        let check = |highest, expected: &[f64]| {
            let numbers = round_numbers(highest);
            let same = |(one, other): (&f64, &f64)| (one - other).abs() < 1e-9;
            assert!(numbers.len() == expected.len(), "{highest}: {numbers:?}");
            assert!(
                numbers.iter().zip(expected).all(same),
                "{highest}: {numbers:?}"
            );
        };
        check(1.0, &[0.0, 0.2, 0.4, 0.6, 0.8, 1.0]);
        check(0.37, &[0.0, 0.1, 0.2, 0.3, 0.4]);
        check(1_100.0, &[0.0, 250.0, 500.0, 750.0, 1_000.0, 1_250.0]);
        check(0.0, &[0.0, 0.2, 0.4, 0.6, 0.8, 1.0]);
    }

    #[test]
    fn numbers_are_written_without_needless_figures() {
        assert_eq!(Numbers::Plain.write(1.5), "1.5");
        assert_eq!(Numbers::Plain.write(1_000.0), "1000");
        assert_eq!(Numbers::Percent.write(0.4), "40 %");
        assert_eq!(Numbers::Percent.write(0.00012), "0.012 %");
    }

    #[test]
    fn doubling_axis_is_evenly_spaced() {
        let at = |value| place(Spacing::Doubling, value, Some(1.0), Some(16.0));
        assert_eq!([1.0, 2.0, 4.0, 16.0].map(at), [0.0, 25.0, 50.0, 100.0]);
    }
}
