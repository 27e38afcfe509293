//! Decides whether a master still has every key without an expiry, such as a fencing counter or the
//! record of a period.
//!
//! The `allkeys-*` policies evict such keys, and nothing says which. So after the first eviction, a
//! missing key proves nothing. Nor does a counter that is present: any attempt may have recreated it.

use super::Eviction;

/// What eviction means for a master's permanent keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Retention {
    /// Its policy spares them, or it reports none.
    #[default]
    Kept,
    /// It has them all, but may evict one at any moment.
    AtRisk,
    /// It may have evicted any of them.
    Evicted,
}

impl Retention {
    /// The state after a further report of the same process, with its `maxmemory_policy` and its
    /// `evicted_keys`. Neither a new policy nor a reset of the statistics brings a key back.
    pub(crate) fn after(self, policy: Option<&str>, evicted_keys: Option<u64>) -> Self {
        let evicts_any_key = Eviction::of(policy) == Eviction::AllKeys;
        let has_evicted = evicted_keys != Some(0);

        match self {
            Self::Evicted => Self::Evicted,
            // The policy may have changed only after those evictions.
            Self::AtRisk if has_evicted => Self::Evicted,
            Self::AtRisk | Self::Kept => match (evicts_any_key, has_evicted) {
                (true, true) => Self::Evicted,
                (true, false) => Self::AtRisk,
                (false, _) => Self::Kept,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Retention::{AtRisk, Evicted, Kept};

    #[test]
    fn only_an_eviction_under_an_allkeys_policy_counts_and_it_is_never_forgotten() {
        for (before, policy, evicted_keys, after) in [
            (Kept, Some("noeviction"), Some(0), Kept),
            (Kept, Some("volatile-lru"), Some(9), Kept),
            (Kept, None, Some(9), Kept),
            (Kept, Some("allkeys-lru"), Some(0), AtRisk),
            (Kept, Some("allkeys-random"), Some(1), Evicted),
            (Kept, Some("allkeys-lfu"), None, Evicted),
            (Kept, Some("eviction"), Some(1), Evicted),
            (AtRisk, Some("noeviction"), Some(0), Kept),
            (AtRisk, Some("noeviction"), Some(1), Evicted),
            (Evicted, Some("noeviction"), Some(1), Evicted),
            (Evicted, Some("allkeys-lru"), Some(0), Evicted),
        ] {
            let found = before.after(policy, evicted_keys);
            assert_eq!(found, after, "{before:?} {policy:?} {evicted_keys:?}");
        }
    }
}
