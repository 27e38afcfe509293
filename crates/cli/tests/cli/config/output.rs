//! Output shows no password, moves no cursor and executes nothing.

use proptest::test_runner::{Config, RngSeed, TestRunner};
use quorumlock_masters::Server;
use tempfile::tempdir;

use super::shell;
use crate::support::{default_timeouts, output};

#[test]
fn evaluated_json_executes_nothing() {
    let (server, folder) = (Server::start(), tempdir().unwrap());
    for name in ["invoice:$(touch RAN)", "`touch RAN`", r#"\"; touch RAN; ""#] {
        // The second acquisition fails, and its error quotes the name.
        let script = format!(
            r#"export QUORUMLOCK_JSON=1
            lock=$(quorumlock acquire '{name}' --ttl 1m) || exit; eval "$lock"
            eval "$(quorumlock acquire '{name}' --ttl 1m -n)"
            eval "$(quorumlock masters start --count '{name}')"
            printf %s "$lock""#
        );
        let said = shell(&folder, &server.url(), &script);
        assert_eq!(said.expect(0).json()["resource"], name);
        assert!(!folder.path().join("RAN").exists(), "{name}");
    }
}

#[test]
fn terminal_escapes_are_not_printed() {
    let (server, folder) = (Server::start(), tempdir().unwrap());
    for arguments in [
        "status k --masters-file $X",
        "status k --tls-ca $X",
        "status k --masters unix://$PWD/$X",
        "status $X --json",
        "run k --report $X/x -- true",
        "run k --ttl $X -- true",
        "study run $X",
        "study run payment-paused-holder --page $X/x",
        "masters status --dir $X",
        "$X",
    ] {
        let script = format!(r"X=$'a\e]0\a\xc2\x9bname'; quorumlock {arguments} 2>&1");
        let text = shell(&folder, &server.url(), &script).out;
        assert!(
            text.contains("name") && !text.contains(['\x1b', '\x07', '\u{9b}']),
            "{arguments}: {text:?}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn no_part_of_a_password_appears_in_any_output() {
    let server = Server::builder().password("another").start().unwrap();
    let check = |password: &str| {
        let url = format!("redis://:{password}@{}", server.address());
        for line in [
            "status k",
            "doctor",
            "run k -n -- true",
            "status --masters URL URL",
            "run k --masters URL URL -- true",
            "status k --masters-file URL",
            "status k --timeout URL",
            "URL",
        ] {
            for json in ["0", "1"] {
                let mut command = default_timeouts::on_urls(std::slice::from_ref(&url));
                command.env("QUORUMLOCK_JSON", json);
                let said = output(
                    command,
                    line.split(' ').map(|word| word.replace("URL", &url)),
                );
                assert!(
                    said.code() != 0 && !format!("{said:?}").contains("zq"),
                    "{line}: {said:?}"
                );
            }
        }
    };
    // Every password contains `zq`, so any leaked part of it can be recognized.
    check("P@zq#1");
    let config = Config {
        cases: 12,
        rng_seed: RngSeed::Fixed(14),
        failure_persistence: None,
        ..Config::default()
    };
    let property = |password: String| {
        check(&password);
        Ok(())
    };
    TestRunner::new(config)
        .run(&"(zq[@#/?:,; %&'\"]){1,3}zq", property)
        .unwrap();
}
