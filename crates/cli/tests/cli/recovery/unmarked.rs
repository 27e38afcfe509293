//! `masters repair` and `forget` on masters that have data and were never admitted.

use quorumlock_masters::{Fleet, Group, Server};

use super::Outcome::{Ran, Skipped};
use super::{Shell, restart_empty, tell};

/// No test could wait out this quarantine.
fn operator(urls: Vec<String>) -> Shell {
    Shell::new(urls).with("MAX_TTL", "1h")
}

fn client(urls: Vec<String>) -> Shell {
    operator(urls).with("RESTARTS", "off")
}

/// Creates a user with these ACL rules, and returns its URLs.
fn as_user(servers: &[Server], rules: &str) -> Vec<String> {
    tell(servers, &format!("ACL SETUSER app on >x {rules}"));
    let url = |server: &Server| format!("redis://app:x@{}", server.address());
    servers.iter().map(url).collect()
}

fn assert_unmarked(servers: &[Server]) {
    for server in servers {
        assert_eq!(server.get("quorumlock:member"), None);
        assert_eq!(server.get("quorumlock:repair"), None);
    }
}

#[test]
fn tokens_rise_through_a_change_of_the_list() {
    for repair in ["masters repair", "masters repair --restarts off"] {
        let fleet = Fleet::start(4);
        let list = |masters: &[usize]| Vec::from_iter(masters.iter().map(|at| fleet[*at].url()));
        // The first master misses tokens 2 to 4.
        assert_eq!(client(list(&[0, 1, 2])).token("a"), (1, false));
        for token in 2..=4 {
            assert_eq!(client(list(&[1, 2])).token("a"), (token, false));
        }

        for masters in [&[0, 1, 2, 3][..], &[0, 1, 3]] {
            operator(list(masters)).run(repair).expect(0);
        }
        assert_unmarked(&fleet);

        fleet[1].kill();
        assert_eq!(client(list(&[0, 1, 3])).token("a"), (5, false));
    }
}

#[test]
fn a_repair_copies_what_only_the_last_master_has() {
    let fleet = Fleet::start(3);
    let on_the_last = client(vec![fleet[2].url()]);
    assert_eq!(on_the_last.token("a"), (1, false));
    assert_eq!(on_the_last.job("job"), Ran);
    tell(&fleet[..1], "SET quorumlock:fence:b 9");
    tell(&fleet[2..], "SET quorumlock:fence:b 3");

    let said = operator(fleet.urls()).run("masters repair");
    assert!(said.expect(0).err.contains("--restarts strict"), "{said:?}");

    for server in fleet.iter() {
        let alone = client(vec![server.url()]);
        assert_eq!([alone.token("a").0, alone.token("b").0], [2, 10]);
        assert_eq!(alone.job("job"), Skipped);
    }
}

#[test]
fn a_repair_with_a_narrow_acl_fails_only_beside_another_prefix() {
    let fleet = Fleet::start(3);
    tell(&fleet[2..], "SET quorumlock:fence:own:a 7");
    let narrow = operator(as_user(
        &fleet,
        "+@all ~quorumlock:member ~quorumlock:*:own:*",
    ));

    narrow.run("masters repair --prefix own:").expect(0);
    assert_eq!(fleet[0].get("quorumlock:fence:own:a").unwrap(), b"7");

    tell(&fleet[2..], "SET quorumlock:fence:other:a 7");
    let said = narrow.run("masters repair --prefix own:");
    assert!(said.expect(69).err.contains("~quorumlock:*"), "{said:?}");
}

#[test]
fn a_repair_by_a_user_without_info_names_the_mode_that_works() {
    let fleet = Fleet::start(3);
    tell(&fleet[2..], "SET quorumlock:fence:a 7");
    let restricted = operator(as_user(&fleet, "+@all -@dangerous ~* &*"));

    let said = restricted.run("masters repair");
    assert!(said.expect(69).err.contains("--restarts off"), "{said:?}");
    assert!(!said.err.contains("--accept-loss"), "{said:?}");

    restricted.run("masters repair --restarts off").expect(0);
    assert_eq!(fleet[0].get("quorumlock:fence:a").unwrap(), b"7");
    assert_unmarked(&fleet);
}

#[test]
fn a_repair_needs_scan_only_for_several_masters_with_data() {
    let fleet = Fleet::start(3);
    let urls = as_user(&fleet, "+@all -scan -dbsize ~* &*");
    let without_scan = operator(urls.clone());
    without_scan.run("masters repair").expect(0);

    client(fleet.urls()).token("a");
    let said = without_scan.run("masters repair");
    assert!(said.expect(69).err.contains("scan"), "{said:?}");
    operator(urls[..1].to_vec()).run("masters repair").expect(0);
    let other_database = urls.iter().map(|url| format!("{url}/1")).collect();
    operator(other_database).run("masters repair").expect(0);
    assert_unmarked(&fleet);

    // The markers that a waiting strict client leaves are not data.
    tell(&fleet, "FLUSHALL");
    let strict = operator(fleet.urls()).with("RESTARTS", "strict");
    strict.run("run a -n -- true").expect(69);
    without_scan.run("masters repair").expect(0);
}

#[test]
fn a_repair_of_empty_groups_needs_no_scan() {
    let groups = [Group::start(2), Group::start(2)];
    let url = |group: &Group| as_user(group, "+@all -scan ~* &*").remove(0) + "?replicas=2";
    let without_scan = operator(groups.iter().map(url).collect());
    without_scan.run("masters repair").expect(0);

    let strict = without_scan.with("RESTARTS", "strict");
    strict.run("run a -n -- true").expect(69);
    without_scan.run("masters repair").expect(0);
}

#[test]
fn a_repair_without_restart_detection_needs_every_master_and_none_admitted() {
    let fleet = Fleet::start(3);
    tell(&fleet[..1], "SET quorumlock:fence:a 7");
    fleet[2].kill();
    client(fleet.urls()).run("masters repair").expect(69);

    fleet[2].restart();
    operator(vec![fleet[2].url()])
        .run("masters admit")
        .expect(0);
    for urls in [fleet.urls(), as_user(&fleet, "+@all -@dangerous ~*")] {
        let said = client(urls).run("masters repair");
        assert!(said.expect(2).err.contains("default mode"), "{said:?}");
    }
    assert_eq!(fleet[1].get("quorumlock:fence:a"), None);

    fleet.iter().for_each(Server::kill);
    client(fleet.urls()).run("masters repair").expect(69);
}

#[test]
fn forget_deletes_the_record_of_a_job_without_restart_detection() {
    for count in [1, 3] {
        let fleet = Fleet::start(count);
        let restricted = operator(as_user(&fleet, "+@all -@dangerous ~* &*"));
        for (name, jobs) in [("off", client(fleet.urls())), ("acl", restricted)] {
            assert_eq!([jobs.job(name), jobs.job(name)], [Ran, Skipped]);
            let said = operator(fleet.urls()).run(&format!("forget {name} --json"));
            assert!(said.expect(0).json()["forgotten"].is_object(), "{said:?}");
            assert_eq!(jobs.job(name), Ran);
        }
        assert_unmarked(&fleet);
    }
}

#[test]
fn forget_leaves_the_record_of_a_running_job() {
    let fleet = Fleet::start(1);
    let jobs = client(fleet.urls());
    assert_eq!(jobs.job("job"), Ran);
    jobs.run("acquire job --ttl 1h").expect(0);
    operator(fleet.urls()).run("forget job -n").expect(75);
    assert!(fleet[0].exists("quorumlock:done:job"));

    // In its first run, a job has no record yet.
    jobs.run("acquire first --ttl 1h").expect(0);
    operator(fleet.urls()).run("forget first -n").expect(75);
}

/// After any delete, strict clients could no longer count the quarantine from the server's start.
#[test]
fn forget_deletes_nothing_if_only_other_data_exists() {
    let fleet = Fleet::start(1);
    tell(&fleet, "SET cached 1");
    let said = operator(fleet.urls()).run("forget job --json");
    assert!(said.expect(0).json()["forgotten"].is_null(), "{said:?}");

    let calls = fleet[0].command(&["INFO", "commandstats"]).unwrap().text();
    assert!(!calls.contains("cmdstat_del:"), "{calls}");
}

/// The holder's lock is lost, and other programs have written to the masters since.
#[test]
fn data_on_emptied_masters_gives_strict_clients_no_second_holder() {
    for count in [1, 3] {
        let fleet = Fleet::start(count);
        let careless = operator(fleet.urls());
        let strict = careless.with("RESTARTS", "strict");
        strict.run("masters admit").expect(0);
        strict.run("acquire a --ttl 1h").expect(0);
        restart_empty(&fleet);
        tell(&fleet, "SET quorumlock:fence:b 3");
        tell(&fleet, "SET quorumlock:done:job 1");

        for line in [
            "masters repair",
            "masters repair --accept-loss",
            "forget job",
        ] {
            careless.run(line).expect(0);
        }
        assert_unmarked(&fleet);
        strict.run("run a -n -- true").expect(69);
    }
}
