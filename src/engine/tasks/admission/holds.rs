//! Looks for the keys of this handle's locks, after a master may have been emptied.
//!
//! A key that is gone makes the handle object to a roll call, or put it back in `put_back.rs`, as
//! `quorum/admission/objection.rs` decides.

use super::AdmissionDriver;
use crate::engine::client::{Command, Stay};
use crate::engine::shared::{Claim, LockState};
use crate::master::ask;
use crate::master::commands::parse;
use crate::quorum::{HOLD_CHECK, Loss, Marker, Readers};
use crate::sys::clock;
use futures_util::future::{OptionFuture, join, join_all};
use futures_util::stream::{FuturesUnordered, StreamExt};
use redis::Value;
use std::future::ready;
use std::iter::zip;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// How many locks are read or written at once. All of them together could overflow the link's backlog.
pub(super) const LOCKS_PER_PAGE: usize = 512;

/// What a master has under the keys of one lock. Another client's key outweighs a missing one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Found {
    Ours,
    Missing,
    Foreign,
}

/// The result of an examination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    Intact,
    /// A key is gone, and the handle means to put it back.
    Restorable,
    Lost,
}

impl AdmissionDriver {
    /// Returns `None` if `master` has not answered, or the next check must decide. `roll_call` is its
    /// marker, if that is *fresh*.
    pub(super) async fn examine(
        &self,
        master: usize,
        is_suspect: bool,
        roll_call: Option<Marker>,
    ) -> Option<Finding> {
        let before = self.state.borrow().remembered[master];
        if !before.must_examine(is_suspect) {
            return Some(Finding::Intact);
        }

        let (lost, may_restore) = join(self.find_lost_lock(master), self.may_restore(master)).await;
        let lost = lost?;

        // A key that was put back in this roll call may be gone again, because another has begun.
        let was_put_back = |lock: &Arc<LockState>| !lock.may_put_back(roll_call);
        let is_ambiguous =
            may_restore && lost.is_some() && self.exposed_holds().iter().any(was_put_back);
        let roll_call = match roll_call {
            Some(_) if is_ambiguous => self.read_stage().await?.roll_call(),
            _ => roll_call,
        };

        let is_restorable = |lock: &Arc<LockState>| lock.is_held() && lock.may_put_back(roll_call);
        let finding = match lost {
            None => Finding::Intact,
            Some(_) if may_restore && self.exposed_holds().iter().all(is_restorable) => {
                Finding::Restorable
            }
            Some(_) => Finding::Lost,
        };

        // Such a key was deleted after it was put back, and the objection's quarantine must not undo that.
        if let Some(marker) = roll_call.filter(|_| finding == Finding::Lost && is_ambiguous) {
            let mut put_back = self.exposed_holds();
            put_back.retain(|lock| !lock.may_put_back(roll_call));
            self.forfeit_missing(&put_back, marker).await;
        }

        // A short hold ends within the roll call, so only one that has become long objects.
        let becomes_long = self.engine.oldest_hold().map(|at| at.plus(HOLD_CHECK));
        let now = clock::now();
        if let Some(due) = becomes_long.filter(|due| finding == Finding::Lost && now < *due) {
            tokio::time::sleep(now.until(due)).await;
            self.checks[master].request();
            return None;
        }

        let until = lost.as_deref().map(LockState::valid_until);
        let remembered = &mut self.state.borrow_mut().remembered[master];
        remembered.handle_examined(
            before.unexamined_losses,
            until.filter(|_| finding == Finding::Lost),
        );
        remembered.restoring_until = until.filter(|_| finding == Finding::Restorable);
        Some(finding)
    }

    /// The locks that a flush would take from their holders.
    pub(super) fn exposed_holds(&self) -> Vec<Arc<LockState>> {
        let mut holds = self.engine.holds();
        holds.retain(|lock| !lock.claim.is_deleted.load(Relaxed));
        holds
    }

    /// Looks for some of the keys that no watchdog extends, a page for each `turn`. Another process
    /// may have released such a lock by its token, and a flush must not bring it back.
    pub(super) async fn find_deleted(&self, master: usize, turn: u64) -> Option<()> {
        let check = self
            .grant_check(master)
            .filter(|_| self.engine.quorum_config.masters == 1)?;
        let mut holds = self.exposed_holds();
        holds.retain(|lock| !lock.is_watched());
        let pages = holds.len().div_ceil(LOCKS_PER_PAGE) as u64;
        let page = holds
            .chunks(LOCKS_PER_PAGE)
            .nth(usize::try_from(turn.checked_rem(pages)?).ok()?)?;

        let losses = self.state.borrow().remembered[master].unexamined_losses;
        let found = self
            .read_locks(master, page)
            .await
            .filter(|_| losses == 0)?;
        let gone = Vec::from_iter(zip(page, found).filter(|(_, found)| *found != Found::Ours));
        gone.first()?;

        // The marker is read last, which rules out a flush.
        self.engine
            .observe(master, Command::Checked(Vec::new(), Some(check)))
            .await?;
        for (lock, found) in gone {
            if found == Found::Foreign && lock.is_held() && !self.engine.core.settings.is_external {
                lock.lose(Loss::NotOurs {
                    missing: 0,
                    foreign: 1,
                });
            }

            // An evicted lock has only its entry in the ledger left, and must object to the loss of that.
            let is_listed =
                !lock.claim.listed.get().is_empty() && !lock.claim.is_unlisted.load(Relaxed);
            let has_ledger = self.engine.links()[master].ledger.key().is_some();
            lock.claim
                .is_deleted
                .store(!(is_listed && has_ledger), Relaxed);
            lock.forbid_put_back();
        }
        Some(())
    }

    /// Lets a socket that was late or interrupted put keys back again. Its master must be a member.
    pub(super) async fn close_gap(&self, master: usize, stay: Stay) {
        let has_gap = !self.engine.links()[master].attendant.is_unbroken();
        let is_sole = self.engine.quorum_config.masters == 1;
        let search = (has_gap && is_sole).then(|| self.find_lost_lock_on(master));
        if let Some(Some(None)) = OptionFuture::from(search).await {
            self.engine
                .attendant(master, |it| it.handle_keys_seen(stay));
        }
    }

    /// Loses each lock that has other holders on so many masters that no extension could succeed.
    pub(super) async fn report_rivals(&self) {
        let config = self.engine.quorum_config;
        for page in self.engine.holds().chunks(LOCKS_PER_PAGE) {
            let reads = (0..config.masters).map(|master| self.read_locks(master, page));
            let found = Vec::from_iter(join_all(reads).await.into_iter().flatten());

            for (index, lock) in page.iter().enumerate() {
                let count = |wanted| found.iter().filter(|of| of[index] == wanted).count();
                let (missing, foreign) = (count(Found::Missing), count(Found::Foreign));
                if foreign > config.masters - config.quorum() && lock.is_held() {
                    lock.lose(Loss::NotOurs { missing, foreign });
                }
            }
        }
    }

    /// A lock that `master` has lost, or else one that another master has. Those that never had its
    /// key must not vote either, since the holder may be unable to reach all that had.
    async fn find_lost_lock(&self, master: usize) -> Option<Option<Arc<LockState>>> {
        if let Some(lock) = self.find_lost_lock_on(master).await? {
            return Some(Some(lock));
        }

        let others = (0..self.engine.quorum_config.masters).filter(|other| *other != master);
        let searches =
            FuturesUnordered::from_iter(others.map(|other| self.find_lost_lock_on(other)));
        let mut found = searches.filter_map(|result| ready(result.flatten()));
        Some(found.next().await)
    }

    /// A lock that `master` has granted and no longer has, and on which a caller still relies. After
    /// a flush, the first page decides.
    async fn find_lost_lock_on(&self, master: usize) -> Option<Option<Arc<LockState>>> {
        let mut holds = self.exposed_holds();
        holds.retain(|lock| lock.claim.granted.get().contains(master));

        for page in holds.chunks(LOCKS_PER_PAGE) {
            // A lock may have been released while its key was read.
            let mut found = zip(page, self.read_locks(master, page).await?);
            let is_lost = |(lock, found): &(&Arc<LockState>, Found)| {
                *found != Found::Ours && lock.is_relied_on(clock::now())
            };
            if let Some((lock, _)) = found.find(is_lost) {
                return Some(Some(Arc::clone(lock)));
            }
        }
        Some(None)
    }

    /// What `master` has of each of `locks`; `None` if it has not answered.
    pub(super) async fn read_locks(
        &self,
        master: usize,
        locks: &[Arc<LockState>],
    ) -> Option<Vec<Found>> {
        let keys = Vec::from_iter(locks.iter().flat_map(|lock| lock.claim.keys.iter()));
        let mut values = Vec::with_capacity(keys.len());
        for page in keys.chunks(LOCKS_PER_PAGE) {
            let reads = page.iter().map(|key| ask(&[b"GET", key])).collect();
            values.extend(self.engine.query_many(master, reads).await.ok()?);
        }

        let mut values = values.iter();
        let judge = |lock: &Arc<LockState>| {
            let own = values.by_ref().take(lock.claim.keys.len());
            own.map(|value| judge(value, &lock.claim)).max()
        };
        locks.iter().map(judge).collect()
    }
}

fn judge(value: &Value, claim: &Claim) -> Found {
    let Some(value) = parse::bytes(value) else {
        return Found::Missing;
    };
    let token = claim.token.as_str();
    match Readers::parse(value) {
        Some(readers) if readers.tokens().any(|reader| *reader == token) => Found::Ours,
        Some(_) if !claim.kind.owns_keys() => Found::Missing,
        _ if String::from_utf8_lossy(value) == token => Found::Ours,
        _ => Found::Foreign,
    }
}
