//! A loss cancels work only before its last check. Afterwards, only a crash stops the write.

use crate::claims::{Claim, Judge, Verdict};
use crate::history::{Event, EventKind, History};
use crate::narrative::narrate;
use crate::plan::{FaultKind, Plan, Trigger};
use crate::scenario::{Outcome, Override, file};
use crate::search::{World, draw};
use std::time::Duration;

/// Client a is cut off from all masters at its last check, so its watchdog cannot keep the lock.
const CUT: &str = "fault={kind='cut',client='a',master=[1,2,3,4,5],for='3s',when='a checks'}";
const BLOCK: &str = "fault={kind='block',client='a',for='3s',when='a checks'}";

/// Runs `payment-paused-holder` with overrides.
fn paused_holder(changes: &[&str]) -> Outcome {
    let changes: Vec<Override> = changes.iter().map(|one| one.parse().unwrap()).collect();
    let mut file = file("payment-paused-holder").unwrap().clone();

    file.apply(&changes).unwrap();
    file.run()
}

fn writes_of_a(history: &History) -> usize {
    let is_write = |event: &&Event| matches!(event.what, EventKind::Charged { token, .. } if token.client == 0);

    history.events.iter().filter(is_write).count()
}

#[test]
fn a_loss_after_the_last_check_does_not_stop_the_write() {
    for lock in ["lock=quorumlock", "lock=redlock"] {
        for changes in [
            &["write-gap=400ms"][..],
            &["fault.1=none", "watchdog=off", "a.write-gap=2s"],
            &["fault.1=none", "a.write-gap=2s", CUT],
            &["fault.1=none", "watchdog=off", BLOCK],
            &["fault.1=none", BLOCK, CUT],
        ] {
            let findings = paused_holder(&[&[lock], changes].concat()).findings;

            let verdicts = [Claim::Once, Claim::InOrder, Claim::OneHolder];
            assert_eq!(
                verdicts.map(|claim| findings.verdict(claim)),
                [Verdict::Broken, Verdict::Broken, Verdict::Upheld],
                "{lock} {changes:?}"
            );
        }
    }
}

#[test]
fn other_kinds_of_lock_also_write_after_a_loss() {
    for kind in ["permits=1", "once-per=1m", "b.shared=on"] {
        let history = paused_holder(&[kind, "write-gap=400ms", "a.try-once=on"]).history;

        assert_eq!(writes_of_a(&history), 1, "{kind}");
    }
}

#[test]
fn fencing_rejects_the_write_that_follows_a_loss() {
    let outcome = paused_holder(&["write-gap=400ms", "fencing=on"]);

    assert_eq!(writes_of_a(&outcome.history), 1);
    assert_eq!(outcome.findings.verdict(Claim::Once), Verdict::Upheld);
}

#[test]
fn an_earlier_loss_or_a_crash_stops_the_write() {
    let crash = "fault={kind='crash',client='a',at='5s'}";

    for changes in [
        ["fault.1.when=a holds", "write-gap=400ms"],
        [crash, "write-gap=400ms"],
    ] {
        let outcome = paused_holder(&changes);

        assert_eq!(writes_of_a(&outcome.history), 0, "{changes:?}");
        assert_eq!(outcome.findings.verdict(Claim::Once), Verdict::Upheld);
    }
}

#[test]
fn an_unsent_write_is_not_said_to_be_on_its_way() {
    for changes in [
        &["write-gap=2s", "fault.1=none", "watchdog=off"][..],
        &["fault.1=none", BLOCK, CUT],
    ] {
        let run = paused_holder(changes);
        let trace = narrate(&run.plan, &run.history, &run.findings).to_string();

        assert!(trace.contains("does not stop the write"), "{trace}");
        assert!(!trace.contains("on its way"), "{trace}");
    }
}

/// Checks that no claim breaks, and that every check is followed by its write unless a client crashes.
fn assert_safe_with_every_write(plan: &Plan) -> History {
    let history = crate::simulator::run(plan);
    let findings = Judge::default().judge(plan, &history);
    assert_eq!(findings.all_broken().next(), None, "{plan:?}");

    for event in &history.events {
        if let EventKind::Checks(checked) = event.what {
            let is_write = |event: &Event| matches!(event.what, EventKind::Charged { token, .. } if token == checked);
            assert!(history.events.iter().any(is_write), "{plan:?}");
        }
    }
    history
}

/// In this seed, a holder blocks at its last check for longer than its lock lasts.
#[test]
fn seed_1219_is_safe_although_no_write_vanishes() {
    assert_safe_with_every_write(&draw(World::Assumed, 1219));
}

/// A holder on a bare quorum needs a master that has failed over, and is too full to write its marker.
#[test]
fn a_master_that_rejects_its_marker_still_extends_a_lock() {
    assert_safe_with_every_write(&draw(World::Births, 733_369));
}

/// A block can begin at any time, not only when a check triggers it.
#[test]
fn no_block_separates_a_check_from_its_write_in_unfenced_worlds() {
    let mut tried = 0;

    for world in [World::Assumed, World::Births] {
        let plans = (0..150).map(|seed| draw(world, seed));
        for mut plan in plans.filter(|plan| !plan.setting.resource.fence) {
            let mut faults = plan.faults.iter().enumerate();
            let Some((index, client)) = faults.find_map(|(index, fault)| match fault.kind {
                FaultKind::Block(client, _) => Some((index, client)),
                _ => None,
            }) else {
                continue;
            };

            plan.faults[index].kind = FaultKind::Block(client, Duration::from_millis(2_500));
            plan.faults[index].when = Trigger::Checks(client);
            let history = assert_safe_with_every_write(&plan);

            // A client that finds its job done has nothing to write.
            let Some(checked) = Trigger::Checks(client).time_in(&history) else {
                continue;
            };
            plan.faults[index].when = Trigger::At(checked.plus(Duration::from_nanos(1)));
            assert_safe_with_every_write(&plan);
            tried += 1;
        }
    }

    assert!(tried > 20, "{tried}");
}
