//! Differential test of the ledger's scripts.

use super::{Draw, ROUNDS, ask_server, call, flush, keys, normalized, random_floored, words};
use crate::master::commands::counters::acquire_floored;
use crate::master::commands::ledger::{self, Action, entries};
use crate::master::{DeleteCommand, LEDGER_KEY, Memory, NotifyMode, ask, merge, primitive_for};
use crate::quorum::{Kind, Moment, Token};
use quorumlock_masters::{Reply, Server, Wire};
use redis::Cmd;
use std::collections::BTreeSet;
use std::time::Duration;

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

#[test]
#[ignore = "slow"]
fn the_ledger_behaves_as_on_a_real_server() {
    let server = Server::start();
    let mut wire = Wire::connect(server.address(), Duration::from_secs(10)).unwrap();
    let memory = Memory::new(1, || Moment::ZERO);
    let mut draw = Draw(3);
    let mut seen = BTreeSet::new();

    for round in 0..ROUNDS {
        let (operation, kind) = (draw.below(10), draw.of(&[Kind::Exclusive, Kind::Shared]));
        let is_set = kind == Kind::Exclusive && draw.below(3) == 0;
        let count = if is_set { 1 } else { draw.of(&[1, 1, 4]) };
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
        let ours = normalized(&call(&memory, &command));
        assert_eq!(
            ours,
            normalized(&ask_server(&mut wire, &command)),
            "{}",
            context()
        );
        seen.insert(ours);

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
        "Simple(\"OK\")",
    ] {
        assert!(seen.contains(kind), "no {kind} in {seen:?}");
    }
}
