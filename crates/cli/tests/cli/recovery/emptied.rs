//! What an operator runs after all masters of strict clients have restarted empty.

use std::thread;
use std::time::Duration;

use quorumlock_masters::{Fleet, Network, Rule, Stopwatch};

use super::Outcome::{Ran, Refused};
use super::{JUMPED, Shell, restart_empty};
use crate::support::WAIT_LIMIT;

#[test]
fn repair_and_forget_do_not_treat_emptied_masters_as_new() {
    let fleet = Fleet::start(1);
    let careless = Shell::new(fleet.urls());
    let strict = careless.with("RESTARTS", "strict");
    strict.run("masters admit").expect(0);
    assert_eq!((strict.token("a"), strict.job("job")), ((1, false), Ran));
    let lines = [
        "masters repair --json",
        "masters repair --accept-loss --restarts watchful --json",
        "forget other --json",
    ];
    let usual = lines.map(|line| careless.run(line).expect(0).json());
    restart_empty(&fleet);
    for (line, usual) in lines.into_iter().zip(usual) {
        let said = careless.with("MAX_TTL", "1h").run(line);
        assert_eq!(fleet[0].command(&["DBSIZE"]).unwrap().as_int(), Some(0));
        assert!(said.expect(0).err.contains("nothing was done"), "{said:?}");
        assert_eq!(said.json(), usual);
    }
    careless.run("forget quorumlock:member").expect(2);
    assert!(matches!(strict.token("a"), (JUMPED.., false)));
    assert_eq!(strict.job("job"), Refused);
}

#[test]
fn forget_admits_no_empty_master_that_returns_while_it_waits() {
    let network = Network::start(1);
    let (relay, shell) = (
        &network.relays[0],
        Shell::new(network.relay_urls()).with("MAX_TTL", "1h"),
    );
    relay.requests(Rule::Drop);
    let waiting =
        thread::spawn(move || shell.run("forget job --connect-timeout 500ms --timeout 500ms"));
    assert!(quorumlock_masters::eventually(WAIT_LIMIT, || relay
        .log_of("HELLO")
        .len()
        > 3));
    relay.heal();
    let said = waiting.join().unwrap();
    assert!(said.expect(0).err.contains("nothing was done"), "{said:?}");
    Shell::new(network.urls())
        .run("run a -n --restarts strict --max-ttl 1h -- true")
        .expect(69);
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
fn a_repair_that_an_unwatched_master_must_fail_does_not_wait() {
    let fleet = Fleet::start(3);
    fleet[0]
        .command(&["ACL", "SETUSER", "default", "-info"])
        .unwrap();
    let said = Shell::new(fleet.urls()).run("masters repair --max-ttl 1h");
    assert!(said.expect(69).err.contains("unwatched"), "{said:?}");
    assert!(!said.err.contains("waiting"), "{said:?}");
}

/// It connects twice, and two connect timeouts would take ten seconds.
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
