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
