//! `study search SCENARIO`: an answer for each kind of fault, and what no search tried.

mod theory;

use crate::support::{Said, bare, output, words};
use serde_json::Value;

/// The main example without its pause.
const UNPAUSED: &str = "payment-paused-holder --set fault.1=none";

fn study(line: &str) -> Said {
    output(bare(), words(&format!("study {line}")))
}

fn search(scenario: &str, status: i32) -> Value {
    let said = study(&format!("search {scenario} --seeds 40 --json"));
    said.expect(status).json()
}

fn row<'a>(found: &'a Value, kind: &str) -> &'a Value {
    let mut rows = found["kinds"].as_array().unwrap().iter();
    rows.find(|row| row["kind"] == kind).unwrap()
}

#[test]
fn unfenced_redlock_survives_only_network_faults_and_client_crashes() {
    let found = search(&format!("{UNPAUSED} --set lock=redlock"), 1);
    for kind in ["network", "client-crash"] {
        assert_eq!(row(&found, kind)["verdict"], "upheld", "{found}");
    }
    for (kind, words) in [
        ("restart", "M1 crashes and is down"),
        ("pause", "a is paused for 2 s, when a has checked its lock"),
        ("clock-jump", "the clock of M1 is stepped forward"),
    ] {
        let row = row(&found, kind);
        assert_eq!(row["verdict"], "broken", "{row}");
        let description = row["description"].as_str().unwrap();
        assert!(description.contains(words), "{row}");
        assert!(!description.contains(['=', '{']), "{row}");
        let changes = row["changes"].as_array().unwrap();
        assert!(changes.len() <= 3, "{row}");
        let mut replay = bare();
        replay.args(["study", "run", "--json", "--set=lock=redlock"]);
        let changes = changes.iter().map(|one| one.as_str().unwrap());
        let arguments = self::words(UNPAUSED)
            .into_iter()
            .map(str::to_owned)
            .chain(changes.map(|one| format!("--set={one}")));
        let run = output(replay, arguments).expect(0).json();
        assert_eq!(run["fingerprint"], row["fingerprint"]);
        let mut claims = run["claims"].as_array().unwrap().iter();
        assert!(
            claims.any(|claim| claim["claim"] == row["broken"] && claim["verdict"] == "broken")
        );
    }
}

#[test]
#[ignore = "slow"]
fn the_restart_row_names_the_new_deployment_and_each_remedy_turns_it() {
    let outlasts_roll_call = format!("{UNPAUSED} --set ttl=10s");
    let found = search(&outlasts_roll_call, 1);
    let description = row(&found, "restart")["description"].as_str().unwrap();
    for words in [
        "b first connects at",
        "b let them vote without a quarantine",
    ] {
        assert!(description.contains(words), "{description}");
    }
    for remedy in ["restarts=strict", "persistence=always", "ttl=1s"] {
        let found = search(&format!("{outlasts_roll_call} --set {remedy}"), 1);
        assert_eq!(row(&found, "restart")["verdict"], "upheld", "{found}");
    }
}

#[test]
fn a_red_row_answers_for_the_lock_and_the_payment_and_is_saved_under_its_own_title() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("found.toml");
    let said = study(&format!(
        "search payment-fenced --set ttl=10s --set pause=20s --seeds 12 --save {}",
        file.display()
    ));
    let answers = said
        .expect(1)
        .out
        .matches("Two holders: yes. Charged twice: not found.");
    assert_eq!(answers.count(), 2, "{said:?}");
    let run = study(&format!("run {}", file.display()));
    let out = &run.expect(0).out;
    assert!(
        out.starts_with("Counterexample: a restart") && !out.contains("a is paused"),
        "{out}"
    );
}

#[test]
#[ignore = "slow"]
fn no_kind_is_blamed_for_a_violation_that_does_not_need_it() {
    let found = search("payment-paused-holder", 1);
    assert_eq!(row(&found, "own")["verdict"], "broken");
    assert_eq!(row(&found, "client-crash")["verdict"], "upheld");
    let found = search("payment-no-lock", 1);
    assert_eq!(row(&found, "own")["verdict"], "broken");
    for kind in ["network", "restart", "clock-jump"] {
        assert_eq!(row(&found, kind)["verdict"], "unknown", "{found}");
    }
}

#[test]
fn a_search_without_a_rival_upholds_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("alone.toml");
    std::fs::write(&file, "version = 1\n[[client]]").unwrap();
    let found = search(file.to_str().unwrap(), 1);
    for kind in ["network", "client-crash", "restart", "pause", "clock-jump"] {
        assert_ne!(row(&found, kind)["verdict"], "upheld", "{found}");
    }
}

#[test]
fn bare_quorums_are_tried_first() {
    let said = study("search restart-without-quarantine --set masters=4 --seeds 10");
    let out = &said.expect(1).out;
    let own = "a is cut off from M4, at 0 ms; the scenario's other faults remain.";
    assert!(out.contains(own), "{out}");
}

/// Its window is narrow, and the first combinations miss it.
#[test]
fn a_short_search_also_varies_the_timing_at_random() {
    let found = search("stale-primary-stopped", 1);

    assert_eq!(row(&found, "own")["verdict"], "broken", "{found}");
}

/// A scenario with long runs gets only a few variations of each kind.
#[test]
#[ignore = "slow"]
fn the_first_variations_threaten_the_lock() {
    for (scenario, kind) in [
        (&*format!("{UNPAUSED} --set b.start=20s"), "pause"),
        (
            "payment-paused-holder --set lock=redlock --set try-once=on",
            "own",
        ),
        ("shared --set try-once=on", "pause"),
        ("permits --set try-once=on", "clock-jump"),
        ("once-per --set try-once=on", "pause"),
        ("shared", "pause"),
        ("permits", "pause"),
        // A lock that ends within a roll call survives any restart.
        ("list-one-added --set ttl=10s", "restart"),
        ("stale-primary-confirmed --set ttl=10s", "restart"),
    ] {
        let found = study(&format!("search {scenario} --seeds 12 --json")).json();
        assert_eq!(row(&found, kind)["verdict"], "broken", "{scenario}");
    }
}

#[test]
fn the_narrow_search_keeps_its_exit_codes() {
    for option in ["--narrow", "--faults 4", "--from 0", "--count"] {
        let found = search(&format!("{UNPAUSED} {option}"), 0);
        assert!(found["kinds"].is_null(), "{found}");
        search(&format!("payment-paused-holder {option}"), 1);
    }
}

#[test]
#[ignore = "slow"]
fn searches_and_sweeps_say_what_they_did_not_try() {
    for (line, untried, tried) in [
        (
            &*format!("search {UNPAUSED} --narrow --from 500 --seeds 30"),
            "client crashes, restarts, pauses, clock jumps",
            "network",
        ),
        ("search payment-fenced --seeds 30", "failovers", "restarts"),
        ("search --seeds 200", "pauses without fencing", "network"),
        ("kinds shared --seeds 100", "clock jumps", "network"),
        ("ablate drift --seeds 1", "pauses", "none"),
        ("exhaust compare-on-release", "these bounds", "network"),
        ("sweep pause --each 1", "restarts", "pauses"),
        (
            "sweep payment-fenced --vary ttl=1s --each 2",
            "network faults",
            "pauses,",
        ),
    ] {
        let out = study(line).out;
        let said = out.lines().find(|line| line.contains("Not tried"));
        let said = said.unwrap_or_else(|| panic!("{line}: {out}"));
        assert!(
            said.contains(untried) && !said.contains(tried),
            "{line}: {said}"
        );
        let json = study(&format!("{line} --json")).out;
        assert!(json.contains("\"not_tried\":[\""), "{line}: {json}");
    }
}
