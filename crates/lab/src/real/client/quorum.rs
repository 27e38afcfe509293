//! A quorumlock client that behaves like an application with blocking work.
//!
//! Its single-threaded runtime blocks at every step, so only the library's background watchdog
//! keeps the lock alive.

use super::voice::{News, Voice};
use super::{Failure, RESOURCE, jobs};
use crate::plan::{ClientPlan, Plan};
use crate::real::clock::Stamp;
use crate::real::talk::{How, Reply, Said, Step};
use quorumlock::quorum::RestartPolicy;
use quorumlock::{Guard, Held, Membership, Redlock, Released, Restarts};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::{Builder, Runtime};

/// The attempt timeout, generous enough for a busy host.
const ANSWER: Duration = Duration::from_millis(500);
/// The maximum retry delay, in case a fault blocks the release notification.
const PAUSE: Duration = Duration::from_millis(250);
/// The polling interval for admission, and the smallest extension that is reported.
const LOOK: Duration = Duration::from_millis(5);
/// The timeout for pending deletes at shutdown.
pub(super) const CLOSE: Duration = Duration::from_secs(1);

/// The simulated work of a job, in addition to any wait at a breakpoint.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Toil {
    /// How long it takes.
    pub(super) span: Duration,
    /// Whether the work blocks the application's only thread.
    pub(super) blocks: bool,
}

impl Toil {
    async fn endure(self) {
        match self.blocks {
            true => quorumlock_masters::pause(self.span),
            false => tokio::time::sleep(self.span).await,
        }
    }
}

/// Does every job under the lock.
pub(super) fn work(
    voice: &mut Voice,
    plan: &Plan,
    me: u8,
    masters: &[String],
) -> Result<(), Failure> {
    runtime()?.block_on(async {
        let redlock = connect(plan, masters).await?;
        voice.stand(Step::Wants)?;
        for job in jobs(plan, me) {
            // A client that the account rejects must acquire the lock again.
            while !one_job(voice, &redlock, plan, me, (job, Toil::default())).await? {}
        }
        // Anything still pending is for a master that is down or partitioned away.
        let _left = redlock.close(CLOSE).await;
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
        .longest_ttl(plan.setting.longest_ttl)
        .attempt_timeout(ANSWER)
        .long_pause(PAUSE);
    let redlock = builder.connect().await?;
    let may_vote = |of: &Membership| matches!(of, Membership::Member | Membership::Unwatched);
    while !redlock.memberships().iter().all(may_vote) {
        tokio::time::sleep(LOOK).await;
    }
    Ok(redlock)
}

/// Acquires the lock and runs a job. Returns whether the job is now done.
pub(super) async fn one_job(
    voice: &mut Voice,
    redlock: &Redlock,
    plan: &Plan,
    me: u8,
    (job, toil): (u8, Toil),
) -> Result<bool, Failure> {
    let own = &plan.clients[usize::from(me)];
    let guard = ask_for(redlock, plan, own).acquire().await?;
    let (now, left) = (Stamp::now(), guard.remaining());
    if left.is_zero() {
        // The process was paused right after acquiring, so it never considered the lock held.
        return Ok(false);
    }
    let until = now.plus(left);
    let is_over = watch(guard.held(), until, voice.news());
    let holds = Said::Holds {
        token: guard.token().to_owned(),
        until: Some(until),
        fence: guard.fence().map_or(0, |fence| fence.number()),
    };
    // Use the earlier timestamp, because the process may have been paused since.
    voice.ask_of(now, holds)?;
    let done = do_job(voice, &guard, plan, (job, toil)).await?;
    if guard.loss().is_none() {
        voice.stand(Step::LetsGo)?;
    }
    is_over.store(true, Ordering::Relaxed);
    voice.tell(Said::Released(match guard.release().await {
        Ok(Released::WasOurs) => How::WasOurs,
        Ok(Released::NoLongerOurs) => How::NoLongerOurs,
        Err(_) => How::Unconfirmed,
    }))?;
    Ok(done)
}

pub(super) fn ask_for(redlock: &Redlock, plan: &Plan, own: &ClientPlan) -> quorumlock::Lock {
    let mut lock = redlock.lock(RESOURCE).ttl(plan.setting.ttl);
    if !own.watchdog || plan.setting.extension.is_some() {
        lock = lock.without_watchdog();
    }
    if own.fenced { lock.fenced() } else { lock }
}

/// Reads the account, works, checks the lock and writes. Each step blocks the thread.
async fn do_job(
    voice: &mut Voice,
    guard: &Guard,
    plan: &Plan,
    (job, toil): (u8, Toil),
) -> Result<bool, Failure> {
    match voice.stand(Step::Looks(job))? {
        Reply::Accepted => {}
        reply => return Ok(reply == Reply::Again),
    }
    while voice.stand(Step::Works)? == Reply::Extend {
        let span = plan.setting.extension.unwrap_or(plan.setting.ttl);
        // If the replies are lost, the validity stays unchanged.
        let _unheard = guard.extend(span).await;
    }
    toil.endure().await;
    if !guard.is_held() {
        return Ok(false);
    }
    voice.stand(Step::Checks)?;
    voice.charge(job)
}

/// Reports extensions and loss from a separate thread, until the returned flag is set.
fn watch(held: Held, mut until: Stamp, news: News) -> Arc<AtomicBool> {
    let is_over = Arc::new(AtomicBool::new(false));
    let over = Arc::clone(&is_over);
    let token = held.token().to_owned();
    let watch = async move {
        loop {
            if let Some(loss) = held.loss() {
                let why = loss.into();
                return news.tell(Said::Lost { token, why });
            }
            let (now, left) = (Stamp::now(), held.remaining());
            let (token, moved) = (token.clone(), now.plus(left));
            if !left.is_zero() && moved > until.plus(LOOK) {
                until = moved;
                news.tell_of(now, Said::Extended { token, until })?;
            }
            held.changed().await;
            if over.load(Ordering::Relaxed) {
                return Ok(());
            }
        }
    };
    std::thread::spawn(move || {
        // The coordinator may have exited.
        let _told = runtime().and_then(|runtime| runtime.block_on(watch));
    });
    is_over
}
