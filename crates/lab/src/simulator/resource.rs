//! The protected resource: an account with configurable checks on its writers.
//!
//! The fencing check skips requests without a fencing token, and the owner check skips clients
//! without an owner token.

use crate::history::{Answer, TokenId};
use crate::plan::{Barrier, Plan};
use quorumlock::quorum::{Fence, check_fence};

#[derive(Debug)]
pub(crate) struct Resource {
    barrier: Barrier,
    /// The clients whose locks have no owner token.
    tokenless: Vec<u8>,
    /// The newest holder that was accepted.
    seen: Option<(Fence, TokenId)>,
    /// The owner token of the last reader.
    last_reader: Option<TokenId>,
    done: Vec<u8>,
}

impl Resource {
    pub(crate) fn new(barrier: Barrier) -> Self {
        Self {
            barrier,
            tokenless: Vec::new(),
            seen: None,
            last_reader: None,
            done: Vec::new(),
        }
    }

    pub(crate) fn for_plan(plan: &Plan) -> Self {
        let clients = (0..).zip(&plan.clients);
        let tokenless = clients.filter(|(_, client)| !client.recipe.has_owner_token());
        Self {
            tokenless: tokenless.map(|(index, _)| index).collect(),
            ..Self::new(plan.setting.resource)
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
        if self.barrier.fence && fence.is_some_and(|fence| !self.accepts(token, fence)) {
            return Answer::Stale;
        }
        if self.barrier.token && !self.tokenless.contains(&token.client) {
            if !charges {
                self.last_reader = Some(token);
            } else if self.last_reader != Some(token) {
                return Answer::Stale;
            }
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

    fn accepts(&mut self, token: TokenId, number: Fence) -> bool {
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
    fn stale_fence_stays_rejected_after_jobs_are_forgotten() {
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
