//! Watches a master whose admission can change although no lock is taken.
//!
//! An operator may admit one that is waiting. And a group's new replication link must be recorded
//! before the older ones break.

use super::AdmissionDriver;
use crate::engine::client::Command;
use crate::master::commands::parse;
use crate::master::links;
use crate::quorum::Replication;
use redis::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::timeout;

const WATCH_EVERY: Duration = Duration::from_secs(1);

impl AdmissionDriver {
    /// Never returns.
    pub(crate) async fn run_watch(&self, master: usize) {
        loop {
            while self.watched(master).is_none() {
                self.published.notified().await;
            }
            let _early = timeout(WATCH_EVERY, self.new_links[master].notified()).await;
            if self.has_changed(master).await == Some(true) {
                self.refresh(master).await;
            }
        }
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

    /// Compares the master with its latest reading, without a confirmation. `None` if that fails.
    ///
    /// `INFO stats` is over half of the reply, but nothing else shows a brief backup or a reset of the
    /// statistics. Both change the count that must stay recorded for clients that cannot list links.
    async fn has_changed(&self, master: usize) -> Option<bool> {
        let (check, recorded) = self.watched(master)?;
        let list = recorded.as_ref().map(|_| links::list());
        let command = Command::Many(list.into_iter().chain(check.commands()).collect());

        let mut values = self
            .engine
            .observe(master, command)
            .await?
            .into_sequence()
            .ok()?;
        if values
            .iter()
            .any(|value| matches!(value, Value::ServerError(_)))
        {
            return None;
        }

        if let Some(info) = values
            .iter()
            .filter_map(parse::text)
            .find(|text| text.contains("connected_slaves:"))
        {
            self.check_replicas(master, &links::parse_info(info, "", false));
        }

        // The check removes its own replies, which leaves the list of links as the last.
        let is_same = check.verify(&mut values);
        let are_recorded = recorded
            .zip(values.last())
            .is_none_or(|(recorded, list)| links::ids(list).iter().all(|id| recorded.contains(id)));

        // A difference means nothing if admission has taken another reading meanwhile.
        Some(!(is_same && are_recorded) && self.watched(master)?.0 == check)
    }
}
