//! An operator's repairs of one resource: a forced release, and raising its fencing counter (R24).

use super::handle::{Redlock, name};
use crate::answer::{Answer, MasterAnswer};
use crate::error::{Error, ErrorKind};
use crate::master::{Fault, FaultKind, Keys, Text};
use crate::quorum::{Fence, Members};
use std::sync::Arc;

/// # Maintenance
/// For operators and their tools. An application that only takes locks needs none of these.
impl Redlock {
    /// Deletes a resource's lock regardless of its holder, and returns each master's answer.
    ///
    /// This breaks mutual exclusion: a live holder continues until it detects the loss. It is meant
    /// for an operator who knows that the holder is gone. `Granted` means deleted, `Denied` no such
    /// key. [`MasterAnswer::removed_holder`] says whose lock it was.
    ///
    /// It deletes only this library's locks: keys that expire, and hold a generated token or a list
    /// of readers. Another library's lock looks like application data, so delete that with `DEL`.
    ///
    /// It reads the key first. A master that fails that read, or has another value, gets no delete,
    /// and its answer is `Failed`.
    ///
    /// # Errors
    /// - [`ErrorKind::BadInput`]: an invalid resource name.
    /// - [`ErrorKind::NotALock`]: a master has another value there, and no lock of ours can be freed
    ///   on a quorum without it. Nothing was deleted.
    /// - [`ErrorKind::Unreachable`]: no quorum answered the read, and nothing was deleted; or none
    ///   answered the delete, and the lock may be gone. The error's text says which.
    ///
    /// # Cancel safety
    /// If the future is dropped, the key may still be deleted.
    pub async fn force_release(
        &self,
        resource: impl AsRef<[u8]>,
    ) -> Result<Vec<MasterAnswer>, Error> {
        let core = self.core();
        let resource = name(resource);
        let key = core.stored_key_of(&resource)?;
        core.voters().await?;

        // Read first, so that a call that cannot succeed changes nothing.
        let found = core
            .find_own_lock(Arc::clone(&key), self.read_timeout())
            .await?;
        let usable: Members = (0..found.len())
            .filter(|&master| found[master].is_ok())
            .collect();
        let has_quorum = usable.len() >= core.quorum();
        let has_lock = found.iter().any(|result| matches!(result, Ok(true)));
        let has_data = (found.iter().filter_map(|result| result.as_ref().err()))
            .any(|fault| fault.kind() == FaultKind::WrongType);

        let error = |kind, answers| Error::of_masters(kind, Keys::One(resource), answers);
        let first_answers = || {
            let answer = |result: &Result<bool, Fault>| match result {
                Ok(false) if !has_data => Answer::Denied,
                Ok(_) => Answer::Unanswered,
                Err(fault) => Answer::Failed(fault.clone()),
            };
            core.label(found.iter().map(answer).collect())
        };

        // Data on a minority must not keep a stuck lock in place, so only that master is left out.
        if has_data && !(has_lock && has_quorum) {
            let cause = format!(
                "nothing was deleted. Only if it is a lock whose holder has stopped, such as \
                 another library's or one without an expiry, delete the key {:?} with `DEL` on each master",
                Text(&key)
            );
            return Err(error(ErrorKind::NotALock, first_answers()).because(&cause));
        }
        if !has_quorum {
            let note = "nothing was deleted";
            return Err(error(ErrorKind::Unreachable, first_answers()).with_notes(&[note]));
        }

        let mut answers = core.force_release(key, usable).await?;
        for (master, result) in answers.iter_mut().zip(found) {
            if let Err(fault) = result {
                master.answer = Answer::Failed(fault.followed_by("it got no delete"));
            }
        }

        let has_answered = |master: &&MasterAnswer| master.answer().fault_kind().is_none();
        if answers.iter().filter(has_answered).count() >= core.quorum() {
            return Ok(answers);
        }
        let note = "the lock may be gone on any master that the delete has reached";
        Err(error(ErrorKind::Unreachable, answers).with_notes(&[note]))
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
        let core = self.core();
        let resource = name(resource);
        let answers = core.raise_counter(core.key_of(&resource)?, seen).await?;
        if answers.iter().filter(|answer| answer.is_granted()).count() >= core.quorum() {
            return Ok(());
        }
        Err(core.error(ErrorKind::Unreachable, &Keys::One(resource), answers))
    }
}
