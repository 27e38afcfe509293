//! The fall-back for links that cannot be listed: a verdict from the count of full synchronizations.
//!
//! It misses a replica that
//! returns without such a synchronization, and takes backups for returns. Do not refine it.
//!
//! If `sync_full` has grown by d, and n replicas are *present*, at least n − d have joined no rival.
//! A replica that acknowledges a new write is present. So is a silent one that has linked later
//! than [`must_stay`] of those, unless it is online and not the newest: it may then have linked
//! again from another address.

use super::{ReplicaLine, Replication, RivalCheck, RivalVerdict, must_stay};
use std::collections::BTreeSet;

pub(super) fn judge(check: &RivalCheck<'_>) -> RivalVerdict {
    let RivalCheck { before, after, .. } = *check;
    let must_stay = must_stay(check.replicas);
    if before.full_syncs != after.full_syncs {
        return RivalVerdict::Changed;
    }

    // Each unrecorded synchronization may be a replica's return from a rival, so that many more
    // than `must_stay` have to be present.
    let counts = after.full_syncs.zip(check.recorded_syncs);
    let wanted = match counts.map(|(count, recorded)| count.checked_sub(recorded)) {
        None | Some(Some(0)) => return RivalVerdict::NoRival,
        Some(Some(unrecorded)) => unrecorded.saturating_add(must_stay as u64),
        // The statistics were reset.
        Some(None) => return RivalVerdict::Promoted,
    };

    if !addresses(before).eq(addresses(after)) {
        return RivalVerdict::Changed;
    }

    // Sets, because Valkey can list two links for one synchronization.
    let mut certain = BTreeSet::new();
    let mut possible = BTreeSet::new();
    for (place, line) in after.lines.iter().enumerate() {
        let is_silent = line.acknowledged <= before.offset;
        let may_have_moved = line.is_online && place + 1 < after.lines.len();
        if is_silent && (may_have_moved || possible.len() < must_stay) {
            continue;
        }

        possible.insert(line.address);
        if !(is_silent && line.may_be_uncounted) {
            certain.insert(line.address);
        }
    }

    let suffice = |replicas: BTreeSet<u64>| replicas.len() as u64 >= wanted;
    if suffice(certain) {
        RivalVerdict::NoRival
    } else if suffice(possible) {
        RivalVerdict::Postponed
    } else if suffice(addresses(after).collect()) {
        // Enough are listed, and the silent ones may still acknowledge.
        RivalVerdict::Undecided
    } else {
        RivalVerdict::Promoted
    }
}

fn addresses(reading: &Replication) -> impl Iterator<Item = u64> {
    reading.lines.iter().map(|line: &ReplicaLine| line.address)
}
