//! The repair of one master, from its record's stage to the end.

use super::copy::Copier;
use super::jump::Jump;
use super::sample::Records;
use super::{Repairs, Source, highest_floor};
use crate::master::restart::repair::{self, Repaired};
use crate::master::{Fault, FaultKind};
use crate::quorum::{CopyStage, Fence, RepairStep};
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(super) enum Method {
    /// Copy from enough intact masters.
    Copy,
    /// Copy from all masters, and record the floor. The target is read too, since none of its own
    /// counters may be ahead of the clock either.
    Jump(Jump),
    /// Copy from all other masters, whatever they have.
    AcceptLoss(Option<Jump>),
}

pub(super) struct Transfer<'a> {
    pub(super) repairs: &'a Repairs,
    pub(super) target: usize,
    pub(super) admission: &'a Arc<str>,
    /// Each master that can be read.
    pub(super) sources: &'a [Option<Source>],
}

impl Transfer<'_> {
    /// Returns `false` if another client has taken over, or a source has begun to evict.
    pub(super) async fn run(&self, method: Method) -> Result<bool, Fault> {
        let Self {
            repairs,
            target,
            admission,
            ..
        } = *self;
        let masters = self.sources.len();
        let ids = self.usable(method);
        let (needed, jump) = match method {
            Method::Copy => (RepairStep::sources_needed(masters), None),
            Method::Jump(jump) => (masters, Some(jump)),
            Method::AcceptLoss(jump) => (masters - 1, jump),
        };
        let floor = self.floor(method, jump);

        // The record may hold the progress of another client, which this one continues.
        let (_, mut record) = repairs.swap_record(target, &[]).await?;
        let mut stages = repair::decode(&record, admission, &ids);
        if Repaired::parse(&record, admission).is_none() {
            self.check_room(&stages, needed).await?;
        }

        let repaired = loop {
            if let Some(repaired) = Repaired::parse(&record, admission) {
                break repaired;
            }

            let next = match RepairStep::next(&stages, needed) {
                RepairStep::Copy(source, stage) => {
                    let copier = Copier {
                        repairs,
                        source,
                        id: ids[source].clone(),
                        target,
                        jump: jump.filter(|_| matches!(method, Method::Jump(_))),
                    };
                    stages[source] = Some(copier.copy(stage).await?);

                    let has_evicted = repairs.engine.links()[source].has_evicted();
                    if has_evicted && matches!(method, Method::Copy) {
                        return Ok(false);
                    }
                    repair::encode(admission, &ids, &stages)
                }
                RepairStep::Complete => Repaired { floor }.record(admission),
                RepairStep::Blocked => {
                    let available = stages.iter().flatten().count();
                    let detail = format!(
                        "other masters that are up and intact: {available} of the {needed} needed"
                    );
                    return Err(Fault::with_detail(FaultKind::Unrepaired, detail));
                }
            };

            let wrote;
            (wrote, record) = repairs
                .swap_record(target, &[&record, next.as_bytes()])
                .await?;
            if !wrote {
                return Ok(false);
            }
        };

        if jump.is_some() && repaired.floor.is_some() {
            repairs.report_jump();
        }
        repairs.set_complete(target, admission, repaired);
        Ok(repairs.admission.admission(target).as_ref() == Some(admission))
    }

    /// Fails if a copy is due, and the target is too small for the counters that it still lacks.
    async fn check_room(&self, stages: &[Option<CopyStage>], needed: usize) -> Result<(), Fault> {
        let RepairStep::Copy(..) = RepairStep::next(stages, needed) else {
            return Ok(());
        };

        let sources = (0..stages.len()).filter(|master| stages[*master].is_some());
        self.repairs
            .check_room(self.target, sources.collect(), Records::Counters)
            .await
    }

    /// The clock floor that the target's record gets (invariant 3 of the parent module).
    fn floor(&self, method: Method, jump: Option<Jump>) -> Option<Fence> {
        // Intact masters cover a floor from before the loss, and a jump exceeds it.
        let earlier = self
            .sources
            .iter()
            .flatten()
            .filter_map(|source| source.earlier_floor)
            .filter(|_| matches!(method, Method::AcceptLoss(_)));
        earlier
            .chain(highest_floor(self.sources))
            .chain(jump.map(|jump| jump.floor))
            .max()
    }

    /// The ID of each master that may be copied from.
    fn usable(&self, method: Method) -> Vec<Option<Arc<str>>> {
        let id = |(master, source): (usize, &Option<Source>)| {
            let source = source.as_ref()?;
            let is_usable = match method {
                Method::Copy => master != self.target && source.has_all_counters(),
                Method::Jump(_) => true,
                Method::AcceptLoss(_) => master != self.target,
            };
            is_usable.then(|| Arc::clone(&source.id))
        };
        self.sources.iter().enumerate().map(id).collect()
    }
}
