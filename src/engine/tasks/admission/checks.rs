//! Compares a master with admission's latest reading, while no grant would reveal a change.
//!
//! That is needed in four cases:
//! - The handle has a long hold, and must act if the master is emptied. `holds.rs` looks for its keys.
//! - It has been subscribed for long, so that a roll call would wait for its answer.
//! - The master is waiting to vote, and an operator may admit it.
//! - It is a group, whose new replication links must be recorded before the older ones break.
//!
//! Invariant: a lock is checked at most one [`HOLD_CHECK`] after its grant or its previous check,
//! unless it has ended by then.

use super::AdmissionDriver;
use super::holds::Finding;
use super::put_back::Stage;
use crate::engine::client::{Attendant, Command, Stay};
use crate::engine::shared::until;
use crate::engine::tasks::ledger::read_policy;
use crate::master::commands::ledger::Ledger;
use crate::master::commands::parse;
use crate::master::restart::check::is_same_marker;
use crate::master::restart::snapshot::Snapshot;
use crate::master::{MarkerCheck, ask, links};
use crate::quorum::{Channel, Eviction, HOLD_CHECK, Moment, Replication};
use crate::sys::clock;
use futures_util::future::join;
use redis::Value;
use std::cell::Cell;
use std::collections::BTreeSet;
use tokio::sync::{Notify, watch};

/// What a check has found changed.
#[derive(Clone, Copy, PartialEq)]
enum Change {
    None,
    Marker,
    /// The replication ID, or a group's links or count of synchronizations.
    Replication,
}

/// The checks of one master.
#[derive(Default)]
pub(super) struct Checks {
    /// Set if the next one is wanted at once.
    is_wanted: Cell<bool>,
    /// Set while keys are being put back in a quarantine.
    pub(super) is_reclaiming: Cell<bool>,
    wake: Notify,
    begun: Cell<u64>,
    ended: watch::Sender<u64>,
}

impl Checks {
    pub(super) fn request(&self) {
        self.is_wanted.set(true);
        self.wake.notify_one();
    }
}

impl AdmissionDriver {
    /// Never returns, unless the handle writes no markers.
    pub(crate) async fn run_checks(&self, master: usize) {
        if !self.engine.core.settings.takes_roll_calls() {
            return;
        }

        let checks = &self.checks[master];
        let mut checked_at = Moment::ZERO;
        let mut watched_since = None;
        loop {
            let now = clock::now();
            let is_watched = self.state.borrow().is_watched(master, now);
            watched_since = watched_since.or(Some(now)).filter(|_| is_watched);

            // A lock, a subscription or a watch that begins meanwhile is due later than these.
            let oldest_hold = self.engine.oldest_hold();
            let present_since = self.stay(master).map(|stay| stay.since);
            let since = [oldest_hold, present_since, watched_since]
                .into_iter()
                .flatten()
                .min();
            let due = since.map(|since| since.max(checked_at).plus(HOLD_CHECK));

            if !checks.is_wanted.take() && due.is_none_or(|due| now < due) {
                tokio::select! {
                    biased;
                    () = checks.wake.notified() => continue,
                    () = self.engine.progress.notified(), if due.is_none() => continue,
                    woken = until(due.unwrap_or(Moment::MAX), self.new_links[master].notified()), if due.is_some() => {
                        if woken.is_none() {
                            continue;
                        }
                    }
                }
            }

            checked_at = clock::now();
            checks.begun.update(|count| count + 1);
            let stay = self.stay(master);
            join(self.check(master, stay), self.check_ledger(master, stay)).await;
            self.reclaim().await;
            checks.ended.send_replace(checks.begun.get());
        }
    }

    /// Returns once the sole master has been checked for a loss, and any keys are back.
    pub(crate) async fn check_for_loss(&self) {
        let checks = &self.checks[0];
        let next = checks.begun.get() + 1;
        checks.request();

        // A silent server must not keep the holder from learning of a loss.
        let mut ended = checks.ended.subscribe();
        let mut wait = async |deadline| {
            until(deadline, ended.wait_for(|count| *count >= next))
                .await
                .is_some()
        };
        let is_restoring = || {
            let state = self.state.borrow();
            state.remembered[0].restoring_until.is_some()
                || state.reclaim.is_due()
                || checks.is_reclaiming.get()
        };
        if !wait(self.engine.connect_deadline()).await && is_restoring() {
            wait(clock::now().plus(self.engine.core.settings.roll_call_limit())).await;
        }
    }

    fn stay(&self, master: usize) -> Option<Stay> {
        self.engine.links()[master].attendant.stay()
    }

    /// Returns `None` if the master has not answered. The next check then makes up for it.
    async fn check(&self, master: usize, stay: Option<Stay>) -> Option<()> {
        let sent_at = clock::now();
        let (change, stage) = self.compare(master).await?;
        let was_member = change != Change::Marker && self.marker(master).is_some();

        let is_called = stay.is_some() && stage != Stage::Closed;
        let may_answer = is_called && self.await_earlier_attempts(sent_at).await;
        let is_suspect = change == Change::Marker || is_called;
        let is_objecting = self.state.borrow().remembered[master].has_lost_lock(clock::now());
        let finding = match self.engine.oldest_hold() {
            Some(_) => self.examine(master, is_suspect, stage.roll_call()).await?,
            None => Finding::Intact,
        };

        if finding == Finding::Lost {
            // Another reading would cancel the objection that is under way.
            if change == Change::Marker || !is_objecting {
                self.object(master).await;
            }
            return Some(());
        } else if change == Change::Marker || finding == Finding::Restorable {
            self.recheck_admission(master);
        } else if change == Change::Replication {
            self.refresh(master).await;
        }

        // The keys must have been found after the marker was written, and admission must accept that.
        let examined_in = match finding {
            Finding::Restorable => self.put_back().await,
            _ => stage.roll_call(),
        };
        let stay = stay?;
        if is_called || finding == Finding::Restorable {
            let marker = self.judged_roll_call(master).await?;
            if examined_in.is_none_or(|examined| examined.since != marker.since) {
                self.checks[master].request();
            } else if may_answer {
                self.engine
                    .answer(master, stay, Channel::Marker(marker.since));
            }
        } else if was_member {
            self.find_deleted(master, self.checks[master].begun.get())
                .await;
            self.close_gap(master, stay).await;
        }
        Some(())
    }

    /// Every ledger is answered: neither its ID nor a hidden policy shows whether anybody waits.
    async fn check_ledger(&self, master: usize, stay: Option<Stay>) -> Option<()> {
        stay.map(|stay| stay.since).or(self.engine.oldest_hold())?;

        // Under a new policy, rivals wait until this handle has entered its locks.
        if self.engine.links()[master].policy.eviction == Eviction::Never {
            read_policy(&self.engine, master).await?;
        }

        let is_unused = matches!(self.engine.links()[master].ledger, Ledger::Unused);
        let answer = match is_unused {
            true => Channel::NO_LEDGER,
            false => Channel::Ledger(self.relist(master).await?.parse().ok()?),
        };
        self.engine.answer(master, stay?, answer);
        Some(())
    }

    /// Has admission act on a lock that cannot be put back, and tells the holders that have a rival.
    pub(super) async fn object(&self, master: usize) {
        self.engine.attendant(master, Attendant::handle_gap);
        self.recheck_admission(master);
        self.report_rivals().await;
    }

    /// Waits briefly for the attempts that may turn a grant from before `moment` into a lock. Returns
    /// whether they are decided. The check after a later grant reveals the loss.
    pub(super) async fn await_earlier_attempts(&self, moment: Moment) -> bool {
        let are_decided = || !self.engine.has_undecided_attempt(moment);
        let deadline = clock::now().plus(HOLD_CHECK / 10);
        self.engine.wait_until(deadline, are_decided).await;
        are_decided()
    }

    /// Reads the marker without a confirmation, and the replication of a master that is watched.
    ///
    /// `INFO stats` is over half of the reply, but nothing else shows a brief backup or a reset of the
    /// statistics. Both change the count that must stay recorded for clients that cannot list links.
    async fn compare(&self, master: usize) -> Option<(Change, Stage)> {
        let sent_at = clock::now();
        let watched = self.watched(master);
        let commands = match &watched {
            Some((check, recorded)) => {
                let list = recorded.as_ref().map(|_| links::list());
                list.into_iter().chain(check.commands()).collect()
            }
            None => vec![ask(&[b"GET", &self.engine.group(master).marker_key()])],
        };
        let reply = self.engine.observe(master, Command::Many(commands)).await?;
        let mut values = reply.into_sequence().ok()?;

        // Admission may have taken another reading meanwhile, which is then the one to compare with.
        let stored = parse::into_result(values.last().cloned()).ok()?;
        let stored = parse::bytes(&stored).unwrap_or_default();
        let stage = Stage::of(stored);
        let is_same = |known: &Snapshot| is_same_marker(&known.stored[0], stored);
        let mut state = self.state.borrow_mut();
        match state.snapshot(master).map(is_same) {
            Some(false) => return Some((Change::Marker, stage)),
            Some(true) if state.admission(master).is_some() => {
                state.remembered[master].handle_contact(sent_at);
            }
            _ => {}
        }
        drop(state);

        let has_failed = values.iter().any(|it| matches!(it, Value::ServerError(_)));
        let Some((check, recorded)) = watched.filter(|_| !has_failed) else {
            return Some((Change::None, stage));
        };

        let mut texts = values.iter().filter_map(parse::text);
        if let Some(info) = texts.find(|text| text.contains("connected_slaves:")) {
            self.check_replicas(master, &links::parse_info(info, "", false));
        }

        // The check removes its own replies, which leaves the list of links as the last.
        let is_same = check.verify(&mut values);
        let are_recorded = recorded
            .zip(values.last())
            .is_none_or(|(recorded, list)| links::ids(list).iter().all(|id| recorded.contains(id)));

        let is_current = self.watched(master).is_some_and(|(now, _)| now == check);
        Some(match is_current && !(is_same && are_recorded) {
            true => (Change::Replication, stage),
            false => (Change::None, stage),
        })
    }

    /// What to compare a master with, while its admission can change without any request noticing, or
    /// its records can be evicted.
    fn watched(&self, master: usize) -> Option<(MarkerCheck, Option<Vec<u64>>)> {
        let state = self.state.borrow();
        let snapshot = state.snapshot(master)?;
        let (check, links) = self.expectations(master, snapshot);
        (state.is_watched(master, clock::now()) || !check.records.is_empty())
            .then_some((check, links))
    }

    /// Warns of more replicas than the URL states. That decides nothing: a hung one stays listed.
    pub(super) fn check_replicas(&self, master: usize, replication: &Replication) {
        let acknowledging = replication
            .lines
            .iter()
            .filter(|line| line.acknowledged > 0);
        let found = BTreeSet::from_iter(acknowledging.map(|line| line.address)).len();
        let number = master + 1;
        let stated = self.engine.group(master).replicas();
        if stated > 0 && found > stated.into() {
            self.engine.notice(format!(
                "master {number} lists {found} replicas, but its URL has replicas={stated}; if all of \
                 them run, a failover can give two holders"
            ));
        }
    }
}
