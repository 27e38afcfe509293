//! Traces are concise, complete and accurate.

use super::*;
use crate::claims::{Claim, Judge};
use crate::history::RequestKind;
use crate::plan::{ClientPlan, Direction, Fault, FaultKind, Jobs, LockModel, Setting, Trigger};
use crate::search::{World, draw};
use crate::time::Time;
use std::time::Duration;

/// Long enough for the two workers to contend.
const LONG: Duration = Duration::from_millis(300);

/// Runs two workers with the same payment. The first takes `work` to process it.
fn story(work: Duration, faults: Vec<Fault>) -> (Plan, History, Narrative) {
    let worker = |starts, work| ClientPlan {
        starts: Duration::from_millis(starts),
        jobs: Jobs::Shared(1),
        work,
        watchdog: true,
        ..ClientPlan::default()
    };
    simulate(Plan {
        seed: 1,
        setting: Setting::default(),
        clients: vec![worker(0, work), worker(5, Duration::from_millis(100))],
        faults,
        model: LockModel::default(),
    })
}

fn simulate(plan: Plan) -> (Plan, History, Narrative) {
    let history = crate::simulator::run(&plan);
    let findings = Judge::default().judge(&plan, &history);
    let narrative = narrate(&plan, &history, &findings);
    (plan, history, narrative)
}

fn lines(narrative: &Narrative) -> Vec<String> {
    narrative
        .steps
        .iter()
        .map(|step| step.text.to_string())
        .collect()
}

#[test]
fn paused_holder_narrative_fits_two_dozen_sentences() {
    let pause = Fault {
        when: Trigger::Checks(0),
        kind: FaultKind::Pause(0, Duration::from_secs(3)),
    };
    let (_, _, narrative) = story(Duration::from_millis(100), vec![pause]);
    let lines = lines(&narrative);
    for line in [
        "a asks all five masters for the lock: all grant it",
        "a acquires the lock, valid until 988 ms",
        "b asks all five masters for the lock: held by a",
        "a checks its lock for the last time: still valid. Its next instruction is the write",
        "a is paused for 3 s",
        "a resumes and goes on with the write: the check was at 102 ms, before the pause",
        "The write is already on its way when a detects the loss of its lock: it expired",
        "a's validity ends, but it is paused and cannot notice",
        "a's key expires on all five masters",
        "a charges the account for the payment again: b did so at 1,108 ms",
    ] {
        assert!(
            lines.iter().any(|other| other == line),
            "{line}\n{narrative}"
        );
    }
    assert!(lines.len() < 26, "{narrative}");
    let breaks: Vec<_> = narrative
        .steps
        .iter()
        .filter(|step| !step.breaks.is_empty())
        .collect();
    assert_eq!(breaks.len(), 1, "{narrative}");
    assert_eq!(breaks[0].breaks, [Claim::InOrder, Claim::Once]);
    assert_eq!(narrative.summary.headline, "The same job was done twice");
    assert_eq!(
        narrative.summary.breaks[0]
            .1
            .iter()
            .map(ToString::to_string)
            .collect::<Vec<_>>(),
        [
            "At 3,102 ms a charges the account for a payment that b made at 1,108 ms",
            "Preceding fault at 102 ms: a is paused for 3 s",
        ]
    );
}

#[test]
fn a_key_that_outlasts_its_ttl_is_put_down_to_the_clock_and_not_to_the_crash() {
    let outcome = accuracy_tests::changed("clock-back-one", &[]);
    let narrative = narrate(&outcome.plan, &outcome.history, &outcome.findings);
    let cause = narrative.summary.breaks[0].1[1].to_string();
    assert!(cause.contains("the clock of M1 is stepped back"), "{cause}");
}

#[test]
fn simultaneous_similar_faults_share_one_sentence() {
    let cut = |client, master| Fault {
        when: Trigger::At(Time::from_millis(3)),
        kind: FaultKind::Cut {
            client,
            master,
            way: Direction::Both,
            span: Duration::from_millis(400),
        },
    };
    let (_, _, narrative) = story(LONG, vec![cut(0, 0), cut(0, 1), cut(1, 0), cut(1, 1)]);
    let cut = "For 400 ms a and b are cut off from M1 and M2";
    let found = lines(&narrative).iter().filter(|line| *line == cut).count();
    assert_eq!(found, 1, "{narrative}");
}

/// The client reconnects long before the stranded requests are delivered.
#[test]
fn reconnected_client_is_not_described_as_partitioned() {
    let strand = Fault {
        when: Trigger::At(Time::from_millis(3)),
        kind: FaultKind::Strand(0, 0, Duration::from_millis(200)),
    };
    let (_, _, narrative) = story(LONG, vec![strand]);
    let lines = lines(&narrative);
    assert!(
        !lines.iter().any(|line| line.contains("can reach")),
        "{narrative}"
    );
    let expected = "The old connection between a and M1 delivers any delayed requests";
    assert!(lines.iter().any(|line| line == expected), "{narrative}");
}

#[test]
fn faults_on_all_masters_are_described_in_the_plural() {
    let all = |at, kind: fn(u8) -> FaultKind| {
        let when = Trigger::At(Time::from_millis(at));
        (0..5).map(move |master| Fault {
            when,
            kind: kind(master),
        })
    };
    let clocks = all(50, |master| FaultKind::SetClock(master, 5_000));
    let crashes = all(90, |master| {
        FaultKind::Restart(master, Duration::from_millis(5))
    });
    let (_, _, narrative) = story(LONG, clocks.chain(crashes).collect());
    for begin in [
        "The clocks of all five masters are stepped forward by 5 s",
        "All five masters crash and are down for 5 ms",
        "All five masters are back",
    ] {
        let is_found = lines(&narrative).iter().any(|line| line.starts_with(begin));
        assert!(is_found, "{begin}\n{narrative}");
    }
}

#[test]
fn two_holders_at_once_are_named_where_it_happens() {
    let jump = |master| Fault {
        when: Trigger::At(Time::from_millis(50)),
        kind: FaultKind::SetClock(master, 5_000),
    };
    let (_, _, narrative) = story(LONG, (0..3).map(jump).collect());
    let step = narrative
        .steps
        .iter()
        .find(|step| step.breaks.contains(&Claim::OneHolder));
    let step = step.expect("two hold the lock at once");
    assert!(
        step.text.to_string().ends_with("It is also held by a"),
        "{narrative}"
    );
    assert_eq!(
        narrative.summary.headline,
        "Two clients held the lock at the same time"
    );
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn every_event_and_every_message_belongs_to_one_step_whatever_happens() {
    for seed in 0..300 {
        let world = [World::Assumed, World::Careless, World::Fenced][seed % 3];
        let (_, history, narrative) =
            simulate(draw(world, u64::try_from(seed).expect("it is small")));
        let events = narrative.steps.iter().flat_map(|step| &step.events);
        let mut events: Vec<usize> = events.copied().collect();
        events.sort_unstable();
        assert!(
            events.into_iter().eq(0..history.events.len()),
            "{world:?} {seed}"
        );
        assert!(
            narrative.steps.is_sorted_by_key(|step| step.at),
            "{world:?} {seed}"
        );
        assert!(
            narrative
                .exchanges
                .iter()
                .all(|exchange| exchange.sent.is_some()),
            "{world:?} {seed}"
        );
        assert!(
            narrative.steps.len() * 4 < history.events.len() + 40,
            "{world:?} {seed}\n{narrative}"
        );
    }
}

/// A scenario's settings and trace, as printed.
fn scenario(name: &str) -> String {
    let scenario = crate::scenario::file(name).expect(name);
    let outcome = scenario.run();
    let narrative = narrate(&outcome.plan, &outcome.history, &outcome.findings);
    format!("{}\n{narrative}", setting(&outcome.plan))
}

#[test]
fn narrative_matches_the_history() {
    let check = |name: &str, says: &[&str], never: &[&str]| {
        let trace = scenario(name);
        says.iter()
            .for_each(|words| assert!(trace.contains(words), "{name}: {words}\n{trace}"));
        never
            .iter()
            .for_each(|words| assert!(!trace.contains(words), "{name}: {words}\n{trace}"));
    };
    check(
        "payment-no-lock",
        &[
            "no lock, one-way latency 0.1–1 ms\nThe same job was done twice.\n",
            "Two clients work without a lock. No fault was injected.\n",
        ],
        &["the lock"],
    );
    check(
        "payment-no-ttl",
        &[
            "1 master, no TTL, ",
            "grants it with no TTL.",
            "21 ms !! a crashes",
        ],
        &["TTL of 1 s", "0 ms !!"],
    );
    check(
        "list-swapped",
        &["a needs two votes from M1, M2 and M3; b needs two votes from M1, M2 and M4."],
        &["Five masters"],
    );
    check(
        "late-set",
        &[
            "13 ms    a retries deleting its old key on M1, leaving no key",
            "reaches all three masters late, leaving a key on M2 and M3",
        ],
        &[],
    );
    check(
        "antirez-4-fsync",
        &["appendfsync always", "has lost no data"],
        &["losing the key"],
    );
    check(
        "drift-beyond",
        &["The clocks of all five masters run 5 % fast. No other fault was injected."],
        &["No fault"],
    );
    check(
        "antirez-3-slewed",
        &["The clock of M3 runs 0.5 % fast. "],
        &[],
    );
}

#[test]
fn a_quarantine_covers_the_attempts_that_leave_its_master_out() {
    let file = crate::scenario::file("antirez-4-delayed").unwrap();
    let outcome = file.run();
    let results = annotations(&outcome.plan, &outcome.history).admissions;
    let [quarantine] = quarantines(&outcome.history, &results)[..] else {
        panic!("{results:?}");
    };
    assert_eq!(quarantine.master, 2);

    // Client b starts after the restart.
    let narrative = narrate(&outcome.plan, &outcome.history, &outcome.findings);
    let asks = |master: u8| {
        let requests = narrative.exchanges.iter().filter(move |exchange| {
            let message = exchange.message;
            (message.token.client, message.master, message.kind) == (1, master, RequestKind::Set)
        });
        requests.filter_map(|exchange| exchange.sent).min().unwrap()
    };
    assert!((quarantine.from..quarantine.until).contains(&asks(3)));
    assert!(quarantine.until <= asks(2));

    for answer in ["M3 may not yet", "no, it is in quarantine until"] {
        assert!(narrative.to_string().contains(answer), "{narrative}");
    }
}

#[test]
fn a_history_that_cannot_be_repeated_gets_no_answer_about_votes() {
    let mut outcome = crate::scenario::file("antirez-4-delayed").unwrap().run();
    outcome.plan.seed += 1;

    let trace = narrate(&outcome.plan, &outcome.history, &outcome.findings).to_string();
    assert!(trace.contains("may vote\n"), "{trace}");
    assert!(!trace.contains("may vote:"), "{trace}");
}

#[test]
fn a_late_request_leaves_a_key_only_where_it_arrived() {
    let row = crate::ablation::all().find(|row| row.name == "rollback");
    let cut = Fault {
        when: Trigger::Holds(1, Duration::ZERO),
        kind: FaultKind::Cut {
            client: 0,
            master: 2,
            way: Direction::Both,
            span: Duration::from_millis(500),
        },
    };
    let (mut plan, _, _) = story(Duration::from_millis(400), vec![cut]);
    plan.clients[0].starts = Duration::from_millis(20);
    plan.clients[1].starts = Duration::ZERO;
    // Its own payment: it still holds the lock when the late request arrives.
    plan.clients[0].jobs = Jobs::Own(1);
    let (_, _, trace) = simulate(plan.without(Some(row.expect("a row"))));
    let late = lines(&trace)
        .into_iter()
        .find(|line| line.contains(" late, "));
    let late = late.expect("a request is late");
    assert!(
        late.ends_with("from 20 ms to 437 ms reach M3 late, leaving a key on M3"),
        "{trace}"
    );
}

#[test]
fn every_random_setting_is_described() {
    let plan = draw(World::Births, 3);
    let mut other = plan.clone();
    other.setting.clocks_ppm[1] += 100;
    assert_ne!(setting(&plan), setting(&other));
    other = plan.clone();
    other.clients[1].clock_ppm += 100;
    assert_ne!(details(&plan), details(&other));
    for seed in 0..300 {
        for world in World::ALL {
            let plan = draw(world, seed);
            let trace = details(&plan)
                .iter()
                .map(ToString::to_string)
                .collect::<Vec<_>>();
            let trace = format!("{}\n{}", setting(&plan), trace.join("\n"));
            assert!(
                !trace.contains(['{', '(']) && trace.lines().all(|line| line.len() < 300),
                "{trace}"
            );
        }
    }
}
