//! A release: sends deletes to all masters and collects the replies.

use super::super::environment::Environment;
use super::super::message::Reply;
use super::{Client, Stage};
use crate::history::{EventKind, RequestKind, TokenId};
use crate::rules::Rules;
use quorumlock::quorum::{Deletion, Members, Moment, ReleaseRound};

/// A release that was sent.
pub(super) struct Releasing {
    pub(super) token: TokenId,
    round: ReleaseRound,
}

impl Releasing {
    pub(super) fn begin<R: Rules>(
        client: &mut Client<R>,
        env: &mut Environment,
        token: TokenId,
        sent: Members,
        now: Moment,
    ) -> Self {
        let mut round = ReleaseRound::begin(&client.config, client.lease.ttl(), now);
        for slot in 0..client.config.masters {
            if !client.queue_delete(env, slot, token, RequestKind::Release, now) {
                round.handle_answer(slot, Deletion::Failed);
            }
            if !sent.contains(slot) {
                client.masters.acknowledge_delete(slot, token);
            }
        }
        Self { token, round }
    }

    pub(super) fn handle_answer(&mut self, slot: usize, reply: &Reply) {
        let answer = match reply {
            Reply::Done => Deletion::Deleted,
            Reply::Missing | Reply::Foreign => Deletion::NotOurs,
            Reply::Granted(_)
            | Reply::Denied(_)
            | Reply::Raised(_)
            | Reply::Counter(..)
            | Reply::Marker(_)
            | Reply::Listening
            | Reply::Found(_)
            | Reply::Unmarked
            | Reply::Full
            | Reply::NoScript => Deletion::Failed,
        };
        self.round.handle_answer(slot, answer);
    }

    pub(super) fn handle_broken(&mut self, slot: usize) {
        self.round.handle_answer(slot, Deletion::Failed);
    }
}

impl<R: Rules> Client<R> {
    pub(super) fn step_releasing(
        &mut self,
        env: &mut Environment,
        mut releasing: Releasing,
        now: Moment,
    ) -> (Stage<R>, Option<Moment>) {
        releasing.round.handle_time(now);
        match releasing.round.outcome() {
            Some(outcome) => {
                env.record(EventKind::Released(releasing.token, outcome));
                (self.next_job(env, now), None)
            }
            None => {
                let due = releasing.round.deadline();
                (Stage::Releasing(releasing), Some(due))
            }
        }
    }
}
