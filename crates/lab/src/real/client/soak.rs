//! A soak test client, which runs the jobs that the coordinator assigns.
//!
//! It occasionally cancels an acquisition, which must leave no key behind.

use super::Failure;
use super::control::Control;
use super::quorum::{CLOSE_TIMEOUT, Workload, connect, lock_request, one_job, runtime};
use crate::plan::Plan;
use crate::real::protocol::{ClientMessage, Reply, Step};
use crate::real::soak;
use crate::rng::SeededRng;
use quorumlock::Redlock;
use std::time::Duration;

/// How many of 1,000 jobs start with a cancelled acquisition.
const CANCELLED_PER_MILLE: u32 = 150;
/// How many of 1,000 workloads block the application's thread.
const BLOCKING_PER_MILLE: u32 = 300;

/// Runs jobs until the coordinator has no more.
pub(super) fn work(mut control: Control, seed: u64, me: u8) -> Result<(), Failure> {
    let plan = soak::plan(seed);
    let mut draws = SeededRng::new(seed.wrapping_add(me.into()));
    let masters = control.masters()?;
    runtime()?.block_on(async {
        let redlock = connect(&plan, &masters).await?;
        while let Reply::Do(job) = control.wait_at(Step::Wants)? {
            if draws.happens(CANCELLED_PER_MILLE) {
                cancel_acquisition(&redlock, &plan, me, &mut draws).await;
            }
            // Retry after a lost lock or a rejected write. Draw a new duration each time, because
            // without a watchdog some work never fits into a TTL.
            while !one_job(
                &mut control,
                &redlock,
                &plan,
                me,
                (job, workload(&mut draws)),
            )
            .await?
            {}
        }
        match redlock.close(CLOSE_TIMEOUT).await.is_empty() {
            true => Ok::<(), Failure>(()),
            false => {
                Err("cleanup was still pending at shutdown although no fault was active".into())
            }
        }
    })?;
    control.send(ClientMessage::Finished)
}

/// Cancels an acquisition at a random stage: not started, in flight, waiting or granted.
async fn cancel_acquisition(redlock: &Redlock, plan: &Plan, me: u8, draws: &mut SeededRng) {
    let own = &plan.clients[usize::from(me)];
    let cancel_after = draws.span(Duration::ZERO, Duration::from_millis(20));
    let acquisition = lock_request(redlock, plan, own).acquire();
    drop(tokio::time::timeout(cancel_after, acquisition).await);
}

/// Draws work that is usually short but occasionally exceeds the TTL.
fn workload(draws: &mut SeededRng) -> Workload {
    let most = match draws.below(100) {
        0 => soak::TTL * 3 / 2,
        1..10 => Duration::from_millis(400),
        _ => Duration::from_millis(40),
    };
    Workload {
        span: draws.span(Duration::ZERO, most),
        blocks: draws.happens(BLOCKING_PER_MILLE),
    }
}
