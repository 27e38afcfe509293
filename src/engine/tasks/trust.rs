//! Finds out whether the masters that answered a read may have lost locks.
//!
//! An answer counts if a grant would. A handle that acquires knows that already. One that is
//! read-only, or has another maximum TTL, admits no master and so reads the markers again.

use super::admission::AdmissionDriver;
use crate::engine::client::Command;
use crate::engine::shared::Trust;
use crate::master::{Fault, FaultKind};
use crate::quorum::{Certainty, MarkerState, Members, Moment, RestartPolicy};
use crate::sys::clock;
use futures_util::future::join_all;
use std::time::Duration;

impl Trust {
    pub(super) const INTACT: Self = Self {
        certainty: Certainty::Certain,
        doubt: None,
        is_outdated: false,
    };
    pub(super) const UNREAD: Self = Self {
        certainty: Certainty::Unknown,
        doubt: None,
        is_outdated: false,
    };

    pub(super) fn failed(fault: Fault) -> Self {
        Self {
            doubt: Some(fault),
            ..Self::UNREAD
        }
    }

    fn of(certainty: Certainty) -> Self {
        let detail = match certainty {
            Certainty::Certain => return Self::INTACT,
            Certainty::IfNew => "it has just started, and is either new or has lost its data",
            Certainty::Unknown => "it may have lost locks that are still valid",
        };
        let doubt = Some(Fault::with_detail(FaultKind::NotAdmitted, detail));
        Self {
            certainty,
            doubt,
            ..Self::UNREAD
        }
    }
}

/// Judges the answers that `masters` have given `since` then. The result is indexed by master.
pub(super) async fn assess(
    admission: &AdmissionDriver,
    masters: Members,
    since: Moment,
) -> Vec<Trust> {
    let one = async |master| match masters.contains(master) {
        true => known(admission, master, since).await,
        false => Some(Trust::UNREAD),
    };
    let known = join_all((0..admission.engine.quorum_config.masters).map(one)).await;
    if let Some(all) = known.iter().cloned().collect() {
        return all;
    }

    let both = known
        .into_iter()
        .zip(survey(admission, masters, since).await);
    Vec::from_iter(both.map(|(known, read)| known.unwrap_or(read)))
}

/// What the handle's own admission says about `master`; `None` if the markers must decide.
pub(super) async fn known(
    admission: &AdmissionDriver,
    master: usize,
    since: Moment,
) -> Option<Trust> {
    let engine = &admission.engine;
    let is_read_only = engine.core.settings.admission.policy == RestartPolicy::ReadOnly;
    if is_read_only && engine.links()[master].ledger.key_with_roll_call().is_some() {
        return None;
    }
    let earlier = admission.admission(master);
    let vote = || engine.links().check_voter(master, clock::now());

    // A failed check has the marker read again, which may begin a roll call. Its outcome then decides.
    for _ in 0..3 {
        // The read may have overtaken the admission of a new connection.
        let is_pending = |fault: Fault| fault.kind() == FaultKind::NotAdmitted;
        let is_decided = || !vote().is_err_and(is_pending) || engine.links().is_settled();
        engine
            .wait_until(engine.connect_deadline(), is_decided)
            .await;
        engine.after_roll_call().await;

        // The read needs the check that would follow a grant. A read-only handle also checks the
        // replication ID where a grant would not.
        let check = match vote() {
            Err(fault) if is_read_only || fault.kind() == FaultKind::BadMarker => return None,
            // Only clients without restart detection lock there, and they count every grant.
            Err(fault) if fault.forbids_marker() => None,
            Err(fault) => return Some(Trust::failed(fault)),
            Ok(()) if is_read_only => admission.continuity_check(master),
            Ok(()) => admission.grant_check(master),
        };
        let Some(check) = check else {
            return Some(Trust::INTACT);
        };

        let checked = Command::Checked(Vec::new(), Some(check));
        match engine.request(master, checked).await {
            // Another task is having the marker read again, as a repair does after a roll call.
            Ok(_) if admission.marker(master).is_none() => {}
            // A quarantine or a ledger's roll call may have ended only after the answer.
            Ok(_) => {
                let counted = admission.check_at(master, since);
                let is_outdated = admission.marker(master).is_some_and(|it| it.by_roll_call)
                    && admission.admission(master) != earlier;
                return Some(Trust {
                    is_outdated,
                    ..counted.map_or_else(Trust::failed, |()| Trust::INTACT)
                });
            }
            Err(fault) if fault.kind() != FaultKind::NotAdmitted => {
                return Some(Trust::failed(fault));
            }
            Err(_) if is_read_only => return None,
            Err(_) => admission.recheck_admission(master),
        }
    }
    None
}

/// Judges `masters` by their present markers.
async fn survey(admission: &AdmissionDriver, masters: Members, since: Moment) -> Vec<Trust> {
    let engine = &admission.engine;
    let config = engine.core.settings.markers.config();
    let read = async |master| {
        if !masters.contains(master) {
            return Err(Trust::UNREAD);
        }
        match admission.read_marker(master, true).await {
            Ok(snapshot) if snapshot.is_invalid() => {
                Err(Trust::failed(Fault::new(FaultKind::BadMarker)))
            }
            Ok(snapshot) => {
                let mut seen = snapshot.observation();
                let ledger_age = admission.read_ledger_age(master, snapshot.erasures() > 0);
                seen.ledger_age = ledger_age.await.map_err(Trust::failed)?;

                // The server does not say when it was flushed, so assume that it was just now.
                let is_unmarked = seen.marker.is_none_or(|it| it.state == MarkerState::Fresh);
                if is_unmarked && snapshot.was_flushed() {
                    seen.server.uptime = Duration::ZERO;
                }
                Ok(seen)
            }
            // Only clients without restart detection lock there, and they count every grant.
            Err(fault) if fault.is_unsupported() => Err(Trust::INTACT),
            Err(fault) => Err(Trust::failed(fault)),
        }
    };

    engine.capacity(engine.connect_deadline()).await;
    let readings = join_all((0..config.masters).map(read)).await;

    let is_in_use = masters
        .iter()
        .any(|master| admission.admission(master).is_some());
    let age = clock::now().since(since);
    let judge = |master: usize| {
        let others = readings[..master].iter().chain(&readings[master + 1..]);
        let others = Vec::from_iter(others.flatten().copied());
        match &readings[master] {
            Ok(seen) => Trust::of(Certainty::of_marker(*seen, &others, is_in_use, age, config)),
            Err(trust) => trust.clone(),
        }
    };
    (0..config.masters).map(judge).collect()
}
