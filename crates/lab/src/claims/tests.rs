//! Checks the verdicts for small constructed histories.
//!
//! Events and faults are given with their times in milliseconds. Faults name a client, a master or
//! both by index.

use super::{Claim, Judge, Verdict};
use crate::history::{Event, EventKind, History, Message, RequestKind, TokenId};
use crate::plan::{ClientPlan, Direction, Fault, FaultKind, LockModel, Plan, Setting, Trigger};
use crate::time::Time;
use quorumlock::quorum::{AcquireOutcome, Loss};
use std::time::Duration;

const A: TokenId = TokenId {
    client: 0,
    attempt: 1,
};

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Two clients with watchdogs, five masters, a one-second TTL and the given faults.
fn plan(faults: &[(u64, FaultKind)]) -> Plan {
    let client = ClientPlan {
        watchdog: true,
        ..ClientPlan::default()
    };
    let fault = |(at, fault_kind): &(u64, FaultKind)| Fault {
        when: Trigger::At(Time::from_millis(*at)),
        kind: *fault_kind,
    };
    Plan {
        seed: 0,
        setting: Setting::default(),
        clients: vec![client.clone(), client],
        faults: faults.iter().map(fault).collect(),
        model: LockModel::default(),
    }
}

/// The verdict for `claim` on a history of five seconds with these faults and events.
fn judge(
    claim: Claim,
    faults: &[(u64, FaultKind)],
    history_events: &[(u64, EventKind)],
) -> Verdict {
    let findings = Judge::default().judge(&plan(faults), &history(faults, history_events));
    findings.verdict(claim)
}

fn history(faults: &[(u64, FaultKind)], history_events: &[(u64, EventKind)]) -> History {
    let injected = (0..).zip(faults);
    let injected = injected.map(|(index, (at, _))| (*at, EventKind::FaultBegins(index)));
    let mut events: Vec<(u64, EventKind)> =
        history_events.iter().copied().chain(injected).collect();
    events.sort_by_key(|(at, _)| *at);
    let event = |(at, what)| Event {
        at: Time::from_millis(at),
        what,
    };
    History {
        events: events.into_iter().map(event).collect(),
        ended: Time::from_millis(5_000),
    }
}

fn cut(client: u8, master: u8, span: u64) -> FaultKind {
    FaultKind::Cut {
        client,
        master,
        way: Direction::Both,
        span: ms(span),
    }
}

/// A master stores the key of `A`, to expire at `until`.
fn key(master: u8, until: u64) -> EventKind {
    EventKind::Key {
        master,
        holder: Some(A),
        until: Time::from_millis(until),
    }
}

fn key_removed(master: u8) -> EventKind {
    EventKind::Key {
        master,
        holder: None,
        until: Time::ZERO,
    }
}

/// `A` sends a request to the first master.
fn sent(kind: RequestKind) -> EventKind {
    EventKind::Sent(Message {
        token: A,
        master: 0,
        kind,
    })
}

#[test]
fn only_on_real_servers_may_a_key_still_be_deleted_after_the_run() {
    // The first attempt is rolled back, which alone would uphold the claim.
    let earlier = TokenId { attempt: 0, ..A };
    let granted = EventKind::Key {
        master: 0,
        holder: Some(earlier),
        until: Time::from_millis(1_000),
    };

    for (at, is_real, expected) in [
        (1_000, true, Verdict::Broken),
        (4_990, true, Verdict::Unknown),
        (4_990, false, Verdict::Broken),
    ] {
        let events = [
            (1, granted),
            (2, EventKind::Refused(earlier, AcquireOutcome::Refused)),
            (3, key_removed(0)),
            (at, sent(RequestKind::Set)),
            (at + 1, EventKind::Refused(A, AcquireOutcome::Refused)),
            (at + 2, key(0, at + 1_002)),
        ];
        let mut plan = plan(&[]);
        plan.model.is_real = is_real;

        let findings = Judge::default().judge(&plan, &history(&[], &events));
        assert_eq!(findings.verdict(Claim::NothingLeft), expected, "{at}");
    }
}

#[cfg(feature = "real")]
#[test]
fn a_soak_test_is_not_failed_by_its_own_clock_step() {
    let faults = [
        (10, FaultKind::SetClock(0, -900)),
        (20, FaultKind::Crash(0)),
    ];
    let history = history(&faults, &[(5, key(0, 1_005)), (10, key(0, 1_905))]);
    let verdict =
        |mut judge: Judge| (judge.judge(&plan(&faults), &history)).verdict(Claim::NothingLeft);

    assert_eq!(verdict(Judge::after(0)), Verdict::Broken);
    assert_eq!(
        verdict(Judge::after(0).tolerating_clock_steps()),
        Verdict::Unknown
    );
}

#[test]
fn a_fault_excuses_only_keys_that_it_can_have_touched() {
    // The attempt is over at 1010 ms, and the key lives until 2005 ms.
    let left = [
        (1_000, sent(RequestKind::Set)),
        (1_005, key(0, 2_005)),
        (1_010, EventKind::Refused(A, AcquireOutcome::Refused)),
    ];
    let check = |faults: &[(u64, FaultKind)], expected| {
        let verdict = judge(Claim::NothingLeft, faults, &left);
        assert_eq!(verdict, expected, "{faults:?}");
    };
    check(&[], Verdict::Broken);
    // Faults that are too early, too late, on another master, or irrelevant.
    check(&[(500, FaultKind::Break(0, 0))], Verdict::Broken);
    check(&[(1_500, FaultKind::Restart(0, ms(10)))], Verdict::Broken);
    check(&[(1_001, FaultKind::Break(0, 1))], Verdict::Broken);
    check(&[(1_001, FaultKind::SetClock(0, -500))], Verdict::Broken);
    check(&[(1_001, cut(0, 0, 500))], Verdict::Broken);
    // An excused key does not test the claim. A killed process may keep running briefly.
    check(&[(999, FaultKind::Crash(0))], Verdict::Unknown);
    check(&[(1_001, FaultKind::Break(0, 0))], Verdict::Unknown);
    check(&[(1_001, cut(0, 0, 950))], Verdict::Unknown);
    // Consecutive faults add up.
    let both = [(900, cut(0, 0, 600)), (1_550, FaultKind::Pause(0, ms(400)))];
    check(&both, Verdict::Unknown);
    check(&both[..1], Verdict::Broken);
}

#[test]
fn a_lost_lock_is_deleted_when_the_work_under_it_has_ended() {
    let deleted_at = |deleted: u64| {
        let lost = [
            (10, key(0, 1_000)),
            (100, EventKind::Lost(A, Loss::Expired)),
            (800, sent(RequestKind::Release)),
            (deleted, key_removed(0)),
        ];
        judge(Claim::NothingLeft, &[], &lost)
    };
    assert_eq!(deleted_at(801), Verdict::Upheld);
    assert_eq!(deleted_at(950), Verdict::Broken);
}

/// A lock that is extended at 400 ms, and lost at 1300 ms.
fn lost() -> Vec<(u64, EventKind)> {
    let until = Time::from_millis;
    let mut events: Vec<(u64, EventKind)> = (0..5).map(|master| (5, key(master, 1_005))).collect();
    let holds = EventKind::Holds {
        token: A,
        until: until(980),
        fence: 0,
    };
    events.push((10, holds));
    events.extend((0..5).map(|master| (395, key(master, 1_395))));
    events.push((400, EventKind::Extended(A, until(1_370))));
    events.push((1_300, EventKind::Lost(A, Loss::Expired)));
    events
}

#[test]
fn only_faults_on_the_holder_since_its_extension_explain_a_loss() {
    let check = |faults: &[(u64, FaultKind)], is_broken| {
        let verdict = judge(Claim::Kept, faults, &lost());
        assert_eq!(verdict == Verdict::Broken, is_broken, "{faults:?}");
    };
    check(&[], true);
    check(&[(500, cut(0, 0, 1))], true);
    check(&[(500, FaultKind::Crash(1))], true);
    check(&[(500, FaultKind::Pause(1, ms(500)))], true);
    check(&[(500, FaultKind::Block(0, ms(500)))], true);
    check(&[(500, FaultKind::Pause(0, ms(500)))], false);
    let majority = |at, span| [0, 1, 2].map(|master| (at, cut(0, master, span)));
    check(&majority(500, 700), false);
    check(&majority(500, 700)[..2], true);
    check(&majority(100, 200), true);
    check(&majority(100, 400), false);
    let clocks = |by| [0, 1, 2].map(|master| (500, FaultKind::SetClock(master, by)));
    check(&clocks(500), false);
    check(&clocks(-500), true);
}

#[test]
fn a_master_that_missed_the_extension_does_not_help_with_its_old_key() {
    let mut events = lost();
    let extends = |event: &(u64, EventKind)| {
        event.0 == 395 && matches!(event.1, EventKind::Key { master: 0 | 1, .. })
    };
    events.retain(|event| !extends(event));
    let check = |faults: &[(u64, FaultKind)], is_broken| {
        let verdict = judge(Claim::Kept, faults, &events);
        assert_eq!(verdict == Verdict::Broken, is_broken, "{faults:?}");
    };
    let missed = [0, 1].map(|master| (50, cut(0, master, 340)));
    let restart = (900, FaultKind::Restart(3, ms(100)));
    check(&[missed[0], missed[1], restart], false);
    // Neither fault alone excuses the loss, nor does an extension missed without a fault.
    check(&missed, true);
    check(&[restart], true);
}

#[test]
fn a_full_master_is_not_blamed_for_the_key_that_it_could_not_take() {
    let until = Time::from_millis;
    let holds = EventKind::Holds {
        token: A,
        until: until(980),
        fence: 0,
    };
    // Two never took the key, and one of the others restarts.
    let mut events = vec![(10, holds)];
    for extended in [5, 395, 1_195] {
        events.extend((0..3).map(|master| (extended, key(master, extended + 1_000))));
        events.push((extended + 6, EventKind::Extended(A, until(extended + 980))));
    }
    events.push((2_000, EventKind::Lost(A, Loss::Expired)));
    let full = [3, 4].map(|master| (1, FaultKind::Full(master, ms(1_000))));
    let restart = (1_500, FaultKind::Restart(2, ms(100)));
    let check = |faults: &[(u64, FaultKind)], is_broken| {
        let verdict = judge(Claim::Kept, faults, &events);
        assert_eq!(verdict == Verdict::Broken, is_broken, "{faults:?}");
    };
    check(&[full[0], full[1], restart], false);
    check(&[full[0], restart], true);
    check(&full, true);
}

#[test]
fn each_client_finishes_for_itself() {
    let faults = [(5, FaultKind::Pause(1, ms(5))), (50, FaultKind::Crash(0))];
    let ends = |events: &[(u64, EventKind)]| judge(Claim::Progress, &faults, events);
    let (a, b) = ((10, EventKind::Finished(0)), (20, EventKind::Finished(1)));
    assert_eq!(ends(&[a]), Verdict::Broken);
    assert_eq!(ends(&[b]), Verdict::Upheld);
}

#[test]
fn progress_resumes_soon_after_faults_end() {
    let holds = |at| {
        let what = EventKind::Holds {
            token: A,
            until: Time::from_millis(at + 900),
            fence: 0,
        };
        let ends = [(at, EventKind::Finished(0)), (at, EventKind::Finished(1))];
        [vec![(at, what)], ends.to_vec()].concat()
    };
    let check = |faults: &[(u64, FaultKind)], at, is_broken| {
        let verdict = judge(Claim::Progress, faults, &holds(at));
        assert_eq!(verdict == Verdict::Broken, is_broken, "{faults:?} {at}");
    };
    let max_stall = Setting::default().ttl * 2 + Setting::default().max_ttl;
    let most = u64::try_from(max_stall.as_millis()).unwrap();
    check(&[], most, false);
    check(&[], most + 1, true);
    let full = (100, FaultKind::Full(0, ms(300)));
    check(&[full], most + 400, false);
    check(&[full], most + 401, true);
}

#[cfg(feature = "real")]
#[test]
fn numbers_grow_from_one_history_to_the_next() {
    let holds = EventKind::Holds {
        token: A,
        until: Time::from_millis(900),
        fence: 7,
    };
    let events = [EventKind::Tries(A), holds].map(|what| Event {
        at: Time::ZERO,
        what,
    });
    let history = History {
        events: events.into(),
        ended: Time::ZERO,
    };
    let breaks = |fence| {
        let findings = Judge::after(fence).judge(&plan(&[]), &history);
        findings.broken(Claim::FencesGrow).is_some()
    };
    assert_eq!([6, 7, 8].map(breaks), [false, true, true]);
}

#[test]
fn an_extension_during_the_release_does_not_revive_the_hold() {
    let until = Time::from_millis(900);
    let holds = |token| EventKind::Holds {
        token,
        until,
        fence: 0,
    };
    for (end, overlaps) in [
        (EventKind::Releases(A), false),
        (EventKind::Lost(A, Loss::Expired), true),
    ] {
        let history = [
            (0, holds(A)),
            (10, end),
            (11, EventKind::Extended(A, until)),
            (20, holds(TokenId { client: 1, ..A })),
        ];
        assert_eq!(
            matches!(judge(Claim::OneHolder, &[], &history), Verdict::Broken),
            overlaps
        );
    }
}

#[test]
fn a_short_out_of_memory_fault_does_not_end_a_longer_one() {
    let full = |at, span| (0..3).map(move |master| (at, FaultKind::Full(master, ms(span))));
    let mut plan = plan(&Vec::from_iter(full(100, 2_000).chain(full(200, 10))));
    plan.clients.truncate(1);
    plan.clients[0].starts = ms(500);
    let history = crate::simulator::run(&plan);
    let is_hold = |event: &&Event| matches!(event.what, EventKind::Holds { .. });
    let acquired = history.events.iter().find(is_hold).unwrap().at;
    assert!(acquired >= Time::from_millis(2_100), "{acquired:?}");
}
