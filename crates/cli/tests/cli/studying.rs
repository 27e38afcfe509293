//! Every command in `docs/studying.md`, including inline ones, works and prints the quoted output.
//!
//! A text block directly after a shell block must match consecutive lines of its output; other text
//! blocks are diagrams. Histories must be reproducible, and runs on real servers must clean up.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};

use crate::support::{Running, WAIT_LIMIT, bare, output, words};
use quorumlock_masters::eventually;
use rustix::process::Signal;

const COMMAND: &str = "quorumlock study ";

#[test]
#[ignore = "slow"]
fn every_command_of_the_tour_works_and_prints_what_is_quoted() {
    let folder = tempfile::tempdir().unwrap();
    let (mut commands, mut quotations, mut faults) = (0, 0, Vec::new());
    for part in parts(&read("docs/studying.md")) {
        commands += part.commands.len();
        quotations += part.quoted.len();
        let said: String = part
            .commands
            .iter()
            .map(|command| said(command, folder.path()))
            .collect();
        for quoted in part
            .quoted
            .iter()
            .filter(|quoted| !contains_lines(&said, quoted))
        {
            faults.push(format!(
                "{:?} no longer prints\n{quoted}\nbut\n{said}",
                part.commands
            ));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n\n"));
    // Guards against a change of the page's format that would leave nothing to check.
    assert!(
        commands > 30 && quotations > 12,
        "{commands} commands, {quotations} quotations"
    );
}

#[test]
fn the_readme_takes_its_commands_from_the_tour() {
    let commands = |page: &str| -> Vec<String> {
        let parts = parts(&read(page)).into_iter();
        parts.flat_map(|part| part.commands).collect()
    };
    let (readme, tour) = (commands("README.md"), commands("docs/studying.md"));
    assert!(
        !readme.is_empty(),
        "the README does not show the laboratory"
    );
    for command in readme {
        let known = tour.iter().any(|longer| longer.starts_with(&command));
        assert!(known, "not in the tour: {command}");
    }
}

#[test]
fn the_answers_to_the_playgrounds_exercises_are_true() {
    for arguments in [
        "payment-paused-holder --set pause=880ms --set expect.once=upheld",
        "payment-paused-holder --set pause=920ms --set expect.once=broken",
        "payment-paused-holder --set ttl=20s --set pause=21s --set expect.once=broken",
        "payment-fenced --set check-fence=off --set expect.once=broken",
        "restart-without-quarantine --set masters=4 --set expect.one-holder=upheld",
        "kleppmann-4-restart --set persistence=everysec --set expect.one-holder=broken",
        "kleppmann-4-restart --set persistence=always --set expect.one-holder=upheld",
    ] {
        output(bare(), words(&format!("study run {arguments}"))).expect(0);
    }
}

/// With all assumptions and rules in force, a search must find no violation. Otherwise it must find one.
#[test]
#[ignore = "slow"]
fn a_search_exits_with_0_only_on_the_expected_result() {
    for (line, status) in [
        ("study search --seeds 10", 0),
        // This history reaches the limit of events while its clients are still making progress.
        ("study search --set ttl=1m --from 120 --seeds 1", 0),
        ("study search --set ttl=2m", 2),
        ("study search --seeds 10 --faults 12 --count", 0),
        ("study search --world careless --seeds 1", 1),
        (
            "study search --world careless --set fencing=on --seeds 1000",
            0,
        ),
        ("study search --world careless --seeds 1000", 0),
        ("study search --without fence-lock --seeds 1", 1),
        ("study ablate fence-lock", 0),
        ("study ablate healing", 0),
        ("study ablate drift --seeds 1", 1),
    ] {
        let said = output(bare(), words(line));
        said.expect(status);
    }
}

#[test]
fn a_search_that_cannot_succeed_suggests_the_model_check() {
    let said = output(bare(), words("study search --without fence-lock --seeds 1"));
    let out = &said.expect(1).out;
    assert!(out.contains("study exhaust fence-lock\n"), "{out}");
}

#[test]
fn a_search_calls_a_rule_disabled_only_if_a_client_lacks_it() {
    for (arguments, is_disabled) in [
        ("drift --set fencing=off", true),
        ("drift --set fencing=on", false),
        ("drift --world fenced", false),
        ("rollback --set fencing=on", true),
        ("rollback --set lock=set-nx-px", false),
    ] {
        let line = format!("study search --seeds 2 --count --without {arguments}");
        let out = output(bare(), words(&line)).out;

        assert_eq!(out.contains(", without "), is_disabled, "{out}");
        assert_eq!(out.contains("affects none"), !is_disabled, "{out}");
    }
}

/// Without the warning, the run would suggest that fast code escapes a pause.
#[test]
fn a_write_that_no_pause_can_precede_is_called_unrealistic() {
    for (arguments, warns) in [
        ("payment-paused-holder --set write-gap=0s", true),
        ("payment-paused-holder --set b.write-gap=0s", false),
        ("basics-healthy --set write-gap=0s", false),
    ] {
        let said = output(bare(), words(&format!("study run {arguments}")));

        assert_eq!(said.err.contains("no real client"), warns, "{said:?}");
    }
}

#[test]
fn a_master_that_never_had_the_key_has_not_lost_it() {
    let said = output(bare(), words("study run basics-split-vote"));

    let out = &said.expect(0).out;
    assert!(out.contains("M4 and M5 lacked the key"), "{out}");
}

#[test]
fn the_timeline_does_not_call_a_delay_in_one_direction_a_cut() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("page.html");
    let line = "study run basics-split-vote --set fault.2.direction=replies --page";
    output(bare(), words(line).into_iter().chain(path.to_str())).expect(0);

    let page = fs::read_to_string(path).unwrap();
    for label in [
        "a: requests to M4 and M5 delayed",
        "M4: requests from a delayed",
        "b: replies from M1, M2 and M3 delayed",
        "M1: replies to b delayed",
    ] {
        assert!(page.contains(label), "{label}");
    }
    assert!(!page.contains("cut off"));
}

#[test]
fn a_misspelt_name_is_answered_with_the_one_that_was_meant() {
    for (line, meant) in [
        ("study run payment-fence", "payment-fenced"),
        (
            "study real restart-with-quarantene",
            "restart-with-quarantine",
        ),
        ("study ablate quarantene", "quarantine"),
        ("study sweep crash", "crashes"),
    ] {
        let said = output(bare(), words(line));
        let err = said.expect(2).err.trim_end();
        assert!(err.ends_with(&format!("Did you mean '{meant}'?")), "{err}");
        assert!(err.len() < 700, "too long to be read: {err}");
    }
    let said = output(bare(), words("study run zzz"));
    assert!(!said.expect(2).err.contains("mean"), "{said:?}");
}

/// No other output lists the model checks.
#[test]
fn an_unknown_model_check_lists_the_valid_names() {
    let said = output(bare(), words("study exhaust zzz"));
    for name in ["all,", "fence-lock,", "group-grant,", "lock-two-restarts"] {
        assert!(said.expect(2).err.contains(name), "{name}: {said:?}");
    }
}

/// The result is still printed: it may have taken hours, and real servers cannot reproduce it.
#[test]
fn a_page_that_cannot_be_written_costs_nothing_but_the_page() {
    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("missing").join("page.html");
    for line in [
        "study run payment-no-lock",
        "study search --world careless --seeds 1000",
        "study sweep pause --each 1",
    ] {
        let reported = output(bare(), words(line));
        let with_page = || {
            words(line)
                .into_iter()
                .map(Into::into)
                .chain(["--page".into(), page.clone().into_os_string()])
        };
        let said = output(bare(), with_page());
        assert_eq!(said.expect(1).out, reported.expect(0).out, "{line}");
        assert!(
            said.err.contains("the page cannot be written"),
            "{line}: {}",
            said.err
        );
        let said = output(bare(), with_page().chain(["--json".into()]));
        let json: serde_json::Value = serde_json::from_str(&said.expect(1).out).unwrap();
        assert_eq!(json["error"]["kind"], "system", "{line}");
        assert!(json.as_object().unwrap().len() > 1, "{line}: {json}");
    }
}

/// The golden file: one line of JSON per run.
const RUNS: &str = "crates/cli/tests/histories.txt";

/// A seed yields a byte-identical history on every machine.
///
/// After changing the simulator's random choices or clients, regenerate the file:
/// `QUORUMLOCK_RENEW=1 cargo test -p quorumlock-cli --test cli histories`.
#[test]
fn histories_are_the_same_on_every_machine() {
    let folder = tempfile::tempdir().unwrap();
    let runs = [
        ("payment-paused-holder", 1),
        ("payment-fenced", 7),
        ("antirez-6-clock", 42),
        ("restart-with-quarantine", 18_446_744_073_709_551_615),
        ("drift-beyond", 3),
        ("split-votes", 11),
        ("list-swapped", 0),
    ];
    let run = |(name, seed): (&str, u64)| {
        let command = format!("{COMMAND}run {name} --seed {seed} --json");
        said(&command, folder.path())
    };
    let said: String = runs.into_iter().map(run).collect();
    if std::env::var_os("QUORUMLOCK_RENEW").is_some() {
        fs::write(in_the_repository(RUNS), &said).unwrap();
    }
    assert_eq!(said, read(RUNS), "the same seeds gave other histories");
}

/// After Ctrl-C in `study real`, its servers, its clients and their folders are gone soon.
#[test]
fn an_interrupted_real_scenario_leaves_nothing_behind() {
    let folder = tempfile::tempdir().unwrap();
    let mut command = bare();
    command
        .current_dir(folder.path())
        .env("TMPDIR", folder.path());
    let scenario = Running::start(command, words("study real payment-no-ttl"));
    let clients = || {
        let entries = fs::read_dir(folder.path()).unwrap();
        let has_client = |entry: &fs::DirEntry| entry.path().join("client-1").exists();
        entries.flatten().any(|entry| has_client(&entry))
    };
    assert!(eventually(WAIT_LIMIT, clients), "no client was started");
    assert!(processes_in(folder.path()) > 2);
    scenario.signal(Signal::INT);
    assert_eq!(scenario.end().status.signal(), Some(2));
    let is_empty = || fs::read_dir(folder.path()).unwrap().next().is_none();
    assert!(eventually(WAIT_LIMIT, || processes_in(folder.path()) == 0
        && is_empty()));
}

/// How many processes have their working directory there.
fn processes_in(folder: &Path) -> usize {
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let places = processes.filter_map(|process| fs::read_link(process.path().join("cwd")).ok());
    places.filter(|place| place.starts_with(folder)).count()
}

/// A group of commands and their quoted output.
struct Part {
    commands: Vec<String>,
    quoted: Vec<String>,
}

/// Splits a page: one part per shell block with its quoted output, and one per line of prose.
fn parts(page: &str) -> Vec<Part> {
    let mut parts: Vec<Part> = Vec::new();
    let mut can_quote = false;
    let mut lines = page.lines();
    while let Some(line) = lines.next() {
        if let Some(kind) = line.strip_prefix("```") {
            let block: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
            match parts.last_mut() {
                Some(part) if can_quote && kind == "text" => part.quoted.push(block.join("\n")),
                _ => {
                    can_quote = kind == "sh";
                    parts.extend(can_quote.then(|| part_of(block)));
                }
            }
        } else if !line.is_empty() {
            can_quote = false;
            parts.push(part_of(line.split('`').skip(1).step_by(2)));
        }
    }
    parts
}

/// A part with the `study` commands among these texts, except those with the placeholder `…`.
fn part_of<'a>(texts: impl IntoIterator<Item = &'a str>) -> Part {
    let is_command = |text: &&str| text.starts_with(COMMAND) && !text.contains('…');
    // The server does not end by itself; `playground.rs` tests it.
    let commands = texts
        .into_iter()
        .filter(|text| is_command(text) && !text.ends_with("study serve"));
    Part {
        commands: commands.map(str::to_owned).collect(),
        quoted: Vec::new(),
    }
}

/// What a command prints, run in this folder.
fn said(command: &str, folder: &Path) -> String {
    let mut run = bare();
    run.current_dir(folder);
    let own = words(command).into_iter().skip(1);
    output(run, own).expect(0).out.clone()
}

/// Whether the output contains these lines consecutively.
fn contains_lines(said: &str, quoted: &str) -> bool {
    let trimmed = |text: &str| -> Vec<String> {
        let lines = text.lines().map(|line| line.trim().to_owned());
        lines.collect()
    };
    let (said, quoted) = (trimmed(said), trimmed(quoted));
    said.windows(quoted.len()).any(|lines| lines == quoted)
}

fn read(path: &str) -> String {
    fs::read_to_string(in_the_repository(path)).unwrap()
}

fn in_the_repository(path: &str) -> PathBuf {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    Path::new(root).join(path)
}
