//! A soak test client, which runs the jobs that the coordinator assigns.
//!
//! It occasionally cancels an acquisition, which must leave no key behind.

use super::Failure;
use super::control::Control;
use super::quorum::{CLOSE_TIMEOUT, Workload, ask_for, connect, one_job, runtime};
use crate::plan::Plan;
use crate::real::protocol::{ClientMessage, Reply, Step};
use crate::real::soak;
use crate::rng::SeededRng;
use quorumlock::Redlock;
use std::time::Duration;

/// Runs jobs until the coordinator has no more.
pub(super) fn work(mut control: Control, seed: u64, me: u8) -> Result<(), Failure> {
    let plan = soak::plan(seed);
    let mut draws = SeededRng::new(seed.wrapping_add(me.into()));
    let masters = control.masters()?;
    runtime()?.block_on(async {
        let redlock = connect(&plan, &masters).await?;
        while let Reply::Do(job) = control.wait_at(Step::Wants)? {
            if draws.happens(150) {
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
    let asked = ask_for(redlock, plan, own).acquire();
    drop(tokio::time::timeout(cancel_after, asked).await);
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
        blocks: draws.happens(300),
    }
}
