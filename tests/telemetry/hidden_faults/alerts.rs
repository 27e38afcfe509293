//! Real services beside faulty masters, whose metrics promtool passes through the shipped alerts.
//!
//! Time is not scaled, so all cases run at once, each with three masters and a process of its own.
#![expect(clippy::print_stdout, reason = "reports what each case counted")]

use super::service::{Load, Scrape, Service, total};
use crate::support::netns::{drop_packets, passed_in_own_namespace};
use crate::{ms, secs};
use quorumlock_masters::{Fleet, Relay, Rule, Stopwatch, eventually, pause};
use serde_json::json;
use std::process::Command;
use std::thread;

/// In seconds: long enough for the slowest alert.
const RUN_ENDS: u64 = 390;
const SCRAPE_INTERVAL: u64 = 15;

const UNREACHABLE: &str = "QuorumlockMasterUnreachable";
const ERRATIC: &str = "QuorumlockMasterErratic";

/// What happens, to the first master unless the name says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    Dead,
    Hung,
    /// It stops for 1 s in every 3.
    Stalls,
    PacketLoss,
    Distant,
    RollingRestart,
    /// It stops once a minute, as a large server does for a snapshot.
    Forks,
    IdleTimeout,
    PausedClient,
    Healthy,
}

impl Condition {
    fn alert(self) -> Option<&'static str> {
        match self {
            Self::Dead | Self::Hung => Some(UNREACHABLE),
            Self::Stalls | Self::PacketLoss => Some(ERRATIC),
            _ => None,
        }
    }

    /// Does what is due in this second of the run.
    fn apply(self, second: u64, fleet: &Fleet, service: &mut Service) {
        let master = &fleet[0];
        let stop_for = |span| {
            master.pause();
            pause(span);
            master.resume();
        };
        match (self, second) {
            (Self::Dead, 0) => master.kill(),
            (Self::Hung, 0) => master.pause(),
            (Self::Stalls, _) if second.is_multiple_of(3) => stop_for(secs(1)),
            (Self::PacketLoss, 0) => drop_packets(&fleet[..1], 5),
            (Self::PacketLoss, RUN_ENDS) => drop_packets(&[], 0),
            (Self::Forks, _) if second % 60 == 9 => stop_for(ms(800)),
            (Self::IdleTimeout, 0) => {
                master.command(&["CONFIG", "SET", "timeout", "2"]).unwrap();
            }
            (Self::PausedClient, _) if second.is_multiple_of(3) => {
                service.process.pause();
                pause(ms(1_500));
                service.process.resume();
            }
            // Each master is down for a minute, and its quarantine ends before the next one's turn.
            (Self::RollingRestart, _) => {
                let master = &fleet[usize::try_from(second / 140).unwrap()];
                match second % 140 {
                    0 => master.shutdown(),
                    60 => master.restart(),
                    _ => {}
                }
            }
            _ => {}
        }
    }
}

fn run_case(condition: Condition, load: Load) {
    let fleet = Fleet::start(3);
    let mut urls = fleet.urls();
    let relay = (condition == Condition::Distant).then(|| {
        let relay = Relay::to(fleet[0].address());
        urls[0] = relay.url();
        relay
    });
    let mut service = Service::start(&urls, load);

    // This is harder than a distance from the start, since the client expects short round trips.
    if let Some(relay) = &relay {
        relay.answers(Rule::Delay(ms(300)));
    }

    // Periodic requests then fall into the middle of a stall, and not on its edge.
    pause(ms(400));
    let watch = Stopwatch::start();
    let mut scrapes = Vec::new();
    for second in 0..=RUN_ENDS {
        pause(secs(second).saturating_sub(watch.elapsed()));
        if second.is_multiple_of(SCRAPE_INTERVAL) {
            scrapes.push(service.scrape());
        }
        condition.apply(second, &fleet, &mut service);
    }

    let last = scrapes.last().unwrap();
    let faults = |kind| total(last, &["master_faults", kind]);
    let counts = ["connect", "overdue", "erratic"].map(|kind| (kind, faults(kind)));
    let work = total(last, &["acquired"]) + total(last, &["extended"]);
    println!("{condition:?}, {load:?}: counted {counts:?} in {work} locks and extensions");

    // Silence proves something only if the service has worked, and has met the condition.
    assert!(work >= 30, "{last:#?}");
    match (condition, load) {
        (Condition::RollingRestart, _) => assert!(faults("connect") > 0),
        (Condition::IdleTimeout, _) => {
            let connections = fleet[0].command(&["CLIENT", "ID"]).unwrap().as_int();
            assert!(connections > Some(30), "{connections:?}");
        }
        (Condition::Forks, Load::Busy) => assert!(faults("overdue") > 0),
        _ => {}
    }

    let master = fleet[0].address().to_string();
    check_alerts(condition, &scrapes, &master);
    check_log(condition, load, &mut service, &master);
}

/// Has promtool check which alerts have fired at any time, and for which master.
fn check_alerts(condition: Condition, scrapes: &[Scrape], master: &str) {
    let input = scrapes.last().unwrap().keys().map(|series| {
        let value = |scrape: &Scrape| scrape.get(series).map_or("_".to_owned(), u64::to_string);
        json!({"series": series, "values": Vec::from_iter(scrapes.iter().map(value)).join(" ")})
    });
    let expected = condition.alert().map(
        |alert| json!({"labels": format!("{{alertname={alert:?},master={master:?}}}"), "value": 1}),
    );

    // The other harmless conditions must not even be on their way to an alert.
    let states = match condition.alert().is_some() || condition == Condition::RollingRestart {
        true => "firing",
        false => "firing|pending",
    };
    let alerts = format!("ALERTS{{alertname=~'{UNREACHABLE}|{ERRATIC}',alertstate=~'{states}'}}");
    let test = json!({
        "rule_files": [concat!(env!("CARGO_MANIFEST_DIR"), "/docs/monitoring/alerts.yaml")],
        "evaluation_interval": format!("{SCRAPE_INTERVAL}s"),
        "tests": [{
            "interval": format!("{SCRAPE_INTERVAL}s"),
            "input_series": Vec::from_iter(input),
            "promql_expr_test": [{
                "expr": format!("max by (alertname, master) (max_over_time({alerts}[1h]))"),
                "eval_time": format!("{RUN_ENDS}s"),
                "exp_samples": Vec::from_iter(expected),
            }],
        }],
    });

    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, test.to_string()).unwrap();
    let output = Command::new("promtool")
        .args(["test", "rules"])
        .arg(file.path())
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}\n{test}");
}

fn check_log(condition: Condition, load: Load, service: &mut Service, master: &str) {
    let expected: &[&str] = match (condition.alert(), load) {
        // A leader takes minutes to see the recovery, so `erratic.rs` tests that.
        (Some(ERRATIC), Load::Leader) => &["WARN"],
        (Some(ERRATIC), _) => &["WARN", "INFO"],
        _ => &[],
    };
    let is_complete = eventually(secs(150), || {
        pause(secs(1));
        service.scrape();
        service.log.retain(|line| line.contains("erratic"));
        service.log.len() >= expected.len()
    });

    let log = &service.log;
    assert!(
        is_complete && log.iter().all(|line| line.contains(master)),
        "{log:#?}"
    );
    assert_eq!(Vec::from_iter(log.iter().map(|line| &line[..4])), expected);
}

#[test]
#[ignore = "long; needs netns, promtool"]
fn alerts_name_the_faulty_master_and_ignore_harmless_conditions() {
    if passed_in_own_namespace("counted") {
        return;
    }

    let mut cases = vec![(Condition::PacketLoss, Load::Busy)];
    for condition in [
        Condition::Dead,
        Condition::Hung,
        Condition::Stalls,
        Condition::Distant,
        Condition::RollingRestart,
        Condition::Forks,
        Condition::PausedClient,
    ] {
        cases.extend([Load::Busy, Load::Sparse, Load::Leader].map(|load| (condition, load)));
    }
    // No other load leaves a socket idle: a leader checks its masters' markers each second.
    cases.push((Condition::IdleTimeout, Load::Sparse));
    cases.push((Condition::Healthy, Load::Overload));

    thread::scope(|scope| {
        for (condition, load) in cases {
            let case = thread::Builder::new().name(format!("{condition:?}, {load:?}"));
            case.spawn_scoped(scope, move || run_case(condition, load))
                .unwrap();
            // Starting all servers at once would stall the first cases.
            pause(ms(300));
        }
    });
}
