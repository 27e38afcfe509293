//! An operator's repairs of one resource: a forced release, and raising its fencing counter (R24).

use super::handle::{Redlock, name};
use crate::answer::{Answer, MasterAnswer};
use crate::error::{Error, ErrorKind};
use crate::master::commands::entry::{Expiry, Removed};
use crate::master::{Entry, Fault, FaultKind, Keys};
use crate::quorum::{Fence, Members};
use std::sync::Arc;

/// The largest value that a forced release deletes. It must keep every master's copy in memory twice,
/// and a process that runs out of memory after the delete loses the value.
const MAX_VALUE_MIB: usize = 64;

/// # Maintenance
/// For operators and their tools. An application that only takes locks needs none of these.
impl Redlock {
    /// Deletes a resource's key regardless of its holder, and returns each master's answer.
    ///
    /// This breaks mutual exclusion: a live holder continues until it detects the loss. It is meant
    /// for an operator who knows that the holder is gone. `Granted` means deleted, `Denied` no such
    /// key. [`MasterAnswer::removed_holder`] says whose lock it was.
    ///
    /// **It deletes any string under that key, including application data**, since another library's
    /// lock can have any value, with or without an expiry. [`MasterAnswer::removed_token`] returns
    /// the deleted value, also in the [answers of an error](Error::masters).
    ///
    /// It reads the key first. A master that does not answer that read gets no delete, so its answer
    /// is `Failed` and it keeps whatever it has. A large value may need a longer
    /// [timeout](crate::Builder::attempt_timeout).
    ///
    /// # Errors
    /// - [`ErrorKind::BadInput`]: an invalid resource name.
    /// - [`ErrorKind::NotALock`]: a master has a value there that is not a string, or is larger than
    ///   64 MiB; nothing was deleted.
    /// - [`ErrorKind::Unreachable`]: no quorum answered. Nothing was deleted if a group's replicas
    ///   were already silent, or if no master answered the read. Otherwise the key may be gone. The
    ///   error's text says which.
    ///
    /// # Cancel safety
    /// If the future is dropped, the key may still be deleted.
    pub async fn force_release(
        &self,
        resource: impl AsRef<[u8]>,
    ) -> Result<Vec<MasterAnswer>, Error> {
        let core = self.core();
        let resource = name(resource);
        let key = core.key_of(&resource)?;
        core.voters().await?;

        // Read first, so that nothing is deleted that could not be returned.
        let entries = core
            .read_value(Arc::clone(&key), self.read_timeout())
            .await?;
        let answer = |entry: Entry| entry.map_or_else(Answer::Failed, |_| Answer::Unanswered);
        let mut answers = core.label(entries.iter().cloned().map(answer).collect());

        let error = |kind, answers| Error::of_masters(kind, Keys::One(resource), answers);
        if let Some(cause) = describe_oversized(&answers, &entries) {
            return Err(error(ErrorKind::NotALock, answers).because(&cause));
        }

        // Any other master would run the delete too, and its reply with the value would be just as late.
        let answered: Members = (0..entries.len())
            .filter(|&master| is_answered(&entries[master]))
            .collect();

        let has_fault = |answers: &[MasterAnswer], kind| faults(answers).any(|fault| fault == kind);
        let has_quorum =
            |answers: &[MasterAnswer]| answers.len() - faults(answers).count() >= core.quorum();

        // A primary without its replicas would run the delete, although that cannot succeed.
        let is_futile = has_fault(&answers, FaultKind::Unconfirmed) && !has_quorum(&answers);
        let outcome = if is_futile || has_fault(&answers, FaultKind::WrongType) {
            "nothing was deleted"
        } else if answered.is_empty() {
            match has_fault(&answers, FaultKind::Timeout) {
                true => {
                    "nothing was deleted, because no master answered the read that precedes the \
                     delete; a large value or a slow network needs a longer `Builder::attempt_timeout`"
                }
                false => "nothing was deleted",
            }
        } else {
            answers = core
                .force_release(key, answered, entries.iter().any(is_large))
                .await?;
            merge_first_read(&mut answers, entries);
            "the key may be gone on any master that the delete has reached"
        };

        if has_fault(&answers, FaultKind::WrongType) {
            Err(error(ErrorKind::NotALock, answers))
        } else if has_quorum(&answers) {
            Ok(answers)
        } else {
            Err(error(ErrorKind::Unreachable, answers).with_notes(&[outcome]))
        }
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

/// Whether the value may take long to arrive. No token or list of readers is this large.
fn is_large(entry: &Entry) -> bool {
    matches!(entry, Ok(Some((value, _))) if value.len() > 16 * 1_024)
}

/// Names the first master whose value exceeds the limit.
fn describe_oversized(answers: &[MasterAnswer], entries: &[Entry]) -> Option<String> {
    answers.iter().zip(entries).find_map(|(master, entry)| {
        let (value, _) = entry.as_ref().ok()?.as_ref()?;
        (value.len() > MAX_VALUE_MIB << 20).then(|| {
            format!(
                "its value on master {} ({}) has {} bytes, and a forced release deletes at most \
                 {MAX_VALUE_MIB} MiB; nothing was deleted",
                master.index() + 1,
                master.address(),
                value.len()
            )
        })
    })
}

/// An error reply is an answer too: a user may be allowed to delete what it cannot read in full.
fn is_answered(entry: &Entry) -> bool {
    entry.as_ref().err().is_none_or(Fault::is_server_answer)
}

/// Completes the answers to the delete where only the first read says anything.
fn merge_first_read(answers: &mut [MasterAnswer], entries: Vec<Entry>) {
    for (master, entry) in answers.iter_mut().zip(entries) {
        let is_reply_lost =
            matches!(master.answer(), Answer::Failed(fault) if !fault.is_server_answer());
        let was_asked = is_answered(&entry);

        match entry {
            Err(fault) if !was_asked => {
                let fault = fault.followed_by("its key is unknown, so it got no delete");
                master.answer = Answer::Failed(fault);
            }
            // It may have deleted its value, so the first read may be the only copy.
            Ok(Some((value, ttl))) if is_reply_lost => {
                master.removed = Some(Arc::new(Removed {
                    value,
                    expiry: ttl.map_or(Expiry::Never, Expiry::After),
                    holder: None,
                }));
            }
            _ => {}
        }
    }
}

fn faults(answers: &[MasterAnswer]) -> impl Iterator<Item = FaultKind> {
    (answers.iter()).filter_map(|master| master.answer().fault_kind())
}
