//! Schedules the retry after a failed attempt, and subscribes to release notifications.

use super::super::message::Ask;
use super::super::outside::Outside;
use super::trying::Trying;
use super::{Client, Stage};
use crate::history::{Kind, TokenId};
use crate::rules::Rules;
use quorumlock::quorum::{Members, Moment, Next, expected_free};
use std::time::Duration;

impl<R: Rules> Client<R> {
    /// Passes the attempt's result to the wait machine, then backs off or gives up.
    pub(super) fn after_refusal(
        &mut self,
        out: &mut Outside,
        trying: &Trying<R>,

        now: Moment,
    ) -> Stage<R> {
        let (hint, pause) = (out.draws.any(), out.draws.any());
        let Some(waiting) = &mut self.waiting else {
            return Stage::Finished;
        };
        let tally = trying.tally();
        waiting.handle_votes(
            tally,
            trying.approach,
            trying.attempt.denied_by_probe(),
            now,
        );
        if waiting.wants_hint() && !tally.denied().is_empty() {
            if let [(holder, _), others @ ..] = &trying.in_the_way[..]
                && others.iter().all(|(other, _)| other == holder)
            {
                let number = u64::from(holder.client) << 16 | u64::from(holder.attempt);
                waiting.handle_holder(number);
            }
            let left = trying.in_the_way.iter().map(|(_, end)| now.until(*end));
            let left: Vec<Duration> = left.collect();
            let free = tally.granted().len();
            let free_at = expected_free(&left, free, self.terms.quorum(), now);
            waiting.handle_hint(free_at, now, hint);
        }
        if let Some(from) = self.masters.votes_from(now) {
            waiting.handle_barred_until(from, hint);
        }
        waiting.handle_pace(self.pace.patience(self.timeout));
        if waiting.handle_refusal(now, pause) == Next::GiveUp {
            return self.give_up(out);
        }
        if waiting.wants_to_listen() {
            let all: Members = (0..self.terms.masters).collect();
            let unheard = all.without(waiting.hearing().confirmed());
            self.listen(out, trying.token, unheard);
        } else {
            waiting.handle_deaf();
        }
        Stage::Pausing
    }

    fn listen(&self, out: &mut Outside, token: TokenId, to: Members) {
        for place in to.iter() {
            self.ask(out, place, self.call(token, Kind::Listen), Ask::Listen);
        }
    }
}
