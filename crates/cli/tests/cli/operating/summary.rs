//! What `doctor` says below its findings: the slowest master, and the pause after a restart.

use std::time::Duration;

use quorumlock_masters::{Fleet, Relay, Rule};

use crate::support::{default_timeouts, on, output, run, words};

const REMEDY: &str = "masters admit --max-ttl 60s";

/// The report, without its line breaks and alignment.
fn doctor(urls: &[String], options: &str, status: i32) -> String {
    let said = output(
        default_timeouts::on_urls(urls),
        words(&format!("doctor {options}")),
    );
    Vec::from_iter(said.expect(status).out.split_whitespace()).join(" ")
}

#[test]
#[ignore = "long"]
fn a_distant_master_is_named_with_the_length_of_the_sample() {
    let fleet = Fleet::start(3);
    let relay = Relay::to(fleet[1].address());
    relay.answers(Rule::Delay(Duration::from_millis(300)));
    let mut urls = fleet.urls();
    urls[1] = relay.url();

    let report = doctor(&urls, "--timeout 20s", 0);
    let named = format!("on master 2 ({}) sampled for only ", relay.address());
    assert!(report.contains(&named), "{report}");
}

#[test]
fn the_default_pause_is_stated_without_advice() {
    let fleet = Fleet::start(3);
    let report = doctor(&fleet.urls(), "", 0);
    assert!(!report.contains("Pause:"), "nothing is recorded: {report}");

    output(on(&fleet), words("masters admit")).expect(0);
    let report = doctor(&fleet.urls(), "", 0);
    let pause = "no lock is granted for 1m00s, the recorded maximum TTL.";
    assert!(report.ends_with(pause), "{report}");
}

#[test]
fn a_pause_of_days_is_stated_and_its_remedy_works() {
    let fleet = Fleet::start(1);
    let fence = |options: &str| {
        let job = ["sh", "-c", "echo $QUORUMLOCK_FENCE"];
        let said = output(
            on(&fleet),
            run(&format!("k --fenced --wait 20s {options}"), &job),
        );
        said.expect(0).out.trim().parse::<u64>().unwrap()
    };

    let before = fence("--max-ttl 96h");
    let report = doctor(&fleet.urls(), "--max-ttl 96h", 0);
    assert!(report.contains("no lock is granted for 96h00m"), "{report}");
    assert!(!report.contains(REMEDY), "{report}");

    // The snapshot keeps the marker, by which a new client notices the restart.
    fleet[0].command(&["SAVE"]).unwrap();
    fleet[0].restart();
    output(on(&fleet), run("k --no-wait --max-ttl 96h", &["true"])).expect(69);
    let report = doctor(&fleet.urls(), "--max-ttl 96h", 1);
    for part in ["no lock is granted for 96h00m", REMEDY, "safe only after"] {
        assert!(report.contains(part), "{part}: {report}");
    }

    output(on(&fleet), words(REMEDY)).expect(0);
    assert!(fence("") > before);
}

#[test]
fn admission_is_not_advised_while_locks_are_granted() {
    let fleet = Fleet::start(3);
    output(on(&fleet), words("masters admit --max-ttl 96h")).expect(0);

    // The operator does not know which maximum the application has set.
    let report = doctor(&fleet.urls(), "", 1);
    assert!(report.contains("no lock is granted for 96h00m"), "{report}");
    assert!(!report.contains(REMEDY), "{report}");

    fleet[0].command(&["SAVE"]).unwrap();
    fleet[0].restart();
    let report = doctor(&fleet.urls(), "--max-ttl 96h", 0);
    assert!(report.contains("quarantined after a restart"), "{report}");
    assert!(!report.contains(REMEDY), "{report}");
}
