//! Decides what a master's eviction policy demands of a client.
//!
//! A full server may evict the key of a held lock. Such a master therefore also lists each holder
//! in its *ledger*, one key without an expiry, and denies a lock while another's entry lasts.
//!
//! | policy | can evict | so the client |
//! |---|---|---|
//! | `noeviction` | nothing | uses the plain `SET NX PX` |
//! | `volatile-*` | locks | needs the ledger, and holds a roll call for a new one |
//! | `allkeys-*` | locks, and the whole ledger | also checks after each grant that it is the same one |
//! | not reported | perhaps | uses the ledger if it may |
//!
//! In that roll call, holders enter their locks again, each within one
//! [`HOLD_CHECK`](super::HOLD_CHECK). [`Admission`](super::Admission) keeps the master from voting meanwhile.
//!
//! A server without a memory limit gets a ledger too, since its first limit evicts at once.

/// Which keys a master evicts when it is full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Eviction {
    /// None.
    #[default]
    Never,
    /// Those with an expiry.
    Volatile,
    /// Any.
    AllKeys,
    /// It does not report its policy.
    Unknown,
}

impl Eviction {
    /// Judges the field `maxmemory_policy` of `INFO`. An unfamiliar policy may evict anything.
    pub fn of(policy: Option<&str>) -> Self {
        match policy {
            Some("noeviction") => Self::Never,
            Some(policy) if policy.starts_with("volatile-") => Self::Volatile,
            Some(_) => Self::AllKeys,
            None => Self::Unknown,
        }
    }

    /// Whether the master is known to evict when it is full.
    pub fn is_certain(self) -> bool {
        matches!(self, Self::Volatile | Self::AllKeys)
    }
}

/// The settings of a master that decide about its ledger.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MemoryPolicy {
    /// What it evicts once it has a limit.
    pub eviction: Eviction,
    /// It has an evicting policy and may have a limit, so that it is unsafe without a ledger.
    pub can_evict: bool,
}

impl MemoryPolicy {
    /// Judges the fields `maxmemory_policy` and `maxmemory` of `INFO`. A limit that is not reported
    /// may exist.
    pub fn of(policy: Option<&str>, limit: Option<u64>) -> Self {
        let eviction = match (policy, limit) {
            (None, Some(0)) => Eviction::Never,
            _ => Eviction::of(policy),
        };
        Self {
            eviction,
            can_evict: eviction.is_certain() && limit != Some(0),
        }
    }

    /// Whether a key without an expiry may be gone.
    pub fn can_evict_any_key(self) -> bool {
        self.can_evict && self.eviction == Eviction::AllKeys
    }
}

#[cfg(test)]
mod tests {
    use super::Eviction::{AllKeys, Never, Unknown, Volatile};
    use super::*;

    #[test]
    fn the_policy_calls_for_a_ledger_and_a_limit_makes_that_necessary() {
        for (policy, limit, eviction, can_evict) in [
            (Some("noeviction"), Some(1), Never, false),
            (Some("noeviction"), None, Never, false),
            (Some("allkeys-lru"), Some(0), AllKeys, false),
            (Some("volatile-lru"), Some(0), Volatile, false),
            (None, Some(0), Never, false),
            (Some("volatile-ttl"), Some(1), Volatile, true),
            (Some("volatile-lru"), None, Volatile, true),
            (Some("allkeys-random"), Some(1), AllKeys, true),
            (Some("optimistic-volatile"), Some(1), AllKeys, true),
            (None, Some(1), Unknown, false),
            (None, None, Unknown, false),
        ] {
            let found = MemoryPolicy::of(policy, limit);
            let found = (found.eviction, found.can_evict);
            assert_eq!(found, (eviction, can_evict), "{policy:?} {limit:?}");
        }
    }
}
