//! Sets and permutations of masters, for symmetry reduction.

use quorumlock::quorum::Members;

pub(super) const MASTERS: usize = 3;
/// A set of masters, one bit each.
pub(super) type Set = u8;
/// The set of all masters.
pub(super) const ALL: Set = 0b111;
/// All permutations of three masters, as each master's new index.
pub(super) const PERMUTATIONS: [[u8; MASTERS]; 6] = [
    [0, 1, 2],
    [0, 2, 1],
    [1, 0, 2],
    [1, 2, 0],
    [2, 0, 1],
    [2, 1, 0],
];

/// An index into [`PERMUTATIONS`].
pub(super) type Permutation = usize;

/// The indices of all masters.
pub(super) const MASTER_IDS: [u8; MASTERS] = [0, 1, 2];

/// The set of this master alone.
pub(super) fn only(master: u8) -> Set {
    1 << master
}

pub(super) fn has(set: Set, master: u8) -> bool {
    set & only(master) != 0
}

/// Converts the library's set type.
pub(super) fn to_set(members: Members) -> Set {
    let members = MASTER_IDS
        .into_iter()
        .filter(|master| members.contains(usize::from(*master)));
    members.fold(0, |all, master| all | only(master))
}

pub(super) fn master(index: u8) -> String {
    format!("M{}", index + 1)
}

/// Applies a permutation to a master's index.
pub(super) fn permuted(master: u8, permutation: Permutation) -> u8 {
    PERMUTATIONS[permutation][usize::from(master)]
}

/// Applies a permutation to a set of masters.
pub(super) fn permuted_set(set: Set, permutation: Permutation) -> Set {
    let members = MASTER_IDS.into_iter().filter(|master| has(set, *master));
    members.fold(0, |all, master| all | only(permuted(master, permutation)))
}

/// Applies a permutation to per-master values.
pub(super) fn reordered<T: Copy>(of: &[T; MASTERS], permutation: Permutation) -> [T; MASTERS] {
    let mut all = *of;
    for (master, index) in PERMUTATIONS[permutation].into_iter().enumerate() {
        all[usize::from(index)] = of[master];
    }
    all
}
