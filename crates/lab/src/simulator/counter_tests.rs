//! The counters that a trace and a page show are those of the simulated masters.

use super::World;
use crate::claims::Judge;
use crate::history::{Effect, EventKind, History, RequestKind};
use crate::narrative::accuracy_tests::{clauses, masters_in, numbers_in};
use crate::narrative::{Exchange, Narrative, Step, narrate};
use crate::page::{PageOf, page};
use crate::plan::{Fault, FaultKind, Persistence, Plan, Trigger};
use crate::rules::All;
use crate::scenario;
use crate::search::{self, draw_with};
use std::collections::BTreeSet;
use std::time::Duration;

/// A run whose masters were inspected after every step, without annotations.
struct Observed {
    history: History,
    /// All masters' counters at the start, and then after each event.
    counters: Vec<Vec<u64>>,
}

impl Observed {
    fn of(plan: &Plan) -> Self {
        let mut world = World::<All>::new(plan, Vec::new());
        let read = |world: &World<'_, All>| world.masters.iter().map(|one| one.counter()).collect();

        let mut counters: Vec<Vec<u64>> = vec![read(&world)];
        while world.step() {
            counters.resize(world.env.events.len() + 1, read(&world));
        }

        let history = History {
            ended: world.env.now.min(plan.setting.ends),
            events: world.env.events,
        };
        Self { history, counters }
    }

    /// A master's counter before and after an event.
    fn around(&self, event: usize, master: u8) -> [u64; 2] {
        [event, event + 1].map(|index| self.counters[index][usize::from(master)])
    }

    /// The master's counter before and after it executed a request.
    fn around_request(&self, request: &Exchange) -> Option<[u64; 2]> {
        let (at, effect) = request.done?;
        let is_execution = |index: &usize| {
            let event = self.history.events[*index];
            event.at == at && event.what == EventKind::Done(request.message, effect)
        };

        // Identical requests can be executed at one instant. Only the first may change the counter.
        let executions = Vec::from_iter((0..self.history.events.len()).filter(is_execution));
        let [event] = executions[..] else {
            return None;
        };
        Some(self.around(event, request.message.master))
    }

    fn check_message(&self, request: &Exchange, seen: &mut BTreeSet<&str>) {
        let Some([from, to]) = self.around_request(request) else {
            return;
        };
        let (words, numbers) = match (request.message.kind, request.done.unwrap().1) {
            (RequestKind::Set, Effect::Yes) => ("and counts", format!("{to}")),
            (RequestKind::Count, Effect::Yes) => ("replies", format!("{to}")),
            _ if from != to => ("raises it from", format!("{from} to {to}")),
            (RequestKind::Spread, Effect::Yes) => ("leaves it at", format!("{to}")),
            (RequestKind::Raise, Effect::Foreign) => ("", format!("{to}")),
            _ => return,
        };

        let sentence = request.sentence().to_string();
        assert!(
            sentence.contains(&format!("{words} {numbers};")),
            "{from}, {to}: {sentence}"
        );
        seen.insert(words);
    }

    fn check_attempt(&self, narrative: &Narrative, step: &Step, seen: &mut BTreeSet<&str>) {
        let sentence = step.text.to_string();
        let requests = || {
            step.exchanges
                .iter()
                .map(|index| &narrative.exchanges[*index])
        };
        let after = |kind: RequestKind, master: u8| {
            let request =
                requests().find(|one| (one.message.kind, one.message.master) == (kind, master));
            self.around_request(request.unwrap()).unwrap()[1]
        };

        let Some((counts, choice)) = clauses(&sentence).find_map(|text| text.split_once(", so "))
        else {
            let raises = requests().any(|one| one.message.kind == RequestKind::Raise);
            assert!(
                !raises || !sentence.contains(" for the lock: "),
                "{sentence}"
            );
            return;
        };
        let real = masters_in(counts)
            .into_iter()
            .map(|master| after(RequestKind::Set, master));
        assert_eq!(numbers_in(counts), Vec::from_iter(real), "{sentence}");

        if choice.contains("and raises") {
            seen.insert("and raises");
            for master in masters_in(choice) {
                assert_eq!(
                    after(RequestKind::Raise, master),
                    numbers_in(choice)[0],
                    "{sentence}"
                );
            }
        }
    }

    fn check_fault(&self, step: &Step, seen: &mut BTreeSet<&str>) {
        let sentence = step.text.to_string();
        let is_fault =
            |event: &&usize| matches!(self.history.events[**event].what, EventKind::FaultBegins(_));

        let mut real = BTreeSet::new();
        for event in step.events.iter().filter(is_fault) {
            let masters = (0_u8..).take(self.counters[0].len());
            let counters = masters.map(|master| (master, self.around(*event, master)));
            real.extend(counters.filter(|(_, [from, to])| from != to));
        }

        let mut told = BTreeSet::new();
        for text in clauses(&sentence) {
            let (masters, numbers) = (masters_in(text), numbers_in(text));
            if text.contains(", which w") && text.contains("fencing counter") {
                seen.insert("lost");
                told.extend(
                    masters
                        .into_iter()
                        .zip(numbers.iter().map(|from| [*from, 0])),
                );
            } else if text.contains("goes from") {
                seen.insert("goes from");
                told.insert((masters[0], [numbers[0], numbers[1]]));
            }
        }
        assert_eq!(told, real, "{sentence}");
    }

    /// Each master's row has all the values that its counter took, in order.
    fn check_page(&self, page: &str) {
        for master in 0..self.counters[0].len() {
            let mut real: Vec<u64> = self.counters.iter().map(|all| all[master]).collect();
            real.dedup();

            let lane = page.split(&format!("data-who=\"M{}\"", master + 1)).nth(1);
            let lane = lane.unwrap().split("data-who").next().unwrap();
            let bars = lane
                .lines()
                .filter(|line| line.contains("class=\"counter "));
            let shown = bars.flat_map(|bar| numbers_in(bar.split("<span>").nth(1).unwrap()));
            assert_eq!(Vec::from_iter(shown), real, "M{}", master + 1);
        }
    }
}

/// A random fenced plan, with a crash or a failover under each kind of persistence.
fn fenced_plan(seed: u64) -> Plan {
    let turn = usize::try_from(seed).unwrap();
    let world = [search::World::Counters, search::World::Fenced][turn % 2];
    let mut plan = draw_with(world, 8, seed);

    let ms = Duration::from_millis;
    plan.setting.persistence = [
        Persistence::None,
        Persistence::EverySecond,
        Persistence::Always,
    ][turn % 3];
    plan.faults.push(Fault {
        when: Trigger::Holds(1, ms(1)),
        kind: [FaultKind::Restart(0, ms(5)), FaultKind::Failover(0, ms(20))][turn / 2 % 2],
    });
    plan
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn shown_counters_are_the_masters_own() {
    let mut seen = BTreeSet::new();

    for seed in 0..120 {
        let plan = &fenced_plan(seed);
        let observed = Observed::of(plan);
        let history = &observed.history;
        let findings = &Judge::default().judge(plan, history);
        let narrative = narrate(plan, history, findings);

        for request in &narrative.exchanges {
            observed.check_message(request, &mut seen);
        }
        for step in &narrative.steps {
            observed.check_attempt(&narrative, step, &mut seen);
            observed.check_fault(step, &mut seen);
        }

        // The page of a long run leaves out bars that would cover each other.
        if history.events.len() <= 6_000 {
            seen.insert("page");
            observed.check_page(&page(&PageOf {
                title: "",
                story: "",
                notes: &[],
                plan,
                history,
                findings,
                expected: &[],
                replay: "",
            }));
        }
    }

    for case in [
        "and counts",
        "replies",
        "raises it from",
        "leaves it at",
        "and raises",
        "lost",
        "goes from",
        "page",
    ] {
        assert!(seen.contains(case), "no history has '{case}'");
    }
}

#[test]
fn only_fenced_runs_show_counters() {
    for (name, is_fenced) in [("payment-fenced", true), ("payment-paused-holder", false)] {
        let file = scenario::file(name).unwrap();
        let page = file.page(&file.run(), "");

        assert_eq!(page.contains("<i class=\"counter"), is_fenced, "{name}");
        assert_eq!(page.contains("and counts 1;"), is_fenced, "{name}");
    }
}

#[test]
fn a_history_that_cannot_be_repeated_shows_no_counters() {
    let file = scenario::file("fencing-counters").unwrap();
    let mut outcome = file.run();
    assert!(file.page(&outcome, "").contains(" takes 2 and raises <"));

    outcome.plan.setting.ttl = Duration::from_millis(900);
    let page = file.page(&outcome, "");
    for words in ["<i class=\"counter", "and counts", " takes 2 and raises <"] {
        assert!(!page.contains(words), "{words}");
    }
}
