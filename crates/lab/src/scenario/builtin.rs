//! The built-in scenarios: the files in `scenarios/`, embedded in the binary.

use super::ScenarioFile;
use std::sync::LazyLock;

fn parse(name: &str, source: &[u8]) -> ScenarioFile {
    ScenarioFile::parse(source).unwrap_or_else(|error| unreachable!("{name}.toml: {error}"))
}

/// Lists each file with its name and the heading of its family.
macro_rules! embed {
    ($($family:literal: [$($name:literal,)*])*) => {
        pub(super) static FILES: LazyLock<Vec<(&str, &str, ScenarioFile)>> = LazyLock::new(|| {
            vec![$($(($name, $family, parse($name, include_bytes!(concat!("../../scenarios/", $name, ".toml")))),)*)*]
        });
    };
}

// In reading order.
embed! {
    "The payment story": [
        "payment-no-lock",
        "payment-no-ttl",
        "payment-two-commands",
        "payment-one-command",
        "payment-blind-delete",
        "payment-token",
        "payment-watchdog",
        "payment-watchdog-starved",
        "payment-watchdog-apart",
        "payment-failover",
        "payment-five-masters",
        "payment-paused-holder",
        "payment-fenced",
        "payment-fenced-writes",
        "payment-idempotency-key",
    ]
    "The debate of 2016": [
        "kleppmann-1-pause",
        "kleppmann-1-fenced",
        "antirez-1-token",
        "kleppmann-2-packet",
        "kleppmann-2-fenced",
        "kleppmann-3-clock",
        "antirez-3-slewed",
        "kleppmann-4-restart",
        "antirez-4-fsync",
        "antirez-4-delayed",
        "kleppmann-5-asking",
        "antirez-5-clock",
        "kleppmann-6-network",
        "antirez-6-clock",
        "antirez-5-frozen",
        "antirez-5-frozen-fenced",
        "fencing-counters",
        "fencing-counter-lost",
    ]
    "Masters that forget": [
        "restart-without-quarantine",
        "restart-with-quarantine",
        "restart-of-all",
        "restart-of-all-strict",
        "old-readings",
        "old-readings-renewed",
        "two-lost-without-healing",
        "two-lost-with-healing",
        "failover-and-back",
        "failover-and-back-detected",
        "stale-primary",
        "stale-primary-stopped",
        "stale-primary-confirmed",
        "replica-returns",
    ]
    "Flushes and evictions": [
        "flush",
        "flush-roll-call",
        "flush-frozen-holder",
        "eviction",
        "eviction-ledger",
    ]
    "Clocks": [
        "clock-forward",
        "clock-forward-one",
        "clock-apart",
        "clock-back",
        "clock-back-one",
        "drift-beyond",
        "drift-within",
        "suspended-uncounted",
        "suspended-counted",
        "suspended-unseen",
    ]
    "The network": [
        "split-votes-left",
        "split-votes",
        "late-set",
        "late-set-in-order",
        "late-undo-same-token",
        "late-undo-fresh-token",
        "ghost-script",
        "ghost-script-whole",
        "short-extension",
        "short-extension-kept",
        "majority-cut",
        "minority-cut",
    ]
    "Lists of masters": [
        "listed-twice",
        "listed-once",
        "listed-twice-extended",
        "listed-once-extended",
        "list-swapped",
        "list-two-added",
        "list-one-added",
    ]
    "Permits, read locks and periods": [
        "permits",
        "counted-permits",
        "shared",
        "readers-in-side-key",
        "reader-deletes-key",
        "once-per",
        "period-without-record",
        "period-exact-boundary",
        "at-most-once",
        "period-without-witnesses",
    ]
    "The basics": [
        "basics-healthy",
        "basics-split-vote",
        "basics-shared-master",
        "basics-validity",
    ]
}
