//! Answers to SETs that come after the lock was granted (R10), and to heals (R16).
//!
//! Until it is heard each takes a kilobyte, and room on its lane that other commands need: so they
//! are heard soon, also where nobody asks how many masters granted.

use super::{Cell, State};
use crate::driver::clock;
use crate::master::{Keys, Lane, Reply, parse};
use crate::quorum::{Members, Moment, Vote};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

impl Cell {
    /// How many masters are known to have granted, late ones included (R10).
    pub(crate) fn grants(&self) -> usize {
        if self.core.is_forked() {
            return 0;
        }
        let late = self.fencing.as_ref().map(|fencing| fencing.late_grants());
        let mut state = self.lock();
        late.iter()
            .flat_map(|late| late.iter())
            .for_each(|index| state.grants.insert(index));
        state.hear(&self.keys, Waker::noop());
        state.grants.len()
    }

    /// These masters have the key: of a lock that was adopted, nobody else has told.
    pub(crate) fn note_granted(&self, by: Members) {
        let grants = &mut self.lock().grants;
        by.iter().for_each(|index| grants.insert(index));
    }

    /// Hears the answers that have come.
    pub(crate) fn hear(&self) {
        self.lock().hear(&self.keys, Waker::noop());
    }

    /// When to hear again, if an answer is missing: after `least`, and ever later.
    pub(crate) fn hears_at(&self, now: Moment, least: Duration) -> Option<Moment> {
        let missing = !self.lock().stragglers.is_empty();
        missing.then(|| now.plus(self.trace.age(now).max(least)))
    }
}

impl State {
    /// Hears the answers that have come; the waker is told of those that come next.
    pub(super) fn hear(&mut self, keys: &Keys, waker: &Waker) {
        let mut cx = Context::from_waker(waker);
        let mut stragglers = std::mem::take(&mut self.stragglers);
        stragglers.retain_mut(|(index, reply)| {
            let Poll::Ready(vote) = late_vote(reply, keys, &mut cx) else {
                return true;
            };
            match vote {
                Vote::Granted => self.grants.insert(*index),
                Vote::Denied => {}
                // It may have been done, or be done yet.
                Vote::Failed(_) => self.note_unanswered(*index, reply.lane()),
            }
            false
        });
        stragglers.shrink_to_fit();
        self.stragglers = stragglers;
    }

    /// Once lost, nothing is sent but deletes (R22).
    pub(super) fn withdraw_if_lost(&mut self) {
        if self.hold.loss().is_some() && !self.stragglers.is_empty() {
            self.withdraw();
        }
    }

    /// Withdraws what was not written yet; says what may have been and is unanswered, and until when
    /// it matters.
    pub(super) fn withdraw_all(&mut self, keys: &Keys) -> (Vec<(usize, Arc<Lane>)>, Moment) {
        self.hear(keys, Waker::noop());
        self.withdraw();
        (self.unanswered.clone(), self.expired_at)
    }

    /// Dropping an unanswered SET withdraws it if it was not yet written.
    fn withdraw(&mut self) {
        for (index, reply) in std::mem::take(&mut self.stragglers) {
            self.note_unanswered(index, reply.lane());
        }
    }

    /// A delete has to follow what was sent to this master on this lane.
    pub(super) fn note_unanswered(&mut self, index: usize, lane: &Arc<Lane>) {
        let same = |(at, known): &(usize, Arc<Lane>)| *at == index && Arc::ptr_eq(known, lane);
        if !self.unanswered.iter().any(same) {
            self.unanswered.push((index, Arc::clone(lane)));
        }
    }
}

/// Reads a late answer to a SET or heal.
fn late_vote(reply: &mut Reply, keys: &Keys, cx: &mut Context<'_>) -> Poll<Vote> {
    let read = |answer| match parse::acquired(&answer, keys) {
        Ok(acquired) => acquired.vote(),
        Err(fault) => fault.vote(),
    };
    reply.poll(cx, clock::now).map(read)
}

#[cfg(test)]
mod tests {
    use crate::Redlock;
    use quorumlock_masters::{Network, Rule, eventually};
    use std::time::Duration;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_late_answer_is_heard_though_nobody_asks_for_it() {
        let network = Network::start(3);
        let redlock = Redlock::connect(network.relay_urls()).await.unwrap();
        network.relays[2].answers(Rule::Delay(Duration::from_millis(300)));
        let guard = redlock.lock("a").ttl(Duration::from_secs(60));
        let guard = guard.acquire().await.unwrap();
        let heard = || {
            let state = guard.cell().lock();
            state.stragglers.is_empty() && state.grants.len() == 3
        };
        // Long before the extension, which looks for it as well.
        assert!(eventually(Duration::from_secs(10), heard), "it is kept");
    }
}
