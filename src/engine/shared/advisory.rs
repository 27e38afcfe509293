//! What a handle has learned about its advisory features: holder records, wake-ups and the fair queue.

use super::late_records::LateRecords;
use super::{Settings, WakeUps};
use crate::master::{Entry, Fault, FaultKind, Holder};
use crate::quorum::{Moment, stable_hash};
use crate::sys::{clock, lock};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

/// How long a feature stays off after a master has forbidden it.
const RETRY_AFTER: Duration = Duration::from_secs(60);

/// An advisory feature that is off because the ACL user lacks a permission. Locks work without it.
///
/// It displays as a sentence that names the permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum DisabledFeature {
    /// Waiters of different handles are not served in their order of arrival.
    FairWaiting,
    /// Holders are neither recorded nor shown.
    HolderIdentity,
}

impl fmt::Display for DisabledFeature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::HolderIdentity => {
                "holder identity is off: the ACL user needs ~quorumlock:holder:*"
            }
            Self::FairWaiting => {
                "fair waiting is off: the ACL user needs ~quorumlock:queue:*, with +time +publish &quorumlock:free:*"
            }
        })
    }
}

pub(crate) struct Advisory {
    /// When each feature that was forbidden by an ACL is tried again.
    disabled: Mutex<BTreeMap<DisabledFeature, Moment>>,
    pub(crate) contended: Contended,
    pub(crate) late_records: LateRecords,
    pub(crate) wake_ups: Mutex<Vec<WakeUps>>,
}

impl Advisory {
    pub(super) fn new(settings: &Settings) -> Self {
        let wake_ups = match settings.wake_ups {
            true => WakeUps::Idle,
            false => WakeUps::Disabled,
        };
        Self {
            disabled: Mutex::default(),
            contended: Contended::default(),
            late_records: LateRecords::new(),
            wake_ups: Mutex::new(vec![wake_ups; settings.groups.len()]),
        }
    }

    pub(crate) fn disabled_features(&self) -> Vec<DisabledFeature> {
        let mut disabled = lock(&self.disabled);
        let now = clock::now();
        disabled.retain(|_, until| now < *until);
        disabled.keys().copied().collect()
    }

    pub(crate) fn is_disabled(&self, feature: DisabledFeature) -> bool {
        self.disabled_features().contains(&feature)
    }

    /// Turns `feature` off for a while if `fault` is a missing permission.
    pub(crate) fn disable_if_forbidden(&self, feature: DisabledFeature, fault: &Fault) {
        if fault.kind() == FaultKind::NoPermission {
            lock(&self.disabled).insert(feature, clock::now().plus(RETRY_AFTER));
        }
    }

    /// The holder according to one master's `lock` and `record`. Notes a forbidden record.
    pub(crate) fn holder_in(&self, lock: &Entry, record: &Entry) -> Option<Holder> {
        match (lock, record) {
            (Ok(Some((token, _))), Ok(Some((record, _)))) => Holder::parse(record, token),
            (Ok(_), Err(fault)) => {
                self.disable_if_forbidden(DisabledFeature::HolderIdentity, fault);
                None
            }
            _ => None,
        }
    }
}

/// How many contended keys a handle remembers. Forgetting one lets one attempt jump the queue.
const MAX_CONTENDED: usize = 4_096;

/// The hashes of the keys that other handles were last seen waiting for.
#[derive(Default)]
pub(crate) struct Contended(Mutex<BTreeSet<u64>>);

impl Contended {
    pub(crate) fn insert(&self, key: &[u8]) {
        let mut keys = lock(&self.0);
        if keys.len() >= MAX_CONTENDED {
            keys.clear();
        }
        keys.insert(stable_hash(key));
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        let keys = lock(&self.0);
        !keys.is_empty() && keys.contains(&stable_hash(key))
    }

    /// Returns whether `key` is contended, and forgets it.
    pub(crate) fn take(&self, key: &[u8]) -> bool {
        let mut keys = lock(&self.0);
        !keys.is_empty() && keys.remove(&stable_hash(key))
    }
}
