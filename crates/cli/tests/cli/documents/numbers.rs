//! Recomputes the tables of `docs/configuration.md` from the state machines and the binomial
//! distribution.

use super::root;
use quorumlock::quorum::{
    Drift, Hold, HoldAction, Lease, MAX_TTL, Moment, QuorumConfig, quorum_of,
};
use std::fs;
use std::time::Duration;

/// The fraction of time that a master is down, as the table of master counts assumes.
const DOWN_PROBABILITY: f64 = 0.001;
const YEAR_IN_HOURS: f64 = 8766.0;

/// The rows of the table whose header starts with `head`.
fn rows(head: &str) -> Vec<String> {
    let page = fs::read_to_string(root().join("docs/configuration.md")).unwrap();
    let mut lines = page.lines().skip_while(|line| !line.starts_with(head));
    assert!(lines.next().is_some(), "no table begins with {head}");
    let rows = lines.skip(1).take_while(|line| line.starts_with('|'));
    rows.map(str::to_owned).collect()
}

#[test]
fn the_ttl_table_matches_the_state_machines() {
    let expected: Vec<String> = [5, 10, 30, 60]
        .map(|ttl| row_of_ttl(Duration::from_secs(ttl)))
        .into();
    // The last column is about `quorumlock run`; a unit test in `src/commands/run` checks it.
    let rows = rows("| TTL |");
    let of_the_library = rows.iter().filter_map(|row| row.rsplitn(3, '|').nth(2));
    assert_eq!(of_the_library.collect::<Vec<_>>(), expected);
}

fn row_of_ttl(ttl: Duration) -> String {
    let lease = Lease::new(ttl, Drift::default(), MAX_TTL).unwrap();
    let began = Moment::ZERO;
    let mut hold = Hold::begin(lease, lease.valid_until(began), true, None, began);
    let HoldAction::WaitUntil(due) = hold.poll(began) else {
        panic!("nothing to wait for under {ttl:?}")
    };
    let config = QuorumConfig {
        masters: 5,
        timeout: None,
    };
    let seconds = |span: Duration| format!("{:.1} s", span.as_secs_f64());
    format!(
        "| {} s | {} | {} | {} | {} ",
        ttl.as_secs(),
        seconds(lease.max_validity()),
        seconds(due.since(began)),
        seconds(config.timeout_for(ttl)),
        seconds(hold.lose_at().since(due)),
    )
}

#[test]
fn the_downtime_table_matches_the_binomial_distribution() {
    let expected: Vec<String> = (1..=5).map(row_of_masters).collect();
    assert_eq!(rows("| masters |"), expected);
}

fn row_of_masters(masters: u32) -> String {
    let count = usize::try_from(masters).unwrap();
    let needed = u32::try_from(quorum_of(count)).unwrap();
    let may_be_down = masters - needed;
    let hours = YEAR_IN_HOURS
        * (may_be_down + 1..=masters)
            .map(|down| chance(masters, down))
            .sum::<f64>();
    let time = match hours * 3600.0 {
        seconds if seconds < 60.0 => format!("{seconds:.1} seconds"),
        seconds if seconds < 3600.0 => format!("{:.1} minutes", seconds / 60.0),
        _ => format!("{hours:.1} hours"),
    };
    format!("| {masters} | {needed} | {may_be_down} | {time} |")
}

/// The probability that exactly `down` of the masters are down.
fn chance(masters: u32, down: u32) -> f64 {
    let choices = (0..down).fold(1.0, |ways, place| {
        ways * f64::from(masters - place) / f64::from(place + 1)
    });
    let exponent = |count: u32| i32::try_from(count).unwrap();
    choices
        * DOWN_PROBABILITY.powi(exponent(down))
        * (1.0 - DOWN_PROBABILITY).powi(exponent(masters - down))
}
