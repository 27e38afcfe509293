//! Extends an operator's repair to the prefixes of other services, or says that it has skipped them.
//!
//! Invariant: a repair reports other prefixes only if it has seen a counter or a job's record of one.
//! A narrow ACL alone is no evidence, since most deployments have one prefix.

use super::transfer::{Method, Transfer};
use super::{Repairs, Scope};
use crate::answer::Answer;
use crate::master::commands::scan::{scan, scanned};
use crate::master::{
    FENCING_PATTERN, Fault, FaultKind, PERIOD_PATTERN, Reason, Text, repaired_lock_of,
};
use futures_util::future::join_all;

/// How much of another service's lock key a warning quotes.
const MAX_QUOTED: usize = 100;

/// Why a repair has covered only this handle's prefix. Of two causes, the greater needs its remedy first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Skip {
    TooFewIntact,
    /// Describes the copy that has failed.
    Failed(String),
    Forbidden,
}

impl Skip {
    /// For an ACL's `refusal`. Granting more keys is no remedy if it has forbidden a command.
    pub(super) fn after(refusal: &Fault) -> Self {
        match Reason::of(refusal) {
            Some(Reason::ForbiddenKey) => Self::Forbidden,
            _ => Self::Failed(format!("a master refused their copy: {refusal}")),
        }
    }
}

impl Repairs {
    pub(super) fn record_skip(&self, cause: Skip) {
        self.skipped.set(self.skipped.take().max(Some(cause)));
    }

    /// Copies all counters to a master that is repaired for this handle's prefix, perhaps by a
    /// service or by an operator who lacked a permission. It never jumps, since that would affect
    /// this prefix too.
    pub(super) async fn repair_other_prefixes(&self, target: usize) -> Result<(), Fault> {
        if !self.may_have_other_prefixes() {
            return Ok(());
        }

        while let Some(admission) = self.admission.readmission(target) {
            let masters = 0..self.engine.quorum_config.masters;
            let sources = join_all(masters.map(|master| self.source(master))).await;
            let transfer = Transfer {
                repairs: self,
                target,
                admission: &admission,
                sources: &sources,
            };

            match transfer.run(Scope::All, Method::Copy).await {
                // Another client has taken over, and may not finish.
                Ok(false) => continue,
                Ok(true) => {}
                Err(fault) if self.tolerate(&fault).await => {
                    let failure = format!("the copy to master {} failed: {fault}", target + 1);
                    self.record_skip(Skip::Failed(failure));
                }
                Err(fault) => self.record_skip(match fault.kind() {
                    FaultKind::NoPermission => Skip::after(&fault),
                    FaultKind::Unrepaired => Skip::TooFewIntact,
                    _ => return Err(fault),
                }),
            }
            break;
        }
        Ok(())
    }

    /// Warns if the repair that has given these `answers` succeeded, but skipped other prefixes.
    pub(super) async fn report_skipped(&self, answers: &[Answer]) {
        let Some(cause) = self.skipped.take() else {
            return;
        };
        if !self.may_have_other_prefixes() || !answers.iter().all(Answer::is_granted) {
            return;
        }
        let Some(lock) = self.find_foreign_lock().await else {
            return;
        };

        let example = Text(&lock[..lock.len().min(MAX_QUOTED)]);
        let (cause, remedy) = match &cause {
            Skip::Forbidden => (
                "this user may not access their records",
                "grant the user ~quorumlock:* and repair again",
            ),
            Skip::Failed(failure) => (failure.as_str(), "correct that and repair again"),
            Skip::TooFewIntact => (
                "too few masters are intact for them",
                "repair with an empty prefix, which makes the fencing tokens of all prefixes jump once",
            ),
        };
        self.engine.notice(format!(
            "warning: this repair has skipped other prefixes, such as that of {example:?}, because \
             {cause}. Their fencing tokens can jump, and their periodic jobs can be refused or run \
             twice. Before you restart or remove a master, {remedy}"
        ));
    }

    /// The empty prefix includes all others, and those in a Cluster are separate deployments.
    pub(in super::super) fn may_have_other_prefixes(&self) -> bool {
        matches!(self.widest_scope(), Scope::All) && !self.engine.core.settings.prefix.is_empty()
    }

    /// A lock outside this handle's prefix that has a counter or a period's record on any master.
    /// `SCAN` lists also the keys that the user may not read.
    async fn find_foreign_lock(&self) -> Option<Vec<u8>> {
        for pattern in [PERIOD_PATTERN, FENCING_PATTERN] {
            for master in self.engine.core.all_masters().iter() {
                if let Some(lock) = self.scan_for_foreign_lock(master, pattern).await {
                    return Some(lock);
                }
            }
        }
        None
    }

    async fn scan_for_foreign_lock(&self, master: usize, pattern: &str) -> Option<Vec<u8>> {
        let prefix = &self.engine.core.settings.prefix;
        let mut cursor = 0;
        loop {
            let reply = self.scan(master, scan(cursor, pattern)).await.ok()?;
            let (next, keys) = scanned(&reply).ok()?;

            let mut locks = keys.iter().filter_map(|key| repaired_lock_of(key));
            let foreign = locks.find(|lock| !lock.starts_with(prefix));
            if foreign.is_some() || next == 0 {
                return foreign.map(<[u8]>::to_vec);
            }
            cursor = next;
        }
    }
}
