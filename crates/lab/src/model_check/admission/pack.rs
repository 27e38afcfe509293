//! Packs a state into a few integers, which are equal for symmetric states.
//!
//! The packing is exact: every field that can affect a transition has its own bits. It omits run
//! IDs (a master has at most two), the `since` of markers where it is never read, and the copy of
//! the marker in a client's machine.

use super::world::{
    Attempt, CLIENTS, MASTERS, MAX_TTL, NOW, Server, Started, State, T, TICK, run_id,
};
use quorumlock::quorum::{
    Known, Marker, MarkerState, Members, Moment, Rules, ServerTime, View, Write,
};

/// The width of one client's view of one master, as `seen_by` packs it.
const CLIENT_BITS: u32 = 21;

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
    for flag in [server.flushed, server.lineage_changed] {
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

/// Five bits for the marker's state, process, age and maximum TTL; 0 for none.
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

    let code = match (marker.state, own) {
        (MarkerState::Seen, false) => 1,
        (MarkerState::Fresh, false) => 2,
        (MarkerState::Seen, true) => 3 + age,
        // No roll call lasts longer than a tick.
        (MarkerState::Fresh, true) => 6 + age.min(1),
        (MarkerState::Member, _) if marker.by_roll_call => 8 + u64::from(own),
        (MarkerState::Member, _) if marker.since == ServerTime::ZERO => 10 + u64::from(own),
        (MarkerState::Member, false) => 12,
        (MarkerState::Member, true) => 13 + age,
    };
    code << 1 | u64::from(marker.max_ttl == MAX_TTL)
}

/// Packs what client `c` knows of master `m`, and its in-flight requests to it.
fn seen_by<R: Rules>(world: &State<R>, c: usize, m: usize) -> u64 {
    let client = &world.clients[c];
    let view = client.machine.view(m);
    let remembered = client.remembered[m];

    // `current` only matters while some master's marker may be missing. A commit can reveal that.
    let may_be_missing = |other| {
        let known = client.machine.view(other).known;
        matches!(
            known,
            Known::Unread | Known::Missing | Known::Seen(_) | Known::Fresh(_)
        )
    };
    let has = |set: fn(Attempt) -> Members| client.attempt.is_some_and(|it| set(it).contains(m));

    let mut packed = state_of(view) << 5 | marker(remembered.membership);
    for flag in [
        view.current && (0..MASTERS).any(may_be_missing),
        client.keys_seen.contains(m),
        client.outdated.contains(m),
        has(|attempt| attempt.pending),
        has(|attempt| attempt.granted),
        has(|attempt| attempt.lost),
        remembered.unexamined_losses > 0,
        remembered.lost_until.is_some(),
    ] {
        packed = packed << 1 | u64::from(flag);
    }
    packed
}

/// Eight bits for the latest reading and the in-flight request.
fn state_of(view: View) -> u64 {
    let known = match view.known {
        Known::Away => 0,
        Known::Unread => 1,
        Known::Missing => 2,
        Known::Inherited => 3,
        Known::BadMarker(_) => 4,
        Known::Fresh(due) => 5 + ticks(due),
        Known::Seen(due) => 8 + ticks(due),
        Known::Member(from) => 11 + ticks(from),
        Known::Unreadable => unreachable!("not modelled"),
    };

    let asked = view.asked.map_or(0, |asked| {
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
    known << 4 | asked
}

/// The number of ticks until `due`, at most two.
fn ticks(due: Moment) -> u64 {
    let nanos = u128::from(due.as_nanos());
    let ticks = nanos.div_ceil(TICK.as_nanos());
    u64::try_from(ticks).expect("a few ticks")
}
