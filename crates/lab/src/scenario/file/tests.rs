//! Round trips, error messages, encodings and overrides.

use super::*;
use crate::claims::Judge;
use crate::narrative::{details, narrate, setting};
use crate::rng::SeededRng;
use crate::scenario::{file, files};
use crate::search::shrink::shrink;
use crate::search::{World, draw};

fn reparse(file: &ScenarioFile) -> ScenarioFile {
    ScenarioFile::parse(file.to_string().as_bytes())
        .unwrap_or_else(|error| panic!("{error}\n{file}"))
}

/// A built-in scenario after overrides that are separated by spaces, and their warnings or error.
pub(super) fn changed(name: &str, changes: &str) -> (ScenarioFile, Result<Vec<String>, FileError>) {
    let changes: Vec<Override> = changes.split(' ').map(|one| one.parse().unwrap()).collect();
    let mut file = file(name).unwrap().clone();
    let result = file.apply(&changes);
    (file, result)
}

#[test]
fn exported_scenarios_replay_the_same_history() {
    for (_, _, original) in files() {
        let copy = reparse(original);
        assert_eq!(copy.run().history, original.run().history, "{copy}");
        assert_eq!(
            (&copy.story, &copy.expected),
            (&original.story, &original.expected)
        );
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn random_and_shrunk_plans_survive_a_round_trip() {
    for (world, seed) in World::ALL.into_iter().cycle().zip(0..1_000) {
        let mut plan = draw(world, seed);
        let findings = Judge::default().judge(&plan, &crate::simulator::run(&plan));
        if let Some(claim) = findings.all_broken().next() {
            plan = shrink(&plan, claim).plan;
        }
        let copy = reparse(&ScenarioFile::from_plan(plan.clone()));
        assert_eq!(copy.run().history, crate::simulator::run(&plan), "{copy}");
    }
}

/// Requires that a file with this body is rejected with this message.
fn check(body: &str, message: &str) {
    let source = format!("version = 1\n{body}\n[[client]]");
    let error = ScenarioFile::parse(source.as_bytes())
        .unwrap_err()
        .to_string();
    assert!(error.starts_with(message), "{body}: {error}");
}

#[test]
fn errors_name_the_line_the_key_and_the_nearest_name() {
    check(
        "tll = '1s'",
        "line 2: unknown key 'tll'; did you mean 'ttl'?",
    );
    check("ttl = 5", "line 2: ttl: expected a duration with a unit");
    check("ttl = 5s", "line 2: invalid TOML in 'ttl = 5s'");
    check("ttl = '1,500ms'", "line 2: ttl: expected a duration");
    check("ttl = '1ms'", "line 2: ttl: expected 10ms to 300s");
    check(
        "max-ttl = '1s'\nttl = '2s'",
        "line 2: max-ttl: must be at least",
    );
    check(
        "masters = 9",
        "line 2: masters: expected an integer from 1 to 8",
    );
    check(
        "drift = ['1%']",
        "line 2: drift: expected one value, or one for",
    );
    check(
        "title = \"\\u001b[2J\"",
        "line 2: title: contains the control",
    );
    check(
        "without = 'drfit'",
        "line 2: without: unknown rule 'drfit'; did",
    );
    check("[[client]]\nttl = '1s'", "line 3: ttl: belongs at the top");
    check(
        "[expect]\nonec = 'broken'",
        "line 3: onec: unknown claim 'onec'; did",
    );
    check(&"[[client]]\n".repeat(8), "line 2: client: expected 1 to 8");
    check(&"#".repeat(70_000), "the file exceeds 64 KiB");
    check("flaw = 'counted-permits'", "line 2: flaw: needs permits");
    check(
        "at-most-once = true",
        "line 2: at-most-once: needs once-per",
    );
    check(
        "permits = 2\nonce-per = '1m'",
        "line 2: permits: permits, once-per and shared exclude",
    );
    check(
        "permits = 2\n[[client]]\nfenced = true",
        "line 2: permits: permits, once-per and shared are simulated only",
    );
    let crash = |more: &str, message| check(&format!("[[fault]]\nkind = 'crash'\n{more}"), message);
    crash("", "line 2: client: missing");
    crash(
        "client = 'b'",
        "line 4: client: expected a client from a to a",
    );
    crash("client = 'a'\nfor = '1s'", "line 5: unknown key 'for'");
    crash(
        "client = 'a'\nwhen = 'a hold'",
        "line 5: when: unknown event 'hold'; did",
    );
    crash(
        "client = 'a'\nat = '1s'\nwhen = 'a holds'",
        "line 6: when: a fault has only one",
    );
    let newer = ScenarioFile::parse(b"version = 2\nnew = 1").unwrap_err();
    assert!(newer.to_string().contains("reads version 1"), "{newer}");
}

#[test]
fn an_invalid_group_is_rejected() {
    check("group = 'M1'", "line 2: group: expected a primary and");
    check(
        "group = [1, 2]\npermits = 2",
        "line 2: group: is not simulated",
    );
    check(
        "replica-returns = '1s'",
        "line 2: replica-returns: needs group",
    );
}

#[test]
fn the_verdicts_of_a_group_depend_on_its_replica() {
    let verdict = |name, changes| {
        let (file, result) = changed(name, changes);
        result.map(|_| file.run().findings.verdict(Claim::OneHolder))
    };
    assert_eq!(
        verdict("stale-primary-confirmed", "group=[]"),
        Ok(Verdict::Broken)
    );
    assert_eq!(
        verdict("stale-primary", "group=[3,4] a.try-once=on"),
        Ok(Verdict::Upheld)
    );
    assert_eq!(
        verdict("replica-returns", "replica-returns=5s"),
        Ok(Verdict::Upheld)
    );
    let error = verdict("stale-primary-confirmed", "masters=3").unwrap_err();
    assert!(
        error.to_string().starts_with("group: names a master"),
        "{error}"
    );
}

#[test]
fn files_saved_on_windows_are_read() {
    let original = file("payment-fenced").unwrap().to_string();
    let windows = format!("\u{feff}{}", original.replace('\n', "\r\n"));
    let utf16 = |unit: fn(u16) -> [u8; 2]| windows.encode_utf16().flat_map(unit).collect();
    for bytes in [
        windows.clone().into_bytes(),
        utf16(u16::to_le_bytes),
        utf16(u16::to_be_bytes),
    ] {
        assert_eq!(ScenarioFile::parse(&bytes).unwrap().to_string(), original);
    }
}

#[test]
fn malformed_text_is_rejected_with_its_line_and_encoding() {
    for (bytes, message) in [
        (&b"version = 1\n# caf\xe9"[..], "line 2: invalid UTF-8;"),
        (b"\xff\xfe\n\0\0\xd8", "line 2: invalid UTF-16LE;"),
        (b"\xfe\xff\0#\0", "line 1: invalid UTF-16BE;"),
    ] {
        let error = ScenarioFile::parse(bytes).unwrap_err().to_string();
        assert!(error.starts_with(message), "{error}");
    }
}

#[test]
fn overrides_change_the_verdict() {
    for (name, changes, verdict) in [
        ("payment-paused-holder", "pause=500ms", Verdict::Upheld),
        ("payment-paused-holder", "ttl=20s", Verdict::Upheld),
        (
            "payment-paused-holder",
            "ttl=60s pause=90s",
            Verdict::Broken,
        ),
        ("payment-paused-holder", "fencing=on", Verdict::Upheld),
        ("payment-paused-holder", "fault.1=none", Verdict::Upheld),
        ("payment-watchdog", "a.watchdog=off", Verdict::Broken),
        ("restart-with-quarantine", "restarts=off", Verdict::Broken),
        ("restart-without-quarantine", "masters=5", Verdict::Upheld),
        ("payment-failover", "fault.1.after=50ms", Verdict::Upheld),
        ("clock-forward", "masters=8", Verdict::Broken),
    ] {
        let (file, warnings) = changed(name, changes);
        assert_eq!(warnings, Ok(Vec::new()), "{changes}");
        assert_eq!(
            file.run().findings.verdict(Claim::Once),
            verdict,
            "{changes}"
        );
        assert_eq!(file.expected, []);
    }
}

#[test]
fn overrides_without_effect_are_reported() {
    for (name, changes, warning) in [
        ("payment-token", "pause=1s", "changes nothing"),
        ("payment-token", "persistence=always", "do not affect"),
        ("payment-token", "fencing=on", "ignores fencing"),
        ("payment-token", "write-gap=1s", "ignores write-gap"),
        ("payment-token", "extension-ttl=1s", "ignores extension-ttl"),
        ("kleppmann-4-restart", "masters=2", "removes the faults"),
        (
            "payment-fenced",
            "fault.1.when=b\u{a0}loses",
            "never triggered",
        ),
    ] {
        let (file, warnings) = changed(name, changes);
        let warnings = [warnings.unwrap(), file.warnings(&file.run().history)].concat();
        assert!(
            warnings.concat().contains(warning),
            "{changes}: {warnings:?}"
        );
    }
}

#[test]
fn a_rule_is_called_disabled_only_if_a_client_lacks_it() {
    for (name, changes, is_disabled, unaffected) in [
        ("kleppmann-5-asking", "seed=2", true, 0),
        ("kleppmann-5-asking", "lock=redlock", false, 2),
        ("kleppmann-5-asking", "lock=none", false, 2),
        ("kleppmann-5-asking", "fencing=on", false, 2),
        ("kleppmann-5-asking", "b.lock=redlock", true, 1),
        ("split-votes-left", "fencing=on", true, 0),
        ("suspended-uncounted", "lock=redlock", true, 0),
        ("late-undo-same-token", "lock=redlock", true, 0),
    ] {
        let (file, _) = changed(name, changes);
        let outcome = file.run();

        let notes = file.notes_for(&outcome);
        let is_noted = notes.iter().any(|(label, _)| *label == "Disabled rule");
        assert_eq!(is_noted, is_disabled, "{name} {changes}");

        let warnings = file.warnings(&outcome.history).concat();
        let count = warnings.matches("is not affected by `without`").count();
        assert_eq!(count, unaffected, "{name} {changes}: {warnings}");
    }
}

#[test]
fn texts_do_not_describe_settings_that_an_override_has_undone() {
    for (name, changes, untrue) in [
        ("payment-fenced", "lock=redlock", "uses fencing tokens"),
        ("payment-fenced", "lock=none", "has a watchdog"),
        ("payment-fenced", "lock=setnx", "has a watchdog"),
        ("payment-fenced", "lock=set-nx-px", "the quorum is three"),
        ("payment-fenced", "a.lock=none", "Two clients compete"),
        ("payment-fenced", "a.lock=setnx", "masters, no TTL"),
        ("payment-fenced", "b.lock=redlock", "Lock: the plain client"),
        ("restart-of-all-strict", "lock=redlock", "restart policy"),
        ("payment-fenced", "title=Mine fencing=off", "Story: Worker"),
    ] {
        let (file, _) = changed(name, changes);
        let run = file.run();

        let mut texts = vec![
            format!("Story: {}", file.story),
            setting(&run.plan),
            narrate(&run.plan, &run.history, &run.findings).to_string(),
        ];
        texts.extend(details(&run.plan).iter().map(ToString::to_string));
        let notes = file.notes_for(&run).into_iter();
        texts.extend(notes.map(|(label, note)| format!("{label}: {note}")));

        let texts = texts.join("\n");
        assert!(!texts.contains(untrue), "{name} {changes}\n{texts}");
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn extreme_values_are_rejected_or_run_and_render() {
    let extremes: Vec<&str> = "masters=1 masters=8 ttl=10ms ttl=5m max-ttl=5m extension-ttl=10ms drift=50% \
        drift=-50% a.drift=50% b.drift=-50% min-latency=1us max-latency=60s reply-delay=1h uptime=100h \
        clock-offset-hours=-48 new-deployment=on restarts=read-only time-limit=1ms start=1h connect=1s work=0 \
        work=1h write-gap=0 write-gap=5s jobs=16 lock=none a.lock=setnx-expire fencing=on try-once=on pause=1h \
        pause=1us fault.1=none fault.1.at=0 fault.1.by=-1h without=lost-is-final a.masters=[1,1,1] lock=redlock \
        b.lock=redlock permits=4 a.shared=on once-per=15s clock-offset=-1h \
        fault={kind='restart',master=[1,1],for='1us'} fault={kind='crash',client='a'} \
        fault={kind='partition',for='1h'} fault={kind='failover-and-back',master=1,lag='1h'}"
        .split(' ')
        .collect();
    let (names, mut draws): (Vec<_>, _) = (files().map(|one| one.0).collect(), SeededRng::new(0));
    let mut accepted = 0;
    for _ in 0..300 {
        let changes = [(); 4].map(|()| draws.one_of(&extremes)).join(" ");
        if let (file, Ok(_)) = changed(draws.one_of(&names), &changes) {
            let outcome = file.run();
            assert_eq!(reparse(&file).run().history, outcome.history, "{file}");
            assert!(file.page(&outcome, "").contains("</html>"));
            accepted += 1;
        }
    }
    assert!(accepted > 150, "{accepted}");
}
