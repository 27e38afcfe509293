//! The marker script on an in-memory master (R25), implemented by [`Order`].
//!
//! Invariant: an in-memory master never restarts, and injected outages lose no data.

use super::scripts::Call;
use super::store::{Answer, ErrorReply, Store, number_of};
use crate::quorum::{Marker, Moment, Order, RunId, ServerFacts, ServerTime, Write};
use redis::Value;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The wall clock's offset from the monotonic clock. It makes a zero timestamp older than any
/// realistic TTL, even on a host that has just booted.
const WALL_CLOCK: Duration = Duration::from_secs(1_767_225_600);

const WRITES: [Write; 6] = [
    Write::Look,
    Write::Claim,
    Write::Commit,
    Write::Quarantine,
    Write::Seen,
    Write::AdmitByHand,
];

/// The simulated server process, for restart detection.
pub(super) struct Process {
    run_id: RunId,
    /// The start time.
    began: Moment,
}

impl Process {
    /// Creates a process with a unique `run_id`.
    pub(super) fn new(began: Moment) -> Self {
        static LAST: AtomicU64 = AtomicU64::new(0);
        let id = LAST.fetch_add(1, Ordering::Relaxed);
        let number = u128::from(std::process::id()) << 64 | u128::from(id);
        let Ok(run_id) = format!("{number:040x}").parse() else {
            unreachable!("forty digits are a run_id");
        };
        Self { run_id, began }
    }

    pub(super) fn facts(&self, now: Moment) -> ServerFacts {
        let millis = u64::try_from(wall_clock(now).as_millis()).unwrap_or(u64::MAX);
        let uptime = u64::try_from(now.since(self.began).as_millis()).unwrap_or(u64::MAX);
        ServerFacts {
            run_id: self.run_id,
            time: ServerTime::from_millis(millis),
            uptime: Duration::from_millis(uptime),
            promoted: false,
        }
    }
}

/// The time since 1970 on the wall clock of an in-process master.
pub(super) fn wall_clock(now: Moment) -> Duration {
    WALL_CLOCK.saturating_add(Duration::from_nanos(now.as_nanos()))
}

/// Applies the operation and returns the script's reply.
pub(super) fn change(store: &mut Store, call: &Call<'_>, server: &ServerFacts) -> Answer {
    let key = call.keys.first().ok_or_else(unusable)?;
    let order = order(call.args)?;
    let mut text = store.get(key)?.unwrap_or_default().to_vec();
    // Only a manual admission overwrites an invalid marker.
    let current = Marker::parse(&text);
    if text.is_empty() || current.is_ok() || order.write == Write::AdmitByHand {
        let current = current.ok();
        let result = order.result(current, server);
        if let Some(marker) = result.filter(|_| result != current) {
            text = marker.to_string().into_bytes();
            store.set(key, &text, None);
        }
    }
    let number = |number: u64| Value::BulkString(number.to_string().into_bytes());
    let uptime = u64::try_from(server.uptime.as_millis()).unwrap_or(u64::MAX);
    Ok(Value::Array(vec![
        Value::BulkString(server.run_id.as_str().as_bytes().to_vec()),
        number(server.time.as_millis()),
        number(uptime),
        Value::Int(i64::from(server.promoted)),
        Value::BulkString(text),
    ]))
}

/// Parses the script's arguments.
fn order(args: &[Vec<u8>]) -> Result<Order, ErrorReply> {
    let [write, meant, longest_ttl, quarantine] = args else {
        return Err(unusable());
    };
    let write = WRITES
        .into_iter()
        .find(|known| known.as_str().as_bytes() == write.as_slice())
        .ok_or_else(unusable)?;
    let run_id = match std::str::from_utf8(meant).map_err(|_| unusable())? {
        "" => None,
        text => Some(text.parse().map_err(|_| unusable())?),
    };
    let span = |text: &[u8]| {
        let ms = u64::try_from(number_of(text)?).map_err(|_| ErrorReply::not_a_number())?;
        Ok(Duration::from_millis(ms))
    };
    Ok(Order {
        write,
        run_id,
        longest_ttl: span(longest_ttl)?,
        quarantine: span(quarantine)?,
    })
}

fn unusable() -> ErrorReply {
    ErrorReply::new("ERR the script of the marker was called with other words than ours")
}

#[cfg(test)]
mod tests {
    use super::super::Memory;
    use super::*;
    use crate::master::marker::marker;
    use crate::master::{MarkerAnswer, read_marker};
    use crate::quorum::{AdmissionConfig, Drift, MARKER_KEY, MarkerState, RestartPolicy};
    use quorumlock_masters::{Reply, Server, Wire};

    /// A clock that stands still ten minutes after it began.
    const NOW: Moment = Moment::from_nanos(600_000_000_000);
    const STRANGER: &str = "before";

    fn words(cmd: &redis::Cmd) -> Vec<Vec<u8>> {
        let word = |arg: redis::Arg<&[u8]>| match arg {
            redis::Arg::Simple(bytes) => bytes.to_vec(),
            _ => panic!("every word is plain"),
        };
        cmd.args_iter().map(word).collect()
    }

    fn texts(words: &[&[u8]]) -> Vec<Vec<u8>> {
        words.iter().map(|word| word.to_vec()).collect()
    }

    fn terms() -> AdmissionConfig {
        AdmissionConfig {
            masters: 3,
            longest_ttl: Duration::from_secs(60),
            drift: Drift::default(),
            policy: RestartPolicy::Usual,
        }
    }

    /// A real or in-memory master under test.
    trait Target {
        fn ask(&mut self, words: &[Vec<u8>]) -> Result<Vec<String>, String>;

        /// The reply and the stored marker, with the `run_id` and time normalized.
        fn observed(&mut self, words: &[Vec<u8>]) -> String {
            let parts = match self.ask(words) {
                Ok(parts) => parts,
                Err(code) => return code,
            };
            let [run_id, time, _, promoted, marker] = &parts[..] else {
                return format!("{parts:?}");
            };
            let stored = self.ask(&texts(&[b"GET", MARKER_KEY.as_bytes()]));
            let stored = stored.unwrap().concat();
            assert_eq!(&stored, marker, "the reply matches the stored marker");
            let time: u64 = time.parse().unwrap();
            let word = |word: &str| match word.parse::<u64>() {
                Ok(at) if at.abs_diff(time) < 5_000 => "now".to_owned(),
                _ if word == run_id => "own".to_owned(),
                _ => word.to_owned(),
            };
            let marker: Vec<String> = marker.split(' ').map(word).collect();
            format!("{promoted} {}", marker.join(" "))
        }
    }

    impl Target for Memory {
        fn ask(&mut self, words: &[Vec<u8>]) -> Result<Vec<String>, String> {
            let text = |value: &Value| match value {
                Value::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
                Value::Int(number) => number.to_string(),
                _ => String::new(),
            };
            match self.call(words) {
                Ok(Value::Array(parts)) => Ok(parts.iter().map(text).collect()),
                Ok(value) => Ok(vec![text(&value)]),
                Err(error) => Err(error.code().unwrap_or_default().to_owned()),
            }
        }
    }

    impl Target for Wire {
        fn ask(&mut self, words: &[Vec<u8>]) -> Result<Vec<String>, String> {
            match self.call(words) {
                Ok(Reply::Array(parts)) => Ok(parts.iter().map(Reply::text).collect()),
                Ok(Reply::Nil) => Ok(Vec::new()),
                Ok(reply) => Ok(vec![reply.text()]),
                Err(error) => {
                    let text = error.to_string();
                    let code = ["WRONGTYPE", "ERR"].iter().find(|it| text.contains(**it));
                    Err((*code.unwrap()).to_owned())
                }
            }
        }
    }

    /// Initial values: own and inherited markers of every age, and invalid ones.
    fn stored(run_id: &str, now: u64) -> Vec<Vec<Vec<u8>>> {
        let key = MARKER_KEY.as_bytes();
        let mut all = vec![texts(&[b"DEL", key]), texts(&[b"RPUSH", key, b"x"])];
        let mut set = |text: String| all.push(texts(&[b"SET", key, text.as_bytes()]));
        for state in [MarkerState::Seen, MarkerState::Fresh, MarkerState::Member] {
            for run_id in [run_id, STRANGER] {
                for since in [0, now - 100_000, now - 30_000, now + 100_000] {
                    set(format!("{} {run_id} {since} 60000", state.as_str()));
                }
                set(format!("{} {run_id} 1 1000", state.as_str()));
            }
        }
        for odd in ["nonsense", "member a 1", "admitted a 1 60000"] {
            set(odd.to_owned());
        }
        all
    }

    /// Runs every operation on every initial value, in memory and on a real server.
    #[test]
    fn the_script_does_what_it_does_on_a_real_server() {
        let server = Server::start();
        let mut wire = Wire::connect(server.address(), Duration::from_secs(10)).unwrap();
        let mut memory = std::sync::Arc::into_inner(Memory::new(1, || NOW)).unwrap();
        let look = words(&marker(&Order::new(Write::Look, None, &terms())));
        let mut kinds = std::collections::BTreeSet::new();
        for write in WRITES {
            for meant in ["own", STRANGER, ""] {
                let mut observed = Vec::new();
                for asked in [&mut memory as &mut dyn Target, &mut wire] {
                    asked.ask(&texts(&[b"DEL", MARKER_KEY.as_bytes()])).unwrap();
                    let own = asked.ask(&look).unwrap();
                    let name = if meant == "own" { &own[0] } else { meant };
                    let order = Order::new(write, name.parse().ok(), &terms());
                    let order = words(&marker(&order));
                    let now = own[1].parse().unwrap();
                    let answers = stored(&own[0], now).into_iter().map(|before| {
                        asked.ask(&texts(&[b"DEL", MARKER_KEY.as_bytes()])).unwrap();
                        asked.ask(&before).unwrap();
                        asked.observed(&order)
                    });
                    observed.push(answers.collect::<Vec<_>>());
                }
                // An unchanged marker keeps a timestamp from its own server's clock.
                let shown = |answers: &[String]| answers.iter().map(|a| shape(a)).collect();
                let [ours, theirs]: [Vec<String>; 2] = [shown(&observed[0]), shown(&observed[1])];
                assert_eq!(ours, theirs, "{write:?} for {meant:?}");
                kinds.extend(ours);
            }
        }
        for kind in ["WRONGTYPE", "0 fresh own now 60000", "0 member own 0 60000"] {
            assert!(kinds.contains(kind), "no {kind} in {kinds:?}");
        }
    }

    /// Masks timestamps that differ only because the two clocks do.
    fn shape(answer: &str) -> String {
        let word = |word: &str| match word.parse::<u64>() {
            Ok(at) if at > 1_000_000_000 => "kept".to_owned(),
            _ => word.to_owned(),
        };
        answer.split(' ').map(word).collect::<Vec<_>>().join(" ")
    }

    /// The reply parses like a real server's, and the uptime is never rounded up.
    #[test]
    fn it_says_which_process_it_is_and_for_how_long() {
        let (one, other) = (Process::new(Moment::ZERO), Process::new(Moment::ZERO));
        assert_ne!(one.run_id, other.run_id);
        assert_eq!(one.run_id.as_str().len(), RunId::LONGEST);
        assert!(one.run_id.as_str().bytes().all(|b| b.is_ascii_hexdigit()));
        let facts = one.facts(Moment::from_nanos(1_999_999));
        assert_eq!(facts.uptime, Duration::from_millis(1));
        let millis = WALL_CLOCK.as_secs() * 1_000 + 1;
        assert_eq!(facts.time, ServerTime::from_millis(millis));
        let memory = Memory::new(1, || NOW);
        let look = words(&marker(&Order::new(Write::Look, None, &terms())));
        let answer = Ok(memory.call(&look).unwrap());
        assert!(matches!(read_marker(answer), MarkerAnswer::Read(_)));
    }
}
