//! The clients: processes that take locks through the public API, and record what they see.

use super::checks::{self, Check};
use super::history::{Demand, Hold, Request};
use super::plan::{Client, FOREVER, Fault, Job, Kind, Millis, TTL};
use super::time::{now, sleep, sleep_until, span, unless, up_to};
use super::world::World;
use crate::error::{Error, ErrorKind};
use crate::lock::{Guard, Held, Lock, Period, Redlock, RunError};
use crate::sys::random;
use futures_util::future::{join_all, select};
use std::cell::Cell;
use std::pin::pin;
use std::time::Duration;

/// Half of the clients adopt new settings this much later, which is longer than a quarantine.
const ROLLOUT: Millis = 3_500;
/// The longest pause before a failed call is repeated.
const RETRY: Millis = 100;
const PERIOD: Duration = Duration::from_secs(2);

pub(super) async fn run_client(world: &World<'_>, index: usize) {
    let client = &world.plan.clients[index];
    let death = |Fault(kind, from, _): &Fault| (*kind == Kind::Death(index)).then_some(*from);
    let death = world.plan.faults.iter().filter_map(death).min();
    let life = async {
        loop {
            run_handle(world, index, client).await;
        }
    };
    if client.tasks > 0 {
        unless(sleep_until(death.unwrap_or(FOREVER)), life).await;
    }
}

/// Works with one handle, until its lifetime is over or the settings have changed.
async fn run_handle(world: &World<'_>, index: usize, client: &Client) {
    let mut receiver = world.settings.borrow().subscribe();
    let settings = receiver.borrow().clone();
    let redlock = world.builder(index, &settings).connect().await.unwrap();
    let task = Task {
        world,
        client,
        redlock: &redlock,
    };
    let tasks = join_all((0..client.tasks).map(|_| task.run(index, &settings.list)));
    let outdated = async {
        drop(receiver.changed().await);
        sleep(ROLLOUT * (random::draw() % 2) + up_to(500)).await;
    };
    unless(
        select(pin!(outdated), pin!(sleep(up_to(client.lifetime)))),
        tasks,
    )
    .await;
    let _left_to_expire = redlock.close(span(300)).await;
}

#[derive(Clone, Copy)]
struct Task<'a> {
    world: &'a World<'a>,
    client: &'a Client,
    redlock: &'a Redlock,
}

/// Ends an interval of the history when it is dropped, also by a cancellation.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

impl Task<'_> {
    async fn run(self, client: usize, list: &[usize]) {
        let Client {
            job,
            pause,
            aligned,
            ..
        } = *self.client;
        loop {
            sleep(if aligned {
                pause - now() % pause
            } else {
                up_to(pause)
            })
            .await;
            let name = random::draw() % self.world.plan.names;
            let names = match job {
                Job::Permit(_) => vec!["pool".to_owned()],
                Job::Periodic | Job::AtMostOnce => vec![format!("job:{job:?}")],
                Job::Set => vec![format!("r{}", name + 1), format!("r{name}")],
                _ => vec![format!("r{name}")],
            };
            let list = list.to_vec();
            let request = Request {
                client,
                job,
                names,
                list,
            };
            match job {
                Job::Periodic | Job::AtMostOnce => {
                    unless(self.cancellation(), self.run_periodic(&request)).await
                }
                _ => self.run_locked(&request).await,
            };
        }
    }

    /// Completes at a random moment of some calls, mostly within their first round trips.
    async fn cancellation(self) {
        let limits = [5, 10, 300, FOREVER, FOREVER, FOREVER, FOREVER, FOREVER];
        let limit = limits[usize::from(random::draw().to_le_bytes()[0]) % limits.len()];
        sleep(if self.client.cancels {
            up_to(limit)
        } else {
            FOREVER
        })
        .await;
    }

    fn limited(self, lock: Lock) -> Lock {
        match self.client.wait {
            FOREVER => lock.ttl(span(TTL)),
            wait => lock.ttl(span(TTL)).wait(span(wait)),
        }
    }

    /// Records a demand, which lasts until the result is dropped.
    fn demand(self, request: &Request) -> impl Drop {
        let demands = &mut self.world.history.borrow_mut().demands;
        let (index, request) = (demands.len(), request.clone());
        demands.push(Demand {
            request,
            from: now(),
            until: FOREVER,
        });
        OnDrop(move || self.world.history.borrow_mut().demands[index].until = now())
    }

    async fn run_locked(self, request: &Request) -> Option<()> {
        let owner = self.redlock.owner();
        let name = &request.names[0];
        let acquire = async || match request.job {
            Job::Leader => {
                let election = self.redlock.election(name).ttl(span(TTL));
                let election = match self.client.wait {
                    FOREVER => election,
                    wait => election.wait(span(wait)),
                };
                Ok(election.campaign("candidate").await?.into_guard())
            }
            job => {
                let lock = match job {
                    Job::Fenced => self.redlock.lock(name).fenced(),
                    Job::Set => self.redlock.lock_all(&request.names).fenced(),
                    Job::Reentrant => owner.lock(name),
                    Job::Reader => self.redlock.lock(name).shared(),
                    Job::Permit(permits) => self.redlock.lock(name).permits(permits),
                    _ => self.redlock.lock(name),
                };
                self.limited(lock).acquire().await
            }
        };
        let guard = unless(self.cancellation(), Box::pin(self.repeat(request, acquire))).await?;
        let work = async {
            match request.job {
                Job::Reentrant => self.check_nested(&guard, owner.lock(name)).await,
                Job::Leader => self.check_leader(&guard, name).await,
                _ => {}
            }
            sleep(up_to(self.client.hold)).await;
        };
        self.hold(request, guard.held(), work).await;
        unless(self.cancellation(), guard.release()).await.map(drop)
    }

    /// Calls `acquire` until it succeeds.
    async fn repeat(
        self,
        request: &Request,
        acquire: impl AsyncFn() -> Result<Guard, Error>,
    ) -> Guard {
        let _demand = self.demand(request);
        loop {
            let began = now();
            let overdue = async {
                sleep(checks::call_limit(self.client.wait)).await;
                let detail = format!(
                    "{request:?} has waited since {began}, with a limit of {}",
                    self.client.wait
                );
                self.world
                    .history
                    .borrow_mut()
                    .fail(Check::Deadline, detail);
                sleep(FOREVER).await;
            };
            match unless(overdue, acquire()).await.unwrap() {
                Ok(guard) => return guard,
                Err(error) => checks::judge_error(self.world, request, &error),
            }
            sleep(up_to(RETRY)).await;
        }
    }

    /// Records a hold for as long as `work` runs and the lock is not lost.
    async fn hold(self, request: &Request, held: Held, work: impl Future) {
        let index = self
            .world
            .history
            .borrow_mut()
            .begin_hold(request, held.clone());
        let _hold = OnDrop(|| {
            self.world.history.borrow_mut().end_hold(index);
            held.loss()
                .inspect(|loss| checks::judge_loss(self.world, request, *loss));
        });
        unless(held.lost(), work).await;
    }

    /// An owner gets its lock again, and keeps it when the inner guard is released.
    async fn check_nested(self, outer: &Guard, again: Lock) {
        let nested = async { again.ttl(span(TTL)).acquire().await?.release().await };
        if nested.await.is_ok() && outer.loss().is_none() && !outer.is_held() {
            let detail = "releasing an inner guard ended the outer one".to_owned();
            self.world.history.borrow_mut().fail(Check::Holders, detail);
        }
    }

    async fn check_leader(self, guard: &Guard, name: &str) {
        if let Ok(Some(leader)) = self.redlock.election(name).leader().await
            && guard.is_held()
            && !checks::may_show_an_old_leader(self.world)
            && Some(leader.term()) != guard.fence().map(|term| term.number())
        {
            let detail = format!("{leader:?} is shown while {guard:?} leads");
            self.world.history.borrow_mut().fail(Check::Holders, detail);
        }
    }

    async fn run_periodic(self, request: &Request) {
        let history = &self.world.history;
        let period = Period::current(PERIOD, Duration::ZERO).unwrap();
        let (key, at_most_once) = (
            (request.job, period.start()),
            request.job == Job::AtMostOnce,
        );
        let period = if at_most_once {
            period.at_most_once()
        } else {
            period
        };
        let (demand, repeats) = (Cell::new(Some(self.demand(request))), Cell::new(false));
        let work = async |held| {
            demand.take();
            repeats.set(history.borrow().periods.contains(&key));
            history
                .borrow_mut()
                .periods
                .extend(at_most_once.then_some(key));
            self.hold(request, held, sleep(up_to(self.client.hold)))
                .await;
            Ok::<(), RunError<()>>(())
        };
        let lock = self.limited(self.redlock.lock(&request.names[0]));
        let mut excused = !at_most_once;
        match Box::pin(lock.run_once(period, work)).await {
            Ok(Some(run)) => {
                excused &= run.may_repeat;
                history
                    .borrow_mut()
                    .periods
                    .extend(run.record_error.is_none().then_some(key));
            }
            Err(RunError::NotAcquired(error)) if error.kind() != ErrorKind::Lost => {
                checks::judge_error(self.world, request, &error)
            }
            Ok(None) | Err(_) => {}
        }
        let history = &mut *history.borrow_mut();
        // The lock was also held while the period's record was read, even if no work ran. An empty
        // hold records that for the liveness checks.
        let (request, from) = (request.clone(), now());
        if repeats.get() && !excused {
            history.fail(
                Check::Periods,
                format!("{request:?} ran again in {:?}", key.1),
            );
        }
        history.holds.push(Hold {
            request,
            from,
            until: from,
        });
    }
}
