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

/// Any client running alone, including a new one, reaches a quorum without time passing.
pub(super) fn usable_at_once<R: Rules>(world: &State<R>, bounds: &Bounds) -> bool {
    (0..CLIENTS).all(|c| {
        let mut present = world.clone();
        run_alone(&mut present, c, bounds.reachable);
        let mut new = world.clone();
        new.clients[c].reset();
        run_alone(&mut new, c, bounds.reachable);
        [present, new]
            .iter()
            .all(|world| !world.clients[c].machine.votes(CLIENT_NOW).is_empty())
    })
}

/// After T, every reachable master votes, whatever its history.
pub(super) fn back_after_t<R: Rules>(world: &State<R>, bounds: &Bounds) -> bool {
    let mut later = world.clone();
    later.clients[0].reset();
    run_alone(&mut later, 0, bounds.reachable);
    for _ in 0..T {
        later.left[TICKS] = u8::MAX;
        later.tick();
        run_alone(&mut later, 0, bounds.reachable);
    }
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

/// Whatever was lost, a client that knew a master before does not count it within T of the loss.
pub(super) fn witness_waits<R: Rules>(world: &State<R>, bounds: &Bounds) -> bool {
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

/// Runs client `c` alone until it has nothing left to send.
fn run_alone<R: Rules>(world: &mut State<R>, c: usize, reachable: usize) {
    for m in 0..reachable {
        if world.clients[c].machine.view(m).known == Known::Away {
            world.connect(c, m);
        }
    }
    for _ in 0..100 {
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
        if !moved {
            return;
        }
    }
    panic!("the client never became idle");
}
