//! Prints measurements next to their limits. With `--check`, a figure beyond its limit exits with 1.
//!
//! A limit detects a regression on any host. So it bounds a count, a size or a ratio within one run,
//! or a time under a load that is scaled to the host, and leaves room for noise.

use std::process::ExitCode;

/// The results of one benchmark, printed as they are measured.
#[derive(Debug, Default)]
pub(crate) struct Report {
    missed: Vec<String>,
}

impl Report {
    /// Reports a value with an upper bound.
    pub(crate) fn at_most(&mut self, what: &str, value: f64, bound: f64) {
        self.line(what, value, "<=", bound, value <= bound);
    }

    /// Reports a value with a lower bound.
    pub(crate) fn at_least(&mut self, what: &str, value: f64, bound: f64) {
        self.line(what, value, ">=", bound, value >= bound);
    }

    fn line(&mut self, what: &str, value: f64, sign: &str, bound: f64, is_met: bool) {
        let mark = if is_met { "" } else { "  MISSED" };
        println!("  {what:<58} {value:>10.2} {sign} {bound}{mark}");
        if !is_met {
            self.missed
                .push(format!("{what}: {value:.2}, must be {sign} {bound}"));
        }
    }

    /// Fails only if it is to `check` the limits, and one was missed.
    pub(crate) fn finish(self, check: bool) -> ExitCode {
        for missed in &self.missed {
            println!("limit missed: {missed}");
        }
        if check && !self.missed.is_empty() {
            return ExitCode::FAILURE;
        }
        ExitCode::SUCCESS
    }
}
