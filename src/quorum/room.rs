//! Decides whether a master has room for the records that a repair would write to it.
//!
//! A full master refuses locks or, if it evicts, deletes held ones. So it gets no write that could
//! fill it. The estimate must not be generous either: a master that has restarted empty needs all
//! that the others have, also if they are three quarters full.
//!
//! There are two checks. [`Capacity::room_for_copy`] judges a whole copy from a [`Sample`], so that one
//! which cannot finish takes no room. It gives the copy the benefit of the doubt, since
//! [`Capacity::room_for`] then judges each write by the memory that is really in use.

/// The bytes below the limit that are left to locks, unless that is over an eighth of the limit.
const ROOM_FOR_LOCKS: u64 = 1 << 20;
/// Allows for the copies of a key in the server's buffers, the script's arguments and the store.
const COPIES_OF_A_NAME: u64 = 8;
/// The request takes memory too, so it is kept to about one page of a scan.
pub(crate) const WRITES_AT_ONCE: usize = 512;

/// The advice allows this much for the floors, which no sample counts, and for new connections.
const SPARE_ROOM: u64 = 1 << 20;
/// No supported server takes more for a record, besides its name and its place in the table.
const MOST_OVERHEAD: u64 = 80;
/// The length that is assumed if a sample has found no name.
const USUAL_NAME_BYTES: u64 = 64;
/// Older servers keep one object for each number below this, which all keys share.
const SHARED_INTEGERS: u64 = 10_000;

/// Fewer keys say too little about the lengths of names.
const SMALLEST_SAMPLE: u64 = 2_000;
/// Bounds the reads where missing records are rare, or a sample cannot be scaled up.
const LARGEST_SAMPLE: u64 = 100_000;

/// What a master reports about its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Capacity {
    Unlimited,
    Limited {
        limit: u64,
        used: u64,
        keys: u64,
        table: KeyTable,
        layout: KeyLayout,
    },
    /// It may have a limit, as Redis Cloud does without reporting it.
    Unknown {
        may_evict: bool,
    },
}

/// How a server's table of keys grows. It allocates the larger table at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyTable {
    /// Full at a power of two. It then takes two slots of 8 bytes per key.
    Redis,
    /// The same, but it takes four slots if a snapshot has deferred that.
    Redis6_0,
    /// From 8.1 on. Full at seven times a power of two, it takes two buckets of 64 bytes per seven keys.
    Valkey,
}

/// How a server stores a key whose value is a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyLayout {
    /// The entry, the name and the value are allocated separately. An LRU or LFU policy shares no value.
    Separate { shares_integers: bool },
    /// From Redis 8.2 and Valkey 8 on, the name is part of another allocation.
    Embedded,
}

/// Whether a write may go ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Room {
    Enough,
    /// It may once the limit is higher by this many bytes.
    Short {
        raise_by: u64,
    },
    Unknown,
}

/// Records that would be new keys on a master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct NewKeys {
    count: u64,
    name_bytes: u64,
    /// How many have a value that is too large to be shared.
    large_values: u64,
}

/// The first keys of a scan of one source.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sample {
    /// The keys that the source reports, of any kind.
    pub(crate) keys: u64,
    /// Those of them that never expire. Only such keys are copied.
    pub(crate) permanent_keys: u64,
    /// A Cluster's node scans slot by slot, so its first keys say nothing about the others.
    pub(crate) is_ordered: bool,
    /// The keys that the scan has returned, of any kind.
    pub(crate) scanned: u64,
    /// The records among them that the target lacks.
    pub(crate) missing: NewKeys,
    /// The scan has reached its end.
    pub(crate) is_complete: bool,
}

/// Bounds on what a copy adds to its target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Estimate {
    least: NewKeys,
    most: NewKeys,
}

impl Capacity {
    /// Judges a write of at most `new_keys` keys, whose names have `name_bytes` in all.
    pub(crate) fn room_for(self, new_keys: u64, name_bytes: u64) -> Room {
        match self {
            // Without eviction, a limit only makes the write fail, and no held lock is lost.
            Self::Unlimited | Self::Unknown { may_evict: false } => Room::Enough,
            Self::Unknown { may_evict: true } => Room::Unknown,
            Self::Limited { keys, table, .. } => {
                let needed = COPIES_OF_A_NAME
                    .saturating_mul(name_bytes)
                    .saturating_add(table.growth(keys, new_keys));
                if self.can_spare(needed) {
                    return Room::Enough;
                }

                let raise_by = self.shortfall(NewKeys {
                    count: new_keys,
                    name_bytes,
                    large_values: new_keys,
                });
                Room::Short { raise_by }
            }
        }
    }

    /// Judges a whole copy. It is refused only if even the least that it adds does not fit.
    pub(crate) fn room_for_copy(self, estimate: Estimate) -> Room {
        if self.holds(estimate.least) {
            return Room::Enough;
        }
        let raise_by = self.shortfall(estimate.most);
        Room::Short { raise_by }
    }

    /// By how many bytes to raise the limit, so that the whole copy passes both checks.
    pub(crate) fn raise_for_copy(self, estimate: Estimate) -> u64 {
        self.shortfall(estimate.most)
    }

    /// Whether it can take `bytes`, and still has room for locks.
    fn can_spare(self, bytes: u64) -> bool {
        let Self::Limited { limit, used, .. } = self else {
            return true;
        };
        limit.saturating_sub(used) >= ROOM_FOR_LOCKS.min(limit / 8).saturating_add(bytes)
    }

    /// Whether `new` fits, at the usual size of such keys.
    fn holds(self, new: NewKeys) -> bool {
        let Self::Limited {
            keys,
            table,
            layout,
            ..
        } = self
        else {
            return true;
        };

        let larger_table = table.size(keys.saturating_add(new.count)) - table.size(keys);
        new.count == 0 || self.can_spare(layout.size(new).saturating_add(larger_table))
    }

    /// The bytes by which the limit is too low for `new`, at the largest size of such keys.
    fn shortfall(self, new: NewKeys) -> u64 {
        let Self::Limited {
            limit,
            used,
            keys,
            table,
            ..
        } = self
        else {
            return 0;
        };

        // A write counts the records that it only raises as new keys too.
        let one_write = new.scaled_to(WRITES_AT_ONCE as u64);
        let growth = table.growth(keys, new.count.saturating_add(one_write.count));
        let parts = [
            used,
            ROOM_FOR_LOCKS + SPARE_ROOM,
            MOST_OVERHEAD.saturating_mul(new.count),
            // An allocator rounds up by as much as a quarter.
            new.name_bytes.saturating_add(new.name_bytes / 4),
            COPIES_OF_A_NAME.saturating_mul(one_write.name_bytes),
            // The previous table stays until its keys have moved.
            growth.saturating_add(growth / 2),
        ];
        let wanted = parts.into_iter().fold(0, u64::saturating_add);
        wanted.saturating_sub(limit)
    }
}

impl NewKeys {
    /// Counts one record.
    pub(crate) fn push(&mut self, name: &[u8], value: u64) {
        *self = self.plus(Self {
            count: 1,
            name_bytes: name.len() as u64,
            large_values: u64::from(value >= SHARED_INTEGERS),
        });
    }

    fn plus(self, other: Self) -> Self {
        Self {
            count: self.count.saturating_add(other.count),
            name_bytes: self.name_bytes.saturating_add(other.name_bytes),
            large_values: self.large_values.saturating_add(other.large_values),
        }
    }

    /// `count` records that are like these.
    fn scaled_to(self, count: u64) -> Self {
        let scale = |sum: u64| sum.saturating_mul(count).checked_div(self.count);
        Self {
            count,
            name_bytes: scale(self.name_bytes).unwrap_or(USUAL_NAME_BYTES.saturating_mul(count)),
            large_values: scale(self.large_values).unwrap_or(count),
        }
    }
}

impl Sample {
    /// What this source adds to the `earlier` ones.
    pub(crate) fn estimate(self, earlier: Estimate) -> Estimate {
        let [least, most] = self.bounds().map(|count| self.missing.scaled_to(count));
        Estimate {
            least: earlier.least.plus(least),
            most: earlier.most.plus(most),
        }
    }

    /// Whether the scan may stop: the copy fits in any case, or its size is known well enough.
    pub(crate) fn suffices(self, target: Capacity, earlier: Estimate) -> bool {
        let [least, most] = self.bounds();
        let total = self.estimate(earlier);
        let is_precise = self.scanned >= SMALLEST_SAMPLE && most - least <= total.least.count / 10;

        self.is_complete || self.scanned >= LARGEST_SAMPLE || is_precise || target.holds(total.most)
    }

    /// The fewest and the most records of the whole source that the target lacks.
    fn bounds(self) -> [u64; 2] {
        let found = self.missing.count;
        let possible = self.permanent_keys.max(found);
        if self.is_complete {
            return [found, found];
        }
        if self.is_ordered || self.scanned == 0 {
            return [found, possible];
        }

        // A scan goes by hash, so it draws at random. The margin is three standard deviations, and
        // nine more for a sample in which nearly all keys are missing, or nearly none.
        let variance = found.saturating_mul(self.scanned.saturating_sub(found)) / self.scanned;
        let margin = 3 * variance.isqrt() + 9;
        [found.saturating_sub(margin), found.saturating_add(margin)]
            .map(|count| (count.saturating_mul(self.keys) / self.scanned).clamp(found, possible))
    }
}

impl KeyLayout {
    /// The usual bytes of `new`, without the table. Allocators differ by about an eighth either way.
    fn size(self, new: NewKeys) -> u64 {
        let (overhead, value_objects) = match self {
            Self::Separate { shares_integers } if shares_integers => (36, new.large_values),
            Self::Separate { .. } => (36, new.count),
            Self::Embedded => (30, 0),
        };
        new.name_bytes
            .saturating_add(new.count.saturating_mul(overhead))
            .saturating_add(value_objects.saturating_mul(16))
    }
}

impl KeyTable {
    /// The bytes of a table that has grown to hold `keys`.
    fn size(self, keys: u64) -> u64 {
        let (buckets, bytes_per_bucket) = match self {
            Self::Redis | Self::Redis6_0 => (keys, 8),
            Self::Valkey => (keys.div_ceil(7), 64),
        };
        let buckets = buckets.checked_next_power_of_two().unwrap_or(u64::MAX);
        buckets.saturating_mul(bytes_per_bucket)
    }

    /// The most bytes that it allocates at once while `new_keys` are added to `keys`.
    fn growth(self, keys: u64, new_keys: u64) -> u64 {
        let (smallest, bytes_per_key) = match self {
            Self::Redis => (4, 16),
            Self::Redis6_0 => (4, 32),
            Self::Valkey => (7, 19),
        };

        let sizes = std::iter::successors(Some(smallest), |size: &u64| size.checked_mul(2));
        let filled = sizes.filter(|size| (keys..=keys.saturating_add(new_keys)).contains(size));
        filled.last().unwrap_or(0).saturating_mul(bytes_per_key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: u64 = 500;
    const SEPARATE: KeyLayout = KeyLayout::Separate {
        shares_integers: true,
    };

    fn master(limit: u64, used: u64, keys: u64) -> Capacity {
        Capacity::Limited {
            limit,
            used,
            keys,
            table: KeyTable::Redis,
            layout: SEPARATE,
        }
    }

    /// Of a source's `keys`, `scanned` were seen, and `missing` of those have names of 28 bytes.
    fn sample(keys: u64, scanned: u64, missing: u64) -> Sample {
        let mut record = NewKeys::default();
        record.push(&[0; 28], 7);
        Sample {
            keys,
            permanent_keys: keys,
            is_ordered: false,
            scanned,
            missing: record.scaled_to(missing),
            is_complete: scanned == keys,
        }
    }

    fn fits(target: Capacity, sample: Sample) -> bool {
        target.room_for_copy(sample.estimate(Estimate::default())) == Room::Enough
    }

    #[test]
    fn a_copy_is_refused_only_for_records_that_are_surely_missing() {
        let target = master(4_000_000, 1_000_000, 0);
        let all_missing = sample(50_000, 2_000, 2_000);
        let in_a_cluster = Sample {
            is_ordered: true,
            ..all_missing
        };
        let mostly_expiring = Sample {
            permanent_keys: 10_000,
            ..all_missing
        };

        for (sample, expected, case) in [
            (all_missing, false, "all are missing"),
            (sample(50_000, 2_000, 200), true, "a tenth is missing"),
            (sample(1_000_000, 100_000, 5_000), false, "among a cache"),
            (sample(1 << 30, 100_000, 5), true, "may be chance"),
            (in_a_cluster, true, "other slots may differ"),
            (mostly_expiring, true, "few keys are permanent"),
        ] {
            assert_eq!(fits(target, sample), expected, "{case}");
        }

        assert!(fits(Capacity::Unlimited, all_missing));
        assert!(fits(master(1, 1_000_000, 0), sample(50_000, 2_000, 0)));
    }

    #[test]
    fn a_scan_goes_on_only_while_the_answer_is_in_doubt() {
        let small = master(4_000_000, 1_000_000, 0);
        let large = master(1 << 30, 1_000_000, 0);
        for (target, sample, expected, case) in [
            (large, sample(50_000, 500, 500), true, "fits anyway"),
            (small, sample(50_000, 500, 500), false, "too few names"),
            (small, sample(50_000, 2_000, 2_000), true, "precise"),
            (small, sample(1_000_000, 2_000, 100), false, "imprecise"),
            (small, sample(1 << 30, 100_000, 5), true, "long enough"),
        ] {
            let suffices = sample.suffices(target, Estimate::default());
            assert_eq!(suffices, expected, "{case}");
        }
    }

    /// Redis' own allocator stores such a key in 56 bytes, which is the furthest below the estimate.
    #[test]
    fn the_whole_copy_of_a_master_that_is_three_quarters_full_fits_an_empty_one() {
        for all in (12..24).flat_map(|power| [1 << power, (1 << power) + 1, 3 << (power - 1)]) {
            let used = 1_000_000 + 56 * all + 8 * u64::next_power_of_two(all);
            let target = master(used * 4 / 3, 1_000_000, 0);
            assert!(fits(target, sample(all, all, all)), "{all}");
        }
    }

    /// Debian's allocator stores such a key in 80 bytes at most.
    #[test]
    fn the_advised_limit_lets_every_write_of_the_copy_pass() {
        for (all, limit) in [(1_000, 1), (65_537, 2_000_000), (1_000_000, 50_000_000)] {
            let estimate = sample(all, all, all).estimate(Estimate::default());
            let Room::Short { raise_by } = master(limit, 1_000_000, 0).room_for_copy(estimate)
            else {
                panic!("{all} keys fit in {limit} bytes");
            };

            for keys in (0..all).step_by(PAGE.try_into().unwrap()) {
                let used = 1_000_000 + 80 * keys + 12 * keys.next_power_of_two();
                let room = master(limit + raise_by, used, keys).room_for(PAGE, PAGE * 28);
                assert_eq!(room, Room::Enough, "{keys} of {all}");
            }
        }
    }

    #[test]
    fn a_table_needs_room_only_when_the_write_fills_it() {
        for (table, keys, allocated) in [
            (KeyTable::Redis, 262_000, 4 << 20),
            (KeyTable::Redis6_0, 262_000, 8 << 20),
            (KeyTable::Valkey, 229_200, 4 << 20),
        ] {
            assert!(table.growth(keys, PAGE) >= allocated, "{table:?}");
            assert_eq!(table.growth(keys - PAGE, PAGE), 0, "{table:?}");
            assert_eq!(table.growth(keys + PAGE, PAGE), 0, "{table:?}");
        }
    }

    /// The names are short, which gives the table its largest share.
    #[test]
    fn an_empty_master_has_room_for_all_of_one_that_is_three_quarters_full() {
        const NAME_BYTES: u64 = 24;
        let slots = |keys: u64| keys.next_power_of_two();
        let used = |keys: u64| 1_000_000 + 56 * keys + 8 * slots(keys);

        for all in (12..22).flat_map(|power| [(1 << power) + 1, 3 << (power - 1)]) {
            let limit = used(all) * 4 / 3;
            for keys in (0..all).step_by(PAGE.try_into().unwrap()) {
                let capacity = Capacity::Limited {
                    limit,
                    // The previous table may still be there, until its keys have moved.
                    used: used(keys) + 4 * slots(keys),
                    keys,
                    table: KeyTable::Redis,
                    layout: SEPARATE,
                };
                let new_keys = PAGE.min(all - keys);
                let room = capacity.room_for(new_keys, new_keys * NAME_BYTES);
                assert_eq!(room, Room::Enough, "{keys} of {all}");
            }
        }
    }
}
