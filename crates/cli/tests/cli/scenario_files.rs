//! `study run FILE`, `study export`, `--set`, and the global options under `study`.

use crate::support::{Said, bare, output, words};
use std::fs;
use std::path::Path;

fn study(folder: &Path, line: &str) -> Said {
    let mut command = bare();
    command.current_dir(folder).arg("study");
    output(command, words(line))
}

fn fingerprint(folder: &Path, line: &str) -> String {
    let json = study(folder, &format!("{line} --json")).expect(0).json();
    json["fingerprint"].as_str().unwrap().to_owned()
}

#[test]
fn exports_and_counterexamples_replay_with_the_same_fingerprint() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    for scenario in ["failover-and-back", "payment-fenced --seed 7 --set ttl=5s"] {
        let export = study(folder, &format!("export {scenario}"));
        fs::write(folder.join("copy.toml"), &export.expect(0).out).unwrap();
        let original = fingerprint(folder, &format!("run {scenario}"));
        assert_eq!(fingerprint(folder, "run copy.toml"), original);
    }
    let search = "search --without rollback --set masters=3 --set ttl=5s --save found.toml";
    assert_eq!(
        fingerprint(folder, search),
        fingerprint(folder, "run found.toml")
    );
    let found = fs::read_to_string(folder.join("found.toml")).unwrap();
    assert!(found.contains("masters = 3\nttl = \"5s\""), "{found}");
}

#[test]
#[ignore = "slow"]
fn global_options_take_effect_or_warn() {
    let here = Path::new(".");
    let run = |options| fingerprint(here, &format!("run restart-of-all-strict {options}"));
    for (option, change) in [
        ("--masters 5", "--set masters=5"),
        ("--restarts off", "--set restarts=off"),
        ("--max-ttl 5s", "--set max-ttl=5s"),
    ] {
        assert_eq!(run(option), run(change));
        assert_ne!(run(option), run(""));
    }
    let search = study(here, "search --restarts off --seeds 20000 --json");
    assert!(search.expect(1).json()["broken"].is_string());
    for (line, option) in [
        ("list --masters 3", "--masters"),
        ("run payment-fenced --timeout 1s", "--timeout"),
        (
            "search --seeds 1 --restarts watchful --json",
            "--restarts watchful",
        ),
    ] {
        let said = study(here, line);
        assert!(
            said.expect(0)
                .err
                .contains(&format!("warning: {option} has no effect")),
            "{said:?}"
        );
    }
}

#[test]
fn bad_input_and_unmet_expectations_have_their_exit_codes() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("bad.toml"), "version = 1\nmaster = 3").unwrap();
    for (line, message) in [
        (
            "run bad.toml",
            "bad.toml: line 2: unknown key 'master'; did you mean 'masters'?",
        ),
        ("run missing.toml", "missing.toml: No such file"),
        ("run /dev/zero", "exceeds 64 KiB"),
        ("run payment-fenced --set ttl", "expected KEY=VALUE"),
        ("search --set tll=5s", "did you mean 'ttl'?"),
        ("search --max-ttl 100ms", "max-ttl: must be at least ttl"),
    ] {
        let said = study(folder.path(), line);
        assert!(said.expect(2).err.contains(message), "{said:?}");
    }
    study(folder.path(), "run payment-fenced --set expect.once=broken").expect(1);
}

#[test]
#[ignore = "slow"]
fn a_search_of_a_green_scenario_finds_and_saves_a_counterexample() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let export = study(
        folder,
        "export payment-paused-holder --set pause=800ms --set lock=redlock",
    );
    fs::write(folder.join("mine.toml"), &export.expect(0).out).unwrap();
    assert!(
        study(folder, "run mine.toml")
            .expect(0)
            .out
            .contains("All tested claims were upheld")
    );
    let found = study(
        folder,
        "search mine.toml --seeds 50 --save found.toml --json",
    )
    .expect(1)
    .json();
    assert_eq!(found["broken"], "once");
    let replay = found["replay"]
        .as_str()
        .unwrap()
        .trim_start_matches("quorumlock study ");
    for line in ["run found.toml", replay] {
        assert_eq!(fingerprint(folder, line), found["fingerprint"], "{line}");
    }
    study(folder, "search payment-fenced --narrow --seeds 100").expect(0);
    let untested = study(
        folder,
        "search payment-fenced --set time-limit=1ms --set fault.1=none --narrow --seeds 1",
    );
    assert!(
        untested.expect(1).out.contains("Unknown: none of 1"),
        "{untested:?}"
    );
}

#[test]
fn a_random_search_can_use_the_plain_client() {
    let folder = tempfile::tempdir().unwrap();
    let search = study(
        folder.path(),
        "search --set lock=redlock --save found.toml --json",
    )
    .expect(1)
    .json();
    assert_eq!(
        fingerprint(folder.path(), "run found.toml"),
        search["fingerprint"]
    );
    assert!(
        fs::read_to_string(folder.path().join("found.toml"))
            .unwrap()
            .contains("lock = \"redlock\"")
    );
}

#[test]
fn a_sweep_of_a_scenario_shows_where_it_begins_to_fail() {
    let folder = tempfile::tempdir().unwrap();
    let sweep = |options| {
        study(
            folder.path(),
            &format!("sweep payment-paused-holder {options}"),
        )
    };
    let json = sweep("--vary pause=10ms,5s --each 30 --page chart.html --json")
        .expect(0)
        .json();
    let lines = json["sweeps"][0]["lines"].as_array().unwrap();
    let once = &lines.iter().find(|line| line["name"] == "once").unwrap()["points"];
    assert!(once[0] == 0.0 && once[1].as_f64() > Some(20.0), "{once}");
    assert!(
        fs::read_to_string(folder.path().join("chart.html"))
            .unwrap()
            .contains("pause, ms")
    );
    for (options, message) in [
        ("--vary pause", "expected KEY=VALUE,VALUE"),
        ("--vary puase=1s", "did you mean 'pause'?"),
        ("--vary lock=none,redlock --page chart.html", "--page needs"),
    ] {
        assert!(sweep(options).expect(2).err.contains(message), "{options}");
    }
}

#[test]
fn json_has_the_history_and_the_reason_for_an_unknown_verdict() {
    let here = Path::new(".");
    let json = study(here, "run payment-paused-holder --full --json")
        .expect(0)
        .json();
    let history = json["history"].as_array().unwrap();
    assert_eq!(json["events"], history.len());
    let writes = history
        .iter()
        .filter(|event| event["event"] == "write" && event["result"] == "ok");
    assert_eq!(
        writes.map(|event| &event["client"]).collect::<Vec<_>>(),
        ["b", "a"]
    );
    assert!(
        json["steps"]
            .as_array()
            .unwrap()
            .iter()
            .any(|step| step["breaks"][1] == "once")
    );
    let json = study(here, "run payment-watchdog --set time-limit=50ms --json")
        .expect(0)
        .json();
    assert_eq!(json["claims"][0]["verdict"], "unknown");
    assert_eq!(
        json["claims"][0]["reason"],
        "the run reached its time limit"
    );
}

#[test]
fn help_lists_every_subcommand_once_and_the_manual_every_claim() {
    let help = study(Path::new("."), "--help").expect(0).out.clone();
    let listed = help
        .split_once("Start here:")
        .unwrap()
        .1
        .split_once("Options:")
        .unwrap()
        .0;
    let names: Vec<&str> = listed
        .lines()
        .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
        .collect();
    assert_eq!(names[..3], ["serve", "run", "client"]);
    let completions = output(bare(), words("completions fish")).out;
    let offered = completions
        .lines()
        .filter(|line| line.contains("using_subcommand study; and not"));
    let mut offered: Vec<&str> = offered
        .filter_map(|line| line.split(" -f -a \"").nth(1)?.split('"').next())
        .collect();
    let mut names = names;
    names.sort_unstable();
    offered.sort_unstable();
    assert_eq!(names, offered);
    let manual = include_str!("../../../../docs/scenarios.md");
    for claim in quorumlock_lab::claims::Claim::ALL {
        assert!(
            manual.contains(&format!("| `{claim}` | {} |", claim.sentence())),
            "{claim}"
        );
    }
}
