//! Remedies are followed to the letter. None may end another quarantine, delete another key, or move
//! a client to other keys.

use quorumlock_masters::{Fleet, Server};
use serde_json::Value;

use super::{Outcome, Shell, restart_empty, restart_gracefully, tell};
use crate::published::rights::{create_user, published};
use crate::support::undeclared;

/// A shell in which no quarantine ends by itself.
fn patient(urls: Vec<String>) -> Shell {
    Shell::new(urls).with("MAX_TTL", "10m")
}

/// The URLs of a user from the published ACL file.
fn urls_of(fleet: &Fleet, user: &str) -> Vec<String> {
    let create = |server| create_user(server, user, &published(user), "");
    fleet.iter().map(create).collect()
}

/// The findings of this check that concern the master with this index.
fn findings(shell: &Shell, check: &str, master: usize) -> Vec<Value> {
    let report = shell.run("doctor --json").json();
    let is_wanted = |finding: &&Value| {
        let masters = finding["masters"].as_array().unwrap();
        finding["check"] == check && masters.contains(&master.into())
    };
    let all = report["findings"].as_array().unwrap().iter();
    all.filter(is_wanted).cloned().collect()
}

/// The remedy of the only such finding.
#[track_caller]
fn remedy(shell: &Shell, check: &str, master: usize) -> String {
    let findings = findings(shell, check, master);
    assert_eq!(findings.len(), 1, "{findings:#?}");
    findings[0]["mend"].as_str().unwrap().to_owned()
}

/// The arguments of each `masters admit` that `text` quotes.
fn admissions(text: &str) -> Vec<&str> {
    let quoted = text.split('`').skip(1).step_by(2);
    let commands = quoted.filter_map(|span| span.strip_prefix("quorumlock "));
    commands
        .filter(|command| command.starts_with("masters admit"))
        .collect()
}

/// Whether each master is kept from voting.
fn quarantined(shell: &Shell) -> Vec<bool> {
    let is_waiting = |master| !findings(shell, "restarts", master).is_empty();
    (0..shell.urls.len()).map(is_waiting).collect()
}

#[test]
fn admitting_a_new_server_leaves_a_restarted_one_quarantined() {
    let fleet = Fleet::start(5);
    let before = patient(fleet.urls()[..4].to_vec());
    before.run("masters admit").expect(0);
    restart_gracefully(&fleet[..1]);

    let shell = patient(fleet.urls());
    let of_restarted = remedy(&shell, "restarts", 0);
    for command in admissions(&remedy(&shell, "restarts", 4)) {
        shell.run(command).expect(0);
    }

    assert_eq!(quarantined(&shell), [true, false, false, false, false]);
    assert!(admissions(&of_restarted).is_empty(), "{of_restarted}");
}

#[test]
fn a_new_server_is_admitted_apart_from_an_emptied_one_that_looks_the_same() {
    let fleet = Fleet::start(5);
    let before = patient(fleet.urls()[..4].to_vec());
    before.run("masters admit").expect(0);
    restart_empty(&fleet[..1]);

    // The operator knows which server is new, and follows the last condition.
    let shell = patient(fleet.urls());
    let remedy = remedy(&shell, "restarts", 4);
    shell.run(admissions(&remedy).last().unwrap()).expect(0);

    assert_eq!(quarantined(&shell), [true, false, false, false, false]);
    assert!(remedy.contains("If master 5 has never"), "{remedy}");
}

#[test]
fn a_new_deployment_is_admitted_at_once_so_that_tokens_start_at_one() {
    for count in [1, 3] {
        let fleet = Fleet::start(count);
        let shell = patient(fleet.urls()).with("RESTARTS", "strict");

        let remedy = remedy(&shell, "restarts", 0);
        let [command] = admissions(&remedy)[..] else {
            panic!("{remedy}");
        };
        shell.run(command).expect(0);

        assert_eq!(shell.token("a"), (1, false));
    }
}

#[test]
fn an_admission_after_the_first_client_names_forget_for_the_jobs_that_stay_refused() {
    for count in [1, 3] {
        let fleet = undeclared(count);
        let shell = Shell::new(fleet.urls());
        assert_eq!(shell.job("a"), Outcome::Refused);

        for line in ["masters admit", "masters admit 1 --json"] {
            let said = shell.run(line);
            for text in ["is still refused", "`quorumlock forget JOB`"] {
                assert!(said.expect(0).err.contains(text), "{said:?}");
            }
        }
        assert_eq!(shell.job("a"), Outcome::Refused);

        shell.run("forget a").expect(0);
        assert_eq!(shell.job("a"), Outcome::Ran);
    }
}

#[test]
fn an_admission_names_forget_only_if_jobs_are_refused() {
    let check = |shell: &Shell, job: &str, outcome: Outcome| {
        let said = shell.run("masters admit");
        let is_named = said.expect(0).err.contains("forget");
        assert_eq!(is_named, outcome == Outcome::Refused, "{job}: {said:?}");
        assert_eq!(shell.job(job), outcome, "{job}");
    };

    let fleet = undeclared(3);
    let shell = patient(fleet.urls());
    check(&shell, "new", Outcome::Ran);
    restart_empty(&fleet[..1]);
    check(&shell, "minority-lost", Outcome::Ran);
    restart_empty(&fleet[..2]);
    check(&shell, "majority-lost", Outcome::Refused);
    check(&shell.with("RESTARTS", "off"), "unchecked", Outcome::Ran);

    // For a group that is the only master, the operator also vouches for the records.
    let fleet = undeclared(1);
    let shell = patient(vec![format!("{}?replicas=0", fleet[0].url())]);
    shell.run("run first -n -- true");
    check(&shell, "group", Outcome::Ran);
}

#[test]
fn no_admission_is_advised_for_the_only_master_after_a_restart() {
    for parameters in ["", "?replicas=0"] {
        let fleet = Fleet::start(1);
        let shell = patient(vec![format!("{}{parameters}", fleet[0].url())]);
        shell.run("masters admit").expect(0);
        restart_gracefully(&fleet);

        let remedy = remedy(&shell, "restarts", 0);
        // A raised maximum TTL has a way out of its own, for which all clients must stop.
        let (remedy, _) = remedy.split_once("If the maximum TTL").unwrap();
        assert!(admissions(remedy).is_empty(), "{remedy}");
    }
}

#[test]
fn a_host_without_its_prefix_is_asked_for_it_before_any_permission() {
    let fleet = Fleet::start(3);
    let forgetful = patient(urls_of(&fleet, "quorumlock"));
    let prefixed = forgetful.with("PREFIX", "locks:");
    prefixed.run("acquire job --ttl 10m").expect(0);

    for shell in [forgetful.clone(), forgetful.with("PREFIX", "lock:")] {
        let said = shell.run("run job -n -- true");
        let (_, hint) = said.expect(69).err.split_once("hint: ").unwrap();
        assert!(hint.starts_with("is the prefix missing"), "{said:?}");

        let remedy = remedy(&shell, "rights", 0);
        assert!(remedy.starts_with("Is --prefix"), "{remedy}");
    }

    prefixed.run("run job -n -- true").expect(75);
}

#[test]
fn a_forbidden_command_is_not_blamed_on_the_prefix() {
    let fleet = Fleet::start(1);
    let shell = patient(urls_of(&fleet, "operator")).with("PREFIX", "locks:");
    shell.run("masters admit").expect(0);
    tell(&fleet, "ACL SETUSER operator -set");

    let said = shell.run("run job -n -- true");
    assert!(said.expect(69).err.contains("hint: grant"), "{said:?}");

    let findings = Value::from(findings(&shell, "rights", 0)).to_string();
    assert!(
        findings.contains("+set") && !findings.contains("prefix"),
        "{findings}"
    );
}

#[track_caller]
fn assert_only_scan_is_blamed(messages: &str) {
    assert!(
        messages.contains("+scan") && messages.contains("`operator`"),
        "{messages}"
    );
    for wrong in ["waiting", "~quorumlock", "grant"] {
        assert!(!messages.contains(wrong), "{wrong}: {messages}");
    }
}

#[test]
fn a_repair_without_scan_fails_before_it_waits() {
    for count in [1, 3] {
        let fleet = Fleet::start(count);
        patient(fleet.urls()).run("masters admit").expect(0);
        restart_gracefully(&fleet[count - 1..]);

        let service = patient(urls_of(&fleet, "quorumlock")).with("PREFIX", "locks:");
        assert_only_scan_is_blamed(&service.run("masters repair").expect(69).err);
    }
}

#[test]
fn a_repair_without_scan_after_the_quarantine_names_the_user_who_can() {
    let fleet = Fleet::start(3);
    Shell::new(fleet.urls()).run("masters admit").expect(0);
    restart_gracefully(&fleet[..1]);
    let shell = |user| Shell::new(urls_of(&fleet, user)).with("PREFIX", "locks:");

    // With the third master down, the lock needs the restarted one's vote.
    let (service, operator) = (shell("quorumlock"), shell("operator"));
    let mut without_third = service.clone();
    let down = Server::start();
    down.kill();
    without_third.urls[2] = down.url();
    without_third.run("run a --wait 60s -- true").expect(0);

    assert_only_scan_is_blamed(&service.run("masters repair").expect(69).err);
    operator.run("masters repair").expect(0);
}

#[test]
fn a_repair_that_can_do_without_scan_is_not_refused() {
    // The first needs no copy. The second copies from the first two masters only.
    for (count, command) in [(1, "masters repair --accept-loss"), (3, "masters repair")] {
        let fleet = Fleet::start(count);
        let shell = Shell::new(fleet.urls());
        shell.run("masters admit").expect(0);
        restart_gracefully(&fleet[count - 1..]);
        tell(&fleet[count - 1..], "ACL SETUSER default -scan");

        shell.run(command).expect(0);
    }
}

#[test]
fn deleting_the_key_that_never_expires_spares_the_same_name_without_the_prefix() {
    let fleet = Fleet::start(1);
    tell(&fleet, "SET locks:job 3f1c9a2b3f1c9a2b3f1c9a2b3f1c9a2b");
    tell(&fleet, "SET job data");
    let shell = patient(fleet.urls()).with("PREFIX", "locks:");

    let findings = findings(&shell, "endless", 0);
    let what = findings[0]["what"].as_str().unwrap();
    tell(&fleet, &format!("DEL {}", what.split('"').nth(1).unwrap()));

    assert!(fleet[0].exists("job"), "{what}");
    shell.run("run job -n -- true").expect(0);
}

#[test]
fn only_a_malformed_marker_is_to_be_deleted() {
    let fleet = Fleet::start(3);
    let shell = patient(fleet.urls());
    shell.run("masters admit").expect(0);

    let of_another_ttl = remedy(&shell.with("MAX_TTL", "5m"), "restarts", 0);
    assert!(!of_another_ttl.contains("delete"), "{of_another_ttl}");

    tell(&fleet[..1], "SET quorumlock:member other");
    let of_malformed = remedy(&shell, "restarts", 0);
    assert!(
        of_malformed.contains("delete it only once"),
        "{of_malformed}"
    );
}

#[test]
fn setting_an_invalid_counter_as_advised_keeps_its_tokens_rising() {
    let fleet = Fleet::start(3);
    let shell = Shell::new(fleet.urls());
    shell.run("masters admit").expect(0);

    // Token 7 reached two masters. One loses it, and the other's counter is overwritten.
    tell(&fleet[..1], "SET quorumlock:fence:a junk");
    tell(&fleet[1..2], "SET quorumlock:fence:a 6");
    tell(&fleet[2..], "SET quorumlock:fence:a 7");
    restart_empty(&fleet[2..]);

    let said = shell.run("masters repair");
    let advice = "set quorumlock:fence:a on master 1 to at least the last token";
    assert!(said.expect(69).err.contains(advice), "{said:?}");

    tell(&fleet[..1], "SET quorumlock:fence:a 7");
    shell.run("masters repair").expect(0);
    assert_eq!(shell.token("a"), (8, false));
}
