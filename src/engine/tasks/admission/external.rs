//! Confirms [external locks](crate::engine::shared::external) on the only master, and keeps their
//! entries in its ledger.
//!
//! Invariants:
//! 1. A grant counts only if the handle has found the caller's token on its own socket, followed by
//!    the check of any other grant. So both have reached the same server, and that may vote.
//! 2. The ledger is read after the key was set, and written before the key is found. Of two holders
//!    that an eviction separates, the second therefore sees the entry of the first.
//! 3. An entry lasts no longer than the watchdog's TTL, and is renewed. So a crashed holder's ends
//!    soon, even if its key was to last for hours.
//! 4. Nothing interrupts the holder of an evicted key, so its entry is renewed until its release.

use super::{AdmissionDriver, State};
use crate::engine::shared::{Confirmation, LockState, Recollection, Ruling};
use crate::master::commands::ledger::{self, Listing};
use crate::master::commands::parse::{self, into_result};
use crate::master::restart::marker::{info, number};
use crate::master::{AdmissionCheck, Fault, Key, Keys, ask, eviction};
use crate::quorum::{Eviction, Moment, Token, Verdict};
use crate::sys::clock;
use futures_util::StreamExt;
use futures_util::stream::iter;
use redis::{Cmd, Value};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub(super) const MASTER: usize = 0;
/// Ends the token of a listed lock that another process may also release with a bare `DEL`.
pub const DELETABLE_SUFFIX: &str = "00000000";
/// How many entries are renewed at once. All of them together could overflow the link's backlog.
const CONCURRENT_RENEWALS: usize = 256;

impl AdmissionDriver {
    /// Rules on a key that has `token`. The lock is tracked if the caller may come to rely on it.
    pub(crate) async fn confirm(&self, lock: Arc<LockState>, token: Vec<u8>) -> Confirmation {
        let ruling = self.rule_on(&lock, &token).await;
        let ruling = ruling.unwrap_or_else(Ruling::Failed);
        if matches!(ruling, Ruling::Granted | Ruling::Unjudged(_)) {
            self.engine.track(lock);
        }

        let state = self.state.borrow();
        let snapshot = state.snapshot(MASTER);
        let snapshot = snapshot.filter(|_| matches!(ruling, Ruling::Granted));
        let recollection = snapshot.map(|snapshot| {
            let (mut remembered, process) = (state.remembered[MASTER], snapshot.process());
            remembered.handle_contact(clock::now());
            Recollection {
                remembered,
                process,
            }
        });
        let marker = snapshot.map(|snapshot| String::from_utf8_lossy(&snapshot.stored[0]));
        Confirmation {
            ruling,
            marker: marker.unwrap_or_default().into_owned(),
            recollection,
            has_ledger: self.ledger().is_some(),
        }
    }

    async fn rule_on(&self, lock: &LockState, token: &[u8]) -> Result<Ruling, Fault> {
        // A failed check makes admission read the marker again, which decides the next round.
        for _ in 0..3 {
            let deadline = self.engine.connect_deadline();
            self.engine
                .wait_until(deadline, || self.has_ruled(lock))
                .await;
            self.engine.capacity(deadline).await;
            if lock.is_watched() && self.would_expose(lock).await? {
                return Ok(Ruling::Evictable);
            }

            let now = clock::now();
            let voter = self.engine.links().check_voter(MASTER, now);
            let ruling = self.state.borrow().ruling(voter, now);
            let check = self.grant_check(MASTER);
            let check = check.filter(|_| matches!(ruling, Ruling::Granted));

            match self.find_key(lock, token, ruling, check.as_deref()).await? {
                Some(ruling) => return Ok(ruling),
                None => self.recheck_admission(MASTER),
            }
        }
        Ok(Ruling::Refused(AdmissionCheck::failure()))
    }

    /// Whether waiting would not improve the verdict. A reconnect can hang, so it is awaited only for
    /// a lock that would otherwise never expire.
    fn has_ruled(&self, lock: &LockState) -> bool {
        let (link, now) = (&self.engine.links()[MASTER], clock::now());
        let is_due = match self.state.borrow().machine.verdict(MASTER, now) {
            Verdict::Undecided { until } => until.is_none_or(|end| end <= now),
            _ => false,
        };
        let is_connecting = link.is_starting() || link.is_connecting() && lock.is_watched();
        !(is_connecting || link.is_responsive() && (is_due || !self.idle.get()))
    }

    /// Whether only its TTL makes the key evictable, and no ledger would make up for that.
    async fn would_expose(&self, lock: &LockState) -> Result<bool, Fault> {
        if self.ledger().is_some() && !lock.claim.is_unlisted.load(Relaxed) {
            return Ok(false);
        }
        let (eviction, may_be_proxy) = {
            let link = &self.engine.links()[MASTER];
            (link.eviction, link.may_be_proxy)
        };

        // A managed service that hides its policy has a volatile one by default. A proxy only
        // lacks the command, but Redis 6.0 looks like one if it forbids that.
        Ok(match eviction {
            Eviction::Never | Eviction::AllKeys => false,
            Eviction::Unknown if may_be_proxy => {
                let replies = self.engine.query_many(MASTER, vec![eviction::read()]);
                into_result(replies.await?.pop()).is_err_and(|fault| fault.has_code("NOPERM"))
            }
            Eviction::Unknown | Eviction::Volatile => true,
        })
    }

    /// Returns `ruling`, unless the key or the ledger contradicts it; `None` if it takes another round.
    async fn find_key(
        &self,
        lock: &LockState,
        token: &[u8],
        ruling: Ruling,
        check: Option<&AdmissionCheck>,
    ) -> Result<Option<Ruling>, Fault> {
        let (claim, lease, sent_at) = (&lock.claim, lock.lease(), clock::now());
        let may_grant = matches!(ruling, Ruling::Granted | Ruling::Unjudged(_));
        let ledger = self.ledger().filter(|_| may_grant);

        // Its entry from an earlier round would hide another holder's.
        let mut commands = Vec::new();
        if let Some(ledger) = &ledger {
            if claim.listed.get().contains(MASTER) {
                let removal = ledger::unlist(&claim.keys, &claim.token, ledger);
                self.engine.query(MASTER, removal).await?;
            }
            commands.extend(ledger::read_entries(claim.keys.as_slice(), ledger));
            commands.extend(entry_for(lock, ledger, sent_at));
        }
        // An extension also shows that the ACL lets the watchdog do its work.
        commands.push(match lock.is_watched() {
            true => (claim.primitive).extend(&claim.keys, &claim.token, lease.ttl_ms()),
            false => ask(&[b"GET", claim.keys.first()]),
        });
        commands.extend(check.iter().flat_map(|check| check.marker.commands()));

        let mut replies = self.engine.query_many(MASTER, commands).await?;
        if check.is_some_and(|check| !check.marker.verify(&mut replies)) {
            return Ok(None);
        }
        let found = into_result(replies.pop())?;
        let mut replies = replies.into_iter();
        let holder = listed_holder(replies.by_ref().take(2))?;
        into_result(Some(replies.next().unwrap_or(Value::Nil)))?;

        // A full server may have evicted this key too. Another token shows another server.
        let is_ours = found == Value::Int(1) || parse::bytes(&found) == Some(token);
        let is_gone = matches!(found, Value::Nil | Value::Int(-1));
        Ok(match holder.filter(|_| is_ours || is_gone) {
            Some((holder, _)) if self.unlist_if_deleted(&claim.keys, &holder).await? => None,
            Some(_) => Some(Ruling::Busy),
            None if is_ours => Some(ruling),
            None => Some(Ruling::Missing),
        })
    }

    /// Removes the entry of a `holder` whose key is gone, if that can only have been a release.
    async fn unlist_if_deleted(&self, keys: &Keys, holder: &[u8]) -> Result<bool, Fault> {
        let is_deletable = holder.ends_with(DELETABLE_SUFFIX.as_bytes());
        let Some(ledger) = self.ledger().filter(|_| is_deletable) else {
            return Ok(false);
        };

        let replies = self.engine.query_many(MASTER, vec![info("stats")]).await?;
        let stats = replies.first().and_then(parse::text).unwrap_or_default();
        if number(stats, "evicted_keys") != Some(0) {
            return Ok(false);
        }

        let token = Token::from_text(&String::from_utf8_lossy(holder));
        let removal = ledger::unlist(keys, &token, &ledger);
        self.engine.query(MASTER, removal).await.map(|_| true)
    }

    /// Makes a lock's validity and its entry match its key, which the caller may have extended.
    pub(crate) async fn follow(&self, lock: Arc<LockState>) -> Result<(), Fault> {
        self.engine.reachable().await;
        let (claim, ledger) = (&lock.claim, self.ledger());
        let (key, token) = (claim.keys.first(), claim.token.as_str().as_bytes());
        let mut commands = vec![ask(&[b"GET", key]), ask(&[b"PTTL", key])];
        commands
            .extend((ledger.iter()).flat_map(|it| ledger::read_entries(claim.keys.as_slice(), it)));

        // An evicted key leaves the validity as it is, since its holder is still at work.
        let mut replies = self.engine.query_many(MASTER, commands).await?.into_iter();
        let (value, ttl, now) = (into_result(replies.next())?, replies.next(), clock::now());
        if let Some(Value::Int(ms)) = ttl.filter(|_| parse::bytes(&value) == Some(token)) {
            let left = u64::try_from(ms).map_or(Duration::MAX, Duration::from_millis);
            lock.expire_at(now.plus(left));
        }

        // A missing entry stays missing, or this would undo a forced release.
        let listing = listed_holder(replies)?.filter(|(holder, _)| holder == token);
        let Some((ledger, (_, listed_for))) = ledger.zip(listing) else {
            return Ok(());
        };
        if lock.was_lost_by_watchdog() {
            if value == Value::Nil && self.unlist_if_deleted(&claim.keys, token).await? {
                return Ok(());
            }
            lock.expire_at(now.plus(lock.lease().ttl()));
        }

        let Some(entry) = entry_for(&lock, &ledger, now) else {
            return Ok(());
        };
        let is_shortened = lock.valid_until() < now.plus(listed_for);
        let removal = is_shortened.then(|| ledger::unlist(&claim.keys, &claim.token, &ledger));
        let commands = removal.into_iter().chain([entry]).collect();
        self.engine.query_many(MASTER, commands).await.map(drop)
    }

    /// Removes a lock's entry, and leaves its key to the caller.
    pub(crate) async fn unlist(&self, lock: Arc<LockState>) -> Result<(), Fault> {
        self.engine.reachable().await;
        let Some(ledger) = self.ledger() else {
            return Ok(());
        };
        let removal = ledger::unlist(&lock.claim.keys, &lock.claim.token, &ledger);
        self.engine.query(MASTER, removal).await.map(drop)
    }

    /// Renews the entries that no watchdog does. Never returns.
    pub(crate) async fn run_renewals(&self) {
        loop {
            tokio::time::sleep(self.engine.core.ttl(None) / 3).await;

            let mut holds = self.engine.holds();
            holds.retain(|lock| !lock.is_watched() || lock.was_lost_by_watchdog());
            holds.retain(|lock| !lock.claim.is_unlisted.load(Relaxed));
            if self.ledger().is_some() {
                let renew = async |lock| drop(self.follow(lock).await);
                let renewals = iter(holds).for_each_concurrent(CONCURRENT_RENEWALS, renew);
                renewals.await;
            }
        }
    }

    fn ledger(&self) -> Option<Key> {
        self.engine.links()[MASTER].ledger.key().cloned()
    }
}

impl State {
    /// What it means for an external lock that the only master's `vote` counts, or does not.
    pub(super) fn ruling(&self, vote: Result<(), Fault>, now: Moment) -> Ruling {
        let Err(fault) = vote else {
            return Ruling::Granted;
        };
        let voter = self.voter(MASTER, now);
        match voter.verdict {
            Verdict::Undecided { until: Some(end) }
                if voter.is_in_roll_call || voter.awaits_ledger =>
            {
                Ruling::RollCall(now.until(end), fault)
            }
            Verdict::Undecided { .. } => Ruling::Refused(fault),
            Verdict::QuarantinedUntil(end) if end > now => Ruling::Refused(fault),
            _ => Ruling::Unjudged(fault),
        }
    }
}

/// The command that enters `lock` for the rest of its validity, unless it is to have no entry.
fn entry_for(lock: &LockState, ledger: &[u8], now: Moment) -> Option<Cmd> {
    let (claim, lease) = (&lock.claim, lock.lease());
    if claim.is_unlisted.load(Relaxed) {
        return None;
    }
    claim.listed.insert(MASTER);

    let left = u64::try_from(now.until(lock.valid_until()).as_millis());
    let ttl_ms = left.ok().filter(|_| !lock.is_watched()).unwrap_or(u64::MAX);
    let call = ledger::relist(&claim.keys, &claim.token, ttl_ms.min(lease.ttl_ms()));
    Some(ledger::record(
        &call,
        &claim.keys,
        ledger::Action::Keep,
        ledger,
    ))
}

/// Whom the replies to [`ledger::read_entries`] list, if there are any.
fn listed_holder(replies: impl Iterator<Item = Value>) -> Result<Option<Listing>, Fault> {
    match ledger::parse_entries(replies).next() {
        Some(Err(reply)) => into_result(Some(reply)).map(|_| None),
        Some(Ok(listing)) => Ok(listing),
        None => Ok(None),
    }
}
