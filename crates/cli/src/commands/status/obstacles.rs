//! Finds out why masters cannot vote, in the words of `run` and `doctor`.

use std::fmt;
use std::time::Duration;

use quorumlock::quorum::Members;
use quorumlock::redis::Value;
use quorumlock::{Diagnosis, Fault, FaultKind, KeyState, Membership, Redlock};
use serde_json::json;

use super::Snapshot;
use super::matching::REPLY_TIMEOUT;
use crate::client::direct::{self, Entry, QueryResult, bytes, number};
use crate::client::settings::Settings;
use crate::output::failure::Failure;
use crate::output::sanitize::redact;

/// Why a client that connects now would get no vote from one master.
pub(super) struct Obstacle {
    pub(super) master: usize,
    address: String,
    pub(super) membership: Membership,
    pub(super) fault: Fault,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cause = redact(&self.fault.to_string());
        write!(f, "master {} ({}): {cause}", self.master + 1, self.address)
    }
}

pub(super) struct Obstacles(Vec<Obstacle>);

impl Obstacles {
    /// Asks the masters, unless all of them are independent servers that are known to vote.
    pub(super) async fn find(redlock: &Redlock, settings: &Settings) -> Result<Self, Failure> {
        let entries = direct::entries(settings)?;
        let is_plain = |entry: &Entry| entry.master.replicas().is_none();
        if entries.iter().all(is_plain) && redlock.memberships().into_iter().all(votes) {
            return Ok(Self(Vec::new()));
        }
        let obstacle = |(master, diagnosis): (usize, Diagnosis)| {
            let membership = diagnosis.membership;
            let matters = |fault: &Fault| !votes(membership) || may_be_stale(fault);
            Some(Obstacle {
                master,
                address: entries[master].address.clone(),
                membership,
                fault: diagnosis.fault.filter(matters)?,
            })
        };
        let diagnoses = redlock.diagnose(settings.restarts()).await?;
        let diagnoses = diagnoses.into_iter().enumerate();
        Ok(Self(diagnoses.filter_map(obstacle).collect()))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Obstacle> {
        self.0.iter()
    }

    pub(super) fn of(&self, master: usize) -> Option<&Obstacle> {
        self.iter().find(|obstacle| obstacle.master == master)
    }

    /// The `scanned` masters, without a server that may have been replaced as the primary.
    pub(super) fn current(&self, scanned: &[bool]) -> Members {
        let is_stale = |master| self.of(master).is_some_and(|it| may_be_stale(&it.fault));
        (0..scanned.len())
            .filter(|master| scanned[*master] && !is_stale(*master))
            .collect()
    }

    pub(super) fn to_json(&self) -> serde_json::Value {
        let entry = |it: &Obstacle| {
            let detail = redact(&it.fault.to_string());
            json!({"index": it.master, "address": it.address, "detail": detail})
        };
        self.iter().map(entry).collect()
    }
}

fn votes(membership: Membership) -> bool {
    matches!(membership, Membership::Member | Membership::Unwatched)
}

/// Whether the server answers, but another one may have the locks.
fn may_be_stale(fault: &Fault) -> bool {
    matches!(
        fault.kind(),
        FaultKind::Unconfirmed | FaultKind::Redirected | FaultKind::Replica
    )
}

/// A lock on a primary whose replicas do not confirm it.
pub(super) struct Unconfirmed {
    pub(super) master: usize,
    pub(super) token: Vec<u8>,
    pub(super) ttl_left: Duration,
}

/// Reads the resources that a primary could not get confirmed, this time without its replicas.
pub(super) async fn read_unconfirmed(
    settings: &Settings,
    snapshots: &mut [Snapshot],
) -> Result<(), Failure> {
    let prefix = settings.prefix().unwrap_or_default();
    for (master, entry) in direct::entries(settings)?.iter().enumerate() {
        let is_unconfirmed = |snapshot: &&mut Snapshot| {
            let state = snapshot.status.masters()[master].state();
            matches!(state, KeyState::Failed(fault) if fault.kind() == FaultKind::Unconfirmed)
        };
        let affected = Vec::from_iter(snapshots.iter_mut().filter(is_unconfirmed));
        if affected.is_empty() {
            continue;
        }
        let keys = Vec::from_iter(affected.iter().map(|it| [prefix, &it.resource].concat()));
        // After a failure, the master is still reported with its fault.
        let replies = read(entry, &keys).await.unwrap_or_default();
        for (snapshot, replies) in affected.into_iter().zip(replies.chunks(2)) {
            if let [Ok(token), Ok(ttl)] = replies
                && let Some((token, ttl)) = bytes(token).zip(number(ttl))
            {
                snapshot.unconfirmed.push(Unconfirmed {
                    master,
                    token: token.to_vec(),
                    ttl_left: Duration::from_millis(ttl),
                });
            }
        }
    }
    Ok(())
}

/// The value and the TTL of each key.
async fn read(entry: &Entry, keys: &[Vec<u8>]) -> QueryResult<Vec<QueryResult<Value>>> {
    let commands = keys
        .iter()
        .flat_map(|key| [vec![&b"GET"[..], key], vec![&b"PTTL"[..], key]]);
    let commands = Vec::from_iter(commands);
    entry
        .connect(REPLY_TIMEOUT)
        .await?
        .pipeline(&commands)
        .await
}
