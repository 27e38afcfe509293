//! `release --force` deletes our own locks, and nothing else.

use quorumlock_masters::{Fault, FaultRule, Fleet, ScriptedMaster, Server};

use crate::support::{copy_to_all, on, on_urls, output, words};

const CART: &str = r#"{"cart":[1,2]}"#;
const TOKEN: &str = "00112233445546778899aabbccddeeff";

#[test]
fn data_is_left_alone_and_not_printed() {
    let fleet = Fleet::start(3);
    let large = "0123456789".repeat(20_000);
    for (value, expiry) in [
        (CART, "EX 900"),
        (CART, ""),
        (&large, "EX 900"),
        ("00112233-4455-4677-8899-aabbccddeeff", "EX 900"),
        ("d41d8cd98f00b204e9800998ecf8427e", "EX 900"),
        ("quorumlock:notes", "EX 900"),
        (TOKEN, ""),
    ] {
        for copies in [1, 3] {
            for server in &fleet[..copies] {
                let set = format!("SET app:user:7 {value} {expiry}");
                server.command(&words(&set)).unwrap();
            }

            let said = output(on(&fleet), words("release user:7 --force --prefix app:"));
            for text in ["nothing was deleted", "\"app:user:7\" with `DEL`"] {
                assert!(said.expect(1).err.contains(text), "{said:?}");
            }
            assert!(!said.err.contains(value), "{said:?}");

            for server in &fleet[..copies] {
                assert_eq!(server.get("app:user:7").unwrap(), value.as_bytes());
                server.command(&words("DEL app:user:7")).unwrap();
            }
        }
    }
}

#[test]
fn every_kind_of_our_locks_is_deleted() {
    let fleet = Fleet::start(3);
    for kind in ["", "--fenced", "--shared", "--permits 1"] {
        output(on(&fleet), words(&format!("acquire k --ttl 1m {kind}"))).expect(0);
        copy_to_all(&fleet, "k");
        fleet[0].command(&words("DEL quorumlock:holder:k")).unwrap();

        let said = output(on(&fleet), words("release k --force"));
        assert!(
            said.expect(0).err.starts_with("removed the lock of"),
            "{said:?}"
        );
        for wrong in ["keys of", "unnamed"] {
            assert!(!said.err.contains(wrong), "{said:?}");
        }
        assert!(fleet.holders("k").is_empty());
    }
}

#[test]
fn a_lock_is_deleted_beside_data_on_a_minority() {
    let fleet = Fleet::start(5);
    fleet[0].command(&["SET", "k", TOKEN, "EX", "900"]).unwrap();
    fleet[1].command(&["SET", "k", CART]).unwrap();
    output(on(&fleet), words("acquire k --ttl 1m")).expect(0);

    let said = output(on(&fleet), words("release k --force --json"));
    let masters = &said.expect(0).json()["masters"];
    assert_eq!(masters[0]["removed"]["value"], TOKEN);
    assert!((800_000..=900_000).contains(&masters[0]["removed"]["ttl_ms"].as_u64().unwrap()));
    assert_eq!(masters[1]["answer"], "failed");

    assert_eq!(fleet.holders("k"), [1]);
    assert_eq!(fleet[1].get("k").unwrap(), CART.as_bytes());
}

#[test]
fn nothing_is_deleted_without_a_quorum() {
    let fleet = Fleet::start(3);
    fleet[0].command(&["SET", "k", TOKEN, "EX", "900"]).unwrap();
    fleet[1..].iter().for_each(Server::kill);

    let said = output(on(&fleet), words("release k --force"));
    assert!(
        said.expect(69).err.contains("nothing was deleted"),
        "{said:?}"
    );
    assert!(fleet[0].exists("k"));
}

fn master_with_lock() -> ScriptedMaster {
    let master = ScriptedMaster::start();
    let set = ["SET", "k", TOKEN, "EX", "900"];
    master.server().command(&set).unwrap();
    master
}

#[test]
fn a_lost_reply_to_the_delete_is_not_reported_as_no_change() {
    let master = master_with_lock();
    master.rule(FaultRule::on("EVAL", Fault::HalfThenCut).containing("delete"));

    let said = output(on_urls(&[master.url()]), words("release k --force"));
    assert!(said.expect(69).err.contains("may be gone"), "{said:?}");
    assert!(!master.exists("k"));
}

#[test]
fn a_master_that_misses_the_first_read_keeps_its_lock_and_is_reported() {
    let (fleet, late) = (Fleet::start(2), master_with_lock());
    late.rule(FaultRule::on("EVAL", Fault::HalfThenSilence).containing("PTTL"));

    let urls = [fleet[0].url(), fleet[1].url(), late.url()];
    let release = |options: &str| {
        let line = format!("release k --force --restarts off --timeout 2s {options}");
        output(on_urls(&urls), words(&line))
    };
    let report = "it got no delete";

    let said = release("");
    assert!(late.exists("k"));
    for text in [&format!("master 3 ({}): ", late.address()), report] {
        assert!(said.expect(0).err.contains(text), "{said:?}");
    }
    assert!(!said.err.contains("was not locked"), "{said:?}");

    let json = release("--json").expect(0).json();
    assert_eq!(json["released"], false, "{json}");
    assert_eq!(json["masters"][2]["answer"], "failed", "{json}");
    let detail = json["masters"][2]["detail"].as_str().unwrap();
    assert!(detail.contains(report), "{json}");
}

#[test]
fn a_hung_minority_does_not_stop_the_release_of_a_lock() {
    let fleet = Fleet::start(3);
    output(on(&fleet), words("acquire k --ttl 1m")).expect(0);
    copy_to_all(&fleet, "k");
    fleet[0].pause();

    let said = output(on(&fleet), words("release k --force --timeout 2s"));
    let text = &said.expect(0).err;
    assert!(text.starts_with("removed the lock of"), "{text}");
    assert!(text.contains("it got no delete"), "{text}");

    output(on(&fleet), words("run k --no-wait --timeout 2s -- true")).expect(0);
}

#[test]
fn a_name_with_wildcards_gets_a_hint_unless_it_is_locked() {
    let fleet = Fleet::start(1);
    for name in ["user:7", "web[1]"] {
        output(on(&fleet), ["acquire", name, "--ttl", "1m"]).expect(0);
    }

    for (name, has_hint) in [
        ("user:*", true),
        ("user:?", true),
        ("user:8", false),
        ("web[1]", false),
    ] {
        let status = output(on(&fleet), ["status", name]);
        let release = output(on(&fleet), ["release", name, "--force"]);
        for text in [&status.expect(0).out, &release.expect(0).err] {
            assert_eq!(text.contains("status --matching"), has_hint, "{text}");
        }
    }
    assert!(fleet[0].exists("user:7"));
}

#[test]
fn a_stored_name_above_64_kib_is_listed_and_released_but_not_locked() {
    let fleet = Fleet::start(1);
    let name = "x".repeat(65_537);
    let quorumlock = |line: &str| output(on(&fleet), words(&line.replace("NAME", &name)));

    for line in ["acquire NAME --ttl 9s", "run NAME --once-per day -- true"] {
        assert!(quorumlock(line).expect(2).err.contains("64 KiB"), "{line}");
    }

    for how in [&format!("--token {TOKEN}"), "--force"] {
        let set = ["SET", &name, TOKEN, "EX", "900"];
        fleet[0].command(&set).unwrap();
        for line in ["status NAME --json", "status --matching x* --json"] {
            assert!(quorumlock(line).expect(0).out.contains(&name), "{line}");
        }
        quorumlock(&format!("release NAME {how}")).expect(0);
        assert!(!fleet[0].exists(&name), "{how}");
    }
}
