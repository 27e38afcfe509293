//! The timeline's legend, which lists only what the run shows.

use super::Mark;
use super::drawing::{Arrow, Lane};
use std::collections::BTreeSet;

/// Each item's CSS classes and meaning.
const ITEMS: [(&str, &str); 23] = [
    ("wins", "attempt"),
    ("tries", "failed attempt"),
    ("holds", "relies on the lock"),
    ("check", "last check before a write"),
    ("pays reads", "read"),
    ("pays", "write"),
    ("key", "stored key"),
    ("key listed", "evicted key that the ledger lists"),
    ("counter", "fencing counter (→: raised)"),
    ("dot yes", "request succeeds"),
    ("dot no", "request is refused, or does not count"),
    ("raise", "second round raises the counter"),
    ("dot quiet", "bookkeeping request"),
    ("dot wrong", "request changes another's key"),
    ("request", "request"),
    ("reply", "reply"),
    ("trouble", "fault"),
    ("trouble link", "faulty link to an active client"),
    ("trouble quarantine", "quarantine or roll call"),
    ("mark breaks", "violation"),
    ("mark", "conflicting step"),
    ("mark both", "two holders"),
    ("idle", "compressed time"),
];

pub(super) fn in_use(
    lanes: &[Lane],
    arrows: &[Arrow],
    marks: &[Mark],
    folds: &[Mark],
) -> Vec<(&'static str, &'static str)> {
    let bars = lanes.iter().flat_map(|lane| &lane.bars).map(|bar| bar.kind);
    let arrows = arrows.iter().map(|arrow| arrow.kind);
    let marks = marks.iter().chain(folds).map(|mark| mark.kind);
    let item = |kind| match kind {
        "pays wrong" | "pays refused" => "pays",
        "holds fenced" => "holds",
        "asks" | "lost" => "request",
        "answers" => "reply",
        "breaks" => "mark breaks",
        "collides" => "mark",
        "both" => "mark both",
        "fold" => "idle",
        same => same,
    };
    let used: BTreeSet<&str> = bars.chain(arrows).chain(marks).map(item).collect();
    ITEMS
        .into_iter()
        .filter(|(class, _)| used.contains(class))
        .collect()
}
