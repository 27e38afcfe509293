//! Differential tests of the in-memory master against a real server.
//!
//! Both get the same seeded random commands; replies and data are compared after each. The
//! in-memory clock is frozen here; `store.rs` tests expiry.

mod ledger;
mod queue;

use super::super::{
    DeleteCommand, Endpoint, Key, Keys, Listed, NotifyMode, Primitive, Push, Script, ServerReport,
    Subscriber, ask, period_record, primitive_for, raise, restore, spread,
};
use super::{Answer, Memory, answer, wire};
use crate::master::commands::counters::{Floored, Floors, acquire_floored, move_into_floors};
use crate::master::{IfUnrecorded, merge};
use crate::quorum::{Fence, Kind, Moment, Readers, ServerTime, Token};
use quorumlock_masters::{CommandError, Reply, Server, Wire};
use redis::{Cmd, Value};
use std::assert_matches;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

const ROUNDS: usize = 3_000;
/// The tolerance for the real server's elapsed time, in milliseconds. The TTLs in use differ by
/// more.
const TTL_TOLERANCE_MS: i64 = 15_000;
/// The largest fencing token.
const LARGEST: i64 = (1 << 53) - 1;

/// A seeded generator (splitmix64).
struct Draw(u64);

impl Draw {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut word = self.0;
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (word ^ (word >> 31)) % bound
    }

    fn of<T: Copy>(&mut self, choices: &[T]) -> T {
        let bound = u64::try_from(choices.len()).unwrap();
        choices[usize::try_from(self.below(bound)).unwrap()]
    }
}

fn keys(names: &[&str]) -> Keys {
    let key = |name: &&str| Key::from(name.as_bytes());
    Keys::of(names.iter().map(key).collect())
}

fn delete(server: DeleteCommand, keys: &Keys, token: &Token, notify: NotifyMode) -> Vec<Cmd> {
    let mut commands = Vec::new();
    primitive_for(Kind::Exclusive, keys, false).release(keys, token, notify, server, &mut commands);
    commands
}

fn flush(memory: &Memory, wire: &mut Wire) {
    let flush = [b"FLUSHALL".to_vec()];
    call(memory, &flush);
    wire.call(&flush).unwrap();
}

/// A random command for each side. The real server gets a script in place of the native delete.
fn random_command(draw: &mut Draw) -> (Cmd, Cmd) {
    let set = keys(draw.of(&[&["a"][..], &["b"], &["a", "b"]]));
    let token = Token::from_text(draw.of(&["one", "two"]));
    let ttl = draw.of(&[40_000, 80_000]);
    let numbers = [(0, draw.below(6) + 1), (1, draw.below(6) + 1)]
        .map(|(place, number)| (place, Fence::new(number).unwrap()));
    let restored = numbers.map(|(_, number)| Some(number));
    let numbers = &numbers[..set.len()];
    let notify = draw.of(&[NotifyMode::Publish, NotifyMode::Silent]);
    let name = draw.of(&["a", "b"]).as_bytes();
    let counter = draw
        .of(&["quorumlock:fence:a", "quorumlock:fence:b"])
        .as_bytes();
    let stored_value = draw.of(&["x", "-3", "0", "2", "9007199254740991", "9007199254740992"]);
    let same = |cmd: Cmd| (cmd.clone(), cmd);
    let all_floors = Floors::default();
    let floors = draw.of(&[None, Some(&all_floors)]);
    match draw.below(23) {
        22 => same(Script::Preflight.eval([name].iter())),
        21 => same(Script::Existing.eval(["a", "b"].iter())),
        17 | 18 => same(acquire_floored(&set, &token, ttl, &random_floored(draw))),
        19 | 20 => same(move_into_floors(set.as_slice(), &all_floors)),
        16 => same(period_record(
            name,
            crate::quorum::PeriodStart {
                time: ServerTime::from_millis(draw.below(3)),
                is_zoned: draw.of(&[false, true]),
            },
            draw.of(&[IfUnrecorded::Leave, IfUnrecorded::Record]),
        )),
        14 | 15 => same(random_batch(draw)),
        0..=2 => same(primitive_for(Kind::Exclusive, &set, false).acquire(&set, &token, ttl)),
        3 => same(primitive_for(Kind::Exclusive, &set, false).recreate(&set, &token, ttl)),
        4 => same(delete(DeleteCommand::Script, &set, &token, notify).remove(0)),
        5 => (
            delete(DeleteCommand::DelIfEq, &set, &token, NotifyMode::Silent).remove(0),
            delete(DeleteCommand::Script, &set, &token, NotifyMode::Silent).remove(0),
        ),
        6 | 7 => same(primitive_for(Kind::Exclusive, &set, false).extend(&set, &token, ttl)),
        8 | 9 => same(primitive_for(Kind::Exclusive, &set, true).acquire(&set, &token, ttl)),
        10 => same(raise(&set, &token, numbers, floors)),
        11 if restored[0] > restored[1] => same(restore(
            &set,
            &restored[..set.len()],
            b"one 1",
            floors,
            floors.is_some(),
        )),
        11 => same(spread(&set, numbers, floors)),
        12 => same(match draw.below(4) {
            0 => ask(&[b"RPUSH", name, b"x"]),
            1 => ask(&[b"SET", name, b"x"]),
            2 => ask(&[b"INCR", name]),
            _ => ask(&[b"PEXPIRE", name, b"120000"]),
        }),
        _ => same(ask(&[b"SET", counter, stored_value.as_bytes()])),
    }
}

fn random_floored(draw: &mut Draw) -> Floored {
    Floored {
        floors: Floors::default(),
        base: Fence::new(draw.of(&[0, 0, 4])),
        creates_floors: draw.of(&[false, true]),
    }
}

/// A few calls of one script, merged.
fn random_batch(draw: &mut Draw) -> Cmd {
    let script = draw.below(5);
    let call = |_| {
        let key = keys(&[draw.of(&["a", "b"])]);
        let (token, ttl) = (
            Token::from_text(draw.of(&["one", "two"])),
            draw.of(&[40_000, 80_000]),
        );
        let fenced = primitive_for(Kind::Exclusive, &key, true);
        match script {
            0 => fenced.acquire(&key, &token, ttl),
            1 => acquire_floored(&key, &token, ttl, &random_floored(draw)),
            2 => fenced.extend(&key, &token, ttl),
            3 => delete(DeleteCommand::Script, &key, &token, NotifyMode::Silent).remove(0),
            _ => delete(DeleteCommand::Script, &key, &token, NotifyMode::Publish).remove(0),
        }
    };
    merge([(); 3].map(call).into_iter(), false)
        .next()
        .unwrap()
        .0
}

fn words(cmd: &Cmd) -> Vec<Vec<u8>> {
    let word = |arg: redis::Arg<&[u8]>| match arg {
        redis::Arg::Simple(bytes) => bytes.to_vec(),
        _ => panic!("every word is plain"),
    };
    cmd.args_iter().map(word).collect()
}

/// Normalizes a reply. Errors are compared by code, since their wording differs.
fn normalized(reply: &Reply) -> String {
    match reply {
        Reply::Error(text) => format!("error {}", text.split(' ').next().unwrap()),
        // Lua's doubles are inexact above the largest fencing token.
        Reply::Int(number) if *number > LARGEST => "Int(beyond)".to_owned(),
        Reply::Array(replies) => format!("{:?}", Vec::from_iter(replies.iter().map(normalized))),
        other => format!("{other:?}"),
    }
}

fn reply_of(answer: Answer) -> Reply {
    let bytes = match answer {
        // The test client speaks RESP2, which encodes nil differently.
        Ok(Value::Nil) => b"$-1\r\n".to_vec(),
        other => wire::encode(&other),
    };
    Reply::read(&mut bytes.as_slice()).unwrap()
}

fn ask_server(wire: &mut Wire, words: &[Vec<u8>]) -> Reply {
    match wire.call(words) {
        Ok(reply) => reply,
        Err(CommandError::Server(text)) => Reply::Error(text),
        Err(error) => panic!("{error}"),
    }
}

fn connect(server: &Server) -> Wire {
    Wire::connect(server.address(), Duration::from_secs(10)).unwrap()
}

/// The channels and payloads of the messages that a subscriber has received since the last call.
fn received(subscriber: &mut Wire, publisher: &mut Wire) -> Vec<answer::Message> {
    publisher.call(&["PUBLISH", "end", ""]).unwrap();
    let next = || {
        let Reply::Array(parts) = subscriber.receive().unwrap() else {
            panic!("not a message");
        };
        let [name, text] = [2, 3].map(|index| parts[index].as_bytes().unwrap().to_vec());
        (name != b"end").then_some((name, text))
    };
    std::iter::from_fn(next).collect()
}

fn call(memory: &Memory, words: &[Vec<u8>]) -> Reply {
    reply_of(memory.lock().execute(memory, words))
}

#[test]
#[ignore = "slow"]
fn every_command_does_what_it_does_on_a_real_server() {
    let server = Server::start();
    let mut wire = Wire::connect(server.address(), Duration::from_secs(10)).unwrap();
    let memory = Memory::new(1, || Moment::ZERO);
    let mut draw = Draw(0x5eed_0001);
    let mut seen = std::collections::BTreeSet::new();
    let floor = String::from_utf8(Floors::default().of(b"a")).unwrap();
    for round in 0..ROUNDS {
        let (ours, theirs) = random_command(&mut draw);
        let (ours, theirs) = (words(&ours), words(&theirs));
        let shown = || {
            theirs
                .iter()
                .map(|word| String::from_utf8_lossy(word).into_owned())
        };
        let context = || format!("round {round}: {:?}", shown().collect::<Vec<_>>());
        let answers = [call(&memory, &ours), ask_server(&mut wire, &theirs)];
        let [ours, theirs] = [&answers[0], &answers[1]].map(normalized);
        assert_eq!(ours, theirs, "{}", context());
        let refused = ours.contains("error");
        seen.insert(ours);
        for (name, is_counter) in [
            ("a", false),
            ("b", false),
            ("quorumlock:fence:a", true),
            ("quorumlock:done:a", false),
            (&floor, true),
            ("quorumlock:fence:b", true),
            ("quorumlock:fence:quorumlock:a", true),
        ] {
            // A failed script may have incremented the counter, which only skips a token.
            if refused && is_counter {
                continue;
            }
            for command in ["GET", "PTTL"] {
                let words = [command, name].map(|word| word.as_bytes().to_vec());
                let ours = call(&memory, &words);
                let theirs = ask_server(&mut wire, &words);
                let agrees = match (ours.as_int(), theirs.as_int()) {
                    (Some(ours), Some(theirs)) if ours > 0 && command == "PTTL" => {
                        (theirs..=theirs + TTL_TOLERANCE_MS).contains(&ours)
                    }
                    _ => normalized(&ours) == normalized(&theirs),
                };
                assert!(
                    agrees,
                    "{} then {command} {name}: {ours:?}, {theirs:?}",
                    context()
                );
            }
        }
        if refused || draw.below(12) == 0 {
            flush(&memory, &mut wire);
        }
    }
    // Check that every kind of reply occurred.
    for kind in [
        "Int(-1)",
        "Int(0)",
        "Int(1)",
        "Int(2)",
        "Nil",
        "Simple(\"OK\")",
        "error ERR",
        "error WRONGTYPE",
    ] {
        assert!(seen.contains(kind), "no {kind} in {seen:?}");
    }
}

#[test]
fn scans_and_reports_as_a_real_server() {
    let server = Server::start();
    let mut wire = Wire::connect(server.address(), Duration::from_secs(10)).unwrap();
    let memory = Memory::new(1, || Moment::ZERO);
    let observe = |send: &mut dyn FnMut(&Cmd) -> Value| {
        let mut evidence = Vec::new();
        for step in ["PING", "SET a 1", "SET b 1 PX 90000", "DEL b"] {
            send(&ask(&Vec::from_iter(step.split(' ').map(str::as_bytes))));
            let replies = Vec::from_iter(ServerReport::commands(true).iter().map(&mut *send));
            let report = ServerReport::parse(&replies).unwrap();
            evidence.push((report.has_expiring_keys, report.never_deleted));
        }
        for index in 0..60 {
            send(
                redis::cmd("SET")
                    .arg(format!("{}:{index}", index % 2))
                    .arg(1),
            );
        }
        let (mut cursor, mut found) = (0, std::collections::BTreeSet::new());
        loop {
            let page = send(redis::cmd("SCAN").arg((cursor, "MATCH", "1:*", "COUNT", 7)));
            let keys: Vec<String>;
            (cursor, keys) = redis::from_redis_value::<(u64, _)>(page).unwrap();
            found.extend(keys);
            if cursor == 0 {
                return (evidence, found);
            }
        }
    };
    let ours = observe(&mut |cmd| memory.call(&words(cmd)).unwrap());
    let theirs = observe(&mut |cmd| value_of(ask_server(&mut wire, &words(cmd))));
    assert_eq!(ours, theirs);
    assert_eq!(ours.1.len(), 30);
    assert_eq!(ours.0[1..], [(false, true), (true, true), (false, false)]);
}

fn value_of(reply: Reply) -> Value {
    match reply {
        Reply::Bulk(bytes) => Value::BulkString(bytes),
        Reply::Array(replies) => Value::Array(replies.into_iter().map(value_of).collect()),
        _ => Value::Nil,
    }
}

#[test]
#[ignore = "slow"]
fn readers_behave_as_on_a_real_server() {
    let server = Server::start();
    let mut wire = Wire::connect(server.address(), Duration::from_secs(10)).unwrap();
    let memory = Memory::new(1, || Moment::ZERO);
    let (mut draw, key) = (Draw(2), keys(&["a"]));
    // Expiries are on each master's own clock, so they are compared through PTTL.
    let normalize = |reply: Reply| match (reply.as_bytes().and_then(Readers::parse), reply.as_int())
    {
        (Some(readers), _) => format!(
            "{:?}",
            std::collections::BTreeSet::from_iter(readers.tokens())
        ),
        (_, Some(ttl @ 2..)) => format!("TTL {}", (ttl + TTL_TOLERANCE_MS) / 40_000),
        _ => normalized(&reply),
    };
    for round in 0..ROUNDS / 2 {
        let list = draw.of(&[&Listed::Reader, &Listed::Reader, &Listed::WaitingWriter]);
        let (operation, mut calls) = (draw.below(14), Vec::new());
        for _ in 0..draw.of(&[1, 1, 2, 6]) {
            let token = Token::from_text(draw.of(&["one", "two", "three", "four", "five"]));
            let ttl = draw.of(&[40_000, 80_000]);
            match operation {
                0..=2 => calls.push(Listed::Reader.acquire(&key, &token, ttl)),
                3..=5 => calls.push(list.recreate(&key, &token, ttl)),
                6 | 7 => calls.push(list.extend(&key, &token, ttl)),
                8 => {
                    let words = [
                        draw.of(&["SET", "RPUSH"]),
                        draw.of(&["a", "a#writers"]),
                        "x",
                    ];
                    calls = vec![ask(&words.map(str::as_bytes))];
                }
                9 | 10 => calls = vec![ask(&[b"FLUSHALL"])],
                _ => list.release(
                    &key,
                    &token,
                    NotifyMode::Publish,
                    DeleteCommand::Script,
                    &mut calls,
                ),
            }
        }
        let mut commands = redis::pipe();
        for (cmd, _) in merge(calls.into_iter(), false) {
            commands.add_command(cmd);
        }
        commands.get("a").pttl("a").get("a#writers");
        for words in commands.cmd_iter().map(words) {
            assert_eq!(
                normalize(call(&memory, &words)),
                normalize(ask_server(&mut wire, &words)),
                "round {round}"
            );
        }
    }
}

/// The next push message, or `None` after a timeout.
async fn next(pushes: &mut UnboundedReceiver<Push>) -> Option<Push> {
    let next = tokio::time::timeout(Duration::from_secs(3), pushes.recv());
    next.await.ok().flatten()
}

/// A subscriber is notified by every form of release, until it unsubscribes.
#[tokio::test]
async fn subscribers_are_notified_of_releases() {
    let memory = Memory::new(1, || Moment::ZERO);
    let (sender, mut pushes) = unbounded_channel();
    let endpoint = Endpoint::Memory(memory.clone());
    let on_push = move |push| sender.send(push).unwrap_or_default();
    let timeout = Duration::from_secs(3);
    let subscriber = Subscriber::connect(&endpoint, timeout, on_push)
        .await
        .unwrap();
    let token = Token::from_text("one");
    let release = |delete_command, names: &[&str], notify| {
        let set = keys(names);
        call(
            &memory,
            &words(&primitive_for(Kind::Exclusive, &set, false).acquire(&set, &token, 40_000)),
        );
        for cmd in delete(delete_command, &set, &token, notify) {
            call(&memory, &words(&cmd));
        }
    };
    let native = |name: &str| {
        release(DeleteCommand::DelIfEq, &[name], NotifyMode::Publish);
    };
    // No subscriber yet.
    native("a");
    subscriber.set_subscribed(b"a", true).await.unwrap();
    assert_matches!(next(&mut pushes).await, Some(Push::Subscribed(key)) if &*key == b"a");
    let releases: [&dyn Fn(); 3] = [
        &|| native("a"),
        &|| release(DeleteCommand::Script, &["a"], NotifyMode::Publish),
        &|| release(DeleteCommand::DelIfEq, &["a", "b"], NotifyMode::Publish),
    ];
    for release_once in releases {
        release_once();
        assert_matches!(next(&mut pushes).await, Some(Push::Released(key, _)) if &*key == b"a");
    }
    // Neither silent deletes nor unsubscribed keys produce a message before the connection closes.
    release(DeleteCommand::Script, &["a"], NotifyMode::Silent);
    release(DeleteCommand::DelIfEq, &["a", "b"], NotifyMode::Silent);
    subscriber.set_subscribed(b"a", false).await.unwrap();
    native("a");
    memory.fail();
    assert_matches!(next(&mut pushes).await, Some(Push::Closed));
}
