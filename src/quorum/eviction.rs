//! Decides what a master's eviction policy demands of a client.
//!
//! A full server may evict the key of a held lock. Such a master therefore also lists each holder
//! in its *ledger*, one key without an expiry, and denies a lock while another's entry lasts.
//!
//! | policy | can evict | so the client |
//! |---|---|---|
//! | `noeviction`, or no memory limit | nothing | uses the plain `SET NX PX` |
//! | `volatile-*` | locks | needs the ledger |
//! | `allkeys-*` | locks, and the whole ledger | also holds a roll call for each new ledger |
//! | not reported | perhaps | uses the ledger if it may |
//!
//! In that roll call, holders enter their locks again, each within one
//! [`HOLD_CHECK`](super::HOLD_CHECK). [`Admission`](super::Admission) keeps the master from voting meanwhile.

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
    /// Judges the fields `maxmemory_policy` and `maxmemory` of `INFO`. A limit that is not reported
    /// may exist, and an unfamiliar policy may evict anything.
    pub fn of(policy: Option<&str>, limit: Option<u64>) -> Self {
        match policy {
            Some("noeviction") => Self::Never,
            _ if limit == Some(0) => Self::Never,
            Some(policy) if policy.starts_with("volatile-") => Self::Volatile,
            Some(_) => Self::AllKeys,
            None => Self::Unknown,
        }
    }

    /// Whether a master that cannot keep a ledger is known to be unsafe.
    pub fn is_certain(self) -> bool {
        matches!(self, Self::Volatile | Self::AllKeys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_policy_or_the_absence_of_a_limit_rules_out_eviction() {
        for (policy, limit, expected) in [
            (Some("noeviction"), Some(1), Eviction::Never),
            (Some("noeviction"), None, Eviction::Never),
            (Some("allkeys-lru"), Some(0), Eviction::Never),
            (None, Some(0), Eviction::Never),
            (Some("volatile-ttl"), Some(1), Eviction::Volatile),
            (Some("volatile-lru"), None, Eviction::Volatile),
            (Some("allkeys-random"), Some(1), Eviction::AllKeys),
            (Some("optimistic-volatile"), Some(1), Eviction::AllKeys),
            (None, Some(1), Eviction::Unknown),
            (None, None, Eviction::Unknown),
        ] {
            assert_eq!(
                Eviction::of(policy, limit),
                expected,
                "{policy:?} {limit:?}"
            );
        }
    }
}
