//! Lists, files, variables, durations and names.

use quorumlock_masters::{Fleet, Relay, Server};
use tempfile::tempdir;

use super::{assert_says, shell};

#[test]
fn ordinary_lists_reach_all_masters() {
    let (fleet, folder) = (Fleet::start(3), tempdir().unwrap());
    for (masters, warning) in [
        (r#"--masters "$A $B;$C""#, ""),
        (r#"--masters "'$A', '$B', '$C'""#, ""),
        (r#"--masters "${URL//redis:??/}""#, ""),
        (
            r#"--masters-file <(printf '%s, # one\r%s\r\n%s' $A $B $C)"#,
            "",
        ),
        (r#"--masters "$A,$B,$C,""#, "has 3 masters"),
        (
            r#"--masters "$A?timeout=5 $B?timeout=5 $C?timeout=5""#,
            "'timeout' is ignored",
        ),
    ] {
        let script = format!("IFS=, read A B C <<<$URL; quorumlock status k --json {masters}");
        let said = shell(&folder, &fleet.urls().join(","), &script);
        assert_says(&said, 0, warning);
        assert_eq!(said.err.is_empty(), warning.is_empty(), "{said:?}");
        assert_eq!(
            said.json()["resources"][0]["masters"]
                .as_array()
                .unwrap()
                .len(),
            3
        );
    }
}

#[test]
fn ambiguous_settings_are_refused_before_any_request() {
    let (server, folder) = (Server::start(), tempdir().unwrap());
    let relay = Relay::to(server.address());
    for (before, options, cause) in [
        ("", "k --masters $URL?db=2", "/2 for database 2, or /0"),
        ("", "k --masters $URL?ssl=true", "rediss://"),
        ("", "k --masters $URL,$B,$C", "master 2: the entry is empty"),
        ("", "--masters $URL $URL", "another master"),
        ("", "--masters=${URL#*//} ${URL#*//}", "another master"),
        (r"QUORUMLOCK_PREFIX=$'app:\r'", "k", "carriage return"),
        (r#"QUORUMLOCK_PREFIX='"app:"'"#, "k", "quotes"),
        ("", r"k --prefix $'app:\r'", "carriage return"),
        (":>empty;", "k --masters-file empty", "the file is empty"),
        (
            "ulimit -v 500000;",
            "k --masters-file /dev/zero",
            "limit of 4 MiB",
        ),
        ("ulimit -v 500000;", "k --tls-ca /dev/zero", "--tls-ca"),
        ("", "k --wait 30", "has no unit"),
        ("", "k --report missing/report", "cannot write the report"),
        ("", "k --report .", "cannot write the report"),
        ("", "-h --until-eof", "--resource=NAME"),
    ] {
        let script = format!("{before} quorumlock run {options} -- echo ran");
        let said = shell(&folder, &relay.url(), &script);
        assert_says(&said, 2, cause);
        assert!(said.out.is_empty() && relay.log().is_empty(), "{script}");
    }
}

#[test]
fn ordinary_options_mean_what_they_say() {
    let (server, folder) = (Server::start(), tempdir().unwrap());
    let run = |script: &str| shell(&folder, &server.url(), script);
    let said = run(
        r"QUORUMLOCK_JSON=$'False\r' QUORUMLOCK_MAX_TTL=$'1m00s\r' QUORUMLOCK_RESTARTS=$'Default\r' \
        quorumlock acquire held --ttl PT1M",
    );
    assert!(said.expect(0).out.starts_with("token="), "{said:?}");
    for (options, status, message) in [
        ("--wait 0", 75, "is held"),
        ("-n", 75, "is held"),
        ("-nE 9", 9, "is held"),
        ("-w 0", 75, "is held"),
        ("-w 1.5", 75, "timed out waiting"),
        ("--ttl 5min", 2, "exceeds the maximum TTL"),
    ] {
        assert_says(
            &run(&format!("quorumlock run held {options} -- true")),
            status,
            message,
        );
    }
}

#[test]
fn names_may_begin_with_a_hyphen() {
    let (server, folder) = (Server::start(), tempdir().unwrap());
    for name in [
        "-100123",
        "--resource=-100123",
        "--resource=-h",
        "--resource=--",
    ] {
        let script = format!(
            r#"set -e
            eval "$(quorumlock acquire {name} --ttl 30s)"
            quorumlock extend {name} --token $token --ttl 30s >&2
            quorumlock release {name} --token $token
            quorumlock run {name} -- quorumlock status {name} --json"#
        );
        let status = shell(&folder, &server.url(), &script).expect(0).json();
        assert_eq!(
            status["resources"][0]["resource"],
            name.trim_start_matches("--resource=")
        );
        assert_eq!(status["resources"][0]["verdict"], "held");
    }
}

/// Children inherited through `exec` stand in for the orphans of PID 1, which would need privileges.
#[cfg(target_os = "linux")]
#[test]
fn run_reaps_orphans_while_waiting_and_while_holding() {
    let (server, folder) = (Server::start(), tempdir().unwrap());
    let script = r#"
        await() { for _ in $(seq 300); do "$@" && return; sleep 0.1; done; echo "never: $*"; }
        reaped() { for pid in $(cat $1); do [ ! -e /proc/$pid ] || return 1; done; }
        quorumlock acquire k --ttl 1m >&2
        (
            for group in waiting holding; do
                for _ in $(seq 10); do sleep 99 & echo $! >>$group; done
            done
            exec quorumlock run k -- sh -c 'touch started; until [ -e done ]; do sleep 0.1; done; exit 7'
        ) &
        await grep -q quorumlock /proc/$!/comm
        kill $(cat waiting); await reaped waiting
        quorumlock release k --force; await test -e started
        kill $(cat holding); await reaped holding
        touch done; wait $!"#;
    assert_eq!(shell(&folder, &server.url(), script).expect(7).out, "");
}
