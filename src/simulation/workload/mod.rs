//! The clients: processes that take locks through the public API, and record what they see.

mod locks;
mod periodic;

use super::checks;
use super::history::{Call, Demand, Request};
use super::plan::{Client, FOREVER, Fault, Job, Kind, Millis, Usage};
use super::time::{now, sleep, sleep_until, span, together, unless, up_to};
use super::world::World;
use crate::error::Error;
use crate::lock::{Held, Lock, Redlock};
use crate::sys::random;
use futures_util::future::{join, select};
use std::cell::Cell;
use std::mem::DropGuard;
use std::pin::pin;

/// Half of the clients adopt new settings this much later, which is longer than a quarantine.
const ROLLOUT: Millis = 3_500;
/// The time that `close` gets.
const CLOSE_LIMIT: Millis = 300;

pub(super) async fn run_client(world: &World<'_>, index: usize) {
    let (client, host) = (&world.plan.clients[index], &world.hosts[index]);
    if client.tasks == 0 {
        return;
    }
    loop {
        let process = host
            .application
            .clone()
            .run(run_handle(world, index, client));
        unless(host.death.notified(), Box::pin(process)).await;
        let dead_until = |Fault(kind, from, until): &Fault| {
            (*kind == Kind::Death(index) && *from <= now()).then_some(*until)
        };
        let dead_until = world.faults.all().iter().filter_map(dead_until).max();
        sleep_until(dead_until.unwrap_or(0)).await;
    }
}

/// Works with one handle, until its lifetime is over or the settings have changed.
async fn run_handle(world: &World<'_>, index: usize, client: &Client) {
    while world.current_settings().is_stopped {
        world.settings_changed.notified().await;
    }

    let receiver = world.settings.borrow().subscribe();
    let changed = world.settings_changed.notified();
    let settings = receiver.borrow().clone();
    let built = now();
    let redlock = world.connect(index, &settings).await;
    let task = Task {
        world,
        client,
        redlock: &redlock,
        is_closed: &Cell::new(false),
    };
    let tasks = together((0..client.tasks).map(|_| task.run(index, &settings.list, built)));
    let end = async {
        let outdated = async {
            changed.await;
            sleep(ROLLOUT * (random::draw() % 2) + up_to(500)).await;
        };
        select(pin!(outdated), pin!(sleep(up_to(client.lifetime)))).await;
        // Some handles are closed while their tasks still wait or hold.
        if random::draw().is_multiple_of(4) {
            task.is_closed.set(true);
            task.note_unwatched_holds(index);
            let _left_to_expire = redlock.close(span(CLOSE_LIMIT)).await;
            sleep(CLOSE_LIMIT).await;
            checks::judge_waiters_after_close(world, index, &settings.list);
        }
    };
    let watch = checks::watch_status(world, &redlock, index, &settings.list);
    unless(end, join(tasks, watch)).await;
    // Others are only dropped.
    if !random::draw().is_multiple_of(4) {
        let pending = redlock.close(span(CLOSE_LIMIT)).await;
        checks::judge_close(world, index, &settings.list, pending);
    }
}

#[derive(Clone, Copy)]
struct Task<'a> {
    world: &'a World<'a>,
    client: &'a Client,
    redlock: &'a Redlock,
    is_closed: &'a Cell<bool>,
}

/// A call in progress, which ends when this is dropped.
struct Calling<'a> {
    task: Task<'a>,
    index: usize,
}

impl Calling<'_> {
    fn fail(self, error: Error) {
        if !(error.is_closed() && self.task.is_closed.get()) {
            self.task.world.history.borrow_mut().calls[self.index].error = Some(error);
        }
    }
}

impl Drop for Calling<'_> {
    fn drop(&mut self) {
        self.task.world.history.borrow_mut().calls[self.index].until = now();
    }
}

impl<'a> Task<'a> {
    async fn run(self, client: usize, list: &[usize], built: Millis) {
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
            if self.is_closed.get() {
                return;
            }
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
                built,
            };
            match job.is_periodic() {
                true => unless(self.cancellation(), Box::pin(self.run_periodic(&request))).await,
                false => Box::pin(self.run_locked(&request)).await,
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
            FOREVER => lock.ttl(span(self.world.plan.ttl)),
            wait => lock.ttl(span(self.world.plan.ttl)).wait(span(wait)),
        }
    }

    /// Records a demand. Returns its index, and a value whose drop ends it.
    fn demand(self, request: &Request) -> (usize, impl Drop + use<'a>) {
        let demands = &mut self.world.history.borrow_mut().demands;
        let (index, request) = (demands.len(), request.clone());
        demands.push(Demand {
            request,
            from: now(),
            until: FOREVER,
            pauses: Vec::new(),
        });

        let end = move |()| self.world.history.borrow_mut().demands[index].until = now();
        (index, DropGuard::new((), end))
    }

    fn call(self, request: &Request) -> Calling<'a> {
        let calls = &mut self.world.history.borrow_mut().calls;
        calls.push(Call {
            request: request.clone(),
            from: now(),
            until: FOREVER,
            error: None,
        });
        Calling {
            task: self,
            index: calls.len() - 1,
        }
    }

    /// Records a hold for as long as `work` runs. `asked` is when its call began; `None` for an
    /// adopted lock.
    async fn hold(self, request: &Request, held: &Held, asked: Option<Millis>, work: impl Future) {
        let index = checks::begin_hold(self.world, request, held, asked);
        let _hold = DropGuard::new((), |()| checks::end_hold(self.world, index));
        unless(checks::watch_validity(self.world, request, held), work).await;
    }

    /// A handle that is closed takes its locks without a watchdog for detached ones.
    fn note_unwatched_holds(self, client: usize) {
        if self.client.usage != Usage::Manual {
            return;
        }

        let history = self.world.history.borrow();
        let holds = (history.open.iter())
            .map(|(index, open)| (history.holds[*index].request.clone(), open.held.clone()));
        let own = Vec::from_iter(holds.filter(|(request, _)| request.client == client));
        drop(history);
        for (request, held) in own {
            checks::begin_detached(self.world, &request, &held, now());
        }
    }

    async fn work(self) {
        sleep(up_to(self.client.hold)).await;
    }
}
