//! `masters repair` and `forget` for clients without restart detection, which write no markers.

use quorumlock_masters::Server;

use super::Outcome::{Ran, Skipped};
use super::{Shell, tell};
use crate::support::undeclared;

/// No test could wait out this quarantine.
fn operator(urls: Vec<String>) -> Shell {
    Shell::new(urls).with("MAX_TTL", "1h")
}

fn client(urls: Vec<String>) -> Shell {
    // A counter that starts at the clock would hide one that the repair has missed.
    operator(urls)
        .with("RESTARTS", "off")
        .with("FENCE_JUMP", "off")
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
    // An operator who omits the mode admits the masters, which these clients ignore.
    for repair in [
        "masters repair --restarts default --max-ttl 2s",
        "masters repair",
    ] {
        let fleet = undeclared(4);
        let list = |masters: &[usize]| client(masters.iter().map(|at| fleet[*at].url()).collect());
        // The first master misses tokens 2 to 4.
        assert_eq!(list(&[0, 1, 2]).token("a"), (1, false));
        for token in 2..=4 {
            assert_eq!(list(&[1, 2]).token("a"), (token, false));
        }

        for masters in [&[0, 1, 2, 3][..], &[0, 1, 3]] {
            list(masters).run(repair).expect(0);
        }

        fleet[1].kill();
        assert_eq!(list(&[0, 1, 3]).token("a"), (5, false));
    }
}

#[test]
fn a_repair_copies_what_only_the_last_master_has() {
    let fleet = undeclared(3);
    let on_the_last = client(vec![fleet[2].url()]);
    assert_eq!(on_the_last.token("a"), (1, false));
    assert_eq!(on_the_last.job("job"), Ran);
    tell(&fleet[..1], "SET quorumlock:fence:b 9");
    tell(&fleet[2..], "SET quorumlock:fence:b 3");

    client(fleet.urls()).run("masters repair").expect(0);
    assert_unmarked(&fleet);

    for server in fleet.iter() {
        let alone = client(vec![server.url()]);
        assert_eq!([alone.token("a").0, alone.token("b").0], [2, 10]);
        assert_eq!(alone.job("job"), Skipped);
    }
}

#[test]
fn a_repair_with_a_narrow_acl_fails_only_beside_another_prefix() {
    let fleet = undeclared(3);
    tell(&fleet[2..], "SET quorumlock:fence:own:a 7");
    let narrow = client(as_user(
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
fn a_repair_without_restart_detection_needs_info_only_to_write() {
    let fleet = undeclared(3);
    tell(&fleet[2..], "SET quorumlock:fence:a 7");
    let restricted = client(as_user(&fleet, "+@all -@dangerous ~* &*"));

    let said = restricted.run("masters repair");
    assert!(said.expect(69).err.contains("+info"), "{said:?}");

    client(fleet.urls()).run("masters repair").expect(0);
    assert_eq!(fleet[0].get("quorumlock:fence:a").unwrap(), b"7");
    restricted.run("masters repair").expect(0);
    assert_unmarked(&fleet);
}

#[test]
fn a_repair_needs_scan_only_for_several_masters() {
    for mode in ["off", "default"] {
        let fleet = undeclared(4);
        let urls = as_user(&fleet, "+@all -scan ~* &*");
        let repair = |urls: &[String]| {
            operator(urls.into())
                .with("RESTARTS", mode)
                .run("masters repair")
        };

        let said = repair(&urls[1..]);
        assert!(said.expect(69).err.contains("scan"), "{said:?}");
        repair(&urls[..1]).expect(0);
    }
}

#[test]
fn a_repair_without_restart_detection_needs_every_master_and_none_admitted() {
    let fleet = undeclared(3);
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
        let fleet = undeclared(count);
        let jobs = client(fleet.urls());
        for operator in [jobs.clone(), operator(fleet.urls())] {
            assert_unmarked(&fleet);
            assert_eq!([jobs.job("job"), jobs.job("job")], [Ran, Skipped]);
            let said = operator.run("forget job --json");
            assert!(said.expect(0).json()["forgotten"].is_object(), "{said:?}");
        }
        assert_eq!(jobs.job("job"), Ran);
    }
}

#[test]
fn forget_leaves_the_record_of_a_running_job() {
    let fleet = undeclared(1);
    let jobs = client(fleet.urls());
    assert_eq!(jobs.job("job"), Ran);
    jobs.run("acquire job --ttl 1h").expect(0);
    operator(fleet.urls()).run("forget job -n").expect(75);
    assert!(fleet[0].exists("quorumlock:done:job"));

    // In its first run, a job has no record yet.
    jobs.run("acquire first --ttl 1h").expect(0);
    operator(fleet.urls()).run("forget first -n").expect(75);
}
