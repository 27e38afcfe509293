//! One module for each group of figures in the manual.

mod bursts;
mod capacity;
mod deadlines;
mod distant;
mod evicting;
mod fences;
mod hand_over;
mod held;
mod kinds;
mod lone;
mod postgres;
mod replicated;
mod sick;
mod throughput;

use crate::report::Report;

type Run = fn(&mut Report);

pub(crate) const PARTS: [(&str, Run); 14] = [
    ("lone", lone::run),
    ("distant", distant::run),
    ("throughput", throughput::run),
    ("kinds", kinds::run),
    ("held", held::run),
    ("hand-over", hand_over::run),
    ("evicting", evicting::run),
    ("replicated", replicated::run),
    ("sick", sick::run),
    ("postgres", postgres::run),
    ("bursts", bursts::run),
    ("fences", fences::run),
    ("capacity", capacity::run),
    ("deadlines", deadlines::run),
];
