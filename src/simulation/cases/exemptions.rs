//! Tests of the checks themselves: each excuses what no client can avoid, but not what resembles it.

use super::races::{idle, run_with};
use super::regressions::{client, plan};
use crate::answer::{Answer, MasterAnswer};
use crate::error::{Error, ErrorKind};
use crate::master::{Key, Keys};
use crate::simulation::checks::{self, Check, Violation};
use crate::simulation::history::{Call, History, Hold, Outage, Request};
use crate::simulation::plan::{FOREVER, Fault, Job, Job::*, Kind::*, Link, TIMEOUT, TTL};
use crate::simulation::time::{now, sleep_until, span};
use crate::sys::lock;

fn request(client: usize, job: Job) -> Request {
    Request {
        client,
        job,
        names: vec!["r0".to_owned()],
        list: vec![0, 1, 2],
        built: 0,
    }
}

fn failed_checks(violations: &[Violation]) -> Vec<Check> {
    Vec::from_iter(violations.iter().map(|violation| violation.check))
}

/// An idle socket shows its silence only at the next request, long after the fault.
#[test]
fn a_wait_on_silent_sockets_need_not_report_the_holder() {
    let silence = Fault(Silence(Link(Some(0), None)), 2_000, 2_000);
    let plan = plan(vec![idle(), client(Exclusive, FOREVER, 1)], vec![silence]);

    let report = run_with(&plan, async |world| {
        let redlock = world.connect(0, &world.current_settings()).await;
        sleep_until(4_000).await;
        let lock = redlock.lock("r0").ttl(span(TTL)).wait(span(TIMEOUT / 4));
        let error = lock.acquire().await.unwrap_err();

        world.history.borrow_mut().calls.push(Call {
            request: request(0, Exclusive),
            from: 4_000,
            until: now(),
            error: Some(error),
        });
        sleep_until(4_500).await;
    });
    assert!(report.violations.is_empty(), "{:?}", report.violations);

    lock(&report.history.silences).clear();
    let violations = checks::after(&plan, &report.history);
    assert_eq!(failed_checks(&violations), [Check::Report]);
}

/// A jump between a holder's SET and its grant takes that key, and an earlier one does not.
#[test]
fn a_clock_jump_during_the_holders_attempt_explains_a_split_vote() {
    const GRANTED: u64 = 3_000;
    let denial = |master| MasterAnswer::new(master, &"master".into(), Answer::Denied);
    let keys = Keys::One(Key::from(&b"r0"[..]));
    let error = Error::of_masters(ErrorKind::Held, &keys, (0..3).map(denial).collect()).split();

    for (jumped, expected) in [
        (GRANTED - 1, vec![]),
        (GRANTED - 2 * TIMEOUT, vec![Check::Report]),
    ] {
        let history = History {
            outages: vec![Outage {
                master: 0,
                from: jumped,
                until: jumped,
                is_down: false,
                is_quarantined: false,
                loses_keys: true,
            }],
            holds: vec![Hold {
                request: request(1, Exclusive),
                from: GRANTED,
                until: 9_000,
            }],
            calls: vec![Call {
                request: request(0, Exclusive),
                from: 5_000,
                until: 5_010,
                error: Some(error.clone()),
            }],
            ..History::default()
        };

        let violations = checks::after(&plan(vec![idle(); 2], vec![]), &history);
        assert_eq!(failed_checks(&violations), expected, "jump at {jumped}");
    }
}

/// The lock is granted at 1,000 ms on a bare quorum, one of which hangs before the job begins.
#[test]
fn a_periodic_jobs_lock_gets_its_time_to_spread_from_the_grant() {
    for (hangs, expected) in [(1_050, vec![]), (1_650, vec![Check::Lease])] {
        let plan = plan(vec![idle()], vec![Fault(Hang(0), hangs, FOREVER)]);

        let report = run_with(&plan, async |world| {
            let redlock = world.connect(0, &world.current_settings()).await;
            sleep_until(1_000).await;
            let lock = redlock.lock("r0").ttl(span(TTL)).without_watchdog();
            let guard = lock.acquire().await.unwrap();

            sleep_until(1_025).await;
            let delete = [b"DEL".into(), b"r0".into()];
            world.server_of(2).call(&delete).unwrap();

            sleep_until(1_700).await;
            let hold = checks::begin_hold(world, &request(0, Periodic), &guard.held(), None);
            guard.lost().await;
            checks::end_hold(world, hold);
        });
        let violations = report.violations;
        assert_eq!(failed_checks(&violations), expected, "{violations:?}");
    }
}
