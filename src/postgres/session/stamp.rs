//! Leaves the time of each lease in the WAL, for the quarantine of a promoted standby.
//!
//! An ordinary role can date a promotion only by the last commit that the standby replayed, and
//! advisory locks commit nothing. So holders commit an empty transaction, a *stamp*. They do so whatever
//! their own role, since the next holder's may be another.
//!
//! Invariants:
//! 1. A lease counts only once the server has confirmed a stamp that was sent at most [`INTERVAL`]
//!    before the lease began. The quarantine adds that span to the last commit.
//! 2. A handle's locks share their stamps, so it uses about one transaction ID per [`INTERVAL`].
//! 3. Only a session that has just answered takes over from one whose stamp is overdue. So however many
//!    connections hang, they delay the others only once.

use super::Session;
use super::checks::{Check, Checks};
use crate::master::Fault;
use crate::quorum::Moment;
use crate::sys::clock;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// Clients of different releases rely on each other's value, so it must not grow.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);

/// After this long, a stamp may be stuck on its connection, and another session sends one too.
const OVERDUE: Duration = Duration::from_millis(200);

/// A transaction that wrote nothing is flushed, and so streamed, only at the WAL writer's next round.
/// The message makes the commit flush at once. It is left out where logical decoding would deliver it to
/// consumers. `local` keeps locks available while a synchronous standby is away.
///
/// From PostgreSQL 19 on, the first logical slot raises `effective_wal_level` under open sessions, so each
/// stamp reads it. A stamp has its transaction ID by then, and a new slot starts after such transactions.
const FLUSHED: &str = "SELECT pg_current_xact_id(), set_config('synchronous_commit', 'local', true), \
    CASE WHEN coalesce(current_setting('effective_wal_level', true), current_setting('wal_level')) <> 'logical' \
    THEN pg_logical_emit_message(true, 'quorumlock', '') END";

const UNFLUSHED: &str = "SELECT pg_current_xact_id()";

/// When a handle's latest stamps were sent.
#[derive(Clone, Copy, Default)]
struct Latest {
    confirmed: Option<Moment>,
    pending: Option<Moment>,
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Covered,
    Send,
    WaitUntil(Moment),
}

impl Latest {
    fn covers(&self, since: Moment) -> bool {
        self.confirmed
            .is_some_and(|sent| since <= sent.plus(INTERVAL))
    }

    /// What a lease that counts from `since` does next, if it gives a pending stamp `patience`.
    fn step(&self, since: Moment, patience: Duration, now: Moment) -> Step {
        if self.covers(since) {
            return Step::Covered;
        }

        match self.pending.map(|sent| sent.plus(patience)) {
            Some(overdue) if now < overdue => Step::WaitUntil(overdue),
            Some(_) | None => Step::Send,
        }
    }
}

#[derive(Default)]
pub(in crate::postgres) struct Stamps(watch::Sender<Latest>);

impl Stamps {
    /// Whether a lease that counts from `since` needs no further stamp.
    pub(in crate::postgres) fn covers(&self, since: Moment) -> bool {
        self.0.borrow().covers(since)
    }

    /// Returns the duty to stamp for such a lease, unless another session has it.
    pub(in crate::postgres) fn try_claim(&self, since: Moment) -> Option<Claim<'_>> {
        let now = clock::now();
        let is_ours = self.advance(since, Duration::MAX, now) == Step::Send;
        is_ours.then(|| self.claimed(now))
    }

    /// Waits until a stamp covers such a lease, or returns the duty to send one (invariant 3).
    pub(in crate::postgres) async fn claim(
        &self,
        since: Moment,
        ttl: Duration,
    ) -> Option<Claim<'_>> {
        let mut changes = self.0.subscribe();
        loop {
            let now = clock::now();
            match self.advance(since, OVERDUE.min(ttl / 10), now) {
                Step::Covered => return None,
                Step::Send => return Some(self.claimed(now)),
                Step::WaitUntil(until) => drop(timeout(now.until(until), changes.changed()).await),
            }
        }
    }

    /// Takes a [step](Latest::step), and notes a stamp that is to be sent.
    fn advance(&self, since: Moment, patience: Duration, now: Moment) -> Step {
        let mut step = Step::Covered;
        self.0.send_if_modified(|latest| {
            step = latest.step(since, patience, now);
            if step == Step::Send {
                latest.pending = Some(now);
            }
            // Nobody waits for a stamp to begin.
            false
        });
        step
    }

    fn claimed(&self, sent: Moment) -> Claim<'_> {
        Claim { stamps: self, sent }
    }
}

/// The duty to send a stamp. Dropping it passes the duty on.
pub(in crate::postgres) struct Claim<'a> {
    stamps: &'a Stamps,
    sent: Moment,
}

impl Claim<'_> {
    /// Commits the stamp, or as much of it as the server allows. It is queued at the first poll.
    pub(in crate::postgres) async fn send(
        self,
        session: &Session,
        checks: &Checks,
    ) -> Result<(), Fault> {
        let run = |check, sql| checks.run(check, session.client.batch_execute(sql));
        if run(Check::FlushedStamp, FLUSHED).await?.is_none() {
            run(Check::Stamp, UNFLUSHED).await?;
        }
        self.confirm();
        Ok(())
    }

    fn confirm(self) {
        let confirm =
            |latest: &mut Latest| latest.confirmed = latest.confirmed.max(Some(self.sent));
        self.stamps.0.send_modify(confirm);
    }
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.stamps.0.send_modify(|latest| {
            latest.pending.take_if(|sent| *sent == self.sent);
        });
    }
}

#[cfg(test)]
mod tests {
    use super::Step::{Covered, Send, WaitUntil};
    use super::*;
    use futures_util::FutureExt;

    const TTL: Duration = Duration::from_secs(3_600);

    fn at(millis: u64) -> Moment {
        Moment::ZERO.plus(Duration::from_millis(millis))
    }

    #[test]
    fn a_lease_needs_a_confirmed_stamp_of_the_last_second() {
        for (confirmed, pending, now, expected, case) in [
            (None, None, 5_000, Send, "first lock"),
            (Some(4_000), None, 5_000, Covered, "just recent enough"),
            (Some(3_999), None, 5_000, Send, "too old"),
            (Some(5_100), None, 5_200, Covered, "sent after the lease"),
            (None, Some(4_900), 5_000, WaitUntil(at(5_100)), "pending"),
            (None, Some(4_900), 5_100, Send, "overdue"),
        ] {
            let latest = Latest {
                confirmed: confirmed.map(at),
                pending: pending.map(at),
            };
            let step = latest.step(at(5_000), OVERDUE, at(now));
            assert_eq!(step, expected, "{case}");
        }
    }

    #[tokio::test]
    async fn an_abandoned_stamp_covers_nothing_and_delays_nobody() {
        let stamps = Stamps::default();
        let since = clock::now();
        let first = stamps.try_claim(since).unwrap();
        assert!(stamps.try_claim(since).is_none());
        drop(first);
        assert!(!stamps.covers(since));

        let second = stamps.claim(since, TTL).now_or_never().unwrap();
        second.unwrap().confirm();
        assert!(stamps.claim(since, TTL).await.is_none());
    }
}
