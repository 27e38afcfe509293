//! `status` of many locks, of fenced ones, and over time.

use std::io::{BufRead, BufReader};
use std::ops::Range;
use std::process::Stdio;
use std::time::Duration;

use quorumlock_masters::Fleet;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::{Said, on, output, words};

#[test]
fn locks_are_found_by_a_pattern_without_keys() {
    let fleet = Fleet::start(3);
    let monitor = fleet[0].monitor().unwrap();
    for resource in ["cron:a", "cron:b", "web[1]"] {
        let line = format!("acquire {resource} --ttl 50s --prefix app: --fenced");
        output(on(&fleet), words(&line)).expect(0);
    }
    for server in fleet.iter() {
        server
            .command(&["SET", "app:cron:no-lock", "for ever"])
            .unwrap();
    }
    let found = |pattern: &str| -> Vec<String> {
        let line = format!("status --prefix app: --json --matching {pattern}");
        let json = output(on(&fleet), words(&line)).expect(0).json();
        assert_eq!(json["complete"], true);
        let resources = json["resources"].as_array().unwrap().iter();
        resources
            .map(|one| one["resource"].as_str().unwrap().to_owned())
            .collect()
    };
    assert_eq!(found("cron:*"), ["cron:a", "cron:b"]);
    assert_eq!(found("*"), ["cron:a", "cron:b", "web[1]"]);
    assert_eq!(found(r"web\[1]"), ["web[1]"]);
    assert!(found("nothing*").is_empty());
    // Without a name or pattern, all locks are listed.
    let all = output(on(&fleet), words("status --prefix app: --json")).json();
    assert_eq!(all["resources"].as_array().unwrap().len(), 3);
    let table = output(on(&fleet), words("status --prefix app: --matching cron:*"))
        .expect(0)
        .out
        .clone();
    let lines: Vec<&str> = table.lines().collect();
    assert!(
        lines[0].starts_with("resource  held on  left") && lines.len() == 3,
        "{table}"
    );
    assert!(
        lines[1].starts_with("cron:a    3 of 3") && lines[1].contains("  1  "),
        "{table}"
    );
    assert!(monitor.lines_of("KEYS").is_empty() && !monitor.lines_of("SCAN").is_empty());
}

/// The server has more other keys than `status` would list.
#[test]
fn a_lock_is_found_among_many_other_keys() {
    let fleet = Fleet::start(1);
    output(on(&fleet), words("acquire z --ttl 50s")).expect(0);
    let status_after = |others: &str| {
        fleet[0].command(&["EVAL", others, "0"]).unwrap();
        output(on(&fleet), words("status")).expect(0).out.clone()
    };
    let said = status_after("for i = 1, 5000 do redis.call('SET', 'a' .. i, 'data') end");
    assert!(said.contains("1 of 1"), "{said}");
    let said =
        status_after("for i = 1, 5000 do redis.call('EXPIRE', 'a' .. i, 50 + i % 2 * 600) end");
    assert!(
        said.contains("\nz ") && said.matches("1 of 1").count() == 1,
        "{said}"
    );
    let said = output(on(&fleet), words("status --matching z*"));
    assert!(said.expect(0).out.contains("1 of 1"), "{said:?}");
}

#[test]
#[ignore = "slow"]
fn a_pattern_searches_a_large_database_and_says_when_that_is_too_large() {
    let fleet = Fleet::start(1);
    let add_keys = |batches: Range<u32>| {
        let script = "for i = 1, 20000 do redis.call('SET', ARGV[1] .. ':' .. i, 1) end";
        for batch in batches {
            fleet[0]
                .command(&["EVAL", script, "0", &batch.to_string()])
                .unwrap();
        }
    };
    let ask = |line: &str| output(on(&fleet), words(line));

    add_keys(0..25);
    for job in 0..20 {
        ask(&format!("acquire cron:{job} --ttl 10m --max-ttl 10m")).expect(0);
    }
    let json = ask("status --matching cron:* --json").expect(0).json();
    assert_eq!(json["resources"].as_array().unwrap().len(), 20);
    assert_eq!(json["complete"], true);

    add_keys(25..55);
    for line in ["status --matching cron:*", "status --prefix none:"] {
        let said = ask(line);
        assert!(said.expect(0).out.contains("redis-cli --scan"), "{said:?}");
        assert!(!said.out.contains("narrower"), "{said:?}");
    }
}

#[test]
fn a_narrower_pattern_is_advised_if_too_many_locks_match() {
    let fleet = Fleet::start(1);
    output(on(&fleet), words("acquire k --ttl 1m")).expect(0);
    let list_after_adding = |prefix: &str| {
        let script = "for i = 1, 3000 do redis.call('SET', ARGV[1] .. i, 't', 'EX', 600) end";
        fleet[0].command(&["EVAL", script, "0", prefix]).unwrap();
        output(on(&fleet), words("status --matching *"))
    };

    // Records are no locks, so they do not count.
    let said = list_after_adding("quorumlock:holder:");
    assert!(!said.expect(0).out.contains("incomplete"), "{said:?}");
    let said = list_after_adding("job:");
    assert!(said.expect(0).out.contains("narrower pattern"), "{said:?}");
}

#[test]
fn bare_status_distinguishes_foreign_locks_from_other_data() {
    let fleet = Fleet::start(3);
    let token = "c29tZSByYW5kb20gYnl0ZXM=";
    for (key, value, ttl, masters) in [
        ("lock", token, "50", 3),
        ("session", token, "600", 3),
        ("local", token, "50", 1),
        ("counter", "1", "50", 3),
    ] {
        for server in &fleet[..masters] {
            server.command(&["SET", key, value, "EX", ttl]).unwrap();
        }
    }
    let table = output(on(&fleet), words("status")).out;
    assert!(
        table.contains("\nlock ") && table.matches(" of 3").count() == 1,
        "{table}"
    );
}

#[test]
fn a_lock_is_shown_with_its_fence_and_what_is_known_of_its_age() {
    let fleet = Fleet::start(3);
    output(on(&fleet), words("acquire k --ttl 20s --fenced")).expect(0);
    let text = output(on(&fleet), words("status k")).expect(0).out.clone();
    assert!(text.contains("last fencing token: 1"), "{text}");
    // The maximum TTL is 60 s, and about 20 s are left.
    assert!(text.contains("extended less than 40."), "{text}");
    let json = output(on(&fleet), words("status k --json")).json();
    assert_eq!(
        (
            &json["resources"][0]["fence"],
            &json["resources"][0]["masters"][1]["fence"]
        ),
        (&1.into(), &1.into())
    );
}

#[test]
fn quarantined_masters_are_listed_below_the_table() {
    let fleet = Fleet::start(3);
    output(on(&fleet), words("acquire k --ttl 50s")).expect(0);
    fleet[2].restart();
    // An acquiring client quarantines the master.
    output(on(&fleet), words("acquire other --ttl 50s")).expect(0);
    // A command can finish at the quorum before it has met the restarted master.
    let marked = || {
        output(on(&fleet), words("run third -- true")).expect(0);
        fleet[2].exists(quorumlock_masters::MARKER)
    };
    assert!(quorumlock_masters::eventually(
        crate::support::WAIT_LIMIT,
        marked
    ));
    let table = output(on(&fleet), words("status --matching *"));
    let line = table.expect(0).out.lines().last().unwrap_or_default();
    assert!(line.starts_with("master 3 (127.0.0.1:"), "{table:?}");
    assert!(line.contains("quarantined after a restart"), "{table:?}");
}

#[test]
fn a_watch_sees_since_when_a_lock_is_held() {
    let fleet = Fleet::start(3);
    output(on(&fleet), words("acquire old --ttl 50s")).expect(0);
    let mut watch = on(&fleet);
    watch.args(words("status old new --json --watch 100ms"));
    let mut child = watch
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut next = || -> Value { serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap() };
    assert_eq!(next()["resources"][1]["verdict"], "free");
    output(on(&fleet), words("acquire new --ttl 50s")).expect(0);
    let long = Duration::from_millis(300).as_millis();
    // Each line is one poll: the lock appears, and then its age grows.
    let seen = std::iter::repeat_with(next).take(10_000).find(|json| {
        let age = json["resources"][1]["held_for_ms"].as_u64();
        age.is_some_and(|age| u128::from(age) >= long)
    });
    let seen = seen.unwrap();
    assert_eq!(
        (
            &seen["resources"][0]["saw_begin"],
            &seen["resources"][1]["saw_begin"]
        ),
        (&false.into(), &true.into())
    );
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let ended = Said::from(child.wait_with_output().unwrap());
    assert_eq!(ended.expect(130).err, "");
    output(on(&fleet), words("status k --watch 1ms")).expect(2);
}

#[test]
fn a_name_after_watch_is_not_taken_for_the_interval() {
    let fleet = Fleet::start(3);
    let lock = output(on(&fleet), words("acquire 48:k --ttl 20s --json")).json();
    for line in ["status --watch 48:k --json", "status --json --watch 48:k"] {
        let mut watch = on(&fleet);
        watch.args(words(line));
        let mut child = watch.stdout(Stdio::piped()).spawn().unwrap();
        let mut first = String::new();
        let out = child.stdout.take().unwrap();
        BufReader::new(out).read_line(&mut first).unwrap();
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        child.wait().unwrap();
        let seen: Value = serde_json::from_str(&first).unwrap();
        assert_eq!(seen["resources"][0]["token"], lock["token"], "{line}");
    }
    // A number is an interval, and this one has no unit.
    output(on(&fleet), words("status k --watch 5")).expect(2);
}

#[test]
fn raise_fence_raises_the_next_token_and_never_lowers_it() {
    let fleet = Fleet::start(3);
    let next = || {
        let lock = output(on(&fleet), words("acquire k --ttl 20s --fenced --json")).json();
        let release = format!("release k --token {}", lock["token"].as_str().unwrap());
        output(on(&fleet), words(&release)).expect(0);
        lock["fence"].as_u64().unwrap()
    };
    assert_eq!(next(), 1);
    output(on(&fleet), words("raise-fence k --seen 34")).expect(0);
    assert_eq!(next(), 35);
    output(on(&fleet), words("raise-fence k --seen 7")).expect(0);
    assert_eq!(next(), 36, "a number is never lowered");
    for unusable in ["0", "9007199254740991", "many"] {
        let line = format!("raise-fence k --seen {unusable}");
        output(on(&fleet), words(&line)).expect(2);
    }
}
