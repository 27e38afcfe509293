//! Runs the cases of `tests/scripts.txt` on a real server. That file explains their notation.

use super::merge::merge;
use super::scripts::Script;
use quorumlock_masters::{Reply, Server, Wire};
use redis::Cmd;
use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

const CASES: &str = include_str!("tests/scripts.txt");
const HOUR_MS: i64 = 3_600_000;
const HEADING: &str = "quorumlock:shared";
const CHANNEL: &str = "quorumlock:free:";

/// The queue has tests of its own. `Existing`, `MaySet`, `MayList` and `MayScan` write nothing.
const SCRIPTS: [Script; 22] = [
    Script::AcquireAll,
    Script::AcquireFenced,
    Script::AcquireAllFenced,
    Script::AcquireFloored,
    Script::AcquireAllFloored,
    Script::RecreateAll,
    Script::Extend,
    Script::ExtendAll,
    Script::Delete,
    Script::Release,
    Script::DeleteAll,
    Script::Force,
    Script::Holder,
    Script::Readers,
    Script::Period,
    Script::Raise,
    Script::Spread,
    Script::Restore,
    Script::Bound,
    Script::Swap,
    Script::Touch,
    Script::Preflight,
];

struct Bench {
    wire: Wire,
    subscriber: Wire,
    /// The wall clock at the start, in milliseconds. The notation rounds to hours from then.
    now: i64,
}

impl Bench {
    fn new(server: &Server) -> Self {
        let connect = || Wire::connect(server.address(), Duration::from_secs(30)).unwrap();
        let mut subscriber = connect();
        subscriber.call(&["PSUBSCRIBE", "*"]).unwrap();

        let now = crate::sys::clock::wall().duration_since(UNIX_EPOCH);
        Self {
            wire: connect(),
            subscriber,
            now: now.unwrap().as_millis().try_into().unwrap(),
        }
    }

    fn call(&mut self, words: &[&str]) -> Reply {
        self.wire.call(words).unwrap()
    }

    /// Translates a value or an argument from the notation.
    fn encode(&self, text: &str) -> String {
        if let Some(hours) = text.strip_suffix('h').and_then(|it| it.parse::<i64>().ok()) {
            return (hours * HOUR_MS).to_string();
        }

        let mut text = text.replace("''", "").replace("shared", HEADING);
        for hours in -1..=3 {
            let time = self.now + hours * HOUR_MS;
            text = text.replace(&format!("{{{hours}h}}"), &time.to_string());
        }
        text.replace(',', " ")
    }

    fn decode(&self, value: &str) -> String {
        let mut text = value.replace(HEADING, "shared").replace(' ', ",");
        for word in value.split([' ', ':']).filter(|word| word.len() == 13) {
            let time: i64 = word.parse().unwrap();
            text = text.replace(word, &format!("{{{}h}}", hours(time - self.now)));
        }
        text
    }

    fn prepare(&mut self, before: &str) {
        self.call(&["FLUSHALL"]);
        for item in before.split_whitespace() {
            match item.split_once('=') {
                Some((key, "[]")) => self.call(&["RPUSH", key, "item"]),
                Some((key, value)) => match value.split_once('@') {
                    Some((value, ttl)) => {
                        self.call(&["SET", key, &self.encode(value), "PX", &self.encode(ttl)])
                    }
                    None => self.call(&["SET", key, &self.encode(value)]),
                },
                None if item == "full" => self.call(&["CONFIG", "SET", "maxmemory", "1"]),
                None => self.call(&["ACL", "SETUSER", "default", item]),
            };
        }
    }

    /// Sends the calls as one command, and lifts the restrictions of [`prepare`](Self::prepare).
    fn run(&mut self, script: Script, calls: &str) -> String {
        let command = |call: &str| {
            let (keys, args) = call.split_once('/').unwrap();
            let mut cmd = script.eval(keys.split_whitespace());
            for arg in args.split_whitespace() {
                cmd.arg(self.encode(arg));
            }
            cmd
        };
        let commands: Vec<(Cmd, _)> = merge(calls.split(';').map(command), false).collect();
        assert_eq!(commands.len(), 1, "{calls} cannot be merged");

        self.wire.send(&commands[0].0.get_packed_command()).unwrap();
        let reply = self.wire.receive().unwrap();
        self.call(&["ACL", "SETUSER", "default", "+@all"]);
        self.call(&["CONFIG", "SET", "maxmemory", "0"]);
        self.show(&reply)
    }

    fn show(&self, reply: &Reply) -> String {
        match reply {
            Reply::Error(_) => "error".to_owned(),
            Reply::Nil => "nil".to_owned(),
            Reply::Array(items) => {
                let items = Vec::from_iter(items.iter().map(|item| self.show(item)));
                format!("[{}]", items.join(" "))
            }
            text if text.text().is_empty() => "''".to_owned(),
            other => self.decode(&other.text()),
        }
    }

    /// All keys, and the messages that were published since the previous case.
    fn state(&mut self) -> BTreeSet<String> {
        let mut state = BTreeSet::new();
        for key in elements(self.call(&["KEYS", "*"])) {
            let value = self.wire.call(&["GET", &key]);
            let value = value.map_or("[]".to_owned(), |value| self.show(&value));
            state.insert(match self.call(&["PTTL", &key]).as_int().unwrap() {
                -1 => format!("{key}={value}"),
                ttl => format!("{key}={value}@{}h", hours(ttl)),
            });
        }

        self.call(&["PUBLISH", "end", ""]);
        loop {
            let message = elements(self.subscriber.receive().unwrap());
            let Some(lock) = message[2].strip_prefix(CHANNEL) else {
                return state;
            };
            state.insert(format!("!{lock}"));
        }
    }
}

fn hours(millis: i64) -> i64 {
    (millis + HOUR_MS / 2).div_euclid(HOUR_MS)
}

fn elements(list: Reply) -> Vec<String> {
    let Reply::Array(items) = list else {
        panic!("{list:?} is no list");
    };
    items.iter().map(Reply::text).collect()
}

#[test]
fn each_script_replies_and_writes_as_specified() {
    let server = Server::start();
    let mut bench = Bench::new(&server);
    let mut script = None;
    let mut failures = Vec::new();

    for (number, line) in (1..).zip(CASES.lines()) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let [before, calls, reply, after] = Vec::from_iter(line.split('|').map(str::trim))[..]
        else {
            script = SCRIPTS.iter().find(|it| line == format!("[{it:?}]"));
            assert!(script.is_some(), "line {number} is no case and no heading");
            continue;
        };

        let unchanged = before.split_whitespace().filter(|item| item.contains('='));
        let expected: BTreeSet<String> = match after {
            "same" => unchanged.map(str::to_owned).collect(),
            _ => after.split_whitespace().map(str::to_owned).collect(),
        };

        bench.prepare(before);
        let actual = (bench.run(*script.unwrap(), calls), bench.state());
        if actual != (reply.to_owned(), expected) {
            failures.push(format!("line {number}: {line}\n    got {actual:?}"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
