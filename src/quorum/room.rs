//! Decides whether a master has room for the records that a repair would write to it.
//!
//! A full master refuses locks or, if it evicts, deletes held ones. So it gets no write that could
//! fill it. The estimate must not be generous either: a master that has restarted empty needs all
//! that the others have, also if they are three quarters full.

/// The bytes below the limit that are left to locks, unless that is over an eighth of the limit.
const ROOM_FOR_LOCKS: u64 = 1 << 20;
/// Allows for the copies of a key in the server's buffers, the script's arguments and the store.
const COPIES_OF_A_NAME: u64 = 8;

/// What a master reports about its memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Capacity {
    Unlimited,
    Limited {
        limit: u64,
        used: u64,
        keys: u64,
        table: KeyTable,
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

/// Whether a write may go ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Room {
    Enough,
    /// Fewer than this many bytes are left.
    Short {
        needed: u64,
    },
    Unknown,
}

impl Capacity {
    /// Judges a write of at most `new_keys` keys, whose names have `name_bytes` in all.
    pub(crate) fn room_for(self, new_keys: u64, name_bytes: u64) -> Room {
        match self {
            // Without eviction, a limit only makes the write fail, and no held lock is lost.
            Self::Unlimited | Self::Unknown { may_evict: false } => Room::Enough,
            Self::Unknown { may_evict: true } => Room::Unknown,
            Self::Limited {
                limit,
                used,
                keys,
                table,
            } => {
                let needed = ROOM_FOR_LOCKS
                    .min(limit / 8)
                    .saturating_add(COPIES_OF_A_NAME.saturating_mul(name_bytes))
                    .saturating_add(table.growth(keys, new_keys));

                match limit.saturating_sub(used) >= needed {
                    true => Room::Enough,
                    false => Room::Short { needed },
                }
            }
        }
    }
}

impl KeyTable {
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
                };
                let new_keys = PAGE.min(all - keys);
                let room = capacity.room_for(new_keys, new_keys * NAME_BYTES);
                assert_eq!(room, Room::Enough, "{keys} of {all}");
            }
        }
    }
}
