//! Formats benchmark results as text and JSON.

use std::time::Duration;

use serde_json::{Value, json};

use super::Measured;
use super::stats::{CycleStats, Latencies};
use crate::output::durations::show_finely;
use crate::output::layout;
use crate::output::sanitize::redact;

pub(super) fn text(measured: &Measured) -> String {
    let Measured {
        whole,
        hand_over,
        masters,
        tasks,
    } = measured;
    let (count, all) = (whole.acquire.count(), masters.len());
    let (task, master) = (
        if *tasks == 1 { "task" } else { "tasks" },
        if all == 1 { "master" } else { "masters" },
    );
    let mut parts = vec![layout::bold(&format!(
        "{count} locks by {tasks} {task} on {all} {master}"
    ))];
    if let Some(error) = &whole.last_error {
        parts.push(format!(
            "{} more failed; last error: {}",
            whole.failed,
            redact(&error.to_string())
        ));
    }
    let rows = [
        ("acquire", &whole.acquire),
        ("extend", &whole.extend),
        ("release", &whole.release),
        ("handover", hand_over),
    ];
    let row = |(name, times): (&str, &Latencies)| {
        [vec![name.to_owned()], cells(times, &[50, 90, 99])].concat()
    };
    let head = ["", "p50", "p90", "p99", "max"].map(str::to_owned).to_vec();
    let rows: Vec<Vec<String>> = [head].into_iter().chain(rows.map(row)).collect();
    parts.push(layout::columns(&rows, true));
    parts.push(format!("acquire latency\n{}", histogram(&whole.acquire)));
    parts.push(format!("per master\n{}", per_master_table(masters)));
    parts.join("\n\n")
}

fn cells(times: &Latencies, percentiles: &[u32]) -> Vec<String> {
    if times.count() == 0 {
        return vec!["-".to_owned(); percentiles.len() + 1];
    }
    let percentiles = percentiles.iter().map(|percent| times.percentile(*percent));
    percentiles.chain([times.max()]).map(show_finely).collect()
}

fn per_master_table(masters: &[(String, Result<CycleStats, quorumlock::Error>)]) -> String {
    let heads = [
        "",
        "acquire p50",
        "p99",
        "extend p50",
        "p99",
        "release p50",
        "p99",
    ];
    let mut rows = vec![heads.map(str::to_owned).to_vec()];
    let mut failed = Vec::new();
    for (place, (address, result)) in masters.iter().enumerate() {
        let name = format!("{}  {address}", place + 1);
        match result {
            Ok(stats) => {
                let times = [&stats.acquire, &stats.extend, &stats.release];
                let cells = times.into_iter().flat_map(|times| {
                    [50, 99].map(|percent| show_finely(times.percentile(percent)))
                });
                rows.push([name].into_iter().chain(cells).collect());
            }
            Err(error) => failed.push(format!("\n{name}  {}", redact(&error.to_string()))),
        }
    }
    layout::columns(&rows, true) + &failed.concat()
}

/// Draws a histogram with bucket bounds at 1, 1.5, 2, 3, 5 and 7 per decade.
fn histogram(times: &Latencies) -> String {
    /// The longest bar.
    const BAR: u64 = 50;
    let bounds: Vec<Duration> = (0..8)
        .flat_map(|power| {
            [10, 15, 20, 30, 50, 70].map(|us| Duration::from_micros(us * 10_u64.pow(power)))
        })
        .collect();
    let ends = bounds.windows(2).map(|pair| (pair[0], pair[1]));
    let all: Vec<(Duration, u64)> = [(Duration::ZERO, bounds[0])]
        .into_iter()
        .chain(ends)
        .map(|(from, to)| (to, times.between(from, to)))
        .collect();
    let first = all.iter().position(|(_, count)| *count > 0).unwrap_or(0);
    let last = all.iter().rposition(|(_, count)| *count > 0).unwrap_or(0);
    let max = all
        .iter()
        .map(|(_, count)| *count)
        .max()
        .unwrap_or(1)
        .max(1);
    let row = |(to, count): &(Duration, u64)| {
        // Round up so that every non-empty bucket is visible.
        let bar = (count * BAR).div_ceil(max);
        let bar = "█".repeat(usize::try_from(bar).unwrap_or(0));
        vec![format!("< {}", show_finely(*to)), count.to_string(), bar]
    };
    let rows: Vec<Vec<String>> = all[first..=last].iter().map(row).collect();
    let width = |column: usize| {
        rows.iter()
            .map(|row| row[column].chars().count())
            .max()
            .unwrap_or(0)
    };
    let (time, count) = (width(0), width(1));
    let line = |row: &Vec<String>| {
        format!("{:>time$}  {:>count$}  {}", row[0], row[1], row[2])
            .trim_end()
            .to_owned()
    };
    rows.iter().map(line).collect::<Vec<_>>().join("\n")
}

pub(super) fn to_json(measured: &Measured) -> Value {
    let Measured {
        whole,
        hand_over,
        masters,
        tasks,
    } = measured;
    let master = |(index, (address, result)): (
        usize,
        &(String, Result<CycleStats, quorumlock::Error>),
    )| match result {
        Ok(stats) => json!({
            "index": index,
            "address": address,
            "acquire": latencies_json(&stats.acquire),
            "extend": latencies_json(&stats.extend),
            "release": latencies_json(&stats.release),
        }),
        Err(error) => {
            json!({"index": index, "address": address, "failed": redact(&error.to_string())})
        }
    };
    json!({
        "tasks": tasks,
        "failed": whole.failed,
        "acquire": latencies_json(&whole.acquire),
        "extend": latencies_json(&whole.extend),
        "release": latencies_json(&whole.release),
        "hand_over": latencies_json(hand_over),
        "masters": masters.iter().enumerate().map(master).collect::<Vec<_>>(),
    })
}

fn latencies_json(times: &Latencies) -> Value {
    let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    json!({
        "count": times.count(),
        "p50_us": us(times.percentile(50)),
        "p90_us": us(times.percentile(90)),
        "p99_us": us(times.percentile(99)),
        "most_us": us(times.max()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bar_length_is_proportional_to_count() {
        let mut times = Latencies::new();
        (0..100).for_each(|_| times.record(Duration::from_micros(250)));
        times.record(Duration::from_micros(600));
        let drawn = histogram(&times);
        let lines: Vec<&str> = drawn.lines().collect();
        assert_eq!(lines.len(), 3, "{drawn}");
        assert!(
            lines[0].starts_with("< 0.30ms  100  ") && lines[0].ends_with(&"█".repeat(50)),
            "{drawn}"
        );
        assert_eq!(lines[1..], ["< 0.50ms    0", "< 0.70ms    1  █"]);
    }
}
