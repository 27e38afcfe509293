//! Changes of the list of masters.

use std::thread;

use super::workload::assert_undisturbed;
use super::{MAX_TTL, operator, printed, server, start, teams};
use crate::recovery::{Outcome, tell};

/// Follows the steps up to the repair. `added` is the number of a new server.
#[expect(clippy::disallowed_methods, reason = "the wait is one of the steps")]
fn change_list(old: &[String], new: &[String], added: Option<usize>) {
    let [admit, repair] = printed("operating.md", "Changing the list of masters");
    let operator = operator(new);

    if let Some(number) = added {
        assert_undisturbed(&teams(old), || {
            let admit = admit.replace('2', &number.to_string());
            operator.run(&admit).expect(0);
        });
    }

    assert_undisturbed(&teams(new), || {
        thread::sleep(MAX_TTL);
        assert_eq!(operator.run(&repair).expect(0).err, "");
    });
}

#[test]
#[ignore = "slow"]
fn one_server_grows_to_three_and_leaves_without_a_pause_or_a_second_run() {
    let mut servers = vec![server().start().unwrap()];
    let mut list = vec![servers[0].url()];
    for team in teams(&list) {
        assert_eq!(team.token("idle"), (1, false));
        assert_eq!(team.job("daily"), Outcome::Ran);
    }

    for number in [2, 3] {
        servers.push(server().start().unwrap());
        let old = list.clone();
        list.push(servers[number - 1].url());
        change_list(&old, &list, Some(number));
    }
    change_list(&list, &list[1..], None);

    for team in teams(&list[1..]) {
        assert_eq!(team.token("idle"), (2, false));
        assert_eq!(team.job("daily"), Outcome::Skipped);
        assert_eq!(team.job("due"), Outcome::Ran);
    }
}

#[test]
#[ignore = "slow"]
fn a_job_that_a_bare_quorum_has_recorded_survives_two_removals() {
    let fleet = start(5);
    let list = fleet.urls();
    for team in teams(&list) {
        assert_eq!(team.job("daily"), Outcome::Ran);
    }
    let records = "quorumlock:done:locks:daily quorumlock:done:billing:daily";
    tell(&fleet[3..], &format!("DEL {records}"));

    change_list(&list, &list[1..], None);
    change_list(&list[1..], &list[2..], None);

    // That was the last of the three masters that had recorded the job.
    fleet[2].kill();
    for team in teams(&list[2..]) {
        assert_eq!(team.job("daily"), Outcome::Skipped);
    }
}
