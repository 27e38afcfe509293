//! Holder identity, fair turns and elections between processes.

use crate::published::rights::user_without;
use crate::support::{Running, WAIT_LIMIT, default_timeouts, on, on_urls, output, run, words};
use quorumlock::blocking::Redlock;
use quorumlock_masters::{Fleet, Server, eventually};
use rustix::process::Signal;

#[test]
fn the_holder_is_named_with_its_label_escaped() {
    let fleet = Fleet::start(3);
    let label = "a\x1b[2J\nb";
    let holder = Running::start(
        on(&fleet),
        ["run", "k", "--label", label, "--", "sleep", "100"],
    );
    assert!(eventually(WAIT_LIMIT, || fleet
        .holders("quorumlock:holder:k")
        .len()
        >= 2));
    let pid = holder.pid().as_raw_nonzero().get();
    let status = output(on(&fleet), words("status k --json")).json();
    let named = &status["resources"][0]["holder"];
    assert_eq!(
        (&named["pid"], &named["label"]),
        (&pid.into(), &label.into())
    );
    let refusal = output(on(&fleet), words("acquire k --ttl 9s -n --json")).json();
    assert_eq!(refusal["error"]["holder"], *named);
    let expected = format!(
        r#"pid {pid} on {} ("a\u{{1b}}[2J\nb") since 2"#,
        named["host"].as_str().unwrap()
    );
    // The long wait prints a progress message before its refusal.
    for (line, times) in [
        ("status k", 1),
        ("status", 1),
        ("run k -n -- true", 1),
        ("run k -w 5.5 -- true", 2),
        ("release k --force", 1),
    ] {
        let said = output(on(&fleet), words(line));
        assert_eq!(
            format!("{}{}", said.out, said.err)
                .matches(&expected)
                .count(),
            times,
            "{line}: {said:?}"
        );
    }
    assert!(fleet.holders("quorumlock:holder:k").is_empty());
    let oversized = output(
        on(&fleet),
        run(&format!("k --label {}", "x".repeat(513)), &["true"]),
    );
    assert!(oversized.expect(2).err.contains("512 bytes"));
}

/// A program's long hold has such a record: no label, no fencing token, and the time of the grant.
#[test]
fn a_holder_without_a_label_is_named() {
    let fleet = Fleet::start(1);
    let lock = output(on(&fleet), words("acquire k --ttl 1m --json")).json();
    let record = format!("{} 1000 412 0 web-1 ", lock["token"].as_str().unwrap());
    fleet[0]
        .command(&["SET", "quorumlock:holder:k", &record])
        .unwrap();

    let status = output(on(&fleet), words("status k --json")).json();
    assert_eq!(
        status["resources"][0]["holder"],
        serde_json::json!({"host": "web-1", "pid": 412, "since_ms": 1000, "label": ""})
    );
    for line in [
        "status k",
        "status",
        "run k -n -- true",
        "release k --force",
    ] {
        let said = output(on(&fleet), words(line));
        let text = said.out + &said.err;
        assert!(
            text.contains("pid 412 on web-1 since 1970-01-01T00:00:01Z"),
            "{line}: {text}"
        );
    }
}

#[test]
fn status_says_that_it_counts_waiting_clients() {
    let fleet = Fleet::start(1);
    output(on(&fleet), words("acquire k --ttl 1m")).expect(0);
    let _waiters = [(); 2].map(|()| Running::start(on(&fleet), run("k", &["true"])));
    let mut text = String::new();
    assert!(eventually(WAIT_LIMIT, || {
        text = output(on(&fleet), words("status k")).out;
        text.contains("waiters: 2")
    }));
    assert!(text.contains("waiters: 2 clients"), "{text}");
}

#[test]
fn later_commands_extend_and_delete_the_record() {
    let fleet = Fleet::start(1);
    let lock = output(on(&fleet), words("acquire k --ttl 20s --json")).json();
    let token = lock["token"].as_str().unwrap();
    output(
        on(&fleet),
        ["extend", "k", "--ttl", "60s", "--token", token],
    )
    .expect(0);
    assert!(fleet[0].pttl("quorumlock:holder:k").unwrap().as_secs() > 20);
    output(on(&fleet), ["release", "k", "--token", token]).expect(0);
    assert_eq!(fleet.total_keys(), 0);
}

#[test]
fn an_acl_without_queues_and_holders_keeps_jobs_quiet_and_explains_what_is_off() {
    let fleet = Fleet::start(1);
    let missing = ["~quorumlock:queue:locks:*", "~quorumlock:holder:locks:*"];
    let urls = [user_without(&fleet[0], &missing)];
    assert_eq!(
        output(on_urls(&urls), run("locks:k", &["true"]))
            .expect(0)
            .err,
        ""
    );
    for (line, code, right) in [
        ("run locks:k --label x -- true", 0, "holder"),
        ("acquire locks:k --ttl 60s --label x", 0, "holder"),
        ("status locks:k", 0, "holder"),
        ("run locks:k -w 1 -- true", 75, "queue"),
    ] {
        let said = output(on_urls(&urls), words(line));
        let text = format!("{}{}", said.expect(code).out, said.err);
        assert!(
            text.contains(&format!("needs ~quorumlock:{right}:*")),
            "{line}: {text}"
        );
    }
    let doctor = output(on_urls(&urls), words("doctor --like locks:")).out;
    assert!(
        doctor.contains("quorumlock:queue:*") && doctor.contains("quorumlock:holder:*"),
        "{doctor}"
    );
    output(on_urls(&urls), words("release locks:k --force")).expect(0);
}

/// Waits until a running master has this many waiters in its queue, and returns that master.
fn queued(fleet: &Fleet, count: usize) -> &Server {
    let length = |server: &Server| {
        Some(
            server
                .get("quorumlock:queue:k")?
                .split(|byte| *byte == b' ')
                .count(),
        )
    };
    let find = || {
        fleet
            .iter()
            .find(|server| server.is_running() && length(server) == Some(count))
    };
    assert!(
        eventually(WAIT_LIMIT, || find().is_some()),
        "not {count} waiters"
    );
    find().unwrap()
}

#[test]
fn candidates_keep_their_order_with_a_master_killed_and_one_restarted() {
    let fleet = Fleet::start(5);
    let election = Redlock::connect(fleet.urls()).unwrap().election("k");
    let first = election.campaign("first").unwrap();
    fleet.assert_key_on_all("k", WAIT_LIMIT);
    let start = |number: usize| {
        let candidate = Running::start(
            default_timeouts::on(&fleet),
            run(&format!("k --fenced --label {number}"), &["sleep", "100"]),
        );
        queued(&fleet, number + 1);
        // The queue's order is only as exact as a request's delay, so compare two groups that arrive
        // far apart. The library's tests check the whole order in virtual time.
        if number == 1 {
            quorumlock_masters::pause(std::time::Duration::from_secs(1));
        }
        candidate
    };
    let candidates: Vec<_> = (0..5).map(start).collect();
    let ids = || -> Vec<String> {
        let queue =
            String::from_utf8(queued(&fleet, 5).get("quorumlock:queue:k").unwrap()).unwrap();
        queue
            .split(' ')
            .filter_map(|entry| Some(entry.split_once(':')?.0.to_owned()))
            .collect()
    };
    let before = ids();
    queued(&fleet, 5).kill();
    queued(&fleet, 5).restart();
    let after = ids();
    // The first to reach an empty queue stays first.
    let is_late = |id: &String| before.iter().position(|other| other == id).unwrap() > 1;
    assert!(
        after[1..].is_sorted_by_key(is_late),
        "{before:?} became {after:?}"
    );
    candidates[2].signal(Signal::KILL);

    let (mut term, mut leaders) = (first.term(), Vec::new());
    first.resign().unwrap();
    for leader in election.observe().flatten().flatten().take(4) {
        assert!(leader.term() > std::mem::replace(&mut term, leader.term()));
        let number: usize = leader.label().parse().unwrap();
        leaders.push(number);
        candidates[number].signal(Signal::TERM);
    }
    leaders.sort_unstable();
    assert_eq!(leaders, [0, 1, 3, 4]);
}
