//! The limits of the recovery, and what the commands say about it.

use std::assert_matches;
use std::time::Duration;

use quorumlock_masters::{Fleet, Group, Server, Shift, eventually};

use super::Outcome::{Ran, Refused};
use super::{JUMPED, Shell, crash, restart_empty, restart_gracefully, tell};
use crate::support::WAIT_LIMIT;

fn used(count: usize) -> (Fleet, Shell) {
    let fleet = Fleet::start(count);
    let shell = Shell::new(fleet.urls());
    shell.run("masters admit").expect(0);
    assert_eq!(shell.token("a"), (1, false));
    (fleet, shell)
}

#[test]
fn emptied_masters_repeat_no_token_and_no_job_while_no_client_runs() {
    let fleet = Fleet::start(3);
    let shell = Shell::new(fleet.urls()).with("MAX_TTL", "1h");
    assert_eq!((shell.token("a"), shell.job("job")), ((1, false), Ran));

    restart_empty(&fleet);
    shell.run("run b --no-wait -- true").expect(0);
    assert_matches!(shell.token("a"), (JUMPED.., false));
    assert_eq!(shell.job("job"), Refused);
    shell.run("forget job").expect(0);
    assert_eq!(shell.job("job"), Ran);
}

#[test]
fn the_variable_keeps_flagged_tokens_until_another_client_jumps() {
    let (fleet, shell) = used(1);
    let small = shell.with("FENCE_JUMP", "off");
    restart_gracefully(&fleet);
    assert_eq!(small.token("a"), (2, true));
    assert!(
        small
            .run("masters repair")
            .expect(69)
            .err
            .contains("switched off")
    );
    assert!(
        shell
            .run("masters repair")
            .expect(0)
            .err
            .contains("have jumped")
    );
    assert_matches!(small.token("b"), (JUMPED.., false));
    assert!(small.run("doctor").out.contains("quorumlock forget JOB"));

    let said = shell.with("FENCE_JUMP", "never").run("run a -- true");
    assert!(said.expect(2).err.contains("QUORUMLOCK_FENCE_JUMP"));
}

#[test]
fn a_counter_ahead_of_the_clock_stays_flagged_until_the_loss_is_accepted() {
    let (fleet, shell) = used(1);
    shell
        .run("raise-fence high --seen 4000000000000000")
        .expect(0);
    restart_gracefully(&fleet);
    assert_eq!(shell.token("high"), (4_000_000_000_000_001, true));
    assert_matches!(shell.token("a"), (JUMPED.., false));
    assert!(
        shell
            .run("masters repair")
            .expect(69)
            .err
            .contains("fence:high is ahead")
    );
    shell.run("masters repair --accept-loss").expect(0);
    assert_eq!(shell.token("high"), (4_000_000_000_000_002, false));
    assert_matches!(shell.token("b"), (JUMPED.., false));
    shell.run("masters admit").expect(0);
    assert_eq!(shell.job("job"), Refused);
}

#[test]
fn tokens_continue_above_an_earlier_floor_after_the_clock_steps_back() {
    let servers = [Server::builder().shifted_clock().start().unwrap()];
    let shell = Shell::new(vec![servers[0].url()]);
    servers[0].shift_clock(Shift::Ahead(Duration::from_secs(60)));
    shell.run("masters admit").expect(0);
    restart_gracefully(&servers);
    shell.run("masters repair").expect(0);
    tell(&servers, "SAVE");
    let (lost, _) = shell.token("a");
    servers[0].shift_clock(Shift::Behind(Duration::from_secs(60)));
    crash(&servers);
    assert_eq!(shell.token("a"), (lost, true));
    let said = shell.run("masters repair");
    assert!(said.expect(69).err.contains("an earlier jump"), "{said:?}");
    assert_eq!(shell.token("b"), (lost, true));
    shell.run("masters repair --accept-loss").expect(0);
    assert_eq!(shell.token("c"), (lost, false));
}

#[test]
fn a_restart_of_one_local_server_is_explained_for_a_developer() {
    let fleet = Fleet::start(1);
    let shell = Shell::new(fleet.urls()).with("MAX_TTL", "10m");
    shell.run("run a -- true").expect(0);
    restart_gracefully(&fleet);
    let said = shell.run("run a -n -- true");
    let hint = "development only, --restarts off";
    assert!(said.expect(69).err.contains(hint), "{said:?}");
    let doctor = shell.run("doctor --json").json().to_string();
    assert!(
        doctor.contains(hint) && !doctor.contains("masters repair`"),
        "{doctor}"
    );
    shell.run("run a -n --restarts off -- true").expect(0);
}

#[test]
fn a_master_that_lost_nothing_gets_the_floor_too() {
    let (fleet, shell) = used(3);
    restart_empty(&fleet[..2]);
    shell.run("masters repair").expect(0);
    assert_matches!(
        Shell::new(vec![fleet[2].url()]).token("b"),
        (JUMPED.., false)
    );
}

#[test]
fn forget_lifts_one_loss_for_one_job() {
    let (fleet, shell) = used(1);
    restart_gracefully(&fleet);
    shell.run("forget job --wait 30s").expect(0);
    tell(&fleet, "SAVE");
    assert_eq!([shell.job("job"), shell.job("other")], [Ran, Refused]);
    crash(&fleet);
    assert_eq!(shell.job("job"), Refused);
}

#[test]
fn a_repair_that_may_not_copy_periods_fails_and_vouches_for_none() {
    let (fleet, shell) = used(3);
    // A job's own record need not reach more than a quorum.
    tell(&fleet, "SET quorumlock:done:job 1");
    let operator = Shell::new(
        fleet
            .iter()
            .map(|it| format!("redis://operator:x@{}", it.address()))
            .collect(),
    );
    for server in fleet[..2].chunks(1) {
        restart_empty(server);
        tell(&fleet, "ACL SETUSER operator on >x +@all ~quorumlock:[^d]*");
        let said = operator.run("masters repair");
        assert!(said.expect(69).err.contains("~quorumlock:*"), "{said:?}");
    }
    assert_eq!(shell.job("due"), Refused);
}

#[test]
fn admit_keeps_a_maximum_ttl_and_warns_during_a_quarantine() {
    let fleet = Fleet::start(1);
    let (other, shell) = (
        Shell::new(fleet.urls()).with("MAX_TTL", ""),
        Shell::new(fleet.urls()).with("MAX_TTL", "10m"),
    );
    assert!(
        shell
            .run("masters admit")
            .expect(0)
            .err
            .contains("maximum TTL of 600s")
    );
    assert_eq!(shell.run("masters admit").expect(0).err, "");
    restart_gracefully(&fleet);
    assert!(other.run("masters admit").expect(2).err.contains("600s"));
    assert!(
        shell
            .run("masters admit")
            .expect(0)
            .err
            .contains("second holder")
    );
    shell.run("run a -n -- true").expect(0);
}

#[test]
fn admit_warns_of_the_quarantine_of_the_maximum_ttl_that_it_replaces() {
    // With the shorter one, the master's uptime has already outlasted the stated maximum.
    for (stated, uptime) in [("60s", 0), ("100ms", 2)] {
        let fleet = Fleet::start(1);
        let shell = Shell::new(fleet.urls()).with("MAX_TTL", "96h");
        shell.run("masters admit").expect(0);
        restart_gracefully(&fleet);
        let info = || fleet[0].command(&["INFO", "server"]).unwrap().text();
        let is_younger = |seconds| info().contains(&format!("uptime_in_seconds:{seconds}\r"));
        assert!(eventually(WAIT_LIMIT, || !(0..uptime).any(is_younger)));

        let said = shell.with("MAX_TTL", stated).run("masters admit");
        let warning = said.expect(0).err.split_once("master 1 had ");
        let left = warning.and_then(|(_, rest)| rest.split_once("s of its quarantine left"));
        let left = left.and_then(|(seconds, _)| seconds.parse::<f64>().ok());
        assert!(left.is_some_and(|left| left > 95.0 * 3600.0), "{said:?}");
    }
}

#[test]
fn admit_and_repair_say_only_what_they_did_to_an_emptied_server() {
    let fleet = Fleet::start(1);
    let shell = Shell::new(fleet.urls()).with("RESTARTS", "strict");
    let said = shell.run("masters admit");
    for text in ["no data was erased", "they have lost their locks"] {
        assert!(said.expect(0).err.contains(text), "{said:?}");
    }

    restart_empty(&fleet);
    let said = shell.run("masters repair");
    assert_eq!(said.expect(0).out.split_whitespace().last(), Some("done"));
}

#[test]
fn admit_records_a_stated_maximum_ttl_with_a_warning() {
    let (_fleet, shell) = used(3);
    let said = shell.run("masters admit 1 --max-ttl 40s");
    for text in ["master 1 has changed from 2s to 40s", "master 3 records"] {
        assert!(said.expect(0).err.contains(text), "{said:?}");
    }
    // The default value can be stated too.
    let new = shell.with("MAX_TTL", "60s");
    let said = new.run("masters admit");
    assert_eq!(said.expect(0).err.matches("s to 60s").count(), 3);
    assert_eq!(new.token("a"), (2, false));
    shell.run("run a -n -- true").expect(2);
}

#[test]
fn admitting_a_group_after_a_failover_keeps_tokens_rising() {
    let group = Group::start(2);
    let [first, second] = [0, 1].map(|node| Shell::new(vec![group.url(node)]));
    first.run("masters admit").expect(0);
    assert_eq!(first.token("a"), (1, false));
    group.promote(1);
    for name in ["a", "b"] {
        second.run("masters admit").expect(0);
        assert_matches!(second.token(name), (JUMPED.., false));
        assert_eq!(second.job(name), Ran);
    }
}

#[test]
fn replicas_are_replaced_and_added_and_an_unstated_one_is_reported() {
    let group = Group::start(2);
    let shell = |replicas| Shell::new(vec![format!("{}?replicas={replicas}", group[0].url())]);
    let attach = || {
        let port = group[0].port().to_string();
        let replica = Server::builder()
            .args(["--replicaof", "127.0.0.1", &port])
            .start()
            .unwrap();
        let has_acknowledged = || {
            let info = group[0].command(&["INFO", "replication"]).unwrap().text();
            info.contains(&format!("port={},state=online", replica.port()))
                && !info.contains(",offset=0,")
        };
        assert!(eventually(WAIT_LIMIT, has_acknowledged));
        replica
    };
    shell(2).run("masters admit").expect(0);
    let _successors = [1, 2].map(|old| {
        group[old].kill();
        let new = attach();
        assert_eq!(shell(2).run("masters repair").expect(0).err, "");
        new
    });
    assert_eq!(shell(3).token("a"), (1, false));
    let _third = attach();
    assert_eq!(shell(3).token("a"), (2, false));

    assert!(
        shell(2)
            .run("run a -- true")
            .expect(0)
            .err
            .contains("lists 3 replicas")
    );
    assert!(
        shell(2)
            .run("doctor")
            .expect(1)
            .out
            .contains("3 replicas are connected")
    );
}

#[test]
fn a_flushed_server_is_not_known_to_be_free_by_its_uptime() {
    let fleet = Fleet::start(1);
    let shell = Shell::new(fleet.urls()).with("MAX_TTL", "100ms");
    let verdict =
        || shell.run("status a --json").expect(0).json()["resources"][0]["verdict"].clone();
    assert!(eventually(WAIT_LIMIT, || verdict() == "free"));
    tell(&fleet, "FLUSHALL");
    assert_eq!(verdict(), "unknown");
}
