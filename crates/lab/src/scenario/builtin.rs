//! The built-in scenarios: the files in `scenarios/`, embedded in the binary.

use super::{Family, Scenario, ScenarioFile};
use std::sync::LazyLock;

fn parse(name: &str, source: &[u8]) -> ScenarioFile {
    ScenarioFile::parse(source).unwrap_or_else(|error| unreachable!("{name}.toml: {error}"))
}

/// Each file gets a static of its own, because [`Scenario`] holds function pointers, not closures.
macro_rules! embed {
    ($($family:ident: [$($name:literal,)*])*) => {
        pub(super) static SCENARIOS: LazyLock<Vec<(Scenario, &ScenarioFile)>> = LazyLock::new(|| vec![$($({
            static FILE: LazyLock<ScenarioFile> =
                LazyLock::new(|| parse($name, include_bytes!(concat!("../../scenarios/", $name, ".toml"))));
            let file = &*FILE;
            let scenario = Scenario {
                name: $name,
                family: Family::$family,
                twin: &file.twin,
                title: &file.title,
                story: &file.story,
                assumption: &file.assumption,
                told_by: &file.source,
                plan: || FILE.plan(),
                run: |plan, history| FILE.simulate(plan, history),
                expected: &file.expected,
            };
            (scenario, file)
        },)*)*]);
    };
}

// In reading order.
embed! {
    Payment: [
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
    Debate: [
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
    Restarts: [
        "restart-without-quarantine",
        "restart-with-quarantine",
        "restart-of-all",
        "restart-of-all-strict",
        "two-lost-without-healing",
        "two-lost-with-healing",
        "failover-and-back",
        "failover-and-back-detected",
        "stale-primary",
        "stale-primary-stopped",
        "stale-primary-confirmed",
        "replica-returns",
    ]
    Clocks: [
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
    Network: [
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
    Lists: [
        "listed-twice",
        "listed-once",
        "listed-twice-extended",
        "listed-once-extended",
        "list-swapped",
        "list-two-added",
        "list-one-added",
    ]
}

/// Files that have no [`Scenario`], by topic. Its plan describes only an exclusive lock, and
/// [`Family`] is exhaustive, so it cannot gain a topic.
macro_rules! embed_files {
    ($($topic:literal: [$($name:literal,)*])*) => {
        pub(super) static OTHERS: LazyLock<Vec<(&str, &str, ScenarioFile)>> = LazyLock::new(|| {
            vec![$($(($name, $topic, parse($name, include_bytes!(concat!("../../scenarios/", $name, ".toml")))),)*)*]
        });
    };
}

embed_files! {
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
