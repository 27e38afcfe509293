//! The operator, who follows the manual's procedures and runs each command until it succeeds.

use super::checks::Check;
use super::history::Outage;
use super::plan::{Data, FOREVER, NEXT_MAX_TTL, Procedure, TIMEOUT, TTL};
use super::time::{now, sleep, span, together, unless};
use super::world::{Settings, World};
use crate::engine::Membership;
use crate::error::Error;
use crate::lock::{Redlock, Restarts};
use crate::quorum::quorum_of;
use std::mem::DropGuard;
use tokio::sync::watch;

pub(super) async fn follow(world: &World<'_>, procedure: &Procedure) {
    sleep(2_000).await;
    match procedure {
        Procedure::RollingRestart(data) => {
            for master in 0..world.plan.masters {
                world.restart(master, *data, now() + 100).await;
                repair(world).await;
            }
        }
        Procedure::Repair => {
            for _ in 0..4 {
                sleep(3_000).await;
                repair(world).await;
            }
        }
        Procedure::ChangeList(steps) => {
            for master in steps {
                roll_out(world, |Settings { list, .. }| match list.contains(master) {
                    true => list.retain(|other| other != master),
                    false => list.push(*master),
                })
                .await;
                sleep(world.current_settings().max_ttl).await;
                repair(world).await;
            }
        }
        Procedure::Admit => {
            run(world, async |redlock| redlock.admit_masters(&[]).await).await;
            world.history.borrow_mut().admitted = Some(now());
        }
        Procedure::Forget => {
            restart_all(world, Data::Backup).await;
            repair(world).await;
            sleep(2_000).await;
            run(world, async |redlock| {
                redlock.lock("job:AtMostOnce").forget_period().await
            })
            .await;
        }
        Procedure::AddReplica => {
            roll_out(world, |settings| settings.unstated_replicas = 0).await;
            repair(world).await;
        }
        Procedure::StateReplicas => {
            sleep(2 * TTL).await;
            roll_out(world, |settings| settings.states_replicas = true).await;
            world.group().expect_quarantine(world);
            sleep(TTL / 4).await;
            run(world, async |redlock| redlock.admit_masters(&[]).await).await;
        }
        Procedure::ChangeMaxTtl => change_max_ttl(world).await,
        Procedure::EndQuarantine(data) => end_quarantine(world, *data).await,
        Procedure::BoundFences => {
            repair(world).await;
            run(world, async |redlock| redlock.bound_fence_storage().await).await;
        }
    }
}

/// Runs `release --force`, in a plan without other faults.
pub(super) async fn force_release(world: &World<'_>) {
    let (settings, from) = (world.current_settings(), now());
    let (redlock, until) = (world.visitor(&settings), from + TIMEOUT);
    world
        .history
        .borrow_mut()
        .outages
        .extend(settings.list.iter().map(|&master| Outage {
            master,
            from,
            until,
            is_down: false,
            is_quarantined: false,
            loses_keys: true,
        }));
    let released = redlock.force_release("r0").await;
    if released.is_err() {
        let detail = format!("a forced release gave {released:?}");
        world.history.borrow_mut().fail(Check::Report, detail);
    }
}

async fn change_max_ttl(world: &World<'_>) {
    roll_out(world, |settings| settings.next_max_ttl = Some(NEXT_MAX_TTL)).await;
    sleep(world.current_settings().max_ttl).await;
    run(world, async |redlock| {
        redlock.set_max_ttl(span(NEXT_MAX_TTL)).await
    })
    .await;
    world.history.borrow_mut().changed_max_ttl = Some(NEXT_MAX_TTL);
    sleep(3_000).await;
    roll_out(world, |settings| {
        (settings.max_ttl, settings.next_max_ttl) = (NEXT_MAX_TTL, None)
    })
    .await;
}

async fn end_quarantine(world: &World<'_>, data: Data) {
    restart_all(world, data).await;

    // The checks expect a quarantine to end within seconds. This one lasts until the admission.
    let first = world.history.borrow().outages.len();
    let quarantines = (0..world.plan.masters).map(|master| Outage {
        master,
        from: now(),
        until: FOREVER,
        is_down: false,
        is_quarantined: false,
        loses_keys: false,
    });
    world.history.borrow_mut().outages.extend(quarantines);
    sleep(3 * TTL).await;

    roll_out(world, |settings| {
        settings.is_stopped = true;
        settings.max_ttl = TTL;
    })
    .await;

    // As in the command, connecting must not admit a master by itself.
    let command = world.builder(world.plan.operator(), &world.current_settings());
    let redlock = command.restarts(Restarts::Off).connect().await.unwrap();
    redlock.admit_masters(&[]).await.unwrap();

    world.history.borrow_mut().changed_max_ttl = Some(TTL);
    for quarantine in &mut world.history.borrow_mut().outages[first..][..world.plan.masters] {
        quarantine.until = now();
    }
    roll_out(world, |settings| settings.is_stopped = false).await;
}

async fn restart_all(world: &World<'_>, data: Data) {
    together((0..world.plan.masters).map(|master| world.restart(master, data, now() + 100))).await;
}

/// Changes the settings, and waits until no client uses the old ones.
async fn roll_out(world: &World<'_>, change: impl FnOnce(&mut Settings)) {
    let mut settings = world.current_settings();
    change(&mut settings);
    let old = world.settings.replace(watch::Sender::new(settings));
    world.settings_changed.notify_waiters();
    old.closed().await;
}

/// Runs `masters repair`, with `--accept-loss` if `doctor` shows that too few masters are intact,
/// and tokens cannot jump.
async fn repair(world: &World<'_>) {
    let command = async |redlock: &Redlock| {
        let began = now();
        let masters = redlock.diagnose(Restarts::Guarded).await?;
        let intact = masters.iter().filter(|master| !master.needs_repair).count();
        if intact < quorum_of(masters.len())
            && (!world.plan.fence_jump || world.faults.clocks_disagree())
            && masters
                .iter()
                .all(|master| master.membership == Membership::Member)
        {
            world.history.borrow_mut().accepts_loss = true;
            let _accepted = DropGuard::new((), |()| {
                let history = &mut *world.history.borrow_mut();
                history.accepts_loss = false;
                history.fences.clear();
            });
            return redlock.repair_masters_accepting_loss().await.map(|_| began);
        }
        redlock.repair_masters().await.map(|_| began)
    };
    let began = run(world, command).await;
    world.history.borrow_mut().repairs.push(began);
}

/// Runs a command until it succeeds, each time with a new handle, as a new process would.
async fn run<T>(world: &World<'_>, command: impl AsyncFn(&Redlock) -> Result<T, Error>) -> T {
    loop {
        let host = &world.hosts[world.plan.operator()];
        let process = host.application.clone().run(async {
            let settings = world.current_settings();
            command(&world.connect(world.plan.operator(), &settings).await).await
        });
        if let Some(Ok(output)) = unless(host.death.notified(), Box::pin(process)).await {
            return output;
        }
        sleep(1_000).await;
    }
}
