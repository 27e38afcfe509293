//! A soak test client, which runs the jobs that the coordinator assigns.
//!
//! It occasionally cancels an acquisition, which must leave no key behind.

use super::Failure;
use super::quorum::{CLOSE, Toil, ask_for, connect, one_job, runtime};
use super::voice::Voice;
use crate::draws::Draws;
use crate::plan::Plan;
use crate::real::soak;
use crate::real::talk::{Reply, Said, Step};
use quorumlock::Redlock;
use std::time::Duration;

/// Runs jobs until the coordinator has no more.
pub(super) fn work(mut voice: Voice, seed: u64, me: u8) -> Result<(), Failure> {
    let plan = soak::plan(seed);
    let mut draws = Draws::new(seed.wrapping_add(me.into()));
    let masters = voice.masters()?;
    runtime()?.block_on(async {
        let redlock = connect(&plan, &masters).await?;
        while let Reply::Do(job) = voice.stand(Step::Wants)? {
            if draws.happens(150) {
                think_better(&redlock, &plan, me, &mut draws).await;
            }
            // Retry after a lost lock or a rejected write. Draw a new duration each time, because
            // without a watchdog some work never fits into a TTL.
            while !one_job(&mut voice, &redlock, &plan, me, (job, toil(&mut draws))).await? {}
        }
        match redlock.close(CLOSE).await.is_empty() {
            true => Ok::<(), Failure>(()),
            false => {
                Err("cleanup was still pending at shutdown although no fault was active".into())
            }
        }
    })?;
    voice.tell(Said::Finished)
}

/// Cancels an acquisition at a random stage: not started, in flight, waiting or granted.
async fn think_better(redlock: &Redlock, plan: &Plan, me: u8, draws: &mut Draws) {
    let own = &plan.clients[usize::from(me)];
    let patience = draws.span(Duration::ZERO, Duration::from_millis(20));
    let asked = ask_for(redlock, plan, own).acquire();
    drop(tokio::time::timeout(patience, asked).await);
}

/// Draws work that is usually short but occasionally exceeds the TTL.
fn toil(draws: &mut Draws) -> Toil {
    let most = match draws.below(100) {
        0 => soak::TTL * 3 / 2,
        1..10 => Duration::from_millis(400),
        _ => Duration::from_millis(40),
    };
    Toil {
        span: draws.span(Duration::ZERO, most),
        blocks: draws.happens(300),
    }
}
