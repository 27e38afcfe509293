//! An operator's repairs of one resource: a forced release, and raising its fencing counter (R24).

use super::handle::{Redlock, name};
use crate::answer::MasterAnswer;
use crate::error::{Error, ErrorKind};
use crate::master::{FaultKind, Keys};
use crate::quorum::Fence;

/// # Maintenance
/// For operators and their tools. An application that only takes locks needs none of these.
impl Redlock {
    /// Deletes a resource's key regardless of its holder, and returns each master's answer.
    ///
    /// This breaks mutual exclusion: a live holder continues until it detects the loss. It is meant
    /// for an operator who knows that the holder is gone. `Granted` means deleted, `Denied` no such
    /// key. [`MasterAnswer::removed_holder`] says whose lock it was.
    ///
    /// # Errors
    /// - [`ErrorKind::BadInput`]: an invalid resource name.
    /// - [`ErrorKind::NotALock`]: a master has another type of value there; nothing was deleted.
    /// - [`ErrorKind::Unreachable`]: no quorum answered.
    ///
    /// # Cancel safety
    /// If the future is dropped, the key may still be deleted.
    pub async fn force_release(
        &self,
        resource: impl AsRef<[u8]>,
    ) -> Result<Vec<MasterAnswer>, Error> {
        let (core, resource) = (self.core(), name(resource));
        let key = core.key_of(&resource)?;
        core.voters().await?;
        let answers = core.force_release(key).await?;
        let fault = |master: &MasterAnswer| master.answer().fault_kind();
        let faults: Vec<FaultKind> = answers.iter().filter_map(fault).collect();
        let answered = answers.len() - faults.len();
        let kind = if faults.contains(&FaultKind::WrongType) {
            ErrorKind::NotALock
        } else if answered < core.quorum() {
            ErrorKind::Unreachable
        } else {
            return Ok(answers);
        };
        Err(Error::of_masters(kind, &Keys::One(resource), answers))
    }

    /// Ensures that the resource's next fencing token is greater than `seen`.
    ///
    /// Use it after the masters lost their counters. Until the counter is raised, a resource that
    /// has seen a higher token rejects new holders, and still accepts the holder from before the
    /// loss.
    ///
    /// # Errors
    /// - [`ErrorKind::BadInput`]: an invalid resource name.
    /// - [`ErrorKind::Unreachable`]: no quorum confirmed it in time; it can be called again.
    /// - [`ErrorKind::Closed`]: called in a fork of the process that built the handle.
    ///
    /// # Cancel safety
    /// If the future is dropped, the counter may be raised on only some masters, which is harmless.
    pub async fn raise_fence(&self, resource: impl AsRef<[u8]>, seen: Fence) -> Result<(), Error> {
        let (core, resource) = (self.core(), name(resource));
        let answers = core.raise_counter(core.key_of(&resource)?, seen).await?;
        if answers.iter().filter(|answer| answer.is_granted()).count() >= core.quorum() {
            return Ok(());
        }
        Err(core.error(ErrorKind::Unreachable, &Keys::One(resource), answers))
    }
}
