//! A repair covers every team's prefix, or says that it does not.

use quorumlock_masters::{Fleet, Server};

use super::workload::assert_undisturbed;
use super::{findings, operator, printed, remedy, start, teams};
use crate::recovery::{JUMPED, Outcome, Shell, tell};

const SKIPPED: &str = "has skipped other prefixes";

/// The `users.conf` of the first release, and of a later one that shares the records of repairs.
const RELEASED: [&str; 2] = [
    include_str!("../../../../../../docker/masters/users.conf"),
    include_str!("../../../../../../docker/masters/users.conf"),
];

/// Gives `operator` the rules of a released file, until the servers restart.
fn limit_operator(servers: &[Server], users: &str) {
    let mut lines = users.lines();
    let rules = lines.find_map(|line| line.strip_prefix("user operator "));
    let command = format!("ACL SETUSER operator resetkeys {}", rules.unwrap());
    tell(servers, &command);
}

/// Restarts a master, and returns what a repair under that file says.
fn repair_under(users: &str, fleet: &Fleet, master: usize) -> String {
    fleet[master].restart();
    limit_operator(fleet, users);
    repair(&operator(&fleet.urls()))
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
            let said = operator.run(&repair);
            assert!(!said.expect(0).err.contains(SKIPPED), "{said:?}");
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
fn a_repair_that_skips_a_team_says_so_and_its_remedy_works() {
    let fence = |team: &Shell| assert_eq!(team.token("idle"), (1, false));
    let job = |team: &Shell| assert_eq!(team.job("daily"), Outcome::Ran);

    for (users, use_masters) in RELEASED
        .into_iter()
        .flat_map(|it| [fence, job].map(|f| (it, f)))
    {
        let fleet = start(3);
        let operator = operator(&fleet.urls());
        let [_, billing] = teams(&fleet.urls());
        use_masters(&billing);

        let warning = repair_under(users, &fleet, 0);
        for words in [SKIPPED, "\"billing:", "grant the user ~quorumlock:*"] {
            assert!(warning.contains(words), "{warning}");
        }
        assert!(remedy(&operator, "fences").contains("~quorumlock:*"));
        operator.run("doctor").expect(0);

        tell(&fleet, "ACL SETUSER operator ~quorumlock:*");
        assert_eq!(repair(&operator), "");
        assert!(findings(&operator, "fences").is_empty());

        // The team depends on the first master for the second one's repair.
        fleet[1].restart();
        assert!(!repair(&operator).contains(SKIPPED));
        assert!(billing.token("idle").0 < JUMPED);
        assert_eq!(billing.job("due"), Outcome::Ran);
    }
}

#[test]
#[ignore = "slow"]
fn a_master_that_refuses_writes_for_another_team_fails_no_repair() {
    for (setting, cause) in [
        ("maxmemory", "out of memory"),
        ("min-replicas-to-write", "NOREPLICAS"),
    ] {
        let fleet = start(3);
        let operator = operator(&fleet.urls());
        let [_, billing] = teams(&fleet.urls());
        assert_eq!(billing.token("idle"), (1, false));
        // If the third master lacked the counter, the final copy to all masters would fail.
        tell(&fleet, "SET quorumlock:fence:billing:idle 1");
        repair_under(RELEASED[1], &fleet, 2);

        tell(&fleet, "ACL SETUSER operator ~quorumlock:*");
        tell(&fleet[2..], &format!("CONFIG SET {setting} 1"));
        let warning = repair(&operator);
        for words in [SKIPPED, "master 3", cause] {
            assert!(warning.contains(words), "{warning}");
        }

        tell(&fleet[2..], &format!("CONFIG SET {setting} 0"));
        assert_eq!(repair(&operator), "");
        assert!(findings(&operator, "fences").is_empty());
    }
}

#[test]
fn a_forbidden_command_is_not_taken_for_a_forbidden_prefix() {
    let fleet = start(3);
    let operator = operator(&fleet.urls());
    let [_, billing] = teams(&fleet.urls());
    assert_eq!(billing.token("idle"), (1, false));

    tell(&fleet, "ACL SETUSER operator -pttl");
    let warning = repair(&operator);
    assert!(warning.contains(SKIPPED), "{warning}");
    assert!(warning.contains("'pttl'"), "{warning}");
    assert!(!warning.contains("~quorumlock:"), "{warning}");

    tell(&fleet, "ACL SETUSER operator +pttl");
    assert_eq!(repair(&operator), "");
}

#[test]
fn a_job_that_is_not_copied_to_an_added_master_is_reported() {
    let fleet = start(2);
    let [_, billing] = teams(&fleet.urls()[..1]);
    assert_eq!(billing.job("daily"), Outcome::Ran);

    let operator = operator(&fleet.urls());
    limit_operator(&fleet, RELEASED[1]);
    operator.run("masters admit 2").expect(0);
    assert!(repair(&operator).contains(SKIPPED));
    assert_eq!(findings(&operator, "fences")[0]["masters"][0], 1);
    let [_, billing] = teams(&fleet.urls());
    assert_eq!(billing.job("due"), Outcome::Refused);

    tell(&fleet, "ACL SETUSER operator ~quorumlock:*");
    assert_eq!(repair(&operator), "");
    assert!(findings(&operator, "fences").is_empty());
    assert!(fleet[1].exists("quorumlock:done:billing:daily"));
    assert_eq!(billing.job("due"), Outcome::Ran);
}

#[test]
#[ignore = "slow"]
fn a_repair_is_quiet_without_another_team() {
    for users in RELEASED {
        let fleet = start(3);
        let [team, billing] = teams(&fleet.urls());
        team.token("idle");
        team.job("daily");
        // Neither application data nor plain locks need a repair.
        tell(&fleet, "SET billing:data 1");
        billing.run("run plain -- true").expect(0);

        let said = repair_under(users, &fleet, 0);
        assert!(!said.contains(SKIPPED), "{said}");
        assert!(findings(&operator(&fleet.urls()), "fences").is_empty());
    }
}

#[test]
fn a_repair_without_restart_detection_says_what_it_skips() {
    let fleet = start(3);
    let [_, billing] = teams(&fleet.urls());
    billing.with("RESTARTS", "off").token("idle");

    let operator = operator(&fleet.urls()).with("RESTARTS", "off");
    assert_eq!(repair(&operator), "");
    limit_operator(&fleet, RELEASED[1]);
    assert!(repair(&operator).contains(SKIPPED));
}

#[test]
#[ignore = "slow"]
fn a_team_that_was_skipped_too_often_is_repaired_by_a_jump() {
    let fleet = start(3);
    let operator = operator(&fleet.urls());
    let [team, billing] = teams(&fleet.urls());
    assert_eq!([&team, &billing].map(|it| it.token("idle").0), [1, 1]);
    for master in 0..2 {
        repair_under(RELEASED[1], &fleet, master);
    }

    tell(&fleet, "ACL SETUSER operator ~quorumlock:*");
    assert!(repair(&operator).contains("with an empty prefix"));
    assert_eq!(team.token("idle"), (2, false));

    let said = operator.run("masters repair --prefix ''");
    assert!(said.expect(0).err.contains("jumped"), "{said:?}");
    assert_eq!(repair(&operator), "");
    assert!(findings(&operator, "fences").is_empty());
    assert!(billing.token("idle").0 > JUMPED);
}
