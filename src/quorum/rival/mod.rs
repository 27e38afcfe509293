//! Decides whether a group's primary may have had a rival (R31).
//!
//! A primary can be replaced and get its majority back without learning of either. Its `run_id` and
//! replication ID are then unchanged, but it lacks the locks that its rival has granted.
//!
//! The evidence is a replication link that has stayed. A replica has one primary at a time, and a
//! server never reuses a link's client ID. So the IDs are recorded with the marker. While
//! [`must_stay`] recorded links acknowledge a new write, the other replicas were never a majority.
//! Where links cannot be listed, or none were recorded yet, `syncs.rs` decides from a counter.
//!
//! Two parts of assumption A7 concern the links. `INFO` must list the replicas oldest first, because
//! clients rely on that order to tell which links have acknowledged a write. And no handshake may stall
//! across a promotion. Suppose that a replica connects to a node at 12:00, that node is promoted at
//! 12:05, and the replica synchronizes only at 12:10. Clients date the quarantine by the link's age, so
//! it would end too early.
//!
//! # Calling order
//! 1. Read the marker and the records. Then list the links, and then read the offset: `before`.
//! 2. Write, and `WAIT`. Without a confirmation there is no verdict.
//! 3. Read `INFO`, and then list the links again: `after`. In a Cluster, discount the connections
//!    of slot migrations that are listed both before and after that `INFO`.
//! 4. Take the [verdict](RivalCheck::verdict). Record the links and the count of `before`, never
//!    those of `after`, by a compare-and-set of the marker and the links.
//!
//! A grant is followed by the offset and steps 2 and 3, and needs only [`Replication::judge_links`].

mod syncs;
#[cfg(test)]
mod tests;

/// What a primary reports about its replicas.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Replication {
    /// The primary's replication offset.
    pub offset: u64,
    /// The lines of `INFO`, which lists links oldest first, and without their IDs.
    pub lines: Vec<ReplicaLine>,
    /// How many links may have no line, because their socket was just reset.
    pub omitted: usize,
    /// The links' client IDs, in any order; `None` if they were not listed.
    pub links: Option<Vec<u64>>,
    /// `sync_full`, read after the lines.
    pub full_syncs: Option<u64>,
}

/// One link in `INFO`. A link that was cut stays listed for a while.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ReplicaLine {
    /// The offset that it has acknowledged.
    pub acknowledged: u64,
    /// A hash of the address that the replica announces.
    pub address: u64,
    /// Whether its synchronization is over.
    pub is_online: bool,
    /// Whether `sync_full` may not include its synchronization yet.
    pub may_be_uncounted: bool,
}

/// The evidence for a verdict. Records are given only if they are of the present lineage.
#[derive(Clone, Copy, Debug)]
pub struct RivalCheck<'a> {
    /// The group's replicas according to its URL.
    pub replicas: u8,
    /// The recorded link IDs.
    pub recorded_links: Option<&'a [u64]>,
    /// The recorded `sync_full`.
    pub recorded_syncs: Option<u64>,
    /// The reading before the confirmed write.
    pub before: &'a Replication,
    /// The reading after it.
    pub after: &'a Replication,
    /// Whether slow replicas have had their time.
    pub is_last: bool,
}

/// Whether another primary may have confirmed a write since the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RivalVerdict {
    /// None has.
    NoRival,
    /// That cannot be ruled out, so the primary is treated as newly promoted.
    Promoted,
    /// It depends on acknowledgements that may still come. Repeat step 3.
    Undecided,
    /// The links have changed between the readings. Start again.
    Changed,
    /// It depends on a synchronization that may not be counted yet. Ask again later.
    Postponed,
}

/// How many replicas must stay so that the others are no majority. It is zero for a single
/// replica, which can confirm nothing without the primary.
pub(crate) fn must_stay(replicas: u8) -> usize {
    usize::from(replicas / 2)
}

/// How many replicas are a majority together with their primary.
pub(crate) fn must_confirm(replicas: u8) -> usize {
    usize::from(replicas.div_ceil(2))
}

impl RivalCheck<'_> {
    /// Judges the primary. With `is_last`, the verdict is never `Undecided`.
    pub fn verdict(&self) -> RivalVerdict {
        use RivalVerdict::{Changed, NoRival, Postponed, Promoted, Undecided};
        let Self {
            before,
            after,
            replicas,
            ..
        } = *self;

        let recorded = self.recorded_links.filter(|_| after.links.is_some());
        let found = match recorded {
            Some(recorded) => after.judge_links(recorded, before.offset, replicas),
            None => syncs::judge(self),
        };

        match found {
            NoRival if recorded.is_some() => NoRival,
            Undecided if !self.is_last => Undecided,
            // A new record must have enough links that were alive after it was read.
            NoRival | Promoted | Undecided if !after.confirms(before, replicas) => Changed,
            Undecided => Promoted,
            NoRival | Promoted | Changed | Postponed => found,
        }
    }
}

impl Replication {
    /// Takes the connections of slot migrations, which `INFO` counts without a line, out of `omitted`.
    ///
    /// The arguments are their IDs in a list from before and from after that `INFO`. One that is in
    /// a single list may not have been counted, so discounting it could hide a reset socket.
    #[cfg(any(test, feature = "client"))]
    pub(crate) fn discount_migrations(&mut self, before: &[u64], after: &[u64]) {
        let counted = before.iter().filter(|id| after.contains(id));
        self.omitted = self.omitted.saturating_sub(counted.count());
    }

    /// Judges by the `recorded` links, given the `offset` before a write. The verdict is `NoRival`,
    /// `Undecided` or `Promoted`.
    pub fn judge_links(&self, recorded: &[u64], offset: u64, replicas: u8) -> RivalVerdict {
        if self.acknowledging(recorded, offset) >= must_stay(replicas) {
            RivalVerdict::NoRival
        } else if self.remaining(recorded) >= must_stay(replicas) {
            RivalVerdict::Undecided
        } else {
            RivalVerdict::Promoted
        }
    }

    /// Whether a majority has the write that followed `before`, as far as the links can be listed.
    ///
    /// `WAIT` counts links, and so counts a replica twice that acknowledges and then reconnects. Of
    /// the links that are older than the write, each replica can acknowledge it on only one.
    pub fn confirms(&self, before: &Self, replicas: u8) -> bool {
        let older = before.links.as_deref();
        older.is_none_or(|older| self.acknowledging(older, before.offset) >= must_confirm(replicas))
    }

    /// A lower bound on the links of an `earlier` list that have acknowledged more than `offset`.
    /// If k of them remain, they were among the oldest k when the lines were read.
    fn acknowledging(&self, earlier: &[u64], offset: u64) -> usize {
        let oldest = self.remaining(earlier).saturating_sub(self.omitted);
        let lines = self.lines.iter().take(oldest);
        lines.filter(|line| line.acknowledged > offset).count()
    }

    fn remaining(&self, earlier: &[u64]) -> usize {
        let links = self.links.iter().flatten();
        links.filter(|id| earlier.contains(id)).count()
    }
}
