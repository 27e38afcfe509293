//! `bench` measures, and leaves nothing.

use quorumlock_masters::{Fleet, eventually};
use rustix::process::Signal;

use crate::support::{Running, SOON, WAIT_LIMIT, on, output, words};

#[test]
fn a_bench_measures_every_step_and_master_and_leaves_no_key() {
    let fleet = Fleet::start(3);
    fleet[2].kill();
    let json = output(on(&fleet), words("bench --duration 1s --tasks 2 --json"))
        .expect(0)
        .json();
    let check = |times: &serde_json::Value| {
        let field = |name: &str| times[name].as_u64().unwrap();
        assert!(field("count") > 0 && field("p50_us") > 0, "{json}");
        assert!(
            field("p50_us") <= field("p99_us") && field("p99_us") <= field("most_us") * 101 / 100,
            "{json}"
        );
    };
    ["acquire", "extend", "release", "hand_over"]
        .iter()
        .for_each(|step| check(&json[*step]));
    check(&json["masters"][0]["acquire"]);
    check(&json["masters"][1]["release"]);
    assert!(json["masters"][2]["failed"].is_string(), "{json}");
    assert!(eventually(SOON, || fleet.total_keys() == 0));
    fleet[1].kill();
    output(on(&fleet), words("bench --duration 100ms")).expect(69);
    output(on(&fleet), words("bench --duration 1h")).expect(2);
}

#[test]
fn a_bench_that_is_interrupted_leaves_no_key() {
    let fleet = Fleet::start(3);
    let monitor = fleet[0].monitor().unwrap();
    let running = Running::start(on(&fleet), words("bench --duration 5m --tasks 8"));
    assert!(eventually(WAIT_LIMIT, || monitor.lines_of("SET").len() > 20));
    running.signal(Signal::INT);
    running.end().expect(130);
    assert!(eventually(SOON, || fleet.total_keys() == 0));
}
