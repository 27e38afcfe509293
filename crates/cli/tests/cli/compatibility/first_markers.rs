//! What a release wrote on new masters still holds: their first markers, and bounded storage.

use super::groups::{PREFIX, on_group};
use super::stored::{new, old};
use super::{Release, as_user, dump, fleet_with_users, released, server_with_users};
use crate::support::{JobOutput, Running, Said, WAIT_LIMIT, bare, output, run, words};
use quorumlock_masters::{Cluster, Fleet, MARKER, Server, eventually};
use std::slice;

const FENCED: &str = "--fenced --ttl 1m --no-wait --timeout 20s --json";

/// A master without any key, as a user's new server is.
fn empty_master() -> Fleet {
    Fleet::with(1, |_| server_with_users().undeclared()).unwrap()
}

fn text(server: &Server, key: impl AsRef<[u8]>) -> String {
    String::from_utf8(server.get(key).unwrap()).unwrap()
}

/// The fencing token of a lock, which must not be flagged.
#[track_caller]
fn token(acquired: &Said) -> u64 {
    let lock = acquired.expect(0).json();
    assert_eq!(lock["fence_may_repeat"], false, "{lock}");
    lock["fence"].as_u64().unwrap()
}

/// Whether a key of the dump is still there once its lock has expired.
fn is_permanent(key: &str) -> bool {
    !key.starts_with("quorumlock:fence:")
}

/// A server of `masters start`, read through a replica.
fn record_blank() -> String {
    let parent = tempfile::tempdir().unwrap();
    let masters = |line: &str| {
        let mut command = released();
        command.current_dir(&parent);
        output(command, words(&format!("masters {line} --dir local")))
    };
    let copy = empty_master();

    masters("start --count 1").expect(0);
    let started = quorumlock_masters::local::status(Some(&parent.path().join("local")));
    let follow = format!("REPLICAOF 127.0.0.1 {}", started.unwrap()[0].port);
    copy[0].command(&words(&follow)).unwrap();
    let is_copied = eventually(WAIT_LIMIT, || copy[0].exists(MARKER));
    masters("stop").expect(0);

    assert!(is_copied);
    dump::dump(&copy)
}

/// One of three such servers. Its first client could not write to the others, and so left it `fresh`.
fn record_fresh() -> String {
    let fleet = fleet_with_users(3);
    for server in &fleet[1..] {
        let refuse_writes = words("CONFIG SET min-replicas-to-write 1");
        server.command(&refuse_writes).unwrap();
    }
    old(&fleet, "run job --no-wait --timeout 20s -- true").expect(69);
    dump::dump(&fleet[..1])
}

/// After a roll call, the first token would come from the clock.
#[test]
fn masters_that_were_declared_new_need_no_roll_call() {
    Release::record("blank.jsonl", record_blank);
    Release::record("fresh.jsonl", record_fresh);
    for release in Release::since(8) {
        for name in ["blank.jsonl", "fresh.jsonl"] {
            let fleet = empty_master();
            dump::load(&fleet, &release.read(name), |_| true);

            let first = token(&new(&fleet, &format!("acquire job {FENCED}")));
            assert_eq!(first, 1, "{name}");
        }
    }
}

/// An empty master after its roll call, and one fenced lock on `used`.
fn record_roll_call() -> String {
    let fleet = empty_master();
    old(&fleet, "run used --fenced -- true").expect(0);
    dump::dump(&fleet)
}

#[test]
fn tokens_continue_in_the_bounded_storage_of_a_roll_call() {
    Release::record("roll_call.jsonl", record_roll_call);
    for release in Release::since(8) {
        let fleet = empty_master();
        dump::load(&fleet, &release.read("roll_call.jsonl"), is_permanent);
        let stored = || [MARKER, b"quorumlock:repair"].map(|key| text(&fleet[0], key));
        let before = stored();
        let (_, floor) = before[1].split_once(";floor ").unwrap();
        let floor: u64 = floor.strip_suffix(";bounded").unwrap().parse().unwrap();

        // A second jump would go to today's clock. The floor of `unused` has yet to be created.
        for (name, expected) in [("used", floor + 2), ("unused", floor + 1)] {
            let acquired = new(&fleet, &format!("acquire {name} {FENCED}"));
            assert_eq!(token(&acquired), expected, "{name}");
            let counter = format!("quorumlock:fence:locks:{name}");
            assert!(fleet[0].pttl(counter).is_some(), "{name} is permanent");
        }
        assert_eq!(stored(), before);
    }
}

/// As if the master had been flushed, and a client of the release had admitted it again.
#[test]
fn a_holder_objects_to_a_finished_roll_call() {
    for release in Release::since(8) {
        let (fleet, folder) = (fleet_with_users(1), tempfile::tempdir().unwrap());
        let job = JobOutput::new(folder.path(), "holder");
        let _holder = Running::start(
            as_user(bare(), &fleet, "quorumlock"),
            run("held --ttl 1m", &job.script("echo up; sleep 100")),
        );
        job.expect("up");

        fleet[0].command(&["DEL", "locks:held"]).unwrap();
        dump::load(&fleet, &release.read("roll_call.jsonl"), |key| {
            key.as_bytes() == MARKER
        });

        // The recorded maximum TTL has the leading zero.
        assert!(eventually(WAIT_LIMIT, || {
            text(&fleet[0], MARKER).ends_with(" 60000")
        }));
        let rival = new(&fleet, "run held --no-wait --timeout 20s -- true");
        assert!(rival.expect(69).err.contains("quarantined"), "{rival:?}");
    }
}

/// An empty master after `masters admit`.
fn record_admitted() -> String {
    let fleet = empty_master();
    old(&fleet, "masters admit").expect(0);
    dump::dump(&fleet)
}

#[test]
fn the_mark_of_a_new_deployment_makes_its_storage_bounded() {
    Release::record("admitted.jsonl", record_admitted);
    for release in Release::since(8) {
        let fleet = empty_master();
        dump::load(&fleet, &release.read("admitted.jsonl"), |_| true);
        assert!(text(&fleet[0], "quorumlock:repair").ends_with(";new"));

        assert_eq!(token(&new(&fleet, &format!("acquire job {FENCED}"))), 1);
        assert!(text(&fleet[0], "quorumlock:repair").ends_with(";bounded"));
        assert!(fleet[0].pttl("quorumlock:fence:locks:job").is_some());
    }
}

fn empty_cluster() -> Cluster {
    Cluster::with(2, &Server::builder().undeclared())
}

/// An empty Cluster after `masters admit`, and two fenced locks on `used`.
fn record_cluster_floors() -> String {
    let cluster = empty_cluster();
    let lock = "run used --fenced -- true";
    for line in ["masters admit", lock, lock] {
        on_group(released(), &cluster.url(), line).expect(0);
    }
    dump::dump(slice::from_ref(&cluster[cluster.primary(PREFIX)]))
}

#[test]
fn tokens_continue_from_the_floors_of_a_cluster() {
    Release::record("cluster_floors.jsonl", record_cluster_floors);
    for release in Release::since(8) {
        let cluster = empty_cluster();
        let primary = &cluster[cluster.primary(PREFIX)];
        let recorded = release.read("cluster_floors.jsonl");
        dump::load(slice::from_ref(primary), &recorded, is_permanent);

        let line = "acquire used --fenced --ttl 1m --no-wait --json";
        assert_eq!(token(&on_group(bare(), &cluster.url(), line)), 3);
        assert!(primary.pttl("quorumlock:fence:{locks}:used").is_some());
    }
}
