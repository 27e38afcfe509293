//! Keys and files that a release's binary wrote open unchanged.
//!
//! `tests/compatibility` covers the first release's keys, through the library.

use super::{Release, as_user, dump, fleet_with_users, lost_settings, released};
use crate::support::{Running, Said, WAIT_LIMIT, bare, output, run, words};
use quorumlock::Schedule;
use quorumlock_masters::{Fleet, Server, eventually};
use serde_json::Value;
use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::DirBuilderExt;
use std::time::{Duration, UNIX_EPOCH};

const QUEUE: &str = "quorumlock:queue:locks:named";
/// A period from 2024 to 2124.
pub(super) const PERIOD: &str = "--once-per 36500d --offset 20000d";
const PERMIT_QUEUE: &str = "quorumlock:queue:locks:pool#slots";
pub(super) const MONTHLY: &str = "--once-per month --time-zone Europe/Berlin";

/// Runs the last release's binary.
pub(super) fn old(fleet: &Fleet, line: &str) -> Said {
    output(as_user(released(), fleet, "operator"), words(line))
}

/// Runs the current binary.
pub(super) fn new(fleet: &Fleet, line: &str) -> Said {
    output(as_user(bare(), fleet, "quorumlock"), words(line))
}

/// The other tests open whatever has been recorded, so a missing folder would go unnoticed.
#[test]
fn every_stored_format_has_data_of_the_release_that_introduced_it() {
    let page = include_str!("../../../../../docs/compatibility.md");
    for format in 1..=Release::last().format {
        let release = Release::first_with(format);
        assert!(release.fixture("").is_dir(), "{release:?}");

        let number = release.version.split('-').next().unwrap();
        assert!(page.contains(&format!("| {format} | {number}")), "{number}");
    }
}

/// Two readers with a waiting writer, a full semaphore with a waiter, two completed periods, and a
/// labelled lock with a waiter.
fn record_kinds() -> String {
    let fleet = fleet_with_users(3);
    old(&fleet, &format!("run monthly {MONTHLY} -- true")).expect(0);
    old(&fleet, &format!("run job {PERIOD} -- true")).expect(0);
    for options in ["read --shared", "pool --permits 2"].repeat(2) {
        old(&fleet, &format!("acquire {options} --ttl 1m")).expect(0);
    }
    old(&fleet, "acquire named --ttl 1m --fenced --label deploy-42").expect(0);
    let _waiters = ["named", "read", "pool --permits 2"].map(|options| {
        let command = as_user(released(), &fleet, "operator");
        Running::start(command, run(options, &["true"]))
    });
    assert!(eventually(WAIT_LIMIT, || {
        [QUEUE, PERMIT_QUEUE, "locks:read#writers"].map(|key| fleet.holders(key).len()) == [1, 1, 3]
    }));
    dump::dump(&fleet)
}

fn restore_kinds(release: Release) -> (Fleet, String) {
    let (fleet, dump) = (fleet_with_users(3), release.read("kinds.jsonl"));
    dump::load(&fleet, &dump, |_| true);
    (fleet, dump)
}

#[test]
fn readers_permits_periods_and_holders_are_honoured() {
    Release::record("kinds.jsonl", record_kinds);
    Release::since(2).for_each(check_kinds);
}

fn check_kinds(release: Release) {
    let (fleet, dump) = restore_kinds(release);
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

/// A lock that the release's Python package, which sets no label, has held for longer than its TTL.
#[test]
fn a_late_holder_record_names_its_process() {
    for release in Release::with("long_hold.jsonl") {
        let (fleet, dump) = (fleet_with_users(3), release.read("long_hold.jsonl"));
        dump::load(&fleet, &dump, |_| true);
        let record = fleet[0].get("quorumlock:holder:locks:long").unwrap();
        let record = String::from_utf8(record).unwrap();
        let [_token, _since, pid, _fence, host, ""] = Vec::from_iter(record.split(' '))[..] else {
            panic!("not a record with an empty label: {record:?}");
        };

        let status = new(&fleet, "status long").expect(0).out.clone();
        assert!(status.contains(&format!("pid {pid} on {host}")), "{status}");
        new(&fleet, "run long -n -- true").expect(75);
    }
}

#[test]
#[ignore = "slow"]
fn a_waiter_joins_a_released_queue() {
    join_queue(Release::first_with(2), QUEUE, "named", 16);
    for release in Release::since(3) {
        join_queue(release, QUEUE, "named", 16);
        join_queue(release, PERMIT_QUEUE, "pool --permits 2", 17);
    }
}

fn join_queue(release: Release, name: &str, options: &str, id_digits: usize) {
    let (fleet, dump) = restore_kinds(release);
    let line = dump.lines().find(|line| line.contains(name)).unwrap();
    let entry: Value = serde_json::from_str(line).unwrap();
    let master = &fleet[usize::try_from(entry[0].as_u64().unwrap()).unwrap()];
    let (id, _times) = entry[2][2].as_str().unwrap().split_once(':').unwrap();
    assert_eq!(id.len(), id_digits);
    let _waiter = Running::start(
        as_user(bare(), &fleet, "quorumlock"),
        run(options, &["true"]),
    );
    assert!(eventually(WAIT_LIMIT, || {
        let queue = String::from_utf8(master.get(name).unwrap_or_default()).unwrap();
        if !queue.contains(id) {
            // Nobody renews the recorded entry.
            dump::load(&fleet, &dump, |key| key == name);
        }
        queue.contains(id) && queue.contains(' ')
    }));
}

/// The recorded month is over or has yet to come, so this computes its start instead of running a job.
#[test]
fn a_calendar_period_starts_where_the_release_recorded_it() {
    Release::since(3).for_each(check_calendar);
}

fn check_calendar(release: Release) {
    let (fleet, dump) = restore_kinds(release);
    let first: Value = dump.lines().next().unwrap().parse().unwrap();
    let recorded_at = UNIX_EPOCH + Duration::from_millis(first[4].as_u64().unwrap());
    let schedule = Schedule::monthly().time_zone("Europe/Berlin");
    let start = schedule.at(recorded_at).unwrap().start();
    let status = new(&fleet, "status monthly --json").expect(0).json();
    assert_eq!(
        status["resources"][0]["last_period"]["start"],
        start.duration_since(UNIX_EPOCH).unwrap().as_secs(),
        "{status}"
    );
}

/// Two new masters whose first client had a maximum TTL of 5 s, and could not reach the third.
fn record_unconfirmed() -> String {
    let fleet = fleet_with_users(3);
    fleet[2].kill();
    old(&fleet, "--max-ttl 5s run job -- true").expect(0);
    dump::dump(&fleet[..2])
}

#[test]
#[ignore = "slow"]
fn an_unconfirmed_max_ttl_yields_to_a_confirmed_one() {
    Release::record("unconfirmed.jsonl", record_unconfirmed);
    Release::since(3).for_each(check_unconfirmed);
}

fn check_unconfirmed(release: Release) {
    let dump = release.read("unconfirmed.jsonl");
    // Without their notes, the same markers count as confirmed.
    for (has_notes, status) in [(true, 0), (false, 2)] {
        let fleet = fleet_with_users(3);
        let admit = as_user(bare(), &fleet, "operator");
        output(admit, words("--max-ttl 6s masters admit")).expect(0);
        dump::load(&fleet, &dump, |key| has_notes || key != "quorumlock:repair");
        new(&fleet, "--max-ttl 6s run job --wait 1m -- true").expect(status);
    }
}

/// Three masters, of which the first two are quarantined after a flush.
fn record_causes() -> String {
    let fleet = fleet_with_users(3);
    old(&fleet, "--max-ttl 10m masters admit").expect(0);
    for server in &fleet[..2] {
        server.command(&["FLUSHALL"]).unwrap();
    }
    old(&fleet, "--max-ttl 10m run job -n -- true").expect(69);
    dump::dump(&fleet)
}

#[test]
fn a_quarantine_keeps_its_recorded_cause() {
    Release::record("causes.jsonl", record_causes);
    Release::since(4).for_each(check_cause);
}

fn check_cause(release: Release) {
    let fleet = fleet_with_users(3);
    dump::load(&fleet, &release.read("causes.jsonl"), |_| true);
    let said = new(&fleet, "--max-ttl 10m run job -n -- true");
    assert!(
        said.expect(69).err.contains("quarantined after a flush"),
        "{said:?}"
    );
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
    let fleet = fleet_with_users(3);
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
    Release::record("repaired.jsonl", record_repaired);
    Release::since(2).for_each(check_repaired);
}

fn check_repaired(release: Release) {
    let fleet = fleet_with_users(3);
    promote(&fleet[1]);
    let floors = "for floor = 0, 4095 do redis.call('SET', 'quorumlock:floor:' .. floor, 0) end";
    for server in fleet.iter() {
        server.command(&["EVAL", floors, "0"]).unwrap();
    }
    dump::load(&fleet, &release.read("repaired.jsonl"), |_| true);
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
#[ignore = "slow"]
fn scenario_files_keep_their_settings_and_verdicts() {
    let folder = |release: Release| fs::read_dir(release.fixture("scenarios")).unwrap();
    let files = Vec::from_iter(Release::with("scenarios").flat_map(folder));
    assert!(files.len() > 30);
    for path in files.into_iter().map(|file| file.unwrap().path()) {
        let study = |verb| output(bare(), ["study", verb, path.to_str().unwrap()]);
        // This file expects two holders, which the roll call prevents.
        let is_corrected = path.ends_with("0.1.3/scenarios/restart-of-all.toml");
        study("run").expect(i32::from(is_corrected));
        let released = fs::read_to_string(&path).unwrap();
        let lost = lost_settings(&released, &study("export").expect(0).out);
        assert!(lost.is_empty(), "{}: {lost:?}", path.display());
    }
}

/// Scripts and playground URLs refer to built-in scenarios by name.
#[test]
fn scenario_names_are_kept() {
    let lists =
        Vec::from_iter(Release::with("scenarios.txt").map(|release| release.read("scenarios.txt")));
    for name in lists.iter().flat_map(|list| list.lines()) {
        assert!(quorumlock_lab::scenario::file(name).is_some(), "{name}");
    }
}

#[test]
fn a_released_masters_folder_is_read() {
    let parent = tempfile::tempdir().unwrap();
    let folder = parent.path().join("local");
    fs::DirBuilder::new().mode(0o700).create(&folder).unwrap();
    let state = fs::read(Release::first_with(1).fixture("masters.json")).unwrap();
    fs::write(folder.join("masters.json"), &state).unwrap();
    let listed = quorumlock_masters::local::status(Some(&folder)).unwrap();
    let recorded: Value = serde_json::from_slice(&state).unwrap();
    assert_eq!(listed.len(), 3);
    for (index, master) in listed.iter().enumerate() {
        assert_eq!(recorded["masters"][index]["port"], master.port);
        assert_eq!(recorded["masters"][index]["process"]["pid"], master.pid);
    }
}
