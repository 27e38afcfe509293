//! What the benchmarks share, here and in `benches/comparison`. It has no dependencies, so it changes no feature there.

#![expect(clippy::unwrap_used, reason = "a benchmark panics on failure")]
#![expect(clippy::print_stdout, reason = "prints its results")]
#![expect(missing_docs, clippy::missing_panics_doc, reason = "unpublished")]

mod cpu;
mod numbers;
mod report;
mod resident;

pub use cpu::{cpu_micros, cpu_micros_of};
pub use numbers::{median, percentile};
pub use report::Report;
pub use resident::resident_bytes;
