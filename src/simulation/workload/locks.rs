//! One hold of a lock, in each of the ways that the API offers.

use super::super::checks::{self, Check, Releasing};
use super::super::health::Health;
use super::super::history::{Hold, Request};
use super::super::plan::{FOREVER, Job, MAX_HOLD, MIN_VALIDITY, Millis, Usage};
use super::super::time::{now, sleep, sleep_until, span, unless, up_to};
use super::Task;
use crate::error::Error;
use crate::lock::{Guard, Lock, Owner, Released, RunError};
use crate::sys::random;
use futures_util::future::{join, select};
use std::cell::Cell;

/// The longest pause before a failed call is repeated, for each task of the client.
const RETRY: Millis = 100;

impl Task<'_> {
    /// Returns `None` if the task was cancelled, or its handle closed.
    pub(super) async fn run_locked(self, request: &Request) -> Option<()> {
        let (owner, name) = (self.redlock.owner(), &request.names[0]);
        if self.client.usage == Usage::Run && request.job != Job::Leader {
            return unless(self.cancellation(), self.run_under(request, &owner)).await;
        }
        let acquire = Box::pin(self.acquire(request, &owner));
        let (mut guard, asked) = unless(self.cancellation(), acquire).await??;
        let is_manual = self.client.usage == Usage::Manual && request.job != Job::Leader;
        let work = async {
            match request.job {
                Job::Reentrant => self.check_nested(&guard, owner.lock(name)).await,
                Job::Leader => self.check_leader(&guard, name).await,
                Job::Exclusive if random::draw().is_multiple_of(8) => {
                    let status = self.redlock.status(name).await;
                    checks::judge_status(self.world, request, &guard.held(), &status);
                }
                _ => {}
            }
            if self.client.usage != Usage::Detach {
                self.work().await;
            }
        };
        let extend = async {
            while is_manual && guard.is_held() {
                self.extend(request, &guard).await;
            }
            sleep(FOREVER).await;
        };
        let work = unless(guard.lost(), unless(extend, work));
        self.hold(request, &guard.held(), Some(asked), work).await;
        match self.client.usage {
            Usage::Detach if guard.is_held() => return self.work_detached(request, guard).await,
            Usage::DropGuard => return Some(()),
            Usage::ByToken if guard.is_held() => {
                return self.release_by_token(request, guard).await;
            }
            Usage::Adopt if guard.is_held() => guard = self.adopt(request, guard, &owner).await?,
            _ => {}
        }
        let releasing = Releasing::begin(self.world, request, guard.held());
        let released = unless(self.cancellation(), guard.release()).await?;
        releasing.judge(self.world, request, &released);
        Some(())
    }

    fn lock(self, request: &Request, owner: &Owner) -> Lock {
        let name = &request.names[0];
        let lock = self.limited(match request.job {
            Job::Fenced => self.redlock.lock(name).fenced(),
            Job::Set => self.redlock.lock_all(&request.names).fenced(),
            Job::Reentrant => owner.lock(name),
            Job::Reader => self.redlock.lock(name).shared(),
            Job::Permit(permits) => self.redlock.lock(name).permits(permits),
            _ => self.redlock.lock(name),
        });
        match self.client.usage {
            Usage::Manual => lock.without_watchdog(),
            Usage::Bounded => lock
                .max_hold(span(MAX_HOLD))
                .min_validity(span(MIN_VALIDITY)),
            _ => lock,
        }
    }

    /// Two tasks of one owner ask at once. The first guard is dropped, and the second keeps the lock.
    async fn acquire_twice(self, request: &Request, owner: &Owner) -> Result<Guard, Error> {
        let acquire = || Box::pin(self.lock(request, owner).acquire());
        if self.client.wait != FOREVER {
            return acquire().await;
        }
        let (first, second) = select(acquire(), acquire()).await.factor_first();
        let (first, granted) = (first?, now());
        let second = second.await;
        if now() > granted && first.is_held() {
            let detail = format!("{request:?} waited for its own owner's {first:?}");
            self.world
                .history
                .borrow_mut()
                .fail(Check::Progress, detail);
        }
        second
    }

    async fn campaign(self, name: &str) -> Result<Guard, Error> {
        let election = self.redlock.election(name).ttl(span(self.world.plan.ttl));
        let election = match self.client.wait {
            FOREVER => election,
            wait => election.wait(span(wait)),
        };
        Ok(election.campaign("candidate").await?.into_guard())
    }

    /// Calls until it gets the lock, or the handle is closed. Also returns when the last call began.
    async fn acquire(self, request: &Request, owner: &Owner) -> Option<(Guard, Millis)> {
        let (index, _demand) = self.demand(request);
        while !self.is_closed.get() {
            let (call, asked) = (self.call(request), now());
            let acquired = match request.job {
                Job::Leader => self.campaign(&request.names[0]).await,
                Job::Reentrant => self.acquire_twice(request, owner).await,
                _ => self.lock(request, owner).acquire().await,
            };
            match acquired {
                Ok(guard) => return Some((guard, asked)),
                Err(error) => call.fail(error),
            }
            self.back_off(index).await;
        }
        None
    }

    async fn back_off(self, demand: usize) {
        let pause = up_to(RETRY * self.client.tasks.min(5) as u64);
        let interval = now()..now() + pause;
        self.world.history.borrow_mut().demands[demand]
            .pauses
            .push(interval);
        sleep(pause).await;
    }

    /// Leaves it to `Lock::run` to cancel the work and to release.
    async fn run_under(self, request: &Request, owner: &Owner) {
        let (index, demand) = self.demand(request);
        let demand = Cell::new(Some(demand));
        while !self.is_closed.get() {
            let (call, asked) = (Cell::new(Some(self.call(request))), now());
            let work = async |held| {
                drop((demand.take(), call.take()));
                self.hold(request, &held, Some(asked), self.work()).await;
                Releasing::begin(self.world, request, held)
            };
            match self.lock(request, owner).run(work).await {
                Ok(releasing) => return releasing.judge_success(self.world, request),
                Err(RunError::Lost {
                    loss: None,
                    output: Some(releasing),
                    ..
                }) => {
                    return releasing.judge(self.world, request, &Ok(Released::NoLongerOurs));
                }
                Err(RunError::NotAcquired(error)) => call.take().unwrap().fail(error),
                Err(_) => return,
            }
            self.back_off(index).await;
        }
    }

    /// Extends the lock when half of its validity is left.
    async fn extend(self, request: &Request, guard: &Guard) {
        join(tokio::time::sleep(guard.remaining() / 2), sleep(1)).await;
        let wanted = self.world.plan.ttl / 2 + up_to(self.world.plan.ttl / 4);
        let extended = guard.extend(span(wanted)).await;
        checks::judge_extension(self.world, request, span(wanted), &extended);
    }

    async fn adopt(self, request: &Request, guard: Guard, owner: &Owner) -> Option<Guard> {
        let (token, history) = (guard.token().to_owned(), &self.world.history);
        let (from, until) = (now(), now() + self.world.plan.ttl);
        let hold = Hold {
            request: request.clone(),
            from,
            until,
        };
        history.borrow_mut().handed_over.insert(token.clone(), hold);
        let is_late = |master: &usize| {
            !Health::recently(self.world.plan, &history.borrow(), 0)
                .is_route_healthy(request.client, *master)
        };
        let late = request.list.iter().copied().filter(is_late).collect();
        history.borrow_mut().unsettled.insert(token.clone(), late);
        let nested = match request.job {
            Job::Reentrant => self.lock(request, owner).try_acquire().await.ok(),
            _ => None,
        };
        checks::begin_detached(self.world, request, &guard.held(), now());
        let parts = guard.into_parts();
        if nested.is_some_and(|nested| nested.loss().is_none()) {
            let detail =
                format!("{request:?} was handed over, but its nested guard reports no loss");
            history.borrow_mut().fail(Check::Loss, detail);
        }
        let adopted = self.redlock.adopt(parts).await;
        let validity = adopted.as_ref().map(Guard::remaining).map_err(Error::clone);
        if !self.is_closed.get() {
            checks::judge_extension(
                self.world,
                request,
                span(self.world.plan.ttl / 2),
                &validity,
            );
        }
        let guard = adopted.ok()?;
        history.borrow_mut().handed_over.remove(&token);
        self.hold(
            request,
            &guard.held(),
            None,
            unless(guard.lost(), self.work()),
        )
        .await;
        Some(guard)
    }

    async fn release_by_token(self, request: &Request, guard: Guard) -> Option<()> {
        let releasing = Releasing::begin(self.world, request, guard.held());
        checks::begin_detached(self.world, request, &guard.held(), now());
        let parts = guard.into_parts();
        let released = self
            .redlock
            .release_all(parts.resources(), parts.token())
            .await;
        releasing.judge(self.world, request, &released);
        Some(())
    }

    /// Nobody extends the lock meanwhile, or looks after its keys.
    async fn work_detached(self, request: &Request, guard: Guard) -> Option<()> {
        let (token, history) = (guard.token().to_owned(), &self.world.history);
        let until =
            checks::valid_until(&guard.held())?.min(now().saturating_add(up_to(self.client.hold)));
        let hold = Hold {
            request: request.clone(),
            from: now(),
            until: now() + self.world.plan.ttl,
        };
        history.borrow_mut().handed_over.insert(token.clone(), hold);

        checks::begin_detached(self.world, request, &guard.held(), until);
        let parts = guard.into_parts();
        sleep_until(until).await;

        let released = self.redlock.release_all(parts.resources(), parts.token());
        released.await.ok()?;
        history.borrow_mut().handed_over.get_mut(&token)?.until = now();
        Some(())
    }

    /// An owner gets its lock again, and keeps it when the inner guard is released.
    async fn check_nested(self, outer: &Guard, again: Lock) {
        let (asked, again) = (now(), again.ttl(span(self.world.plan.ttl)));
        let nested = async { again.try_acquire().await?.release().await };
        let nested = nested.await;
        let is_broken = match nested {
            Ok(_) => !outer.is_held() || now() > asked,
            Err(_) => !self.is_closed.get(),
        };
        if is_broken && outer.loss().is_none() {
            let detail = format!("a nested guard gave {nested:?}, and left {outer:?}");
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
}
