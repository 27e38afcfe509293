//! What a handle has seen of TLS on the path to each host and port.

use super::negotiation::{Failure, Negotiated};
use super::transport::Target;
use crate::quorum::Moment;
use crate::sys::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// The pause between retests is the verdict's age, within these bounds. So a wrong verdict ends soon,
/// and a right one costs the server little.
const MIN_RETEST_PAUSE: Duration = Duration::from_secs(5);
const MAX_RETEST_PAUSE: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Paths(Mutex<BTreeMap<(String, u16), Path>>);

enum Path {
    /// The host has completed a negotiation, if only by refusing TLS.
    Negotiates,
    Stalls {
        since: Moment,
        retest_at: Moment,
        retest: Retest,
    },
}

/// A negotiation that ends the verdict on a stalling path if it is in time.
#[derive(Clone)]
pub(super) struct Retest {
    pub(super) target: Target,
    pub(super) limit: Duration,
}

impl Paths {
    pub(super) fn stalls(&self, target: &Target) -> bool {
        matches!(lock(&self.0).get(&key(target)), Some(Path::Stalls { .. }))
    }

    pub(super) fn negotiates(&self, target: &Target) -> bool {
        matches!(lock(&self.0).get(&key(target)), Some(Path::Negotiates))
    }

    pub(super) fn handle_outcome(&self, target: &Target, outcome: &Negotiated) {
        if matches!(outcome, Ok(_) | Err(Failure::NotOffered(_))) {
            lock(&self.0).insert(key(target), Path::Negotiates);
        }
    }

    /// A handshake has used up the connect timeout, so the path may have changed.
    pub(super) fn handle_timeout(&self, target: &Target) {
        if self.negotiates(target) {
            lock(&self.0).remove(&key(target));
        }
    }

    /// Records that a test has failed, unless another login has negotiated. Its retests get `limit`.
    pub(super) fn handle_stall(&self, target: &Target, limit: Duration, now: Moment) {
        let verdict = Path::Stalls {
            since: now,
            retest_at: now.plus(MIN_RETEST_PAUSE),
            retest: Retest {
                target: target.clone(),
                limit,
            },
        };
        lock(&self.0).entry(key(target)).or_insert(verdict);
    }

    /// Returns a retest that is due, and schedules the next one of its path.
    pub(super) fn poll_retest(&self, now: Moment) -> Option<Retest> {
        lock(&self.0).values_mut().find_map(|path| match path {
            Path::Stalls {
                since,
                retest_at,
                retest,
            } if *retest_at <= now => {
                *retest_at = now.plus(now.since(*since).min(MAX_RETEST_PAUSE));
                Some(retest.clone())
            }
            Path::Stalls { .. } | Path::Negotiates => None,
        })
    }
}

fn key(target: &Target) -> (String, u16) {
    (target.name.clone(), target.port)
}
