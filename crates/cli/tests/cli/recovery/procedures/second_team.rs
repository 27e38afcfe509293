//! A repair covers every team's prefix, or fails and names the permission.

use quorumlock_masters::Server;

use super::workload::assert_undisturbed;
use super::{findings, operator, printed, start, teams};
use crate::published::rights::published;
use crate::recovery::{JUMPED, Outcome, Shell, tell};

/// Gives `operator` only the keys of the service with its prefix, until the servers restart.
fn limit_operator(servers: &[Server]) {
    let mut keys = published("quorumlock");
    keys.retain(|rule| rule.starts_with('~'));
    let command = format!("ACL SETUSER operator resetkeys {}", keys.join(" "));
    tell(servers, &command);
}

#[track_caller]
fn assert_repair_needs_all_keys(shell: &Shell) {
    let said = shell.run("masters repair");
    let remedy = "run this as a user with ~quorumlock:*";
    assert!(said.expect(69).err.contains(remedy), "{said:?}");
    assert!(!said.err.contains("to at least the last token"), "{said:?}");
}

/// What a successful repair says on standard error.
fn repair(shell: &Shell) -> String {
    shell.run("masters repair").expect(0).err.clone()
}

#[test]
#[ignore = "slow"]
fn a_rolling_restart_disturbs_neither_team() {
    let fleet = start(3);
    let operator = operator(&fleet.urls());
    let teams = teams(&fleet.urls());
    let [_, repair] = printed("restarts.md", "Rolling restarts");
    assert!(teams.iter().all(|team| team.token("idle") == (1, false)));

    assert_undisturbed(&teams, || {
        for server in fleet.iter() {
            server.restart();
            operator.run(&repair).expect(0);
        }
    });

    assert!(findings(&operator, "fences").is_empty());
    for team in teams {
        assert_eq!(team.token("idle"), (2, false));
        assert_eq!(team.job("due"), Outcome::Ran);
    }
}

#[test]
#[ignore = "slow"]
fn a_repair_that_would_skip_a_team_fails_and_its_remedy_works() {
    let fence = |team: &Shell| assert_eq!(team.token("idle"), (1, false));
    let job = |team: &Shell| assert_eq!(team.job("daily"), Outcome::Ran);

    for use_masters in [fence, job] {
        let fleet = start(3);
        let operator = operator(&fleet.urls());
        let [_, billing] = teams(&fleet.urls());
        use_masters(&billing);

        fleet[0].restart();
        limit_operator(&fleet);
        assert_repair_needs_all_keys(&operator);

        tell(&fleet, "ACL SETUSER operator ~quorumlock:*");
        assert_eq!(repair(&operator), "");
        assert!(findings(&operator, "fences").is_empty());

        // The team depends on the first master for the second one's repair.
        fleet[1].restart();
        repair(&operator);
        assert!(billing.token("idle").0 < JUMPED);
        assert_eq!(billing.job("due"), Outcome::Ran);
    }
}

#[test]
fn a_forbidden_command_is_not_taken_for_a_forbidden_prefix() {
    let fleet = start(3);
    let operator = operator(&fleet.urls());
    let [_, billing] = teams(&fleet.urls());
    assert_eq!(billing.token("idle"), (1, false));

    tell(&fleet, "ACL SETUSER operator -pttl");
    let said = operator.run("masters repair");
    assert!(said.expect(69).err.contains("'pttl'"), "{said:?}");
    assert!(!said.err.contains("~quorumlock:"), "{said:?}");

    tell(&fleet, "ACL SETUSER operator +pttl");
    assert_eq!(repair(&operator), "");
}

#[test]
fn a_job_that_is_not_copied_to_an_added_master_fails_the_repair() {
    let fleet = start(2);
    let [_, billing] = teams(&fleet.urls()[..1]);
    assert_eq!(billing.job("daily"), Outcome::Ran);

    let operator = operator(&fleet.urls());
    limit_operator(&fleet);
    operator.run("masters admit 2").expect(0);
    assert_repair_needs_all_keys(&operator);
    let [_, billing] = teams(&fleet.urls());
    assert_eq!(billing.job("due"), Outcome::Refused);

    tell(&fleet, "ACL SETUSER operator ~quorumlock:*");
    assert_eq!(repair(&operator), "");
    assert!(fleet[1].exists("quorumlock:done:billing:daily"));
    assert_eq!(billing.job("due"), Outcome::Ran);
}

#[test]
#[ignore = "slow"]
fn a_narrow_user_repairs_masters_without_another_team() {
    let fleet = start(3);
    let operator = operator(&fleet.urls());
    let [team, billing] = teams(&fleet.urls());
    team.token("idle");
    team.job("daily");
    // Neither application data nor plain locks need a repair.
    tell(&fleet, "SET billing:data 1");
    billing.run("run plain -- true").expect(0);

    fleet[0].restart();
    limit_operator(&fleet);
    assert!(!repair(&operator).contains("warning"));
    assert!(findings(&operator, "fences").is_empty());
}

#[test]
fn a_repair_without_restart_detection_skips_no_team_either() {
    let fleet = start(3);
    let [_, billing] = teams(&fleet.urls());
    billing.with("RESTARTS", "off").token("idle");

    let operator = operator(&fleet.urls()).with("RESTARTS", "off");
    assert_eq!(repair(&operator), "");
    limit_operator(&fleet);
    assert_repair_needs_all_keys(&operator);
}

#[test]
fn a_service_that_cannot_see_repairs_names_the_permission() {
    let fleet = start(3);
    let [team, _] = teams(&fleet.urls());
    assert_eq!(team.token("a"), (1, false));
    fleet[0].restart();
    repair(&operator(&fleet.urls()));

    let mut rules = published("quorumlock");
    rules.retain(|rule| *rule != "~quorumlock:repair");
    let command = format!("ACL SETUSER quorumlock reset {}", rules.join(" "));
    tell(&fleet, &command);
    fleet[1].kill();

    let said = team.run("run b --fenced --wait 5s -- true");
    assert!(said.err.contains("~quorumlock:repair"), "{said:?}");
}
