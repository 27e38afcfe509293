//! Compares a master with admission's latest reading, while no grant would reveal a change.
//!
//! That is needed in three cases:
//! - The handle has a long hold, and must object if the master is emptied. `holds.rs` looks for its keys.
//! - The master is waiting to vote, and an operator may admit it.
//! - It is a group, whose new replication links must be recorded before the older ones break.
//!
//! Invariant: a lock is checked at most one [`HOLD_CHECK`] after its grant or its previous check,
//! unless it has ended by then.

use super::AdmissionDriver;
use crate::engine::client::Command;
use crate::engine::shared::until;
use crate::master::commands::parse;
use crate::master::restart::check::is_same_marker;
use crate::master::restart::snapshot::Snapshot;
use crate::master::{MarkerCheck, ask, links};
use crate::quorum::{HOLD_CHECK, Moment, Replication, RestartPolicy};
use crate::sys::clock;
use futures_util::future::{OptionFuture, join};
use redis::Value;
use std::collections::BTreeSet;

/// What a check has found changed.
#[derive(Clone, Copy, PartialEq)]
enum Change {
    None,
    Marker,
    /// The replication ID, or a group's links or count of synchronizations.
    Replication,
}

impl AdmissionDriver {
    /// Never returns, unless the handle writes no markers.
    pub(crate) async fn run_checks(&self, master: usize) {
        let policy = self.engine.core.settings.admission.policy;
        if matches!(policy, RestartPolicy::Off | RestartPolicy::ReadOnly) {
            return;
        }

        let mut checked_at = Moment::ZERO;
        let mut watched_since = None;
        loop {
            let now = clock::now();
            let is_watched = self.state.borrow().is_watched(master, now);
            watched_since = watched_since.or(Some(now)).filter(|_| is_watched);

            let oldest_hold = self.engine.oldest_hold();
            let Some(since) = oldest_hold.into_iter().chain(watched_since).min() else {
                self.engine.progress.notified().await;
                continue;
            };

            // A lock or a watch that begins meanwhile is due later than this.
            let due = since.max(checked_at).plus(HOLD_CHECK);
            if now < due
                && until(due, self.new_links[master].notified())
                    .await
                    .is_none()
            {
                continue;
            }

            checked_at = clock::now();
            let has_holds = self.engine.oldest_hold().is_some();
            let relist = OptionFuture::from(has_holds.then(|| self.relist(master)));
            join(self.check(master, has_holds), relist).await;
        }
    }

    /// Returns `None` if the master has not answered. The next check then makes up for it.
    async fn check(&self, master: usize, has_holds: bool) -> Option<()> {
        let change = self.compare(master).await?;
        let has_lost_lock = has_holds && self.examine(master, change == Change::Marker).await?;

        if change == Change::Marker || has_lost_lock {
            self.recheck_admission(master);
        } else if change == Change::Replication {
            self.refresh(master).await;
        }
        Some(())
    }

    /// Reads the marker without a confirmation, and the replication of a master that is watched.
    ///
    /// `INFO stats` is over half of the reply, but nothing else shows a brief backup or a reset of the
    /// statistics. Both change the count that must stay recorded for clients that cannot list links.
    async fn compare(&self, master: usize) -> Option<Change> {
        let sent_at = clock::now();
        let watched = self.watched(master);
        let commands = match &watched {
            Some((check, recorded)) => {
                let list = recorded.as_ref().map(|_| links::list());
                list.into_iter().chain(check.commands()).collect()
            }
            None => vec![ask(&[b"GET", &self.engine.group(master).marker_key()])],
        };
        let reply = self.engine.observe(master, Command::Many(commands)).await?;
        let mut values = reply.into_sequence().ok()?;

        // Admission may have taken another reading meanwhile, which is then the one to compare with.
        let stored = parse::into_result(values.last().cloned()).ok()?;
        let stored = parse::bytes(&stored).unwrap_or_default();
        let is_same = |known: &Snapshot| is_same_marker(&known.stored[0], stored);
        let mut state = self.state.borrow_mut();
        match state.snapshot(master).map(is_same) {
            Some(false) => return Some(Change::Marker),
            Some(true) if state.admission(master).is_some() => {
                state.remembered[master].handle_contact(sent_at);
            }
            _ => {}
        }
        drop(state);

        let has_failed = values.iter().any(|it| matches!(it, Value::ServerError(_)));
        let Some((check, recorded)) = watched.filter(|_| !has_failed) else {
            return Some(Change::None);
        };

        let mut texts = values.iter().filter_map(parse::text);
        if let Some(info) = texts.find(|text| text.contains("connected_slaves:")) {
            self.check_replicas(master, &links::parse_info(info, "", false));
        }

        // The check removes its own replies, which leaves the list of links as the last.
        let is_same = check.verify(&mut values);
        let are_recorded = recorded
            .zip(values.last())
            .is_none_or(|(recorded, list)| links::ids(list).iter().all(|id| recorded.contains(id)));

        let is_current = self.watched(master).is_some_and(|(now, _)| now == check);
        Some(match is_current && !(is_same && are_recorded) {
            true => Change::Replication,
            false => Change::None,
        })
    }

    /// What to compare a master with, while its admission can change without any request noticing.
    fn watched(&self, master: usize) -> Option<(MarkerCheck, Option<Vec<u64>>)> {
        let state = self.state.borrow();
        let snapshot = state.snapshot(master)?;
        (state.is_watched(master, clock::now())).then(|| snapshot.expectations())
    }

    /// Warns of more replicas than the URL states. That decides nothing: a hung one stays listed.
    pub(super) fn check_replicas(&self, master: usize, replication: &Replication) {
        let acknowledging = replication
            .lines
            .iter()
            .filter(|line| line.acknowledged > 0);
        let found = BTreeSet::from_iter(acknowledging.map(|line| line.address)).len();
        let number = master + 1;
        let stated = self.engine.group(master).replicas();
        if stated > 0 && found > stated.into() {
            self.engine.notice(format!(
                "master {number} lists {found} replicas, but its URL has replicas={stated}; if all of \
                 them run, a failover can give two holders"
            ));
        }
    }
}
