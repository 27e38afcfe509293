//! The safety and liveness properties that are checked in every state.
//!
//! T is the maximum TTL, which a quarantine lasts. `c` is a client's index, and `m` a master's.

use super::model::Bounds;
use super::world::{CLIENT_NOW, CLIENTS, MAX_TTL, Started, State, T, TICKS};
use quorumlock::quorum::{Known, Rules, Verdict, Write};

/// No two clients hold the lock.
pub(super) fn one_holder<R: Rules>(world: &State<R>, _: &Bounds) -> bool {
    !world.clients.iter().all(|client| client.holds())
}

/// Any client running alone, including a new one, reaches a quorum after one roll call.
pub(super) fn usable_after_roll_call<R: Rules>(world: &State<R>, bounds: &Bounds) -> bool {
    (0..CLIENTS).all(|c| {
        as_is_and_restarted(world, c).all(|mut later| {
            run_alone_for(&mut later, c, bounds.settings.roll_call, bounds);
            !later.clients[c].machine.votes(CLIENT_NOW).is_empty()
        })
    })
}

/// Once a holder has had its turn, however late, no master that lost its key votes for the other
/// client before the lock ends.
pub(super) fn objection_is_heeded<R: Rules>(world: &State<R>, bounds: &Bounds) -> bool {
    let mut holders = (0..CLIENTS).filter(|c| world.clients[*c].holds());
    holders.all(|holder| {
        let hold = world.clients[holder].attempt.expect("a holder");
        if hold.lost.is_empty() {
            return true;
        }

        let mut objected = world.clone();
        run_alone(&mut objected, holder, bounds.reachable);

        let rival = 1 - holder;
        as_is_and_restarted(&objected, rival).all(|mut later| {
            run_alone_for(&mut later, rival, T - 1 - hold.age, bounds);
            let verdict = |m| later.clients[rival].machine.verdict(m, CLIENT_NOW);
            hold.lost.iter().all(|m| verdict(m) != Verdict::Counts)
        })
    })
}

/// After T, every reachable master votes, whatever its history.
pub(super) fn back_after_t<R: Rules>(world: &State<R>, bounds: &Bounds) -> bool {
    let mut later = world.clone();
    later.clients[0].reset();
    run_alone_for(&mut later, 0, T, bounds);
    later.clients[0].machine.votes(CLIENT_NOW).len() == bounds.reachable
}

/// No client counts the vote of an admitted master that restarted less than T ago.
pub(super) fn quarantine_respected<R: Rules>(world: &State<R>, bounds: &Bounds) -> bool {
    (0..CLIENTS).all(|c| {
        (0..bounds.reachable).all(|m| {
            let verdict = world.clients[c].machine.verdict(m, CLIENT_NOW);
            verdict != Verdict::Counts || world.servers[m].barred.is_none()
        })
    })
}

/// Whatever was lost, the first client, which knew the masters, does not count it within T of the loss.
pub(super) fn first_client_waits<R: Rules>(world: &State<R>, bounds: &Bounds) -> bool {
    (0..bounds.reachable).all(|m| {
        world.servers[m].forgot.is_none()
            || world.clients[0].machine.verdict(m, CLIENT_NOW) != Verdict::Counts
    })
}

/// Every marker has the deployment's maximum TTL.
pub(super) fn not_poisoned<R: Rules>(world: &State<R>, _: &Bounds) -> bool {
    world
        .servers
        .iter()
        .filter_map(|server| server.marker)
        .all(|marker| marker.max_ttl == MAX_TTL)
}

/// The first client to meet a process that has run for T counts it at once.
pub(super) fn votes_after_uptime<R: Rules>(world: &State<R>, bounds: &Bounds) -> bool {
    let mut met = world.clone();
    met.clients[0].reset();
    run_alone(&mut met, 0, bounds.reachable);
    world.servers.iter().enumerate().all(|(m, server)| {
        let was_met = server
            .marker
            .is_some_and(|marker| marker.run_id == super::world::run_id(true));
        was_met
            || server.started != Started::Ago(T)
            || met.clients[0].machine.verdict(m, CLIENT_NOW) == Verdict::Counts
    })
}

/// The state as it is, unless that client takes no steps, and with a new process in its place.
fn as_is_and_restarted<R: Rules>(world: &State<R>, c: usize) -> impl Iterator<Item = State<R>> {
    let present = world.clients[c].is_active().then(|| world.clone());
    let mut new = world.clone();
    new.clients[c].reset();
    present.into_iter().chain([new])
}

/// Runs client `c` alone for this many ticks.
fn run_alone_for<R: Rules>(world: &mut State<R>, c: usize, ticks: u8, bounds: &Bounds) {
    run_alone(world, c, bounds.reachable);
    for _ in 0..ticks {
        world.left[TICKS] = u8::MAX;
        world.tick();
        run_alone(world, c, bounds.reachable);
    }
}

/// Runs client `c` alone until it has nothing left to send, and no grant would fail its check.
fn run_alone<R: Rules>(world: &mut State<R>, c: usize, reachable: usize) {
    for _ in 0..100 {
        for m in 0..reachable {
            let client = &world.clients[c];
            let known = client.machine.view(m).known;
            let would_be_refused = matches!(known, Known::Member(_)) && client.outdated.contains(m);
            if known == Known::Away || would_be_refused {
                world.connect(c, m);
            }
        }

        let mut moved = false;
        for m in 0..reachable {
            if world.clients[c].sent[m].is_some() {
                world.apply(c, m);
            } else if let Some(order) = world.next_request(c, m) {
                match order.write {
                    Write::Look => world.read(c, m),
                    _ => world.send(c, m),
                }
            } else {
                continue;
            }
            moved = true;
        }
        if moved {
            continue;
        }

        // A check starts the reading anew, so it waits until the requests are done.
        match (0..reachable).find(|m| world.clients[c].has_due_check(*m)) {
            Some(m) => world.check(c, m),
            None => return,
        }
    }
    panic!("the client never became idle");
}
