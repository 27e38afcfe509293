//! The search against what is known of each lock design. The answers depend neither on the number of
//! masters nor on when and how often the clients try.

use super::{UNPAUSED, row, study};

const KINDS: [&str; 5] = ["network", "client-crash", "restart", "pause", "clock-jump"];

/// What a kind of fault does to a design.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Harm {
    Safe,
    /// Nothing, but the search may be unable to tell: the design can hang.
    NotRed,
    /// Two holders and one charge.
    Holders,
    /// One holder at a time and two charges.
    Charges,
    Both,
    /// Only another claim breaks.
    Other,
}
use Harm::{Both, Charges, Holders, NotRed, Other, Safe};

/// A lost key gives two holders, and an expiry allows a late write. Strict quarantine and fsync cure
/// restarts. Only the account can prevent the second charge. A periodic job is also repeated whenever
/// its success is not recorded. With drift beyond the allowance, keys that are not extended expire
/// while their holder relies on them.
#[rustfmt::skip]
const THEORY: [(&str, [Harm; 5]); 18] = [
    ("lock=redlock",                      [Safe,    Safe,    Both,    Charges, Both]),
    ("lock=quorumlock",                   [Safe,    Safe,    Both,    Charges, Both]),
    ("fencing=on",                        [Safe,    Safe,    Holders, Safe,    Holders]),
    ("fencing=on restarts=strict",        [Safe,    Safe,    Safe,    Safe,    Holders]),
    ("fencing=on persistence=always",     [Safe,    Safe,    Safe,    Safe,    Holders]),
    ("restarts=off",                      [Safe,    Safe,    Both,    Charges, Both]),
    ("restarts=strict",                   [Safe,    Safe,    Safe,    Charges, Both]),
    ("persistence=always",                [Safe,    Safe,    Safe,    Charges, Both]),
    ("check-idempotency-key=on",          [Safe,    Safe,    Holders, Other,   Holders]),
    ("lock=redlock persistence=everysec", [Safe,    Safe,    Both,    Charges, Both]),
    ("lock=redlock persistence=always",   [Safe,    Safe,    Safe,    Charges, Both]),
    ("drift=0.5%",                        [Safe,    Safe,    Both,    Charges, Both]),
    ("drift=10% watchdog=on",             [Both,    Safe,    Both,    Both,    Both]),
    ("drift=10% watchdog=on fencing=on",  [Holders, Safe,    Holders, Holders, Holders]),
    ("b.drift=-10% watchdog=on",          [Both,    Safe,    Both,    Both,    Both]),
    ("once-per=2m",                       [Charges, Charges, Both,   Charges, Both]),
    ("lock=set-nx-px-token watchdog=on",  [Both,    Safe,    Both,    Both,    Both]),
    ("lock=setnx-token",                  [Safe,    NotRed,  Both,    Safe,    Safe]),
];

const STYLES: [&str; 5] = [
    "try-once=on watchdog=off",
    "b.connect=5s",
    "try-once=on a.connect=3s a.start=4s b.connect=9s b.start=10s work=1ms",
    "try-once=on min-latency=5ms max-latency=10ms",
    "try-once=off",
];

/// Describes the rows that contradict the theory, within the first twelve variations.
fn contradictions((design, harms): (&str, [Harm; 5]), masters: u8, style: &str) -> Vec<String> {
    // A lock that ends within a roll call would survive any restart.
    let changes = format!("masters={masters} ttl=10s {style} {design}").replace(' ', " --set ");
    let line = format!("search {UNPAUSED} --set {changes} --seeds 12");
    let found = study(&format!("{line} --json")).json();
    let check = |(kind, expected)| {
        let row = row(&found, kind);
        let broken = [0, 1].map(|index| row["claims"][index]["verdict"] == "broken");
        let actual = match (row["verdict"].as_str().unwrap(), broken) {
            ("broken", [true, true]) => Both,
            ("broken", [true, false]) => Holders,
            ("broken", [false, true]) => Charges,
            ("broken", _) => Other,
            ("upheld", _) if expected != NotRed => Safe,
            _ => NotRed,
        };
        (actual != expected).then(|| format!("{line}: {kind} is {actual:?}, not {expected:?}"))
    };
    KINDS.into_iter().zip(harms).filter_map(check).collect()
}

#[test]
#[ignore = "slow"]
fn the_search_agrees_with_a_sample_of_the_theory() {
    let cases = THEORY.into_iter().zip([5, 3, 4, 1]).zip(STYLES);
    let wrong = cases.flat_map(|((design, masters), style)| contradictions(design, masters, style));
    let wrong = Vec::from_iter(wrong);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// The work must end between the keys' expiry and the end of the validity, whichever client holds.
#[test]
#[ignore = "slow"]
fn with_drift_one_cut_charges_twice() {
    for design in ["drift=10%", "b.drift=-10%", "drift=2% lock=redlock"] {
        let wrong = contradictions((design, [Both, Safe, Both, Both, Both]), 5, STYLES[4]);
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    }
}

fn check_every_design(style: &str) {
    let mut wrong = Vec::new();
    for design in THEORY {
        for masters in [1, 2, 3, 4, 5, 8] {
            wrong.extend(contradictions(design, masters, style));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "long"]
fn whole_table_with_cron_jobs() {
    check_every_design(STYLES[0]);
}

#[test]
#[ignore = "long"]
fn whole_table_with_a_rival_that_connects_late() {
    check_every_design(STYLES[1]);
}

#[test]
#[ignore = "long"]
fn whole_table_with_short_jobs_far_apart() {
    check_every_design(STYLES[2]);
}

#[test]
#[ignore = "long"]
fn whole_table_with_a_slow_network() {
    check_every_design(STYLES[3]);
}

#[test]
#[ignore = "long"]
fn whole_table_with_waiting_clients() {
    check_every_design(STYLES[4]);
}
