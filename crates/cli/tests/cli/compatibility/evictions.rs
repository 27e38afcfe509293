//! What a release wrote on a master that evicts still holds: the ledger, and jobs' negative records.

use super::stored::{PERIOD, new, old};
use super::{Release, dump, server_with_users};
use crate::support::{WAIT_LIMIT, words};
use quorumlock_masters::{Fleet, MARKER, eventually};

const LEDGER: &str = "quorumlock:ledger";

fn master_with_policy(policy: &str) -> Fleet {
    let settings = ["--maxmemory", "64mb", "--maxmemory-policy", policy];
    Fleet::with(1, |_| server_with_users().args(settings)).unwrap()
}

/// A master with one holder of `held`, and two readers of `read`.
fn record_ledger() -> String {
    let fleet = master_with_policy("volatile-lru");
    for options in ["held", "read --shared", "read --shared"] {
        old(&fleet, &format!("acquire {options} --ttl 1m")).expect(0);
    }
    dump::dump(&fleet)
}

#[test]
fn the_ledger_keeps_evicted_locks_until_each_holder_has_released() {
    Release::record("ledger.jsonl", record_ledger);
    for release in Release::since(8) {
        let fleet = master_with_policy("volatile-lru");
        dump::load(&fleet, &release.read("ledger.jsonl"), |key| {
            !key.contains("locks:")
        });
        let field = |name: &str| fleet[0].command(&["HGET", LEDGER, name]).unwrap().text();

        new(&fleet, "run held --shared -n -- true").expect(75);
        new(&fleet, "run read --shared -n -- true").expect(0);

        for (name, holders) in [("held", 1), ("read", 2)] {
            let entries = field(&format!("locks:{name}"));
            assert_eq!(words(&entries).len(), holders, "{entries}");

            for entry in words(&entries) {
                new(&fleet, &format!("run {name} -n -- true")).expect(75);
                // The status says that the key was gone.
                let (token, _deadline) = entry.rsplit_once(':').unwrap();
                new(&fleet, &format!("release {name} --token {token}")).expect(76);
            }
            new(&fleet, &format!("run {name} -n -- true")).expect(0);
        }
    }
}

/// A master that was declared new, and has evicted a key under a policy that spares no record.
fn master_that_has_evicted() -> Fleet {
    let fleet = master_with_policy("allkeys-lru");
    let ask = |line: &str| fleet[0].command(&words(line)).unwrap();

    ask("CONFIG SET maxmemory 1");
    assert!(eventually(WAIT_LIMIT, || !fleet[0].exists(MARKER)));
    ask("CONFIG SET maxmemory 64mb");
    fleet[0].command(&[b"SET", MARKER, b""]).unwrap();
    fleet
}

fn job(name: &str, period: &str) -> String {
    format!("--timeout 20s run {name} {period} --at-most-once --no-wait -- echo ran")
}

/// The job `refused` was refused for lack of a record, and the job `forgotten` was forgotten.
fn record_negative_records() -> String {
    let fleet = master_that_has_evicted();
    old(&fleet, &job("refused", PERIOD)).expect(69);
    old(&fleet, "forget forgotten").expect(0);
    dump::dump(&fleet)
}

#[test]
fn a_negative_record_allows_the_periods_that_began_after_it() {
    Release::record("negative_records.jsonl", record_negative_records);
    for release in Release::since(8) {
        let fleet = master_that_has_evicted();
        dump::load(&fleet, &release.read("negative_records.jsonl"), |_| true);

        new(&fleet, &job("refused", PERIOD)).expect(69);
        let forgotten = new(&fleet, &job("forgotten", PERIOD));
        assert_eq!(forgotten.expect(0).out, "ran\n");

        // As if the refusal had been two days ago.
        let date_back = words("INCRBY quorumlock:done:locks:refused 172800000");
        fleet[0].command(&date_back).unwrap();
        new(&fleet, &job("unknown", "--once-per day")).expect(69);
        let later = new(&fleet, &job("refused", "--once-per day"));
        assert_eq!(later.expect(0).out, "ran\n");
    }
}
