//! Prints the results, with a row per strategy and a column per fault.

use crate::Outcomes;
use crate::faults::{FAULTS, Fault};
use crate::ledger::Outcome;
use crate::strategies::{STRATEGIES, Strategy};

pub(crate) fn print(outcomes: &Outcomes, times: &[u32], rounds: usize, faults: &[Fault]) {
    println!("Payments that were made twice or never, of {rounds} each:\n");
    let names = String::from_iter(faults.iter().map(|fault| cell(fault.describe().0)));
    println!("{:24}{names}{:>9}", "", "time");
    for (strategy, micros) in STRATEGIES.iter().zip(times) {
        let cells = faults
            .iter()
            .map(|fault| cell(&describe(&outcomes[&(*strategy, *fault)])));
        let time = format!("{}.{} ms", micros / 1000, micros % 1000 / 100);
        println!(
            "{:24}{}{time:>9}",
            strategy.name(),
            String::from_iter(cells)
        );
    }
    println!();
    for fault in faults {
        let (name, story) = fault.describe();
        println!("{name:10}{story}");
    }
    println!("{:10}median duration of a payment without faults", "time");
    let last = (
        Strategy::Key,
        "Only the last row is always correct: the database covers what no lock can.",
    );
    if faults == FAULTS
        && FAULTS
            .iter()
            .all(|fault| describe(&outcomes[&(last.0, *fault)]) == "-")
    {
        println!("\n{}", last.1);
    }
}

fn cell(text: &str) -> String {
    format!("{text:>10}")
}

/// `5 twice`, `5 never`, or a dash where all were made once.
fn describe(outcomes: &[Outcome]) -> String {
    let count = |wanted| {
        outcomes
            .iter()
            .filter(|outcome| **outcome == wanted)
            .count()
    };
    match (count(Outcome::Twice), count(Outcome::Never)) {
        (0, 0) => "-".to_owned(),
        (twice, 0) => format!("{twice} twice"),
        (0, never) => format!("{never} never"),
        (twice, never) => format!("{twice}+{never}"),
    }
}
