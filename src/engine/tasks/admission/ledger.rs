//! Reads the age of a master's ledger, and enters this handle's locks in a new one.
//!
//! A ledger is new after an upgrade, a change of the policy, or its own eviction. `Admission` holds
//! its roll call. The first client to find that over records it, since later holders do not answer.
//!
//! Invariant: where the ledger can be evicted, a grant counts only if the ledger that was there after
//! it is the one whose age admission has judged.

use super::AdmissionDriver;
use super::holds::LOCKS_PER_PAGE;
use crate::engine::client::Command;
use crate::engine::shared::LockState;
use crate::master::commands::ledger::{self, Ledger, Tended};
use crate::master::commands::parse::{self, into_result};
use crate::master::restart::roll::{self, Roll};
use crate::master::{Fault, FaultKind, ask, server_time};
use crate::quorum::{Attendance, Channel, Full, Moment};
use crate::sys::clock;
use futures_util::future::{OptionFuture, join, join_all};
use redis::Value;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// A ledger on whose age the votes of its master depend.
#[derive(Clone)]
pub(super) struct DatedLedger {
    pub(super) id: String,
    age: Duration,
    read_at: Moment,
    /// The latest count, while its roll call goes on.
    pub(super) attendance: Option<Attendance>,
}

impl DatedLedger {
    pub(super) fn age(&self, now: Moment) -> Duration {
        self.age.saturating_add(now.since(self.read_at))
    }
}

impl AdmissionDriver {
    /// The master's ledger, if votes depend on its age. It is created if it is missing.
    pub(super) async fn open_ledger(&self, master: usize) -> Result<Option<DatedLedger>, Fault> {
        let known = self.state.borrow().masters[master].ledger.clone();
        let key = (self.engine.links()[master].ledger.key_with_roll_call()).cloned();
        let is_due = known
            .as_ref()
            .is_none_or(|known| known.attendance.is_some());
        let Some(key) = key.filter(|_| is_due && !self.is_read_only()) else {
            return Ok(known);
        };

        let engine = &self.engine;
        let read_end = engine
            .countable_roll(master)
            .map(|_| engine.query(master, ledger::read_end(&key)));
        let tend = engine.query(master, ledger::tend(&key));
        let (tended, ended) = join(tend, OptionFuture::from(read_end)).await;
        let Tended { id, age, .. } = Tended::parse(&tended?)?;
        let read_at = clock::now();

        let is_open = ended
            .transpose()?
            .is_some_and(|ended| parse::text(&ended) != Some(&id));
        let attendance = match is_open {
            true => self.count_for_ledger(master, &key, &id, age).await?,
            false => None,
        };
        Ok(Some(DatedLedger {
            id,
            age,
            read_at,
            attendance,
        }))
    }

    /// Returns `None` once the roll call of the ledger with this `id` and `age` is over.
    async fn count_for_ledger(
        &self,
        master: usize,
        key: &[u8],
        id: &str,
        age: Duration,
    ) -> Result<Option<Attendance>, Fault> {
        let config = self.engine.core.settings.markers.config();
        let Some(micros) = id.parse().ok().filter(|_| age < config.quarantine()) else {
            return Ok(None);
        };

        let counted = self.count(master, Channel::Ledger(micros), ledger::time_of(micros));
        match counted.await? {
            Some(count) if count.is_complete::<Full>(age, &config) => {
                // Without the record, the next client counts again.
                drop(self.engine.query(master, ledger::record_end(key, id)).await);
                Ok(None)
            }
            count => Ok(count),
        }
    }

    /// A new socket to `master` is about to take requests.
    pub(in crate::engine::tasks) fn handle_ledger(
        &self,
        master: usize,
        ledger: &Ledger,
        is_first: bool,
    ) {
        let state = &mut *self.state.borrow_mut();

        // A ledger whose roll call is over needs no further round trip.
        if let Ledger::Kept {
            found: Some(found),
            has_ended: true,
            ..
        } = ledger
        {
            state.masters[master].ledger = Some(DatedLedger {
                id: found.id.clone(),
                age: found.age,
                read_at: clock::now(),
                attendance: None,
            });
        }

        let listed_in = &mut state.known_ids[master].listed_in;
        match ledger {
            // Entering its locks again could undo a forced release.
            Ledger::Kept { found, .. } if is_first => *listed_in = found.clone().map(|it| it.id),
            Ledger::Kept { .. } => {}
            Ledger::Unused | Ledger::Unneeded | Ledger::Forbidden(_) => *listed_in = None,
        }
    }

    /// The current socket has chosen its `ledger` anew. A roll call may be waiting for this handle.
    pub(in crate::engine::tasks) fn handle_new_choice(&self, master: usize, ledger: &Ledger) {
        self.recheck(master);
        self.handle_ledger(master, ledger, false);
        self.checks[master].request();
        if self.engine.core.settings.is_external {
            self.begin_heartbeats();
        }
    }

    /// Suspends the vote for a roll call, if the ledger is not the one whose age admission has judged.
    pub(in crate::engine::tasks) fn handle_tended(&self, master: usize, tended: Option<Tended>) {
        let judged = self.state.borrow().masters[master].ledger.clone();
        if judged
            .zip(tended)
            .is_some_and(|(judged, tended)| judged.id != tended.id)
        {
            self.recheck_admission(master);
        }
    }

    /// Enters this handle's locks, unless the master's ledger is known to list them. Returns its ID.
    ///
    /// Returns `None` if the master has no ledger or has not answered. The next check then makes up for it.
    pub(super) async fn relist(&self, master: usize) -> Option<String> {
        let engine = &self.engine;
        let key = engine.links()[master].ledger.key().cloned()?;
        let listed_in = self.state.borrow().known_ids[master].listed_in.clone();

        let sent_at = clock::now();
        let read = Command::one(ledger::read_id(&key));
        let id = match parse::text(&engine.observe(master, read).await?) {
            Some(id) if listed_in.as_deref() == Some(id) => return Some(id.to_owned()),
            Some(id) => id.to_owned(),
            None => {
                let create = Command::one(ledger::tend(&key));
                Tended::parse(&engine.observe(master, create).await?)
                    .ok()?
                    .id
            }
        };

        // A lost lock is entered too, since the work under it may not have stopped yet.
        let enter = async |lock: &Arc<LockState>| {
            // An external lock can be valid for longer, and its entry is renewed.
            let left = clock::now().until(lock.valid_until());
            let left = left.min(engine.core.settings.admission.max_ttl);
            let ttl = left.saturating_add(engine.core.settings.admission.drift.of(left));
            let command = Command::Relist {
                claim: Arc::clone(&lock.claim),
                ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
            };
            engine.observe(master, command).await.is_some() || !lock.is_relied_on(clock::now())
        };

        let mut is_complete = self.await_earlier_attempts(sent_at).await;
        let mut holds = engine.holds();
        holds.retain(|hold| hold.claim.granted.get().contains(master));
        holds.retain(|hold| !hold.claim.is_unlisted.load(Ordering::Relaxed));
        for page in holds.chunks(LOCKS_PER_PAGE) {
            is_complete &= !join_all(page.iter().map(enter)).await.contains(&false);
        }
        let listed_in = is_complete.then_some(id);
        (self.state.borrow_mut().known_ids[master].listed_in).clone_from(&listed_in);
        listed_in
    }

    /// The age of the master's ledger, if it may have replaced one that was evicted.
    ///
    /// This is for a read-only handle, which has no vote to go by and creates no ledger.
    pub(in crate::engine::tasks) async fn read_ledger_age(
        &self,
        master: usize,
        has_erased_keys: bool,
    ) -> Result<Option<Duration>, Fault> {
        let ledger = self.engine.links()[master].ledger.clone();
        if let Some(refusal) = ledger.refusal() {
            return Err(refusal.clone());
        }
        let Some(key) = ledger.key_with_roll_call().filter(|_| has_erased_keys) else {
            return Ok(None);
        };

        let read_age = async || {
            let commands = vec![ledger::read_id(key), ledger::read_end(key), ask(&[b"TIME"])];
            let mut replies = self.engine.query_many(master, commands).await?.into_iter();
            let (id, ended) = (into_result(replies.next())?, into_result(replies.next())?);
            let now = server_time(&into_result(replies.next())?);

            let micros = parse::text(&id).and_then(|id| id.parse().ok());
            let Some((micros, now)) = micros.zip(now) else {
                return Ok(None);
            };
            let age = ledger::time_of(micros).until(now);
            if ended != id && self.awaits_holder(master, micros, age).await? {
                let detail = "its ledger is new, and waits for a holder that has not answered";
                return Err(Fault::with_detail(FaultKind::NotAdmitted, detail));
            }
            Ok(Some(age))
        };

        // Any holder would create a missing ledger within a roll call.
        if let Some(age) = read_age().await? {
            return Ok(Some(age));
        }
        tokio::time::sleep(self.engine.core.settings.admission.roll_call).await;
        read_age().await
    }

    /// Whether the roll call of the ledger `id` outlasts its fixed time. A read-only handle needs the
    /// roll for nothing else, so it asks the ACL only now.
    async fn awaits_holder(&self, master: usize, id: u64, age: Duration) -> Result<bool, Fault> {
        let (engine, config) = (&self.engine, self.engine.core.settings.markers.config());
        if !(config.roll_call..config.quarantine()).contains(&age) {
            return Ok(false);
        }

        let roll = Roll::of(engine.endpoints[master].database(), engine.group(master));
        if engine.query(master, roll.ask_acl()).await? == Value::Int(0) {
            return Ok(false);
        }
        let count = roll.count(Channel::Ledger(id), ledger::time_of(id), &config);
        let count = roll::attendance(&engine.query_many(master, count).await?);
        Ok(count.is_some_and(|count| !count.is_complete::<Full>(age, &config)))
    }
}
