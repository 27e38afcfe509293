//! The protected resource: an account with configurable checks on its writers.

use crate::history::{Answer, TokenId};
use crate::plan::Barrier;
use quorumlock::quorum::{Fence, check_fence};

#[derive(Debug)]
pub(crate) struct Resource {
    barrier: Barrier,
    /// The newest holder that was accepted.
    seen: Option<(Fence, TokenId)>,
    /// The owner token of the last reader.
    left: Option<TokenId>,
    done: Vec<u8>,
}

impl Resource {
    pub(crate) fn new(barrier: Barrier) -> Self {
        Self {
            barrier,
            seen: None,
            left: None,
            done: Vec::new(),
        }
    }

    /// Clears the completed jobs, but keeps the fencing state.
    #[cfg(feature = "real")]
    pub(crate) fn forget_jobs(&mut self) {
        self.done.clear();
    }

    /// Handles a read of a job's status or, if `charges` is set, its write.
    pub(crate) fn handle(
        &mut self,
        token: TokenId,
        fence: Option<Fence>,
        job: u8,
        charges: bool,
    ) -> Answer {
        if self.barrier.fence && !self.accepts(token, fence) {
            return Answer::Stale;
        }
        if !charges {
            self.left = Some(token);
        } else if self.barrier.token && self.left != Some(token) {
            return Answer::Stale;
        }
        let is_done = self.done.contains(&job);
        if !charges {
            return if is_done {
                Answer::Again
            } else {
                Answer::Accepted
            };
        }
        if is_done && self.barrier.idempotency_key {
            return Answer::Again;
        }
        self.done.push(job);
        Answer::Accepted
    }

    fn accepts(&mut self, token: TokenId, fence: Option<Fence>) -> bool {
        // A missing fencing token counts as the lowest one.
        let number = fence.unwrap_or(Fence::FIRST);
        let seen = self.seen.as_ref().map(|(number, token)| (*number, token));
        let passes = check_fence(seen, (number, &token)).is_ok();
        if passes {
            self.seen = Some((number, token));
        }
        passes
    }
}

#[cfg(all(test, feature = "real"))]
mod tests {
    use super::*;

    #[test]
    fn who_was_too_old_for_the_last_jobs_is_too_old_for_the_next() {
        let mut account = Resource::new(Barrier {
            fence: true,
            idempotency_key: true,
            ..Barrier::default()
        });
        let token = |client| TokenId { client, attempt: 1 };
        let charge = |account: &mut Resource, client, fence| {
            account.handle(token(client), Fence::new(fence), 0, true)
        };
        assert_eq!(charge(&mut account, 0, 2), Answer::Accepted);
        account.forget_jobs();
        assert_eq!(charge(&mut account, 1, 1), Answer::Stale);
        assert_eq!(charge(&mut account, 1, 3), Answer::Accepted);
    }
}
