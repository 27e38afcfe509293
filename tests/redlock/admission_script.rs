//! The Lua admission script agrees with its pure model in `quorum` (R25).
//!
//! Every write is tried on every marker on a real server, before and after promotion. The model
//! gets the time that the script read.

use quorumlock::quorum::{
    AdmissionTerms, Drift, MARKER_KEY, Marker, MarkerState, Order, RestartPolicy, RunId,
    ServerFacts, ServerTime, Write,
};
use quorumlock_masters::{Flavour, Reply, Server, Stopwatch, Wire, eventually};
use std::time::Duration;

const SCRIPT: &str = include_str!("../../src/master/lua/marker.lua");
const PATIENCE: Duration = Duration::from_secs(10);
const WRITES: [Write; 6] = [
    Write::Look,
    Write::Claim,
    Write::Commit,
    Write::Quarantine,
    Write::Seen,
    Write::AdmitByHand,
];
const STATES: [MarkerState; 3] = [MarkerState::Seen, MarkerState::Fresh, MarkerState::Member];

fn terms() -> AdmissionTerms {
    AdmissionTerms {
        masters: 3,
        longest_ttl: Duration::from_secs(60),
        drift: Drift::default(),
        policy: RestartPolicy::Usual,
    }
}

fn run(wire: &mut Wire, order: &Order) -> (ServerFacts, String) {
    let meant = order.run_id.map(|id| id.to_string()).unwrap_or_default();
    let ttl = order.longest_ttl.as_millis().to_string();
    let span = order.quarantine.as_nanos().div_ceil(1_000_000).to_string();
    let write = order.write.as_str();
    let reply = wire
        .call(&["EVAL", SCRIPT, "1", MARKER_KEY, write, &meant, &ttl, &span])
        .unwrap();
    let Reply::Array(parts) = reply else {
        unreachable!("an array, not {reply:?}")
    };
    let text: Vec<String> = parts.iter().map(Reply::text).collect();
    let facts = ServerFacts {
        run_id: text[0].parse().unwrap(),
        time: ServerTime::from_millis(text[1].parse().unwrap()),
        uptime: Duration::from_millis(text[2].parse().unwrap()),
        promoted: parts[3].as_int() == Some(1),
    };
    (facts, text[4].clone())
}

/// Every marker that makes a difference, and none.
fn markers(facts: &ServerFacts) -> Vec<Option<Marker>> {
    let stranger: RunId = "before".parse().unwrap();
    let since = [
        ServerTime::ZERO,
        facts.time.minus(terms().quarantine()),
        facts.time.minus(Duration::from_secs(59)),
        facts.time.plus(Duration::from_secs(3_600)),
    ];
    let mut all = vec![None];
    for state in STATES {
        for run_id in [facts.run_id, stranger] {
            for since in since {
                for longest_ttl in [terms().longest_ttl, Duration::from_secs(1)] {
                    all.push(Some(Marker {
                        state,
                        run_id,
                        since,
                        longest_ttl,
                    }));
                }
            }
        }
    }
    all
}

fn compare_all(wire: &mut Wire, promoted: bool) {
    let look = Order::new(Write::Look, None, &terms());
    let (first, _) = run(wire, &look);
    assert_eq!(first.promoted, promoted);
    for write in WRITES {
        for current in markers(&first) {
            for meant in [Some(first.run_id), "another".parse().ok()] {
                match current {
                    Some(marker) => wire.call(&["SET", MARKER_KEY, &marker.to_string()]),
                    None => wire.call(&["DEL", MARKER_KEY]),
                }
                .unwrap();
                let order = Order::new(write, meant, &terms());
                let (facts, told) = run(wire, &order);
                let expected = order.result(current, &facts);
                let expected = expected.map(|m| m.to_string()).unwrap_or_default();
                assert_eq!(
                    told, expected,
                    "{write:?} meant for {meant:?} on {current:?}"
                );
                let stored = wire.call(&["GET", MARKER_KEY]).unwrap();
                let stored = stored.as_bytes().unwrap_or_default();
                assert_eq!(stored, expected.as_bytes(), "stored by {write:?}");
            }
        }
    }
}

#[test]
fn r25_the_script_does_what_the_machine_expects() {
    let flavours = Flavour::all_available();
    assert!(!flavours.is_empty());
    flavours.into_iter().for_each(check_on);
}

fn check_on(flavour: Flavour) {
    let watch = Stopwatch::start();
    let server = Server::builder().flavour(flavour).start().unwrap();
    let mut wire = Wire::connect(server.address(), PATIENCE).unwrap();
    let look = Order::new(Write::Look, None, &terms());
    // A new marker is dated from the server's start, which must be distinguishable from now.
    let is_of_some_age = || {
        let uptime = run(&mut wire, &look).0.uptime;
        assert!(uptime <= watch.elapsed(), "older than it is: {uptime:?}");
        uptime > Duration::ZERO
    };
    assert!(eventually(PATIENCE, is_of_some_age));
    compare_all(&mut wire, false);
    wire.call(&["REPLICAOF", "127.0.0.1", "1"]).unwrap();
    wire.call(&["REPLICAOF", "NO", "ONE"]).unwrap();
    compare_all(&mut wire, true);
}

#[test]
fn r25_the_script_leaves_what_is_no_marker() {
    let server = Server::start();
    let mut wire = Wire::connect(server.address(), PATIENCE).unwrap();
    let long = format!("member {} 1 60000", "a".repeat(41));
    for text in ["nonsense", "admitted a 1 60000", "member a 1", &long] {
        assert!(Marker::parse(text.as_bytes()).is_err(), "{text}");
        for write in WRITES.into_iter().filter(|w| *w != Write::AdmitByHand) {
            wire.call(&["SET", MARKER_KEY, text]).unwrap();
            let (_, told) = run(&mut wire, &Order::new(write, None, &terms()));
            assert_eq!(told, text, "{write:?}");
        }
    }
    let by_hand = Order::new(Write::AdmitByHand, None, &terms());
    let (facts, told) = run(&mut wire, &by_hand);
    let admitted = Marker::parse(told.as_bytes()).unwrap();
    assert_eq!(Some(admitted), by_hand.result(None, &facts));
}
