//! Copies one master's fencing counters and floors to another, page by page. It only ever raises them.
//!
//! `master::counters` explains floors.

use super::Repairs;
use super::jump::Jump;
use super::room::Record;
use crate::engine::client::Command;
use crate::master::commands::counters::{FLOORS, parse_counter};
use crate::master::commands::entry;
use crate::master::commands::parse::into_result;
use crate::master::{Fault, FaultKind, ask, counter_of};
use crate::quorum::{CopyStage, Fence};
use redis::{Cmd, Value};
use std::sync::Arc;

pub(super) struct Copier<'a> {
    pub(super) repairs: &'a Repairs,
    pub(super) source: usize,
    /// Identifies the source's data. The copy fails if that changes.
    pub(super) id: Option<Arc<str>>,
    pub(super) target: usize,
    /// The copy fails at a counter that is ahead of this floor.
    pub(super) jump: Option<Jump>,
}

impl<'a> Copier<'a> {
    /// Fails if `source` does not vote now, even if its link is only down for a moment.
    pub(super) fn new(repairs: &'a Repairs, source: usize, target: usize) -> Result<Self, Fault> {
        let id = repairs.source_id(source).ok_or_else(|| {
            let master = source + 1;
            let detail = format!("master {master} was not available to be copied; try again");
            Fault::with_detail(FaultKind::ConnectionLost, detail)
        })?;

        Ok(Self {
            repairs,
            source,
            id: Some(id),
            target,
            jump: None,
        })
    }

    /// Copies one page, and returns the stage after it.
    pub(super) async fn copy(&self, stage: CopyStage) -> Result<CopyStage, Fault> {
        let source = self.source;
        let CopyStage::Counters(cursor) = stage else {
            self.copy_floors().await?;
            return Ok(stage.next(0));
        };

        let page = self.repairs.scan_fences(source, cursor, &[]).await;
        let mut page = page.map_err(|fault| self.of_source(fault))?;
        page.locks.retain(|key| self.repairs.covers(key));
        let counters = page.locks.iter().map(|key| counter_of(key));
        let reads = counters.flat_map(|key| entry::read(&key));
        let replies = self.read(reads.collect()).await?;

        let mut records = Vec::new();
        // Each counter has two replies: to GET and to PTTL.
        for (index, reply) in replies.as_chunks::<2>().0.iter().enumerate() {
            let with_remedy = |fault: Fault| {
                // A counter that this user may not read needs no correction.
                if fault.kind() == FaultKind::NoPermission {
                    return fault;
                }
                let key = counter_of(&page.locks[index]);
                let master = source + 1;
                let key = key.escape_ascii();
                fault.explained(&format!(
                    "set {key} on master {master} to at least the last token that was issued; \
                     deleting it can make tokens repeat"
                ))
            };
            let value = parse_counter(&reply[0])
                .map_err(with_remedy)?
                .and_then(Fence::new);
            self.repairs.check_jump(
                self.jump,
                &counter_of(&page.locks[index]),
                value.map_or(0, Fence::number),
            )?;

            // Copy only permanent counters (PTTL is -1). One that expires is covered by its floor.
            if into_result(Some(reply[1].clone()))? == Value::Int(-1) {
                let key = counter_of(&page.locks[index]);
                records.extend(value.map(|value| Record::new(key, value.number())));
            }
        }

        self.write(&records).await?;
        Ok(stage.next(page.cursor))
    }

    async fn copy_floors(&self) -> Result<(), Fault> {
        // If the source had floors that we may not access, the scan would have failed.
        let engine = &self.repairs.engine;
        let Some(source) = engine.floors(self.source) else {
            return Ok(());
        };

        // The names differ if only one of the two masters is a Cluster.
        let target = engine.group(self.target).floors();
        let keys = || (0..FLOORS).map(|index| source.at(index));
        let reads = keys().map(|key| ask(&[b"GET", &key]));
        let replies = self.read(reads.collect()).await?;

        let mut floors = Vec::new();
        for ((index, key), reply) in (0..).zip(keys()).zip(&replies) {
            let value = parse_counter(reply)?;
            self.repairs
                .check_jump(self.jump, &key, value.unwrap_or(0))?;
            floors.extend(value.map(|value| Record::new(target.at(index), value)));
        }
        self.write(&floors).await
    }

    /// Runs `commands` on the source. Fails if it may have lost data since the copy began.
    pub(super) async fn read(&self, commands: Vec<Cmd>) -> Result<Vec<Value>, Fault> {
        let repairs = self.repairs;
        let source = self.source;
        let check = repairs.admission.continuity_check(source);
        let replies = match commands.is_empty() && check.is_none() {
            true => Ok(Value::Array(Vec::new())),
            false => {
                repairs
                    .engine
                    .request(source, Command::Checked(commands, check))
                    .await
            }
        };

        repairs.admission.handle_checked(source, &replies);
        if repairs.source_id(source) != self.id {
            let master = source + 1;
            let detail = format!("master {master} changed while it was being copied; try again");
            return Err(Fault::with_detail(FaultKind::ConnectionLost, detail));
        }
        let replies = replies.map_err(|fault| self.of_source(fault))?;
        Ok(replies.into_sequence().unwrap_or_default())
    }

    pub(super) async fn write(&self, records: &[Record]) -> Result<(), Fault> {
        self.repairs.raise_within_room(self.target, records).await
    }

    /// Names the source in a `fault` of its own, since that becomes the target's answer.
    pub(super) fn of_source(&self, fault: Fault) -> Fault {
        fault.explained(&format!("while reading master {}", self.source + 1))
    }
}
