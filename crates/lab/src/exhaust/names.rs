//! Sets and permutations of masters, for symmetry reduction.

use quorumlock::quorum::Members;

pub(super) const MASTERS: usize = 3;
/// A set of masters, one bit each.
pub(super) type Set = u8;
/// The set of all masters.
pub(super) const ALL: Set = 0b111;
/// All permutations of three masters, as each master's new index.
pub(super) const WAYS: [[u8; MASTERS]; 6] = [
    [0, 1, 2],
    [0, 2, 1],
    [1, 0, 2],
    [1, 2, 0],
    [2, 0, 1],
    [2, 1, 0],
];

/// An index into [`WAYS`].
pub(super) type Way = usize;

/// The indices of all masters.
pub(super) const PLACES: [u8; MASTERS] = [0, 1, 2];

/// The set of this master alone.
pub(super) fn only(master: u8) -> Set {
    1 << master
}

pub(super) fn has(set: Set, master: u8) -> bool {
    set & only(master) != 0
}

/// Converts the library's set type.
pub(super) fn to_set(members: Members) -> Set {
    let members = PLACES
        .into_iter()
        .filter(|master| members.contains(usize::from(*master)));
    members.fold(0, |all, master| all | only(master))
}

pub(super) fn master(place: u8) -> String {
    format!("M{}", place + 1)
}

/// Applies a permutation to a master's index.
pub(super) fn renamed(master: u8, way: Way) -> u8 {
    WAYS[way][usize::from(master)]
}

/// Applies a permutation to a set of masters.
pub(super) fn renamed_set(set: Set, way: Way) -> Set {
    let members = PLACES.into_iter().filter(|master| has(set, *master));
    members.fold(0, |all, master| all | only(renamed(master, way)))
}

/// Applies a permutation to per-master values.
pub(super) fn reordered<T: Copy>(of: &[T; MASTERS], way: Way) -> [T; MASTERS] {
    let mut all = *of;
    for (master, place) in WAYS[way].into_iter().enumerate() {
        all[usize::from(place)] = of[master];
    }
    all
}
