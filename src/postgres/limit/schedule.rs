//! Decides which request gets a connection, and when the limit gives way. It does no I/O.
//!
//! Requests are served in order, except that nested ones may go first: their callers occupy slots
//! until they are served. If every holder waits for a nested lock, no slot comes free. Two rules end
//! such a standstill. After a short one, a default limit lends a slot. After a long one, any limit grows.
//!
//! The first request under each lock goes to the front of the queue. Later ones do so only while
//! nested callers occupy more than half of the limit.
//!
//! A loan lasts until the queue is empty. Nesting that `callers.rs` cannot see gets one loan as a guess,
//! for the newest request, if none in the queue is known to be nested. That serves such jobs one at a
//! time until the limit grows, by one slot for each tick of the pool. The newest requests then go first.
//!
//! Invariants:
//! 1. A loan serves only requests as deep as the one for which it was made. Outer locks would take
//!    it and stall again.
//! 2. A loan never changes the order in which the other slots are given out.
//! 3. No request starves: the oldest gets at least one of [`OLDEST_EVERY`] slots that come free.

use super::callers::Nesting;
use std::collections::BTreeMap;
use std::iter::successors;
use std::ops::Bound;
use std::time::Duration;
use tokio::sync::oneshot;

/// Longer than most requests hold a lock, and shorter than the usual 30 s timeout of their callers.
pub(super) const STANDSTILL: Duration = Duration::from_secs(15);

/// At least one slot in this many goes to the oldest request. It must exceed the depth of nesting, or
/// outer locks begin faster than they finish.
const OLDEST_EVERY: usize = 4;

/// Identifies a request that had to queue. The deepest sort last, and among those the newest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    nesting: Nesting,
    number: u64,
}

/// A slot above the limit.
#[derive(Clone, Copy)]
struct Loan {
    /// The least depth that it serves. A loan of depth zero is a guess: no queued request was known
    /// to be nested, but one may be, in a lock of another task.
    depth: usize,
    borrower: Option<Ticket>,
}

#[derive(Default)]
pub(super) struct Schedule {
    pub(super) limit: usize,
    /// How many slots short standstills may lend.
    max_loans: usize,
    /// The slots in use, including the lent ones.
    pub(super) used: usize,
    /// Slots that long standstills have added. They and the loans last until usage falls below the limit.
    added: usize,
    loans: Vec<Loan>,
    /// While a guess lasts: how many holders may yet finish because it served their nested requests.
    helped: Option<usize>,
    queue: BTreeMap<Ticket, oneshot::Sender<()>>,
    next_number: u64,
    /// The slots whose holders are known to be in the queue.
    blocked: usize,
    /// The time since the queue last moved without a loan.
    still_for: Duration,
    /// For how long requests have been queued while none was served.
    queued_for: Duration,
    /// How many requests were served since the oldest was.
    overtakers: usize,
}

impl Schedule {
    pub(super) fn set(&mut self, limit: usize, max_loans: usize) {
        self.limit = limit;
        self.max_loans = max_loans;
        self.serve();
    }

    pub(super) fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(super) fn is_raised(&self) -> bool {
        self.added > 0 || !self.loans.is_empty()
    }

    /// Takes a free slot and returns `None`, or joins the queue.
    pub(super) fn take_or_queue(
        &mut self,
        nesting: Nesting,
    ) -> Option<(Ticket, oneshot::Receiver<()>)> {
        if self.has_room() {
            self.used += 1;
            self.still_for = Duration::ZERO;
            return None;
        }

        if self.queue.is_empty() {
            self.queued_for = Duration::ZERO;
        }
        self.next_number += 1;
        let number = self.next_number;
        let ticket = Ticket { nesting, number };
        let (sender, served) = oneshot::channel();
        self.queue.insert(ticket, sender);
        self.blocked += nesting.depth;

        self.serve_loans();
        Some((ticket, served))
    }

    /// Returns a slot, or leaves the queue if the ticket has not been served.
    pub(super) fn give_back(&mut self, ticket: Option<Ticket>) {
        if let Some(ticket) = ticket {
            if self.dequeue(ticket).is_some() {
                return;
            }
            for loan in &mut self.loans {
                loan.borrower.take_if(|borrower| *borrower == ticket);
            }
        }

        self.used -= 1;
        self.serve();
    }

    /// Lends a slot after a standstill of `lend_after`. During a long one, each call adds a slot.
    pub(super) fn tick(&mut self, elapsed: Duration, lend_after: Duration) {
        self.still_for = self.still_for.saturating_add(elapsed);
        if let Some(depth) = self.deepest() {
            if self.still_for >= STANDSTILL {
                self.end_long_standstill(depth);
            } else if self.queued_for >= lend_after {
                self.end_short_standstill(depth);
            }
        }

        // Added last, because the queue may have formed just before this call.
        self.queued_for = self.queued_for.saturating_add(elapsed);
    }

    fn end_short_standstill(&mut self, depth: usize) {
        // One guess is enough, and leaves the other loan for a request that is known to need it.
        let is_second_guess = depth == 0 && self.is_raised();
        if is_second_guess || self.used >= self.limit + self.max_loans {
            return;
        }

        // An idle loan is too deep for every queued request, so the new one replaces it.
        self.loans.retain(|loan| loan.borrower.is_some());
        if depth == 0 {
            self.helped = Some(0);
        }
        self.lend(depth);
    }

    fn end_long_standstill(&mut self, depth: usize) {
        self.helped = None;
        if depth > 0 && self.loans.iter().all(|loan| loan.depth < depth) {
            return self.lend(depth);
        }

        // The loans of short standstills have not helped the queue. They are the first slots to be
        // added, so that the limit does not grow on top of them.
        let loan = match self.loans.len() <= self.max_loans {
            true => self.loans.pop(),
            false => None,
        };
        if loan.is_none_or(|loan| loan.borrower.is_none()) {
            self.serve_next();
        }
        self.added = self.unlent().saturating_sub(self.limit);
    }

    fn lend(&mut self, depth: usize) {
        let borrower = self.serve_borrower(depth);
        self.loans.push(Loan { depth, borrower });
    }

    /// Gives out the slots that are free.
    fn serve(&mut self) {
        while self.has_room() && self.serve_next() {
            // Holders that a guess has helped finish one at a time, which is too slow to count as
            // progress. Any further holder shows that the queue moves without the guess.
            self.helped = self.helped.and_then(|helped| helped.checked_sub(1));
            if self.helped.is_none() {
                self.still_for = Duration::ZERO;
            }
        }
        self.serve_loans();

        if self.used < self.limit {
            self.added = 0;
            self.loans.clear();
            self.helped = None;
        }
    }

    fn serve_loans(&mut self) {
        // A guess that has ended is not lent again.
        if self.helped.is_none() {
            self.loans
                .retain(|loan| loan.depth > 0 || loan.borrower.is_some());
        }

        // Requests that exceeded the limit on their own use up the allowance.
        let ceiling = self.limit + self.added + self.max_loans.max(self.loans.len());

        // The deepest loan is the latest, and its requests should leave the others free.
        for index in (0..self.loans.len()).rev() {
            let Loan { depth, borrower } = self.loans[index];
            if borrower.is_none() && self.used < ceiling {
                self.loans[index].borrower = self.serve_borrower(depth);
            }
        }
    }

    /// Picks and serves a request for a loan of this depth.
    fn serve_borrower(&mut self, least_depth: usize) -> Option<Ticket> {
        let ticket = match self.deepest().filter(|depth| *depth >= least_depth)? {
            // A nested request is made after its outer one, so the newest is the best guess.
            0 => {
                self.helped = self.helped.map(|helped| (helped + 1).min(self.limit));
                self.newest_of_deepest()?
            }
            _ => self.heads().last()?,
        };
        self.grant(ticket);
        Some(ticket)
    }

    /// Picks and serves a request for a slot that is not lent. Returns whether there was one.
    fn serve_next(&mut self) -> bool {
        let oldest = self.heads().min_by_key(|ticket| ticket.number);
        let next = if self.overtakers + 1 == OLDEST_EVERY {
            oldest
        } else if self.added > 0 {
            // Only nesting that cannot be seen, or very long holds, make the limit grow. Such nested
            // requests are behind all the outer ones, which would take the slots and stall again.
            self.newest_of_deepest()
        } else if self.blocked > self.limit / 2 {
            // Most holders are waiting, and further outer locks would lead to a standstill.
            self.heads().last()
        } else {
            // A lock passes its turn on only once. Otherwise a few long-lived holders, each with a
            // loop of inner locks, would take most of the slots.
            let firsts = self.heads().filter(|ticket| ticket.nesting.goes_first);
            firsts.last().or(oldest)
        };
        let Some(ticket) = next else {
            return false;
        };

        self.overtakers = match next == oldest {
            true => 0,
            false => self.overtakers + 1,
        };
        self.grant(ticket);
        true
    }

    fn grant(&mut self, ticket: Ticket) {
        self.used += 1;
        self.queued_for = Duration::ZERO;
        // A request that was cancelled meanwhile returns the slot itself.
        if let Some(sender) = self.dequeue(ticket) {
            sender.send(()).unwrap_or(());
        }
    }

    fn dequeue(&mut self, ticket: Ticket) -> Option<oneshot::Sender<()>> {
        let sender = self.queue.remove(&ticket)?;
        self.blocked -= ticket.nesting.depth;
        Some(sender)
    }

    fn has_room(&self) -> bool {
        self.unlent() < self.limit + self.added
    }

    /// The slots in use that are not lent.
    fn unlent(&self) -> usize {
        self.used - self.loans.iter().flat_map(|loan| loan.borrower).count()
    }

    fn deepest(&self) -> Option<usize> {
        Some(self.newest_of_deepest()?.nesting.depth)
    }

    fn newest_of_deepest(&self) -> Option<Ticket> {
        self.queue.keys().next_back().copied()
    }

    /// The oldest request of each kind of nesting, ending with the deepest.
    fn heads(&self) -> impl Iterator<Item = Ticket> {
        successors(self.queue.keys().next().copied(), |head| {
            let end_of_kind = Ticket {
                number: u64::MAX,
                ..*head
            };
            let deeper = (Bound::Excluded(end_of_kind), Bound::Unbounded);
            self.queue.range(deeper).next().map(|(ticket, _)| *ticket)
        })
    }
}
