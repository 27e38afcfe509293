//! The record of the advisory features that an ACL forbids.

use super::Core;
use crate::master::{Fault, FaultKind};
use crate::sys::{clock, lock};
use std::fmt;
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

impl Core {
    pub(crate) fn disabled_features(&self) -> Vec<DisabledFeature> {
        let (mut disabled, now) = (lock(&self.disabled), clock::now());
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
}
