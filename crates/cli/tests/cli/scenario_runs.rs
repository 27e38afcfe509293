//! `study run` with changed settings: long runs get verdicts, and the text describes this run.

use crate::support::{bare, output, words};

fn run(line: &str) -> String {
    let said = output(bare(), words(&format!("study run {line}")));
    said.expect(0).out.clone()
}

#[test]
fn the_figures_of_the_debate_get_a_verdict_and_a_small_page() {
    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("page.html");
    let out = run(&format!(
        "payment-paused-holder --set lock=redlock --set ttl=30s --set pause=90s --page {}",
        page.display()
    ));
    assert!(out.contains("broken   no job is done twice"), "{out}");
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.len() < 500_000, "{} bytes", page.len());
    assert!(page.contains("more are not shown"));
}

#[test]
fn long_outages_and_long_jobs_get_a_verdict() {
    for (line, verdict) in [
        ("majority-cut --set lock=redlock", "broken   every client"),
        ("payment-watchdog --set work=3m", "upheld   no job is done"),
    ] {
        let out = run(line);
        assert!(
            out.contains(verdict) && !out.contains("event limit"),
            "{out}"
        );
    }
}

#[test]
fn a_promoted_replica_has_the_writes_that_are_older_than_its_lag() {
    let failover = "stale-primary-confirmed --set restarts=off --set a.work=500ms";
    for (lag, story, verdict) in [
        ("1ms", "lags by 1 ms; it has the key of a", "upheld"),
        ("100ms", "lags by 100 ms; it lacks the key of a", "broken"),
    ] {
        let out = run(&format!("{failover} --set fault.2.lag={lag}"));
        let verdict = format!("{verdict:8} at most one client");
        for words in [story, &verdict, "M4 replaces M3", "(WAIT)"] {
            assert!(out.contains(words), "{words}: {out}");
        }
    }
}

#[test]
fn unconfirmed_writes_and_a_returning_replica_are_narrated() {
    for (scenario, words) in [
        (
            "stale-primary-confirmed",
            "no replica confirms the write on M3",
        ),
        (
            "replica-returns",
            "1,500 ms    The third node returns to M1",
        ),
    ] {
        let out = run(scenario);
        assert!(out.contains(words), "{out}");
    }
}

#[test]
fn each_acquisition_is_narrated_once() {
    let out = run("list-swapped --set fencing=on --full --json");
    let count = |words| out.matches(words).count();
    assert_eq!(
        (count(" acquires the lock"), count(r#""event":"holds""#)),
        (4, 4),
        "{out}"
    );
}

#[test]
fn full_output_has_every_message_in_the_terms_of_the_trace() {
    let out = run("payment-paused-holder --full");
    for words in [
        "fault: a is paused for 10 s",
        "0.000 ms  a asks M5 for the lock. At ",
    ] {
        assert!(out.contains(words), "{out}");
    }
    let json = run("payment-paused-holder --full --json");
    assert_eq!(
        out.matches("receives the reply at").count(),
        json.matches(r#""event":"received""#).count()
    );
    let search = output(
        bare(),
        words("study search --world careless --seeds 1000 --full"),
    );
    for out in [&out, &search.expect(0).out] {
        assert!(out.contains("M1 grants it") && !out.contains('{'), "{out}");
    }
}

#[test]
fn emptied_masters_pass_for_new_only_if_no_client_objects() {
    for (changes, is_misled) in [
        ("b.connect=0s", false),
        // Without the cut, a reconnects during the roll call.
        ("fault.2=none", false),
        ("restarts=strict", false),
        ("persistence=always", false),
        ("b.start=100ms", true),
    ] {
        let out = run(&format!("restart-of-all --set {changes}"));
        for words in [
            "broken   at most one client",
            "so there is no quarantine",
            "b let them vote without a quarantine",
        ] {
            assert_eq!(out.contains(words), is_misled, "{out}");
        }
    }
}

#[test]
fn an_assumption_is_stated_only_if_it_describes_the_run() {
    for (line, is_stated) in [
        ("payment-paused-holder", true),
        ("payment-paused-holder --seed 7", true),
        ("payment-paused-holder --set pause=2s", true),
        ("payment-paused-holder --set pause=500ms", false),
        ("payment-paused-holder --set fault.1=none", false),
        ("restart-without-quarantine --set restarts=default", false),
    ] {
        let out = run(line);
        assert_eq!(out.contains(" is violated"), is_stated, "{line}: {out}");
    }
    let out = run("payment-fenced --set check-fence=off");
    assert!(!out.contains("but the resource checks"), "{out}");
}

#[test]
fn an_edited_file_does_not_state_an_outdated_assumption() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("edited.toml");
    for (scenario, from, to) in [
        ("payment-fenced", "for = \"10s\"", "for = \"10ms\""),
        ("restart-without-quarantine", "restarts = \"off\"", ""),
    ] {
        let file = output(bare(), ["study", "export", scenario]).out;
        std::fs::write(&path, file.replace(from, to)).unwrap();
        let out = output(bare(), ["study", "run", path.to_str().unwrap()]).out;
        assert!(out.contains("All tested claims were upheld"), "{out}");
        assert!(!out.contains(" is violated"), "{out}");
    }
}

#[test]
fn the_page_explains_the_assumption_of_a_group() {
    let folder = tempfile::tempdir().unwrap();
    let page = folder.path().join("page.html");
    run(&format!("replica-returns --page {}", page.display()));
    assert!(
        std::fs::read_to_string(page)
            .unwrap()
            .contains("<b>A7</b>: ")
    );
}
