//! Reads and writes one master's restart marker.
//!
//! A failover changes a server's replication ID, but not its `run_id`. So a promoted server also
//! stores its *lineage*: the replication ID that it had when the marker was written.

use super::AdmissionDriver;
use crate::master::commands::parse::{self, into_result};
use crate::master::restart::snapshot::Snapshot;
use crate::master::{
    Fault, FaultKind, LINEAGE_KEY, Reason, SCRIPT_KEY, ServerReport, ask, links,
    prefixed_record_of, swap, swapped,
};
use crate::quorum::{Eviction, Moment, RestartPolicy, RivalCheck, RivalVerdict, RunId};
use crate::sys::clock;
use futures_util::future::try_join;
use redis::{Cmd, Value};
use std::mem;
use std::time::Duration;

/// The pause between two readings that wait for a slow replica.
const REREAD_AFTER: Duration = Duration::from_millis(10);

/// What to read of a group.
struct Source {
    keys: Vec<Vec<u8>>,
    lists_links: bool,
}

impl AdmissionDriver {
    /// The commands that a new socket sends with its handshake, which saves [`read_with`](Self::read_with)
    /// a round trip. A group's reading must be confirmed, and so cannot begin that early.
    pub(in crate::engine::tasks) fn first_reading(&self, master: usize) -> Vec<Cmd> {
        let group = self.engine.group(master);
        if group.confirms() || self.engine.core.settings.admission.policy == RestartPolicy::Off {
            return Vec::new();
        }

        let mut commands = ServerReport::commands(false);
        commands.push(swap(&[group.marker_key()], &[]));
        commands
    }

    /// The replies to the first reading, once. An error is left to a request, which may replace the socket.
    fn take_first_reading(&self, master: usize) -> Option<(Value, Vec<Value>)> {
        let mut replies = mem::take(&mut self.state.borrow_mut().masters[master].first_reading);
        Some((into_result(replies.pop()).ok()?, replies))
    }

    /// Reads the marker. With `statistics`, also reads the `INFO` sections that show whether a
    /// server without a marker may have been flushed.
    pub(crate) async fn read_marker(
        &self,
        master: usize,
        statistics: bool,
    ) -> Result<Snapshot, Fault> {
        if !self.engine.group(master).confirms() {
            let snapshot = self.read_server(master, statistics).await?;
            return self.with_attendance(master, snapshot).await;
        }

        // A plain server can do without `INFO`, and its fault would advise the mode `off`.
        let keep_out = |fault: Fault| {
            let needed = "failovers cannot be detected without ~quorumlock:member, \
                          ~quorumlock:lineage and ~quorumlock:confirm";
            let fault = fault.if_key_forbidden(Reason::ForbiddenLineage, needed);
            if !fault.is_unsupported() || fault.forbids_lineage() {
                return fault;
            }
            let detail = format!("failovers cannot be detected: {fault}");
            Fault::with_detail(FaultKind::NotAdmitted, detail)
        };
        let snapshot = self.read_group(master).await.map_err(keep_out)?;
        let snapshot = self.with_earlier_cause(master, snapshot).await;
        self.with_attendance(master, snapshot).await
    }

    /// Reads and judges a master with confirmed writes (R31), by its links if the ACL allows that.
    async fn read_group(&self, master: usize) -> Result<Snapshot, Fault> {
        let group = self.engine.group(master);
        let judge = async |lists_links: bool| {
            let mut keys = vec![group.marker_key(), group.key(LINEAGE_KEY)];
            if group.can_have_rival() {
                keys.push(group.confirm_key());
                keys.extend(lists_links.then(|| group.links_key()));
            }
            let source = Source { keys, lists_links };
            self.judge_group(master, &source).await
        };

        let may_list = self.engine.links()[master].lists_links;
        match judge(may_list).await {
            Err(fault) if may_list && fault.is_unsupported() => judge(false).await,
            result => result,
        }
    }

    /// Follows the calling order of [`RivalCheck`]. If the marker must be replaced, the records are
    /// left to that write.
    async fn judge_group(&self, master: usize, source: &Source) -> Result<Snapshot, Fault> {
        let settings = &self.engine.core.settings;
        // A quarantine begins only after a second verdict, which waits as long again.
        let deadline = || clock::now().plus(settings.connect_timeout / 2);
        let mut detail = "its replication keeps changing";

        for _ in 0..3 {
            let (mut old, verdict) = self.take_verdict(master, source, deadline()).await?;
            match verdict {
                RivalVerdict::NoRival => {}
                RivalVerdict::Promoted => old.may_be_replaced = true,
                RivalVerdict::Changed | RivalVerdict::Undecided => continue,
                RivalVerdict::Postponed => {
                    detail = "a failover cannot be ruled out until a replica that has just \
                              connected receives data";
                    break;
                }
            }

            let seen = old.observation();
            let new = old.with_records();
            if seen.marker.is_none() || seen.lineage_changed {
                return Ok(old);
            }

            // The write fails if another client has changed the records, which takes a new verdict.
            if new.stored == old.stored
                || settings.admission.policy == RestartPolicy::ReadOnly
                || self.write_marker(master, &old, &new).await?
            {
                return Ok(new);
            }
        }
        Err(Fault::with_detail(FaultKind::Unconfirmed, detail))
    }

    /// Returns the verdict with the first reading, dated by the last.
    ///
    /// The replicas confirm each reading before the next is taken, and a replication ID is never
    /// reused. So if the ID is unchanged, the server led its group by then, and a quarantine may start.
    async fn take_verdict(
        &self,
        master: usize,
        source: &Source,
        deadline: Moment,
    ) -> Result<(Snapshot, RivalVerdict), Fault> {
        let first = self.read_primary(master, source, true).await?;
        let stored = first.stored.clone();
        let mut first = self.with_prefixed_lineage(master, first).await?;
        let recorded_links = first.recorded_links();
        let recorded_syncs = first.recorded_syncs();
        let mut is_last = false;

        loop {
            let last = self.read_primary(master, source, false).await?;
            if first.report.replication_id != last.report.replication_id || stored != last.stored {
                return Ok((first, RivalVerdict::Changed));
            }

            let before = &mut first.report.replication;
            let after = &last.report.replication;
            if recorded_links.is_none() && links::are_hidden(before, after) {
                before.links = None;
                first.link_age = None;
            }
            let check = RivalCheck {
                replicas: self.engine.group(master).replicas(),
                recorded_links: recorded_links.as_deref(),
                recorded_syncs,
                before,
                after,
                is_last,
            };

            match check.verdict() {
                RivalVerdict::Undecided => tokio::time::sleep(REREAD_AFTER).await,
                verdict => {
                    self.check_replicas(master, after);
                    first.report.facts = last.report.facts;
                    return Ok((first, verdict));
                }
            }
            is_last = clock::now() >= deadline;
        }
    }

    /// One confirmed reading of a group. The first lists the links before `INFO`, and others after it.
    /// In a Cluster those list them before it too, to recognize slot migrations.
    async fn read_primary(
        &self,
        master: usize,
        source: &Source,
        is_first: bool,
    ) -> Result<Snapshot, Fault> {
        let lists_before =
            source.lists_links && (is_first || self.engine.group(master).is_cluster());
        let lists_after = source.lists_links && !is_first;

        let mut commands = vec![swap(&source.keys, &[])];
        commands.extend(lists_before.then(links::list));
        commands.extend(ServerReport::commands(true));
        commands.extend(lists_after.then(links::list));

        // Take the other replies off both ends, which leaves those of the report.
        let mut replies = self.engine.query_many(master, commands).await?.into_iter();
        let stored = swapped(&into_result(replies.next())?)?.1;
        let earlier = lists_before
            .then(|| into_result(replies.next()))
            .transpose()?;
        let later = lists_after
            .then(|| into_result(replies.next_back()))
            .transpose()?;
        let mut report = ServerReport::parse(replies.as_slice())?.complete()?;

        if let (Some(earlier), Some(later)) = (&earlier, &later) {
            let [earlier, later] = [earlier, later].map(links::migrations);
            report.replication.discount_migrations(&earlier, &later);
        }

        let mut snapshot = Snapshot::new(report, source.keys.clone(), stored, true);
        if let Some(list) = later.or(earlier) {
            snapshot.report.replication.links = Some(links::ids(&list));
            snapshot.link_age = links::age(&list);
        }
        Ok(snapshot)
    }

    /// Reads a master without confirmed writes, and completes the marker of a user without `INFO`.
    async fn read_server(&self, master: usize, statistics: bool) -> Result<Snapshot, Fault> {
        let may_write = self.engine.core.settings.admission.policy != RestartPolicy::ReadOnly;

        // Only the statistics tell an evicted marker from a flush.
        let may_be_evicted = self.engine.links()[master].policy.eviction == Eviction::AllKeys
            && self.state.borrow().remembered[master].membership.is_some();
        let statistics = statistics || may_be_evicted;

        // The write fails only if another client has just changed the marker.
        loop {
            let old = self.read_with_lineage(master, statistics).await?;
            let Some(named) = old.with_own_run_id().filter(|_| may_write) else {
                return Ok(old);
            };
            if self.write_marker(master, &old, &named).await? {
                return Ok(named);
            }
        }
    }

    async fn read_with_lineage(&self, master: usize, statistics: bool) -> Result<Snapshot, Fault> {
        let mut snapshot = self.read_with(master, None, statistics).await?;
        // Not every server is checked, because a replication ID also changes harmlessly, as when a
        // backup tool attaches as the first replica. A group always is: a promoted replica that was
        // never in sync loses the trace of its promotion when its own first replica attaches.
        if !snapshot.report.has_lineage {
            return Ok(snapshot);
        }

        let key = self.engine.group(master).key(LINEAGE_KEY);
        match self.read_with(master, Some(key), statistics).await {
            Err(fault) if fault.is_unsupported() => {
                let detail = "failovers cannot be detected without ~quorumlock:lineage";
                snapshot.refusal = Some(match Reason::of(&fault) {
                    Some(Reason::ForbiddenKey) => {
                        fault.if_key_forbidden(Reason::ForbiddenLineage, detail)
                    }
                    _ => {
                        fault.explained("its lineage cannot be recorded, so failovers go unnoticed")
                    }
                });
                Ok(snapshot)
            }
            result => self.with_prefixed_lineage(master, result?).await,
        }
    }

    /// Fills in a missing lineage from this handle's memory, or from the key of its prefix, where a
    /// client without the shared key has stored it.
    async fn with_prefixed_lineage(
        &self,
        master: usize,
        mut snapshot: Snapshot,
    ) -> Result<Snapshot, Fault> {
        // Beside the marker of another process, no lineage would spare the quarantine.
        let settings = &self.engine.core.settings;
        let is_missing =
            snapshot.stored[1].is_empty() && snapshot.observation().live_marker().is_some();
        let key = prefixed_record_of(LINEAGE_KEY, &settings.prefix);
        if is_missing && snapshot.report.facts.run_id == RunId::HIDDEN {
            // No client that can see the lineage has met this marker yet.
            let lineage = snapshot.report.replication_id.clone();
            snapshot.stored[1] = lineage.unwrap_or_default().into();
            return Ok(snapshot);
        }

        // It was evicted, since the server has not been promoted after this handle last saw it.
        let lineage = snapshot.process().lineage.filter(|_| is_missing);
        if lineage.is_some() && self.state.borrow().knows_term(master, &snapshot) {
            let lineage = snapshot.report.replication_id.clone().unwrap_or_default();
            return Ok(self.with_lineage(master, snapshot, lineage.into()).await);
        }
        if !is_missing || !self.may_set(master, &key).await {
            return Ok(snapshot);
        }

        let read = swap(&[&snapshot.keys[0], &key], &[]);
        let reply = match self.engine.query(master, read).await {
            Err(fault) if fault.is_unsupported() => return Ok(snapshot),
            result => result?,
        };

        // Beside an older marker, a newer lineage would hide the promotion between them.
        let (_, [marker, lineage, ..]) = swapped(&reply)?;
        if marker != snapshot.stored[0] || lineage.is_empty() {
            return Ok(snapshot);
        }

        Ok(self.with_lineage(master, snapshot, lineage).await)
    }

    /// Stores a `lineage` that is missing, for which other clients would start a quarantine. If that
    /// fails, the next reading tries again.
    async fn with_lineage(
        &self,
        master: usize,
        mut snapshot: Snapshot,
        lineage: Vec<u8>,
    ) -> Snapshot {
        if !self.is_read_only() {
            let copy = ask(&[b"SET", &snapshot.keys[1], &lineage, b"NX"]);
            drop(self.engine.query(master, copy).await);
        }
        snapshot.stored[1] = lineage;
        snapshot
    }

    /// Reads with the compare-and-set script, which also shows whether the ACL would allow a write.
    async fn read_with(
        &self,
        master: usize,
        lineage_key: Option<Vec<u8>>,
        statistics: bool,
    ) -> Result<Snapshot, Fault> {
        let group = self.engine.group(master);
        let keys = Vec::from_iter([group.marker_key()].into_iter().chain(lineage_key));

        let (stored, mut replies) = match self.take_first_reading(master) {
            Some(first) if keys.len() == 1 && !statistics => first,
            _ => {
                // The script does not tell a blank marker from a missing one.
                let mut commands = ServerReport::commands(statistics);
                commands.extend(statistics.then(|| ask(&[b"GET", &keys[0]])));
                let stored = self.engine.query(master, swap(&keys, &[]));
                try_join(stored, self.engine.query_many(master, commands)).await?
            }
        };
        let plain = replies.pop_if(|_| statistics);

        let stored = swapped(&stored)?.1;
        let report = ServerReport::parse(&replies)?;
        let mut snapshot = Snapshot::new(report, keys, stored, group.can_fail_over());
        snapshot.has_blank_marker = plain.as_ref().and_then(parse::bytes) == Some(b"");
        self.with_script(master, snapshot).await
    }

    /// Replaces `old` with `new`. Returns `false` if another client has changed the marker or the
    /// recorded links since.
    pub(crate) async fn write_marker(
        &self,
        master: usize,
        old: &Snapshot,
        new: &Snapshot,
    ) -> Result<bool, Fault> {
        // The script takes the expected marker, the new value of each key, and the expected links
        // if the master has that key.
        let count = old.keys.len();
        let expected_links = old.stored[..count].get(3);
        let values = old.stored[..1].iter().chain(&new.stored[..count]);
        let mut arguments = Vec::from_iter(values.chain(expected_links).map(Vec::as_slice));

        // A master with a script has no links.
        let mut keys = old.keys.clone();
        if let Some(hash) = new.script_to_record() {
            keys.push(self.engine.group(master).key(SCRIPT_KEY));
            arguments.push(hash);
        }

        let write = swap(&keys, &arguments);
        let (is_written, _) = swapped(&self.engine.query(master, write).await?)?;
        Ok(is_written)
    }
}
