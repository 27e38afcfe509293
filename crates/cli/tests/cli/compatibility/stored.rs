//! Keys and files that a release's binary wrote open unchanged.
//!
//! `tests/compatibility` covers the first release's keys, through the library.

#[path = "../../../../../tests/compatibility/dump.rs"]
mod dump;

use super::{Release, as_user, lost_settings};
use crate::support::{Running, Said, WAIT_LIMIT, bare, output, words};
use quorumlock_masters::{Fleet, Server, eventually};
use serde_json::Value;
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::DirBuilderExt;

const RELEASE: Release = Release::Second;
const QUEUE: &str = "quorumlock:queue:locks:named";
/// A period from 2024 to 2124.
const PERIOD: &str = "--once-per 36500d --offset 20000d";

/// Runs the release's binary.
fn old(fleet: &Fleet, line: &str) -> Said {
    output(as_user(RELEASE.command(), fleet, "operator"), words(line))
}

/// Runs the current binary.
fn new(fleet: &Fleet, line: &str) -> Said {
    output(as_user(bare(), fleet, "quorumlock"), words(line))
}

/// Two readers with a waiting writer, both permits of a semaphore, a completed period, and a
/// labelled lock with a waiter.
fn record_kinds() -> String {
    let fleet = RELEASE.fleet(3);
    old(&fleet, &format!("run job {PERIOD} -- true")).expect(0);
    for options in ["read --shared", "pool --permits 2"].repeat(2) {
        old(&fleet, &format!("acquire {options} --ttl 1m")).expect(0);
    }
    old(&fleet, "acquire named --ttl 1m --fenced --label deploy-42").expect(0);
    let _waiters = ["named", "read"].map(|name| {
        let command = as_user(RELEASE.command(), &fleet, "operator");
        Running::start(command, ["run", name, "--", "true"])
    });
    assert!(eventually(WAIT_LIMIT, || {
        fleet.holders(QUEUE).len() == 1 && fleet.holders("locks:read#writers").len() == 3
    }));
    dump::dump(&fleet)
}

fn restore_kinds() -> (Fleet, String) {
    let (fleet, dump) = (RELEASE.fleet(3), RELEASE.read("kinds.jsonl"));
    dump::load(&fleet, &dump, |_| true);
    (fleet, dump)
}

#[test]
fn readers_permits_periods_and_holders_are_honoured() {
    RELEASE.record("kinds.jsonl", record_kinds);
    let (fleet, dump) = restore_kinds();
    let readers = || String::from_utf8(fleet[0].get("locks:read").unwrap()).unwrap();
    let before = readers();
    assert!(eventually(WAIT_LIMIT, || {
        // The waiting writer's entry expires in seconds, so a slow start of the command can miss it.
        dump::load(&fleet, &dump, |key| key.starts_with("locks:read"));
        new(&fleet, "run read --shared -n -- true").code() == 75
    }));
    for server in fleet.iter() {
        server.command(&["DEL", "locks:read#writers"]).unwrap();
    }
    new(&fleet, "run read --shared -- true").expect(0);
    new(&fleet, "run read -n -- true").expect(75);
    for entry in before.split(' ').skip(1) {
        let (token, _expiry) = entry.rsplit_once(':').unwrap();
        new(&fleet, &format!("release read --token {token}")).expect(0);
    }
    new(&fleet, "run read -n -- true").expect(0);

    new(&fleet, "run pool --permits 2 -n -- true").expect(75);
    let third = new(&fleet, "run pool --permits 3 -- printenv QUORUMLOCK_SLOT");
    assert_eq!(third.expect(0).out, "2\n");

    new(&fleet, &format!("run job {PERIOD} -- false")).expect(0);
    new(&fleet, &format!("run other {PERIOD} -- false")).expect(1);

    let status = new(&fleet, "status named");
    assert!(status.expect(0).out.contains("deploy-42"), "{status:?}");
}

#[test]
fn a_waiter_joins_a_released_queue() {
    let (fleet, dump) = restore_kinds();
    let line = dump.lines().find(|line| line.contains(QUEUE)).unwrap();
    let entry: Value = serde_json::from_str(line).unwrap();
    let master = &fleet[usize::try_from(entry[0].as_u64().unwrap()).unwrap()];
    let (id, _times) = entry[2][2].as_str().unwrap().split_once(':').unwrap();
    let _waiter = Running::start(
        as_user(bare(), &fleet, "quorumlock"),
        words("run named -- true"),
    );
    assert!(eventually(WAIT_LIMIT, || {
        let queue = String::from_utf8(master.get(QUEUE).unwrap_or_default()).unwrap();
        if !queue.contains(id) {
            // Nobody renews the recorded entry.
            dump::load(&fleet, &dump, |key| key == QUEUE);
        }
        queue.contains(id) && queue.contains(' ')
    }));
}

/// Makes a server a replica, and then a master again.
fn promote(server: &Server) {
    let silent_primary = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = silent_primary.local_addr().unwrap().port().to_string();
    server.command(&["REPLICAOF", "127.0.0.1", &port]).unwrap();
    server.command(&["REPLICAOF", "NO", "ONE"]).unwrap();
}

/// Bounded storage after token 42, with the first master restarted, the second promoted, and both
/// repaired. Floors that are still 0 are left out.
fn record_repaired() -> String {
    let fleet = RELEASE.fleet(3);
    let check = |line: &str| {
        old(&fleet, &format!("--max-ttl 5s {line}")).expect(0);
    };
    check("raise-fence job --seen 41");
    check("masters bound-fences --no-old-clients");
    check("run job --fenced -- true");
    fleet[0].restart();
    check("masters repair");
    promote(&fleet[1]);
    check("masters repair");
    let have_expired = || fleet.holders("quorumlock:fence:locks:job").is_empty();
    assert!(eventually(WAIT_LIMIT, have_expired));
    let dump = dump::dump(&fleet);
    let is_unused_floor = |line: &&str| line.contains(":floor:") && line.contains(r#","0"]"#);
    Vec::from_iter(dump.lines().filter(|line| !is_unused_floor(line))).join("\n")
}

#[test]
fn lineage_repair_records_and_floors_are_honoured() {
    RELEASE.record("repaired.jsonl", record_repaired);
    let fleet = RELEASE.fleet(3);
    promote(&fleet[1]);
    let floors = "for floor = 0, 4095 do redis.call('SET', 'quorumlock:floor:' .. floor, 0) end";
    for server in fleet.iter() {
        server.command(&["EVAL", floors, "0"]).unwrap();
    }
    dump::load(&fleet, &RELEASE.read("repaired.jsonl"), |_| true);
    let records = [
        (0, "member"),
        (0, "repair"),
        (1, "member"),
        (1, "repair"),
        (1, "lineage"),
    ];
    let stored =
        || records.map(|(index, key)| fleet[index].get(format!("quorumlock:{key}")).unwrap());
    let before = stored();
    // The other two can issue a sound token only if all their records are understood.
    fleet[2].kill();
    let said = new(
        &fleet,
        "acquire job --fenced --ttl 5s --max-ttl 5s --no-wait --json",
    );
    let lock = said.expect(0).json();
    assert_eq!(lock["fence"], 43, "{said:?}");
    assert_eq!(lock["fence_may_repeat"], false, "{said:?}");
    assert_eq!(stored(), before);
}

#[test]
fn scenario_files_keep_their_settings_and_verdicts() {
    let files = Vec::from_iter(fs::read_dir(RELEASE.fixture("scenarios")).unwrap());
    assert!(files.len() > 20);
    for path in files.into_iter().map(|file| file.unwrap().path()) {
        let study = |verb| output(bare(), ["study", verb, path.to_str().unwrap()]);
        study("run").expect(0);
        let released = fs::read_to_string(&path).unwrap();
        let lost = lost_settings(&released, &study("export").expect(0).out);
        assert!(lost.is_empty(), "{}: {lost:?}", path.display());
    }
}

/// Scripts and playground URLs refer to built-in scenarios by name.
#[test]
fn scenario_names_are_kept() {
    for name in RELEASE.read("scenarios.txt").lines() {
        assert!(quorumlock_lab::scenario::file(name).is_some(), "{name}");
    }
}

#[test]
fn a_released_masters_folder_is_read() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("local");
    fs::DirBuilder::new().mode(0o700).create(&folder).unwrap();
    let state = fs::read(Release::First.fixture("masters.json")).unwrap();
    fs::write(folder.join("masters.json"), &state).unwrap();
    let listed = quorumlock_masters::local::status(Some(&folder)).unwrap();
    let recorded: Value = serde_json::from_slice(&state).unwrap();
    assert_eq!(listed.len(), 3);
    for (index, master) in listed.iter().enumerate() {
        assert_eq!(recorded["masters"][index]["port"], master.port);
        assert_eq!(recorded["masters"][index]["process"]["pid"], master.pid);
    }
}
