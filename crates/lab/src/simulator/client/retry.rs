//! Schedules the retry after a failed attempt, and subscribes to release notifications.

use super::super::environment::Environment;
use super::super::message::Command;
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
        let (hint, pause) = (env.draws.any(), env.draws.any());
        let Some(waiting) = &mut self.waiting else {
            return Stage::Finished;
        };
        let tally = acquiring.tally();
        waiting.handle_votes(
            tally,
            acquiring.approach,
            acquiring.attempt.denied_by_probe(),
            now,
        );
        if waiting.wants_hint() && !tally.denied().is_empty() {
            if let [(holder, _), others @ ..] = &acquiring.conflicts[..]
                && others.iter().all(|(other, _)| other == holder)
            {
                let number = u64::from(holder.client) << 16 | u64::from(holder.attempt);
                waiting.handle_holder(number);
            }
            let left = acquiring.conflicts.iter().map(|(_, end)| now.until(*end));
            let left: Vec<Duration> = left.collect();
            let free = tally.granted().len();
            let free_at = expected_free(&left, free, self.terms.quorum(), now);
            waiting.handle_hint(free_at, now, hint);
        }
        if let Some(from) = self.masters.votes_from(now) {
            waiting.handle_quarantined_until(from, hint);
        }
        waiting.handle_attempt_duration(self.rtt.probe_timeout(self.timeout));
        if waiting.handle_refusal(now, pause) == Next::GiveUp {
            return self.give_up(env);
        }
        if waiting.wants_subscription() {
            let all: Members = (0..self.terms.masters).collect();
            let unheard = all.without(waiting.release_tracker().confirmed());
            self.listen(env, acquiring.token, unheard);
        } else {
            waiting.handle_unsubscribed();
        }
        Stage::Pausing
    }

    fn listen(&self, env: &mut Environment, token: TokenId, to: Members) {
        for slot in to.iter() {
            self.ask(
                env,
                slot,
                self.call(token, RequestKind::Listen),
                Command::Listen,
            );
        }
    }
}
