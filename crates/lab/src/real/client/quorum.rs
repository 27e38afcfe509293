//! A quorumlock client that behaves like an application with blocking work.
//!
//! Its single-threaded runtime blocks at every step, so only the library's background watchdog
//! keeps the lock alive.

use super::control::{Control, Reporter};
use super::{Failure, RESOURCE, jobs};
use crate::plan::{ClientPlan, Plan};
use crate::real::clock::Timestamp;
use crate::real::protocol::{ClientMessage, ReleaseResult, Reply, Step};
use quorumlock::quorum::RestartPolicy;
use quorumlock::{Guard, Held, Membership, Redlock, Released, Restarts};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// The attempt timeout, generous enough for a busy host.
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);
/// The maximum retry delay, in case a fault blocks the release notification.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// The polling interval for admission, and the smallest extension that is reported.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The timeout for pending deletes at shutdown.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The simulated work of a job, in addition to any wait at a breakpoint.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Workload {
    /// How long it takes.
    pub(super) span: Duration,
    /// Whether the work blocks the application's only thread.
    pub(super) blocks: bool,
}

impl Workload {
    async fn perform(self) {
        match self.blocks {
            true => quorumlock_masters::pause(self.span),
            false => tokio::time::sleep(self.span).await,
        }
    }
}

/// Does every job under the lock.
pub(super) fn work(
    control: &mut Control,
    plan: &Plan,
    me: u8,
    masters: &[String],
) -> Result<(), Failure> {
    runtime()?.block_on(async {
        let redlock = connect(plan, masters).await?;

        // A new handle still looks for a ledger. A fault that caught that request would reveal itself
        // before the first attempt, which would then only probe.
        while redlock.status(RESOURCE).await?.answered() < masters.len() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        control.wait_at(Step::Wants)?;
        for job in jobs(plan, me) {
            // A client that the account rejects must acquire the lock again.
            while !one_job(control, &redlock, plan, me, (job, Workload::default())).await? {}
        }
        // Anything still pending is for a master that is down or partitioned away.
        let _left = redlock.close(CLOSE_TIMEOUT).await;
        Ok(())
    })
}

pub(super) fn runtime() -> Result<Runtime, Failure> {
    Ok(Builder::new_current_thread().enable_all().build()?)
}

fn restarts(policy: RestartPolicy) -> Restarts {
    match policy {
        RestartPolicy::Usual => Restarts::Guarded,
        RestartPolicy::Strict => Restarts::Strict,
        RestartPolicy::ReadOnly => Restarts::ReadOnly,
        RestartPolicy::Off => Restarts::Off,
    }
}

/// Connects to all masters, and waits until each of them may vote.
pub(super) async fn connect(plan: &Plan, masters: &[String]) -> Result<Redlock, Failure> {
    let builder = Redlock::builder()
        .masters(masters.iter().map(|address| format!("redis://{address}")))
        .restarts(restarts(plan.setting.restarts))
        .max_ttl(plan.setting.max_ttl)
        .attempt_timeout(REPLY_TIMEOUT)
        .long_pause(RETRY_DELAY);
    let redlock = builder.connect().await?;
    let may_vote = |of: &Membership| matches!(of, Membership::Member | Membership::Unwatched);
    while !redlock.memberships().iter().all(may_vote) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(redlock)
}

/// Acquires the lock and runs a job. Returns whether the job is now done.
pub(super) async fn one_job(
    control: &mut Control,
    redlock: &Redlock,
    plan: &Plan,
    me: u8,
    (job, workload): (u8, Workload),
) -> Result<bool, Failure> {
    let own = &plan.clients[usize::from(me)];
    let guard = lock_request(redlock, plan, own).acquire().await?;
    let (now, left) = (Timestamp::now(), guard.remaining());
    if left.is_zero() {
        // The process was paused right after acquiring, so it never considered the lock held.
        return Ok(false);
    }
    let until = now.plus(left);
    let is_over = watch(guard.held(), until, control.reporter());
    let holds = ClientMessage::Holds {
        token: guard.token().to_owned(),
        until: Some(until),
        fence: guard.fence().map_or(0, |fence| fence.number()),
    };
    // Use the earlier timestamp, because the process may have been paused since.
    control.ask_at(now, holds)?;
    let done = do_job(control, &guard, plan, (job, workload)).await?;
    if guard.loss().is_none() {
        control.wait_at(Step::Releases)?;
    }
    is_over.store(true, Ordering::Relaxed);
    control.send(ClientMessage::Released(match guard.release().await {
        Ok(Released::WasOurs) => ReleaseResult::WasOurs,
        Ok(Released::NoLongerOurs) => ReleaseResult::NoLongerOurs,
        Err(_) => ReleaseResult::Unconfirmed,
    }))?;
    Ok(done)
}

pub(super) fn lock_request(redlock: &Redlock, plan: &Plan, own: &ClientPlan) -> quorumlock::Lock {
    let mut lock = redlock.lock(RESOURCE).ttl(plan.setting.ttl);
    if !own.watchdog || plan.setting.extension.is_some() {
        lock = lock.without_watchdog();
    }
    if own.fenced { lock.fenced() } else { lock }
}

/// Reads the account, works, checks the lock and writes. Each step blocks the thread.
///
/// Returns whether the job is now done.
async fn do_job(
    control: &mut Control,
    guard: &Guard,
    plan: &Plan,
    (job, workload): (u8, Workload),
) -> Result<bool, Failure> {
    match control.wait_at(Step::Looks(job))? {
        Reply::Accepted => {}
        reply => return Ok(reply == Reply::Again),
    }
    while control.wait_at(Step::Works)? == Reply::Extend {
        let span = plan.setting.extension.unwrap_or(plan.setting.ttl);
        // If the replies are lost, the validity stays unchanged.
        let _may_fail = guard.extend(span).await;
    }
    workload.perform().await;
    if !guard.is_held() {
        return Ok(false);
    }
    control.wait_at(Step::Checks)?;
    control.charge(job)
}

/// Reports extensions and loss from a separate thread, until the returned flag is set.
fn watch(held: Held, mut until: Timestamp, reporter: Reporter) -> Arc<AtomicBool> {
    let is_over = Arc::new(AtomicBool::new(false));
    let over = Arc::clone(&is_over);
    let token = held.token().to_owned();
    let watch = async move {
        loop {
            if let Some(loss) = held.loss() {
                let why = loss.into();
                return reporter.send(ClientMessage::Lost { token, why });
            }
            let (now, left) = (Timestamp::now(), held.remaining());
            let (token, moved) = (token.clone(), now.plus(left));
            if !left.is_zero() && moved > until.plus(POLL_INTERVAL) {
                until = moved;
                reporter.send_at(now, ClientMessage::Extended { token, until })?;
            }
            held.changed().await;
            if over.load(Ordering::Relaxed) {
                return Ok(());
            }
        }
    };
    std::thread::spawn(move || {
        // The coordinator may have exited.
        let _sent = runtime().and_then(|runtime| runtime.block_on(watch));
    });
    is_over
}
