//! Differential test of the ledger's scripts.

use super::{
    Draw, ROUNDS, ask_server, call, connect, flush, keys, normalized, random_floored, received,
    reply_of, words,
};
use crate::master::commands::counters::acquire_floored;
use crate::master::commands::ledger::{self, Action, entries};
use crate::master::memory::answer::{Message, answer};
use crate::master::{DeleteCommand, LEDGER_KEY, Memory, NotifyMode, ask, merge, primitive_for};
use crate::quorum::{Kind, MAX_SET_SIZE, Moment, Token};
use quorumlock_masters::{Reply, Server};
use redis::Cmd;
use std::collections::BTreeSet;

/// Some of them look alike in the ledger, or like a reader's.
const TOKENS: [&str; 5] = ["one", "one:1", "two words", "two_words", "shared-1"];

/// One wrapped call, of the `operation` with this number.
fn random_call(draw: &mut Draw, operation: u64, kind: Kind, is_set: bool) -> Cmd {
    let names = match is_set {
        true => &["a", "b"][..],
        false => draw.of(&[&["a"][..], &["b"]]),
    };
    let keys = keys(names);
    let token = match kind {
        Kind::Shared => kind.mark(Token::from_random_bytes([draw.of(&[1, 2, 3]); 16])),
        _ => Token::from_text(draw.of(&TOKENS)),
    };
    let ttl = draw.of(&[40_000, 80_000]);
    let primitive = primitive_for(kind, &keys, operation == 0);

    let (call, action) = match operation {
        1 if kind == Kind::Exclusive => {
            let floored = random_floored(draw);
            (acquire_floored(&keys, &token, ttl, &floored), Action::Take)
        }
        0..=2 => (primitive.acquire(&keys, &token, ttl), Action::Take),
        3 => (primitive.recreate(&keys, &token, ttl), Action::Take),
        4 => (primitive.extend(&keys, &token, ttl), Action::Keep),
        5 => (ledger::relist(&keys, &token, ttl), Action::Keep),
        _ => {
            let mut calls = Vec::new();
            let server = DeleteCommand::Script;
            primitive.release(&keys, &token, NotifyMode::Publish, server, &mut calls);
            (calls.remove(0), Action::Drop)
        }
    };
    ledger::record(&call, &keys, action, LEDGER_KEY.as_bytes())
}

/// The in-memory master's reply and notifications. It runs the calls of a batch one by one.
fn expected(memory: &Memory, words: &[Vec<u8>]) -> (Reply, Vec<Message>) {
    let state = &mut *memory.lock();
    let mut messages = Vec::new();
    let (store, process) = (&mut state.store, &mut state.process);
    let reply = answer(store, process, Moment::ZERO, words, &mut messages);
    (reply_of(reply), messages)
}

/// A release counts the test's subscriber.
fn without_subscriber(reply: Reply) -> Reply {
    match reply {
        Reply::Int(2) => Reply::Int(1),
        Reply::Array(all) => Reply::Array(all.into_iter().map(without_subscriber).collect()),
        other => other,
    }
}

#[test]
#[ignore = "slow"]
fn the_ledger_behaves_as_on_a_real_server() {
    let server = Server::start();
    let (mut wire, mut subscriber) = (connect(&server), connect(&server));
    subscriber.call(&["PSUBSCRIBE", "*"]).unwrap();
    let memory = Memory::new(1, || Moment::ZERO);
    let mut draw = Draw(3);
    let mut seen = BTreeSet::new();

    for round in 0..ROUNDS {
        let (operation, kind) = (draw.below(10), draw.of(&[Kind::Exclusive, Kind::Shared]));
        let is_set = kind == Kind::Exclusive && draw.below(3) == 0;
        let count = if is_set { 1 } else { draw.of(&[1, 1, 4, 12]) };
        let calls =
            Vec::from_iter((0..count).map(|_| random_call(&mut draw, operation, kind, is_set)));
        let command = match operation {
            9 => ask(&[b"DEL", draw.of(&[b"a", b"b"])]),
            _ => merge(calls.into_iter(), false).next().unwrap().0,
        };

        let command = words(&command);
        let context = || {
            format!(
                "round {round}: {:?}",
                Vec::from_iter(command.iter().skip(2).map(|it| String::from_utf8_lossy(it)))
            )
        };
        let (ours, messages) = expected(&memory, &command);
        let theirs = match operation {
            6..=8 => without_subscriber(ask_server(&mut wire, &command)),
            _ => ask_server(&mut wire, &command),
        };
        assert_eq!(normalized(&ours), normalized(&theirs), "{}", context());
        let published = received(&mut subscriber, &mut wire);
        assert_eq!(messages, published, "{}", context());
        seen.extend([normalized(&ours), format!("{} messages", messages.len())]);

        // Deadlines are on each master's own clock, so only the holders and their order are compared.
        let holders = |reply: Reply| {
            let text = String::from_utf8_lossy(reply.as_bytes().unwrap_or_default()).into_owned();
            Vec::from_iter(entries(&text).map(|(token, _)| token.to_owned()))
        };
        for key in [b"a", b"b"] {
            let read = words(&ask(&[b"HGET", LEDGER_KEY.as_bytes(), key]));
            let theirs = holders(ask_server(&mut wire, &read));
            assert_eq!(holders(call(&memory, &read)), theirs, "{}", context());
        }
        if draw.below(12) == 0 {
            flush(&memory, &mut wire);
        }
    }

    for kind in [
        "Int(-2)",
        "Int(-1)",
        "Int(0)",
        "Int(1)",
        "Int(2)",
        "Nil",
        "2 messages",
        "Simple(\"OK\")",
    ] {
        assert!(seen.contains(kind), "no {kind} in {seen:?}");
    }
}

/// A wrapped call for the exclusive lock with these `names`.
fn exclusive(names: &[&str], action: Action) -> Cmd {
    let (keys, token) = (keys(names), Token::from_text("one"));
    let primitive = primitive_for(Kind::Exclusive, &keys, false);
    let mut calls = Vec::new();
    match action {
        Action::Take => calls.push(primitive.acquire(&keys, &token, 400_000)),
        Action::Keep => calls.push(primitive.extend(&keys, &token, 800_000)),
        Action::Drop => {
            let (notify, server) = (NotifyMode::Silent, DeleteCommand::Script);
            primitive.release(&keys, &token, notify, server, &mut calls);
        }
    }
    ledger::record(&calls[0], &keys, action, LEDGER_KEY.as_bytes())
}

/// The replies to a batch for the locks `a` and `b`.
fn batch_on(server: &Server, action: Action) -> String {
    let calls = ["a", "b"].map(|name| exclusive(&[name], action));
    let (batch, _) = merge(calls.into_iter(), false).next().unwrap();
    normalized(&ask_server(&mut connect(server), &words(&batch)))
}

fn count_entries(server: &Server) -> Option<i64> {
    server.command(&["HLEN", LEDGER_KEY]).unwrap().as_int()
}

/// An error of the whole batch would say that no call has run, so its keys would not be rolled back.
#[test]
fn each_grant_of_a_batch_fails_if_the_entries_cannot_be_written() {
    let server = Server::start();
    let forbid = ["ACL", "SETUSER", "default", "-hset"];
    server.command(&forbid).unwrap();

    let replies = batch_on(&server, Action::Take);
    assert_eq!(replies.matches("error").count(), 2, "{replies}");
}

#[test]
fn a_batch_extends_and_releases_on_a_full_server() {
    let server = Server::start();
    batch_on(&server, Action::Take);
    let fill = ["CONFIG", "SET", "maxmemory", "1"];
    server.command(&fill).unwrap();

    for (action, entries) in [(Action::Keep, 2), (Action::Drop, 0)] {
        assert_eq!(batch_on(&server, action), r#"["Int(1)", "Int(1)"]"#);
        assert_eq!(count_entries(&server), Some(entries));
    }
}

#[test]
fn the_largest_set_is_entered_and_removed() {
    let server = Server::start();
    let names = Vec::from_iter((0..MAX_SET_SIZE).map(|index| format!("{index:05}")));
    let names = Vec::from_iter(names.iter().map(String::as_str));

    let all = i64::try_from(MAX_SET_SIZE).unwrap();
    for (action, reply, entries) in [
        (Action::Take, 0, all),
        (Action::Keep, 1, all),
        (Action::Drop, 1, 0),
    ] {
        let call = words(&exclusive(&names, action));
        assert_eq!(ask_server(&mut connect(&server), &call), Reply::Int(reply));
        assert_eq!(count_entries(&server), Some(entries));
    }
}
