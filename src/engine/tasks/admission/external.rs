//! Confirms [external locks](crate::engine::shared::external) on the only master, and keeps their
//! entries in its ledger.
//!
//! Invariants:
//! 1. A grant counts only if the handle has found the caller's token on its own socket, followed by
//!    the check of any other grant. So both have reached the same server, and that may vote.
//! 2. A lock is entered before its key is found, and callers set no key against another's entry. So an
//!    eviction never lets a second caller in.
//! 3. An entry lasts no longer than the watchdog's TTL, and is renewed. So a crashed holder's ends
//!    soon, even if its key was to last for hours.
//! 4. Nothing interrupts the holder of an evicted key, so its entry is renewed until its release.

use super::{AdmissionDriver, State};
use crate::engine::shared::{Confirmation, LockState, Recollection, Ruling, until};
use crate::master::commands::ledger;
use crate::master::commands::parse::{self, into_result};
use crate::master::{AdmissionCheck, Fault, FaultKind, Key, ask, eviction, server_time};
use crate::quorum::{Eviction, Known, Moment, Verdict};
use crate::sys::clock;
use futures_util::StreamExt;
use futures_util::stream::iter;
use redis::{Cmd, Value};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

pub(super) const MASTER: usize = 0;
/// How many entries are renewed at once. All of them together could overflow the link's backlog.
const CONCURRENT_RENEWALS: usize = 256;

impl AdmissionDriver {
    /// Rules on a key that has `token`. The lock is tracked if the caller may come to rely on it.
    pub(crate) async fn confirm(&self, lock: Arc<LockState>, token: Vec<u8>) -> Confirmation {
        let ruling = self.rule_on(&lock, &token).await;
        let ruling = ruling.unwrap_or_else(Ruling::Failed);
        if matches!(ruling, Ruling::Granted | Ruling::Unjudged(_)) {
            self.engine.track(&lock);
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
            is_ledger_evictable: self.engine.links()[MASTER].ledger.evictable_key().is_some(),
        }
    }

    async fn rule_on(&self, lock: &LockState, token: &[u8]) -> Result<Ruling, Fault> {
        // The ACL may allow more by now. Without a watchdog, callers ask rarely enough for its log.
        let known = self.state.borrow().machine.view(MASTER).known;
        if known == Known::Unreadable && !lock.is_watched() {
            self.recheck_admission(MASTER);
        }

        // A refusal can end a wait early, so it must not be older than an operator's admission.
        let quarantine_end = self.engine.core.quarantine_end();
        if quarantine_end > Some(clock::now()) && self.engine.links()[MASTER].is_responsive() {
            until(self.engine.connect_deadline(), self.refresh(MASTER)).await;
        }

        // A failed check makes admission read the marker again, which decides the next round.
        for _ in 0..3 {
            let deadline = self.engine.connect_deadline();
            self.engine
                .wait_until(deadline, || self.has_ruled(lock))
                .await;
            self.engine.capacity(deadline).await;

            if lock.is_watched() && self.evicts_expiring_keys().await? {
                if self.ledger().is_none() {
                    return Ok(Ruling::Evictable);
                }
                let is_unlisted = lock.claim.is_unlisted.load(Relaxed);
                lock.claim.has_heartbeat.store(is_unlisted, Relaxed);
            }

            let now = clock::now();
            let voter = self.engine.links().check_voter(MASTER, now);
            let ruling = self.state.borrow().ruling(voter, now);
            let check = self.grant_check(MASTER);
            let check = check.filter(|_| matches!(ruling, Ruling::Granted));

            let may_grant = matches!(ruling, Ruling::Granted | Ruling::Unjudged(_));
            let _asking = may_grant.then(|| self.engine.ask_externally());

            match self.find_key(lock, token, ruling, check.as_deref()).await? {
                Some(ruling) => return Ok(ruling),
                None => self.recheck_admission(MASTER),
            }
        }
        Ok(Ruling::Refused(AdmissionCheck::failure()))
    }

    /// Whether waiting would not improve the verdict. A reconnect can hang, so it is awaited only for
    /// a lock that would otherwise never expire, or lack its entry.
    fn has_ruled(&self, lock: &LockState) -> bool {
        let (link, now) = (&self.engine.links()[MASTER], clock::now());
        let is_due = match self.state.borrow().machine.verdict(MASTER, now) {
            Verdict::Undecided { until } => until.is_none_or(|end| end <= now),
            _ => false,
        };
        let is_listed = link.ledger.key().is_some() && !lock.claim.is_unlisted.load(Relaxed);
        let needs_handle = lock.is_watched() || is_listed;
        let is_connecting = link.is_starting() || link.is_connecting() && needs_handle;
        !(is_connecting
            || link.is_responsive() && (is_due || !self.idle.get() || link.is_in_doubt()))
    }

    /// Under a new `volatile-*` policy, the watchdog's next extension takes the TTL off each unlisted key.
    pub(super) fn begin_heartbeats(&self) {
        let eviction = self.engine.links()[MASTER].policy.eviction;
        if eviction != Eviction::Volatile || self.ledger().is_none() {
            return;
        }

        for lock in self.engine.holds() {
            if lock.is_watched() && lock.claim.is_unlisted.load(Relaxed) {
                lock.claim.has_heartbeat.store(true, Relaxed);
            }
        }
    }

    /// Whether only a TTL makes a key evictable.
    async fn evicts_expiring_keys(&self) -> Result<bool, Fault> {
        let (policy, may_be_proxy) = {
            let link = &self.engine.links()[MASTER];
            (link.policy, link.may_be_proxy)
        };

        // A managed service that hides its policy has a volatile one by default. A proxy lacks the
        // command, or passes on the refusal of such a service.
        Ok(match policy.eviction {
            Eviction::Never | Eviction::AllKeys => false,
            Eviction::Unknown if may_be_proxy => {
                let replies = self.engine.query_many(MASTER, vec![eviction::read()]);
                into_result(replies.await?.pop()).is_err_and(|fault| fault.has_code("NOPERM"))
            }
            Eviction::Unknown => true,
            // Without a limit, a forbidden ledger is no reason to do without the watchdog.
            Eviction::Volatile => policy.can_evict || self.ledger().is_some(),
        })
    }

    /// Returns `ruling` if the key is there; `None` if the check fails.
    async fn find_key(
        &self,
        lock: &LockState,
        token: &[u8],
        ruling: Ruling,
        check: Option<&AdmissionCheck>,
    ) -> Result<Option<Ruling>, Fault> {
        let may_grant = matches!(ruling, Ruling::Granted | Ruling::Unjudged(_));
        let ledger = self.ledger().filter(|_| may_grant);
        let entry = (ledger.as_ref()).and_then(|ledger| entry_for(lock, ledger, clock::now()));

        // If the ledger was evicted too, a holder may have entered its lock since the key was set.
        let evictable = self.engine.links()[MASTER].ledger.evictable_key().cloned();
        let reread = evictable.filter(|_| may_grant);
        let keys = lock.claim.keys.as_slice();
        let mut commands =
            Vec::from_iter(reread.iter().flat_map(|it| ledger::read_entries(keys, it)));

        // An extension also shows that the ACL lets the watchdog do its work.
        commands.extend(entry);
        commands.push(match lock.is_watched() {
            true => (lock.claim).extension(lock.lease().ttl_ms(), ledger.as_deref()),
            false => ask(&[b"GET", lock.claim.keys.first()]),
        });
        commands.extend(check.iter().flat_map(|check| check.marker.commands()));

        let sent_at = clock::now();
        let eviction = self.engine.links()[MASTER].policy.eviction;
        let reads_policy = may_grant && self.engine.links()[MASTER].is_policy_due(sent_at);
        commands.extend(reads_policy.then(eviction::read));

        let mut replies = self.engine.query_many(MASTER, commands).await?;
        if reads_policy {
            self.engine.handle_policy(MASTER, &mut replies, sent_at);
        }
        let link = &self.engine.links()[MASTER];
        let is_outdated = may_grant && (link.doubts.ledger || link.policy.eviction != eviction);
        if is_outdated || check.is_some_and(|check| !check.marker.verify(&mut replies)) {
            return Ok(None);
        }
        let found = into_result(replies.pop())?;
        into_result(replies.last().cloned().or(Some(Value::Nil)))?;
        if let [time, entries, ..] = &replies[..]
            && lists_another(time, entries, token)
        {
            let fault = Fault::with_detail(FaultKind::NotAdmitted, "its ledger keeps changing");
            return Ok(Some(Ruling::RollCall(Duration::ZERO, fault)));
        }

        let is_ours = found == Value::Int(1) || parse::bytes(&found) == Some(token);
        Ok(Some(if is_ours { ruling } else { Ruling::Missing }))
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
        let listing = ledger::parse_entries(replies).flatten().flatten().next();
        let listing = listing.filter(|(holder, _)| holder == token);
        let Some((ledger, (_, listed_for))) = ledger.zip(listing) else {
            return Ok(());
        };
        if lock.was_lost_by_watchdog() {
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

    /// Removes a lock's entry or heartbeat, and leaves its key to the caller.
    pub(crate) async fn unlist(&self, lock: Arc<LockState>) -> Result<(), Fault> {
        self.engine.reachable().await;
        let Some(ledger) = self.ledger() else {
            return Ok(());
        };

        // The key gets its TTL back, in case the caller dies before it has deleted that.
        let claim = &lock.claim;
        let mut removal = ledger::unlist(&claim.keys, &claim.token, &ledger);
        if claim.has_heartbeat.swap(false, Relaxed) {
            removal = ledger::heartbeat(&claim.keys, &claim.token, lock.lease().ttl_ms(), &ledger);
            removal.arg("end");
        }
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
                if (voter.is_in_roll_call || voter.awaits_ledger) && !voter.is_overdue() =>
            {
                Ruling::RollCall(now.until(end), fault)
            }
            Verdict::Undecided { .. } => Ruling::Refused(fault),
            Verdict::QuarantinedUntil(end) if now < end => Ruling::Refused(fault),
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

/// Takes the replies to [`ledger::read_entries`] for one key.
fn lists_another(time: &Value, entries: &Value, token: &[u8]) -> bool {
    let now = server_time(time);
    let mut entries = ledger::entries(parse::text(entries).unwrap_or_default());
    entries.any(|(holder, deadline)| holder.as_bytes() != token && Some(deadline) > now)
}
