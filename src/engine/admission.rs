//! Drives the [`Admission`] state machine, which quarantines restarted masters (R25).
//!
//! Invariant: a verdict is always about the current socket. A new socket resets it before any
//! request is accepted, and requests that depend on it are never replayed.

use super::batch::{Command, Replay};
use super::connection::Connection;
use super::replies::{Replies, Reply};
use super::{Core, Engine, until};
use crate::answer::Answer;
use crate::master::{Fault, FaultKind, MarkerAnswer, marker, read_marker};
use crate::quorum::{
    Admission, AdmissionConfig, Known, Members, Moment, Order, RestartPolicy, ServerTime, Spoilt,
    Verdict, Write,
};
use crate::sys::{clock, lock};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// When to ask again after a transient error, such as LOADING or OOM.
const RETRY_AFTER: Duration = Duration::from_millis(200);
/// When to read an invalid marker again, which an operator has to fix.
const INVALID_RETRY_AFTER: Duration = Duration::from_secs(2);

/// Whether restart protection lets a master vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Membership {
    /// Its grants count.
    Member,
    /// Its grants count, but restarts go unnoticed: the check is forbidden there, or turned off.
    Unwatched,
    /// It restarted and may have lost locks, so its grants do not count yet.
    Quarantined {
        /// The time until they do.
        left: Duration,
    },
    /// It is not admitted yet.
    Undecided {
        /// The time until that can be decided without other masters, if known.
        left: Option<Duration>,
    },
    /// Its restart marker is invalid or has another maximum TTL; its faults say which.
    BadMarker,
    /// It is not connected, or did not answer.
    Unknown,
}

impl Membership {
    pub(super) fn of(verdict: Verdict, now: Moment) -> Self {
        match verdict {
            Verdict::Counts => Self::Member,
            Verdict::Unwatched => Self::Unwatched,
            Verdict::QuarantinedUntil(end) if end <= now => Self::Member,
            Verdict::QuarantinedUntil(end) => Self::Quarantined {
                left: now.until(end),
            },
            Verdict::Undecided { until } => Self::Undecided {
                left: until.map(|end| now.until(end)),
            },
            Verdict::Away => Self::Unknown,
            Verdict::Spoilt(_) => Self::BadMarker,
        }
    }
}

pub(super) struct AdmissionDriver {
    core: Arc<Core>,
    state: RefCell<State>,
    /// Whether no marker request is pending, so that only time can change a verdict.
    idle: Cell<bool>,
    wake: Notify,
}

struct State {
    machine: Admission,
    masters: Vec<Master>,
    /// The machine's verdicts at time zero, so that each quarantine shows its end.
    verdicts: Vec<Verdict>,
}

#[derive(Clone, Default)]
struct Master {
    /// Tags requests. Incrementing it discards the replies to earlier ones.
    generation: u64,
    unanswered: usize,
    /// When unanswered requests time out, or else when to start over after a failure.
    timer: Option<Moment>,
    /// The error that the master returned instead of its marker.
    fault: Option<Fault>,
}

impl AdmissionDriver {
    pub(super) fn new(core: &Arc<Core>) -> Self {
        let terms = core.settings.admission;
        Self {
            state: RefCell::new(State {
                machine: Admission::new(terms),
                masters: vec![Master::default(); terms.masters],
                verdicts: lock(&core.verdicts).clone(),
            }),
            core: Arc::clone(core),
            idle: Cell::new(true),
            wake: Notify::new(),
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.idle.get()
    }

    /// Suspends a master's vote until its marker has been read again.
    pub(super) fn recheck(&self, master: usize) {
        self.update(|state| {
            state.restart(master);
            self.idle.set(false);
        });
        self.wake.notify_one();
    }

    pub(super) fn handle_disconnected(&self, master: usize) {
        self.update(|state| state.give_up(master, None, None));
        self.wake.notify_one();
    }

    /// Whether a grant of `master` counts.
    pub(super) fn admits(&self, master: usize, now: Moment) -> bool {
        let verdict = self.state.borrow().verdicts[master];
        matches!(
            Membership::of(verdict, now),
            Membership::Member | Membership::Unwatched
        )
    }

    /// Returns why a grant of `master` would not count, if so.
    pub(super) fn check(&self, master: usize, now: Moment) -> Result<(), Fault> {
        let state = self.state.borrow();
        let (kind, detail) = match state.verdicts[master] {
            Verdict::QuarantinedUntil(end) if end > now => (
                FaultKind::Quarantined,
                format!("for another {:.1?}", now.until(end)),
            ),
            Verdict::Counts | Verdict::Unwatched | Verdict::QuarantinedUntil(_) => return Ok(()),
            Verdict::Undecided { until: None } => return Err(Fault::new(FaultKind::NotAdmitted)),
            Verdict::Undecided { until: Some(end) } => (
                FaultKind::NotAdmitted,
                format!(
                    "it may have lost locks that stay valid for another {:.1?}",
                    now.until(end)
                ),
            ),
            Verdict::Away => {
                let cause = state.masters[master]
                    .fault
                    .as_ref()
                    .map(|fault| format!(": {fault}"));
                (
                    FaultKind::NotAdmitted,
                    format!(
                        "its restart status is unavailable{}",
                        cause.unwrap_or_default()
                    ),
                )
            }
            Verdict::Spoilt(Spoilt::OtherTtl(other)) => {
                let own = self.core.settings.admission.longest_ttl;
                (
                    FaultKind::BadMarker,
                    format!(
                        "it was admitted with a maximum TTL of {other:?}, but this client uses {own:?}"
                    ),
                )
            }
            Verdict::Spoilt(Spoilt::Text) => (
                FaultKind::BadMarker,
                "the key quorumlock:member holds an invalid value".to_owned(),
            ),
        };
        Err(Fault::with_detail(kind, detail))
    }

    /// The marker that must still be stored after each grant, if the handle verifies that.
    pub(super) fn expected_marker(&self, master: usize) -> Option<Arc<str>> {
        if !self.core.settings.watchful {
            return None;
        }
        let marker = self.state.borrow().machine.admitted(master, Moment::MAX)?;
        Some(marker.to_string().into())
    }

    /// Identifies the master's current admission, if it may have lost counters before it.
    pub(super) fn readmission(&self, master: usize) -> Option<Arc<str>> {
        let marker = self.state.borrow().machine.admitted(master, Moment::MAX)?;
        (marker.since > ServerTime::ZERO)
            .then(|| format!("{} {}", marker.run_id, marker.since.as_millis()).into())
    }

    /// When a quorum's grants will count, if they do not yet and only time is missing.
    pub(super) fn quorum_at(&self, now: Moment) -> Option<Moment> {
        let quorum = self.core.settings.terms.quorum();
        Verdict::votes_from(self.state.borrow().verdicts.iter().copied(), quorum, now)
    }

    /// Changes the state and publishes the verdicts, unless restart protection is off.
    fn update(&self, change: impl FnOnce(&mut State)) {
        if self.core.settings.admission.policy == RestartPolicy::Off {
            return;
        }
        let state = &mut *self.state.borrow_mut();
        change(state);
        for (master, verdict) in state.verdicts.iter_mut().enumerate() {
            *verdict = state.machine.verdict(master, Moment::ZERO);
        }
        lock(&self.core.verdicts).clone_from(&state.verdicts);
    }
}

impl State {
    fn restart(&mut self, master: usize) {
        self.machine.handle_connected(master);
        let generation = self.masters[master].generation + 1;
        self.masters[master] = Master {
            generation,
            ..Master::default()
        };
    }

    /// Goes on without `master` until `retry`, or until it reconnects.
    fn give_up(&mut self, master: usize, fault: Option<Fault>, retry: Option<Moment>) {
        if self.machine.view(master).known != Known::Away {
            self.machine.handle_disconnected(master);
        }
        let generation = self.masters[master].generation + 1;
        self.masters[master] = Master {
            generation,
            unanswered: 0,
            timer: retry,
            fault,
        };
    }

    fn handle_reply(
        &mut self,
        Reply {
            master,
            tag,
            result,
        }: Reply,
        now: Moment,
    ) {
        let entry = &mut self.masters[master];
        if tag != entry.generation {
            return;
        }
        entry.unanswered -= 1;
        if let Err(fault) = feed(&mut self.machine, master, read_marker(result), now) {
            self.give_up(master, Some(fault), Some(now.plus(RETRY_AFTER)));
        } else if entry.unanswered == 0 {
            let invalid = matches!(self.machine.view(master).known, Known::Spoilt(_));
            entry.timer = invalid.then(|| now.plus(INVALID_RETRY_AFTER));
        }
    }

    fn handle_time(&mut self, connection: &Connection, now: Moment) {
        let entry = &self.masters[connection.index];
        if entry.timer.is_none_or(|due| due > now) {
            return;
        }
        if entry.unanswered == 0 && connection.is_responsive() {
            self.restart(connection.index);
        } else {
            self.give_up(connection.index, None, Some(now.plus(RETRY_AFTER)));
        }
    }
}

fn feed(
    machine: &mut Admission,
    master: usize,
    answer: MarkerAnswer,
    now: Moment,
) -> Result<(), Fault> {
    match answer {
        MarkerAnswer::Read(parts) => machine.handle_answer(master, &parts.at(now)),
        MarkerAnswer::Spoilt(why) => machine.handle_spoilt(master, why),
        MarkerAnswer::Unreadable => machine.handle_unreadable(master),
        MarkerAnswer::Failed(fault) => return Err(fault),
    }
    Ok(())
}

impl Engine {
    /// Reads and writes the masters' markers as the state machine asks. Never returns.
    pub(super) async fn run_admission(&self) {
        let mut replies = Replies::new(self.core.settings.connect_timeout);
        loop {
            let mut due = Moment::MAX;
            self.admission
                .update(|state| due = self.send_marker_requests(state, &mut replies));
            self.progress.notify_waiters();
            tokio::select! {
                biased;
                Some(reply) = replies.next(Moment::MAX) => {
                    self.admission.update(|state| state.handle_reply(reply, clock::now()));
                }
                _ = until(due, self.admission.wake.notified()) => {}
            }
        }
    }

    /// Sends what is due, and returns when to check again.
    fn send_marker_requests(&self, state: &mut State, replies: &mut Replies) -> Moment {
        let now = clock::now();
        for connection in &self.connections {
            state.handle_time(connection, now);
        }
        let all_tried = self.masters_where(Connection::is_starting).is_empty();
        for (master, entry) in state.masters.iter_mut().enumerate() {
            // Judging a missing marker earlier would mistake a new deployment for one with masters down.
            let unmarked = matches!(
                state.machine.view(master).known,
                Known::Missing | Known::Seen(_) | Known::Fresh
            );
            while (all_tried || !unmarked)
                && let Some(order) = state.machine.poll(master, now)
            {
                entry.unanswered += 1;
                entry.timer = Some(self.connect_deadline());
                self.connections[master].send(
                    Command::One(marker(&order)),
                    Replay::Never,
                    replies.tagged(entry.generation),
                );
            }
        }
        self.admission
            .idle
            .set(all_tried && state.masters.iter().all(|entry| entry.unanswered == 0));
        let timers = state.masters.iter().filter_map(|entry| entry.timer);
        timers
            .chain(state.machine.next_due(now))
            .min()
            .unwrap_or(Moment::MAX)
    }

    /// Admits `masters` on the operator's word that they lost no lock that is still held.
    ///
    /// That says nothing about fencing counters, which are trusted only in a new deployment.
    pub(crate) async fn admit(&self, masters: Members, timeout: Duration) -> Vec<Answer> {
        let terms = AdmissionConfig {
            policy: RestartPolicy::Usual,
            ..self.core.settings.admission
        };
        let script = |write| marker(&Order::new(write, None, &terms));
        let mut machine = Admission::new(terms);
        (0..terms.masters).for_each(|master| machine.handle_connected(master));
        let markers = self
            .broadcast(&script(Write::Look), Replay::Never, timeout)
            .await;
        for (master, result) in markers.into_iter().enumerate() {
            if feed(&mut machine, master, read_marker(result), clock::now()).is_err() {
                machine.handle_disconnected(master);
            }
        }
        let writes: &[Write] = match machine.is_new() {
            true => &[Write::Claim, Write::Commit, Write::AdmitByHand],
            false => &[Write::AdmitByHand],
        };
        let commands = |_| writes.iter().copied().map(script).collect();
        let results = self
            .gather_many(masters, commands, Replay::Never, timeout)
            .await;
        let mut answers = vec![Answer::Unanswered; terms.masters];
        for master in masters.iter() {
            let result = results[master]
                .clone()
                .and_then(|values| super::batch::into_result(values.last()));
            answers[master] = match (read_marker(result.clone()), result) {
                (MarkerAnswer::Read(_), _) => Answer::Granted,
                (MarkerAnswer::Failed(fault), _) | (_, Err(fault)) => Answer::Failed(fault),
                (_, Ok(_)) => Answer::Failed(Fault::new(FaultKind::Protocol)),
            };
            self.recheck_admission(master);
        }
        answers
    }

    /// Reads the marker of `master` again, because it has changed.
    pub(super) fn recheck_admission(&self, master: usize) {
        if self.connections[master].is_up() {
            self.admission.recheck(master);
        }
    }
}
