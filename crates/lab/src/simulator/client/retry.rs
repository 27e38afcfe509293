//! Schedules the retry after a failed attempt, and subscribes to release notifications.

use super::super::environment::Environment;
use super::super::message::{Call, Command};
use super::acquiring::Acquiring;
use super::{Client, Stage};
use crate::history::{RequestKind, TokenId};
use crate::rules::Rules;
use quorumlock::quorum::{Members, Moment, Next, expected_free};
use std::time::Duration;

impl<R: Rules> Client<R> {
    /// Passes the attempt's result to the wait machine, then backs off or gives up.
    pub(super) fn after_refusal(
        &mut self,
        env: &mut Environment,
        acquiring: &Acquiring<R>,

        now: Moment,
    ) -> Stage<R> {
        let (hint_draw, backoff_draw) = (env.draws.any(), env.draws.any());
        let Some(waiting) = &mut self.waiting else {
            return Stage::Finished;
        };
        let tally = acquiring.tally();
        waiting.handle_votes(
            tally,
            acquiring.fanout,
            acquiring.attempt.denied_by_probe(),
            now,
        );
        // The denials name their holders and remaining TTLs, which show when the lock will be free.
        if waiting.wants_hint() && !tally.denied().is_empty() {
            if let [(holder, _), others @ ..] = &acquiring.conflicts[..]
                && others.iter().all(|(other, _)| other == holder)
            {
                let token_id = u64::from(holder.client) << 16 | u64::from(holder.attempt);
                waiting.handle_holder(token_id);
            }
            let remaining_ttls = acquiring.conflicts.iter().map(|(_, end)| now.until(*end));
            let remaining_ttls: Vec<Duration> = remaining_ttls.collect();
            let free = tally.granted().len();
            let free_at = expected_free(&remaining_ttls, free, self.config.quorum(), now);
            waiting.handle_hint(free_at, now, hint_draw);
        }
        if let Some(from) = self.masters.votes_from(now) {
            waiting.handle_quarantined_until(from, hint_draw);
        }
        waiting.handle_attempt_duration(self.rtt.probe_timeout(self.timeout));
        if waiting.handle_refusal(now, backoff_draw) == Next::GiveUp {
            return self.give_up(env);
        }
        if waiting.wants_subscription() {
            let all: Members = (0..self.config.masters).collect();
            let unsubscribed = all.without(waiting.release_tracker().confirmed());
            self.listen(env, acquiring.token, unsubscribed);
        } else {
            waiting.handle_unsubscribed();
        }
        Stage::Pausing
    }

    fn listen(&self, env: &mut Environment, token: TokenId, to: Members) {
        for slot in to.iter() {
            self.send(
                env,
                slot,
                Call::new(token, RequestKind::Listen),
                Command::Listen,
            );
        }
    }
}
