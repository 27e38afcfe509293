//! A repair fills no master, and succeeds only if it is complete.

use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread;

use quorumlock_masters::{Close, Fleet, Relay, Rule, Server, eventually};

use super::full_masters::{add_keys, fill_to, set_limit, used_memory};
use super::{operator, printed, start, teams};
use crate::recovery::{JUMPED, Outcome, Shell, tell};
use crate::support::WAIT_LIMIT;

const COUNTERS: &str = "quorumlock:fence:locks:payment:";
const JOBS: &str = "quorumlock:done:locks:report:";

/// Starts a proxy that passes each line of either direction through `edit`, and returns its URL.
fn editing_proxy(server: SocketAddr, edit: impl Fn(&mut [u8]) + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());

    let edit = Arc::new(edit);
    let forward = move |from: &TcpStream, to: &TcpStream| {
        let mut from = BufReader::new(from.try_clone().unwrap());
        let mut to = to.try_clone().unwrap();
        let edit = Arc::clone(&edit);
        to.set_nodelay(true).unwrap();
        thread::spawn(move || {
            let mut line = Vec::new();
            while from.read_until(b'\n', &mut line).is_ok_and(|len| len > 0) {
                edit(&mut line);
                if to.write_all(&line).is_err() {
                    break;
                }
                line.clear();
            }
            drop(to.shutdown(Shutdown::Both));
        });
    };

    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let server = TcpStream::connect(server).unwrap();
            forward(&client, &server);
            forward(&server, &client);
        }
    });
    url
}

/// Three masters, of which the third has lost all its data, and the others have 20,000 `keys`.
fn with_an_emptied_master(keys: &str) -> Fleet {
    let fleet = start(3);
    operator(&fleet.urls()).run("masters admit").expect(0);
    add_keys(&fleet[..2], keys, 20_000);
    tell(&fleet[2..], "FLUSHALL");
    fleet
}

/// Gives `master` a held lock, and too little room for those keys.
fn make_tight(master: &[Server], policy: &str) {
    tell(master, "SET locks:held token EX 600");
    tell(master, &format!("CONFIG SET maxmemory-policy {policy}"));
    set_limit(master, |used| used + 1_500_000);
}

#[test]
#[ignore = "slow"]
fn a_repair_neither_fills_its_target_nor_evicts_a_held_lock() {
    for policy in ["volatile-lru", "allkeys-lru", "noeviction"] {
        for keys in [COUNTERS, JOBS] {
            let fleet = with_an_emptied_master(keys);
            let operator = operator(&fleet.urls());
            make_tight(&fleet[2..], policy);
            let limit = used_memory(&fleet[2]) + 1_500_000;

            let said = operator.run("masters repair");
            assert!(fleet[2].exists("locks:held"), "{policy}: {said:?}");
            assert!(used_memory(&fleet[2]) + 200_000 < limit, "{policy}");

            // The master is not restored, so no other may be restarted.
            let error = &said.expect(69).err;
            assert!(error.contains("maxmemory of master 3"), "{error}");
            assert!(!error.contains("restart the next"), "{error}");

            set_limit(&fleet[2..], |used| used + 10_000_000);
            operator.run("masters repair").expect(0);
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_master_that_hides_its_limit_is_repaired_only_if_it_cannot_evict() {
    let fleet = with_an_emptied_master(JOBS);
    make_tight(&fleet[2..], "volatile-lru");
    let mut urls = fleet.urls();
    urls[2] = editing_proxy(fleet[2].address(), |line| {
        if line.starts_with(b"maxmemory:") {
            line[0] = b'_';
        }
    });

    let said = operator(&urls).run("masters repair");
    assert!(fleet[2].exists("locks:held"), "{said:?}");
    assert!(said.expect(69).err.contains("noeviction"), "{said:?}");

    tell(&fleet[2..], "CONFIG SET maxmemory-policy noeviction");
    set_limit(&fleet[2..], |used| used + 10_000_000);
    operator(&urls).run("masters repair").expect(0);
}

/// The third master's link drops while the second is copied, and is back for the next step.
#[test]
#[ignore = "slow"]
fn a_repair_that_has_skipped_a_source_fails() {
    let fleet = start(3);
    let direct = operator(&fleet.urls());
    let [_, billing] = teams(&fleet.urls());
    assert_eq!(billing.job("daily"), Outcome::Ran);

    // A fenced client repairs the counters, which leaves only the records of jobs.
    fleet[0].restart();
    assert!(eventually(WAIT_LIMIT, || {
        direct.token("idle");
        let record = fleet[0].get("quorumlock:repair").unwrap_or_default();
        record.ends_with(b";complete")
    }));

    let relay = Arc::new(Relay::to(fleet[2].address()));
    let mut urls = fleet.urls();
    urls[2] = relay.url();
    let has_dropped = AtomicBool::new(false);
    urls[1] = editing_proxy(fleet[1].address(), move |line| {
        if line.starts_with(b"quorumlock:done:*") && !has_dropped.swap(true, SeqCst) {
            let before = relay.connections().total;
            relay.both(Rule::Hold);
            relay.cut(Close::Reset);
            assert!(eventually(WAIT_LIMIT, || relay.connections().total > before));
        } else if line.starts_with(b"quorumlock:f*") {
            relay.clear_log();
            relay.heal();
            drop(relay.wait_for(WAIT_LIMIT, |request| request.mentions("quorumlock:member")));
        }
    });

    let said = operator(&urls).run("masters repair");
    assert!(
        said.expect(69).err.contains("master 3 was not available"),
        "{said:?}"
    );

    // The first master is a witness again only now, and the second one's repair depends on that.
    direct.run("masters repair").expect(0);
    fleet[1].restart();
    direct.run("masters repair").expect(0);
    assert_eq!(billing.job("due"), Outcome::Ran);
}

/// A script replaces the only server, and removes it once the repair has succeeded.
#[test]
fn a_repair_that_is_short_of_room_stops_a_change_of_the_list() {
    let fleet = start(2);
    let [_, repair] = printed("operating.md", "Changing the list of masters");
    let [team, _] = teams(&fleet.urls()[..1]);
    assert_eq!(team.job("daily"), Outcome::Ran);

    let operator = operator(&fleet.urls());
    operator.run("masters admit 2").expect(0);
    set_limit(&fleet[1..], |used| used + 100_000);

    let report = operator.run(&format!("{repair} --json")).expect(69).json();
    let masters = &report["error"]["masters"];
    assert_eq!(
        [&masters[0]["answer"], &masters[1]["answer"]],
        ["granted", "failed"]
    );

    set_limit(&fleet[1..], |used| used + 2_000_000);
    operator.run(&repair).expect(0);
    let [team, _] = teams(&fleet.urls()[1..]);
    assert_eq!(team.job("daily"), Outcome::Skipped);
}

/// The keys are just too many for a table of 16,384, so an empty master needs a larger one at the
/// very end of its copy.
#[test]
#[ignore = "slow"]
fn a_rolling_restart_of_masters_that_are_three_quarters_full_finishes() {
    let [_, repair] = printed("restarts.md", "Rolling restarts");
    for (policy, is_persistent) in [("noeviction", true), ("volatile-lru", false)] {
        let fleet = Fleet::start(3);
        let shell = Shell::new(fleet.urls());
        shell.run("masters admit").expect(0);
        assert_eq!(shell.job("daily"), Outcome::Ran);
        add_keys(&fleet, COUNTERS, 8_200);
        add_keys(&fleet, JOBS, 8_200);

        let limit = used_memory(&fleet[0]) * 4 / 3;
        fill_to(&fleet, 75);
        for server in fleet.chunks(1) {
            if is_persistent {
                tell(server, "SAVE");
            }
            server[0].restart();
            tell(server, &format!("CONFIG SET maxmemory-policy {policy}"));
            set_limit(server, |_| limit);

            shell.run(&repair).expect(0);
            assert!(server[0].keys().len() > 16_400);
        }

        assert!((8..JUMPED).contains(&shell.token("locks:payment:4821").0));
        assert_eq!(
            [shell.job("daily"), shell.job("due")],
            [Outcome::Skipped, Outcome::Ran]
        );
    }
}
