//! Measures the figures for Rust in `docs/performance.md` and `docs/capacity.md`.
//!
//! Arguments name the parts to run; without any, all run. `--check` exits with 1 if a limit is missed.

mod clients;
mod load;
mod numbers;
mod parts;
mod process;
mod report;

use parts::PARTS;
use report::Report;
use std::process::{Command, ExitCode};

fn main() -> ExitCode {
    let (flags, mut names): (Vec<_>, Vec<_>) =
        (std::env::args().skip(1)).partition(|argument| argument.starts_with('-'));
    let all = PARTS.map(|(name, _)| name.to_owned());
    if let Some(unknown) = names.iter().find(|name| !all.contains(name)) {
        eprintln!("unknown part {unknown}; the parts are {}", all.join(", "));
        return ExitCode::from(2);
    }

    if let Some((_, run)) = PARTS.iter().find(|(name, _)| names == [*name]) {
        let mut report = Report::default();
        run(&mut report);
        return report.finish(flags.iter().any(|flag| flag == "--check"));
    }

    if names.is_empty() {
        names.extend(all);
    }

    // Each part gets a process, so that it inherits no memory or threads, and no panic ends the rest.
    let mut status = ExitCode::SUCCESS;
    for name in names {
        println!("== {name}");
        let mut part = Command::new(std::env::current_exe().unwrap());
        if !part.arg(name).args(&flags).status().unwrap().success() {
            status = ExitCode::FAILURE;
        }
    }
    status
}
