//! Gives every master the highest counters and records of periodic jobs.
//!
//! After a change of the master list, a token or a period may be on fewer masters than a quorum, and
//! no record shows that. This only raises values, and makes no master intact or a witness.

use super::copy::Copier;
use super::sample::Records;
use super::{Repairs, changed};
use crate::answer::Answer;
use crate::master::Fault;
use crate::quorum::{CopyStage, Members};

impl Repairs {
    /// Copies from `sources` to all masters. Each answer says whether that master has got everything.
    ///
    /// One master's failure does not stop the copies to the others. The sources take turns, so that no
    /// two copies count on the same room.
    pub(super) async fn share(&self, sources: Members) -> Vec<Answer> {
        let copy_to = async |target| {
            let outcome = self.share_with(target, sources).await;
            self.advise_limit(target, outcome).await
        };
        let all = self.engine.core.all_masters();
        self.engine.on_each(all, copy_to).await
    }

    async fn share_with(&self, target: usize, sources: Members) -> Result<(), Fault> {
        self.check_room(target, sources, Records::All).await?;
        for source in sources.iter().filter(|source| *source != target) {
            self.copy_all(source, target).await?;
        }
        Ok(())
    }

    async fn copy_all(&self, source: usize, target: usize) -> Result<(), Fault> {
        let copier = Copier::new(self, source, target)?;
        if self.unrepaired(source).is_some() {
            return Err(changed());
        }

        let mut stage = CopyStage::START;
        while stage != CopyStage::Done {
            stage = copier.copy(stage).await?;
        }
        copier.copy_periods().await
    }
}
