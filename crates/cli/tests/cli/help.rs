//! Behaviour that needs no master: help, version, completions and a closed output.

use std::process::Stdio;

use crate::support::{bare, output, words};

const SUBCOMMANDS: [&str; 11] = [
    "run",
    "acquire",
    "extend",
    "release",
    "status",
    "raise-fence",
    "doctor",
    "bench",
    "masters",
    "study",
    "completions",
];

#[test]
fn help_has_an_example_for_every_subcommand() {
    let top = output(bare(), words("--help"));
    assert!(top.expect(0).out.contains("Exit status:"), "{top:?}");
    for subcommand in SUBCOMMANDS {
        assert!(
            top.out.contains(&format!("\n  {subcommand} ")),
            "{subcommand} is not in the list"
        );
        for flag in ["-h", "--help"] {
            let help = output(bare(), [subcommand, flag]);
            let example = format!("\n  quorumlock {subcommand} ");
            let evaluated = format!("$(quorumlock {subcommand} ");
            assert!(
                help.expect(0).out.contains(&example) || help.out.contains(&evaluated),
                "{subcommand} {flag}: {help:?}"
            );
            assert_eq!(help.err, "");
            let longest = help.out.lines().map(|line| line.chars().count()).max();
            assert!(longest <= Some(100), "{subcommand} {flag}: {longest:?}");
        }
    }
}

#[test]
fn help_subcommand_matches_the_flag() {
    let top = output(bare(), words("help"));
    assert_eq!(top.expect(0).out, output(bare(), words("--help")).out);
    for subcommand in SUBCOMMANDS {
        let long = output(bare(), [subcommand, "--help"]).out;
        assert_eq!(
            output(bare(), ["help", subcommand]).expect(0).out,
            long,
            "{subcommand}"
        );
    }
    output(bare(), words("help masters start")).expect(0);
    output(bare(), words("help nonsense")).expect(2);
}

const ABOUT_MASTERS: [&str; 7] = [
    "--masters ",
    "--masters-file",
    "--prefix",
    "--max-ttl",
    "--restarts",
    "--timeout",
    "--tls-ca",
];

#[test]
fn offline_subcommands_hide_connection_options() {
    for line in ["masters", "masters start", "masters stop", "completions"] {
        let help = output(bare(), words(&format!("{line} --help")));
        for option in ABOUT_MASTERS {
            assert!(!help.expect(0).out.contains(option), "{line}: {option}");
        }
        assert!(help.out.contains("--json"), "{line}");
    }
    let help = output(bare(), words("masters admit --help"));
    for option in ABOUT_MASTERS {
        let shown = help.expect(0).out.contains(option);
        assert!(shown, "admit asks the masters: {option}");
    }
    // Global options are accepted here too, so that wrappers can always pass them.
    output(bare(), words("--prefix p: completions bash --timeout 1s")).expect(0);
}

#[test]
fn short_run_help_fits_a_screen_and_names_every_option() {
    let (short, long) = (
        output(bare(), words("run -h")),
        output(bare(), words("run --help")),
    );
    assert!(short.expect(0).out.lines().count() <= 50, "{}", short.out);
    let listed: Vec<&str> = short.out.split_whitespace().collect();
    let top = output(bare(), words("--help"));
    let lines = long.out.lines().chain(top.out.lines());
    let options = lines.filter_map(|line| line.strip_prefix("      --")?.split(' ').next());
    let options: Vec<String> = options.map(|name| format!("--{name}")).collect();
    assert!(options.len() > 20, "{options:?}");
    for option in options {
        assert!(listed.contains(&option.as_str()), "{option}");
    }
}

#[test]
fn only_the_top_help_describes_connection_options() {
    for (line, is_described) in [("", true), ("run", false), ("masters repair", false)] {
        let help = output(bare(), words(&format!("{line} --help")));
        assert!(help.expect(0).out.contains("--tls-ca"), "{line}");
        assert_eq!(
            help.out.contains("QUORUMLOCK_TLS_CA"),
            is_described,
            "{line}"
        );
    }
}

#[test]
fn run_help_lists_its_variables() {
    let help = output(bare(), words("run --help"));
    for part in [
        "QUORUMLOCK_TOKEN",
        "QUORUMLOCK_FENCE",
        "QUORUMLOCK_FENCE_MAY_REPEAT",
    ] {
        assert!(help.expect(0).out.contains(part), "{part}");
    }
}

#[test]
fn help_names_every_sweep() {
    let help = output(bare(), words("study sweep --help"))
        .expect(0)
        .out
        .clone();
    let help: Vec<&str> = help.split_whitespace().collect();
    let sweeps = quorumlock_lab::sweep::all().iter();
    let names: Vec<&str> = sweeps.map(|sweep| sweep.name).collect();
    let named = format!("(default: all): {} Options:", names.join(", "));
    assert!(help.join(" ").contains(&named), "{named}: {help:?}");
}

#[test]
fn the_version_is_that_of_the_package() {
    assert_eq!(
        output(bare(), words("--version")).expect(0).out,
        format!("quorumlock {}\n", env!("CARGO_PKG_VERSION"))
    );
}

#[test]
fn completions_are_there_for_every_shell() {
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let said = output(bare(), ["completions", shell]);
        for subcommand in SUBCOMMANDS {
            assert!(
                said.expect(0).out.contains(subcommand),
                "{shell}: {subcommand}"
            );
        }
        assert!(
            !said.out.contains("@warden"),
            "the hidden modes stay hidden"
        );
    }
    output(bare(), words("completions tcsh")).expect(2);
    // The bash script has valid syntax.
    let script = output(bare(), words("completions bash")).out;
    let check = std::process::Command::new("bash")
        .args(["-n", "-c", &script])
        .output()
        .unwrap();
    assert!(check.status.success(), "{check:?}");
}

#[test]
fn closed_output_does_not_panic() {
    let mut child = bare()
        .arg("--help")
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    drop(child.stdout.take());
    let ended = child.wait_with_output().unwrap();
    assert_eq!(String::from_utf8(ended.stderr).unwrap(), "");
    assert_eq!(ended.status.code(), Some(0));
}

#[test]
fn internal_modes_refuse_direct_use() {
    for mode in ["@warden", "@stage"] {
        output(bare(), [mode]).expect(1);
        output(bare(), [mode, "1", "2", "/bin/echo", "echo", "no"]).expect(if mode == "@warden" {
            1
        } else {
            76
        });
    }
}

#[test]
fn flocks_other_options_get_their_replacement() {
    for (line, advice) in [
        ("run k -c ls", "-- sh -c"),
        ("run k -nc ls", "-- sh -c"),
        ("run k --command=ls", "-- sh -c"),
        ("run --close k -- ls", "leave it out"),
        ("run -o k ls", "leave it out"),
        ("run -F k -- ls", "leave it out"),
        ("run -u k", "quorumlock release"),
        ("run --verbose k -- ls", "--report"),
        // This option is COMMAND's.
        ("run k sh -c ls", "put -- before COMMAND"),
    ] {
        let said = output(bare(), words(line));
        assert!(said.expect(2).err.contains(advice), "{line}: {said:?}");
        assert!(!said.err.contains("similar"), "{line}: {said:?}");
    }
}
