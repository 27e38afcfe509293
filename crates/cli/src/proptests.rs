//! Property tests: arbitrary input never panics, round-trips, and never leaks a password.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

use crate::args::Cli;
use crate::output::sanitize::{self, redact};
use crate::output::{durations, names};

/// Uses a fixed seed unless the environment sets one.
fn config() -> Config {
    let asked = Config::default();
    Config {
        rng_seed: match asked.rng_seed {
            RngSeed::Random => RngSeed::Fixed(0x5eed_0003),
            fixed @ RngSeed::Fixed(_) => fixed,
        },
        failure_persistence: None,
        ..asked
    }
}

/// Generates a known argument, a URL with a password, or random bytes.
fn word() -> impl Strategy<Value = OsString> {
    let known = [
        "run",
        "acquire",
        "extend",
        "release",
        "status",
        "masters",
        "start",
        "admit",
        "study",
        "completions",
        "help",
        "--",
        "--json",
        "--ttl",
        "--wait",
        "--no-wait",
        "--fenced",
        "--token",
        "--force",
        "--report",
        "--max-ttl=1s",
        "--masters",
        "--masters-file",
        "--restarts",
        "strict",
        "30s",
        "-1s",
        "a",
        "-h",
        "-V",
        "",
    ];
    prop_oneof![
        8 => prop::sample::select(known.to_vec()).prop_map(OsString::from),
        2 => "(--masters=|--prefix=|--ttl=|--x=)?(rediss?://)?u:s3cret([ -~]{1,3}s3cret)?@[a-z:0-9]{0,5}(,redis://:s3cret@b)?".prop_map(OsString::from),
        1 => prop::collection::vec(any::<u8>(), 0..9).prop_map(OsString::from_vec),
    ]
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn printed_durations_parse_back(micros in any::<u64>(), shift in 0..64) {
        let duration = Duration::from_micros(micros >> shift);
        for show in [durations::show, durations::show_finely, durations::show_roughly] {
            let parsed = durations::parse(&show(duration)).unwrap();
            prop_assert!(parsed <= duration);
            prop_assert_eq!(show(parsed), show(duration));
        }
        // The library's messages print durations this way.
        prop_assert_eq!(durations::parse(&format!("{duration:?}")), Ok(duration));
    }

    #[test]
    fn json_is_lossless_and_inert(text in r#"([\\"$`\x1b\x{9b}un]|\PC){0,12}"#) {
        let json = sanitize::json(&text.as_str().into());
        prop_assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
        prop_assert!(!json[1..json.len() - 1].contains(['"', '$', '`', '\x1b', '\u{9b}']), "{}", json);
    }

    #[test]
    fn any_duration_and_any_name_can_be_shown(ms in any::<u64>(), name in prop::collection::vec(any::<u8>(), 0..20)) {
        prop_assert!(!durations::show(Duration::from_millis(ms)).is_empty());
        prop_assert!(!names::show(&name).contains(char::is_control));
    }

    #[test]
    fn no_message_repeats_a_password(before in "\\PC{0,9}", user in "[a-z/?#:]{0,4}", behind in "\\PC{0,9}") {
        let result = redact(&format!("{before}redis://{user}:s3cret@host{behind}"));
        prop_assert!(!result.contains("s3cret"), "{}", result);
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "slow")]
    fn any_command_line_is_read_or_refused(words in prop::collection::vec(word(), 0..7)) {
        let line: Vec<OsString> = std::iter::once("quorumlock".into()).chain(words).collect();
        if let Err(error) = Cli::read(&line) {
            let result = error.render().to_string();
            prop_assert!(!result.contains("s3cret"), "{}", result);
        }
    }
}
