//! Packs a state into a few integers, which are equal for symmetric states.
//!
//! The packing is exact: every field that can affect a transition has its own bits. It omits run
//! IDs (a master has at most two), the `since` of markers where it is never read, and the copy of
//! the marker that a client keeps for comparison.

use super::world::{CLIENTS, MASTERS, MAX_TTL, NOW, Server, Started, State, T, TICK, run_id};
use quorumlock::quorum::{Known, Marker, MarkerState, Moment, Rules, ServerTime, View, Write};

/// The width of one client's view of one master, as `seen_by` packs it.
const CLIENT_BITS: u32 = 14;

pub(super) type Key = [u64; MASTERS + 1];

/// The smallest packing over all permutations of masters and clients.
///
/// Reachable and unreachable masters are not interchangeable.
pub(super) fn key<R: Rules>(world: &State<R>, reachable: usize) -> Key {
    let plain = packed_in_order(world, reachable, [0, 1]);
    if world.clients[0].version != world.clients[1].version {
        return plain;
    }
    plain.min(packed_in_order(world, reachable, [1, 0]))
}

fn packed_in_order<R: Rules>(world: &State<R>, reachable: usize, order: [usize; CLIENTS]) -> Key {
    let mut masters = [0_u64; MASTERS];
    for (m, packed) in masters.iter_mut().enumerate() {
        *packed = server(&world.servers[m]);
        for c in order {
            *packed = *packed << CLIENT_BITS | seen_by(world, c, m);
        }
    }
    masters[..reachable].sort_unstable();
    let mut all = u64::from(world.replaced);
    for c in order {
        let age = world.clients[c].attempt.map_or(T, |attempt| attempt.age);
        all = all << 2 | u64::from(age);
    }
    for left in world.left {
        all = all << 3 | u64::from(left.min(7));
    }
    [masters[0], masters[1], masters[2], all]
}

fn server(server: &Server) -> u64 {
    let age = |age: Option<u8>| u64::from(age.unwrap_or(T));
    let started = match server.started {
        Started::Ago(age) => u64::from(age),
        Started::Promoted => 3,
    };
    let mut packed = marker(server.marker);
    let is = |test: fn(Marker) -> bool| server.marker.is_some_and(test);
    for flag in [
        server.flushed,
        server.lineage_changed,
        is(|it| it.since == ServerTime::ZERO),
        is(|it| it.max_ttl == MAX_TTL),
    ] {
        packed = packed << 1 | u64::from(flag);
    }
    for two_bits in [
        age(server.lock),
        started,
        age(server.forgot),
        age(server.barred),
    ] {
        packed = packed << 2 | two_bits;
    }
    packed
}

/// A code for the marker's state, whether the current process wrote it, and its age; 0 for none.
fn marker(marker: Option<Marker>) -> u64 {
    let Some(marker) = marker else { return 0 };
    let own = marker.run_id == run_id(true);
    let age = if marker.since == NOW {
        0
    } else if marker.since == NOW.minus(TICK) {
        1
    } else {
        2
    };
    match (marker.state, own) {
        (MarkerState::Seen, true) => 1 + age,
        (MarkerState::Member, true) => 4 + age,
        (MarkerState::Fresh, true) => 7,
        (MarkerState::Seen, false) => 8,
        (MarkerState::Fresh, false) => 9,
        (MarkerState::Member, false) => 10,
    }
}

/// Packs client `c`'s view of master `m` and its in-flight requests to it.
fn seen_by<R: Rules>(world: &State<R>, c: usize, m: usize) -> u64 {
    let client = &world.clients[c];
    let View {
        known,
        current,
        asked,
    } = client.machine.view(m);
    // `current` only matters while some master's marker may be missing.
    let mut others = (0..MASTERS).map(|other| client.machine.view(other).known);
    let is_judged = others.any(|o| matches!(o, Known::Unread | Known::Missing | Known::Seen(_)));
    let current = current && is_judged;
    let known = match known {
        Known::Away => 0,
        Known::Unread => 1,
        Known::Missing => 2,
        Known::Fresh(_) => 3,
        Known::Inherited => 4,
        Known::Seen(due) => 5 + ticks(due),
        Known::Member(from) => 8 + ticks(from),
        Known::BadMarker(_) => 11,
        Known::Unreadable => unreachable!("not modelled"),
    };
    let asked = asked.map_or(0, |asked| {
        let write = match asked.write {
            Write::Claim => 1,
            Write::Commit => 2,
            Write::Quarantine => 3,
            Write::Seen => 4,
            Write::Look | Write::DeclareNew | Write::AdmitByHand => {
                unreachable!("reads complete at once; manual admission is not modelled")
            }
        };
        write << 1 | u64::from(asked.overtaken)
    });
    let (pending, granted) = client.attempt.map_or((false, false), |attempt| {
        (attempt.pending.contains(m), attempt.granted.contains(m))
    });
    let flags = u64::from(current) << 2 | u64::from(pending) << 1 | u64::from(granted);
    let witnessed = match client.witnessed[m] {
        None => 0,
        Some(marker) if marker.since != ServerTime::ZERO => 1,
        Some(marker) => 2 + u64::from(marker.run_id == run_id(true)),
    };
    let keys_seen = u64::from(client.keys_seen.contains(m));
    (((known << 4 | asked) << 3 | flags) << 2 | witnessed) << 1 | keys_seen
}

/// The number of ticks until `due`, at most two.
fn ticks(due: Moment) -> u64 {
    let nanos = u128::from(due.as_nanos());
    let ticks = nanos.div_ceil(TICK.as_nanos());
    u64::try_from(ticks).expect("a few ticks")
}
