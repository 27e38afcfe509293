//! What an operator runs after all masters have restarted empty.

use std::assert_matches;
use std::time::Duration;

use quorumlock_masters::{Fleet, Network, Rule, Stopwatch};

use super::Outcome::{Ran, Refused};
use super::{JUMPED, Shell, restart_empty};

/// The holder's lock is lost, and it is detached, so it cannot object.
#[test]
fn commands_in_the_default_mode_give_strict_clients_no_second_holder() {
    for count in [1, 3] {
        let fleet = Fleet::start(count);
        let careless = Shell::new(fleet.urls()).with("MAX_TTL", "1h");
        let strict = careless.with("RESTARTS", "strict");
        strict.run("masters admit").expect(0);
        strict.run("acquire a --ttl 1h").expect(0);
        restart_empty(&fleet);

        for line in [
            "masters repair",
            "masters repair --accept-loss",
            "forget job",
        ] {
            careless.run(line).expect(0);
            strict.run("run a -n -- true").expect(69);
        }
    }
}

#[test]
fn repair_and_forget_do_not_treat_emptied_masters_as_new() {
    let fleet = Fleet::start(1);
    let careless = Shell::new(fleet.urls());
    let strict = careless.with("RESTARTS", "strict");
    strict.run("masters admit").expect(0);
    assert_eq!((strict.token("a"), strict.job("job")), ((1, false), Ran));

    restart_empty(&fleet);
    careless.run("masters repair").expect(0);
    careless.run("forget other").expect(0);
    assert_matches!(strict.token("a"), (JUMPED.., false));
    assert_eq!([strict.job("job"), strict.job("other")], [Refused, Ran]);
}

#[test]
fn a_strict_repair_waits_for_empty_masters() {
    let fleet = Fleet::start(3);
    let strict = Shell::new(fleet.urls()).with("RESTARTS", "strict");
    strict.run("masters repair").expect(0);
    strict.run("run a -n -- true").expect(0);

    restart_empty(&fleet);
    for server in fleet.iter() {
        server.kill();
        for mode in ["strict", "default"] {
            let said = strict.run(&format!("masters repair --max-ttl 1h --restarts {mode}"));
            assert!(!said.expect(69).err.contains("--accept-loss"), "{said:?}");
        }
    }
}

#[test]
fn a_repair_that_a_forbidden_marker_must_fail_does_not_wait() {
    let fleet = Fleet::start(3);
    fleet[0]
        .command(&["ACL", "SETUSER", "default", "resetkeys", "~locks:*"])
        .unwrap();
    let said = Shell::new(fleet.urls()).run("masters repair --max-ttl 1h");
    assert!(
        said.expect(69).err.contains("~quorumlock:member"),
        "{said:?}"
    );
    assert!(!said.err.contains("waiting"), "{said:?}");
}

#[test]
fn forget_keeps_its_time_limit_on_a_hung_master() {
    let network = Network::start(1);
    network.relays[0].requests(Rule::Drop);
    let watch = Stopwatch::start();
    let said =
        Shell::new(network.relay_urls()).run("forget job --connect-timeout 5s --wait 5500ms");
    said.expect(69);
    assert!(watch.elapsed() < Duration::from_secs(10), "{said:?}");
}
