//! Restart quarantine: decides which masters may vote in a new attempt (R25).
//!
//! A master that lost its data could grant a lock that is still held. Each master therefore stores
//! a marker of its admission, which clients read on every connect. A process other than the
//! admitted one is quarantined until every lock that it may have lost has expired: for the maximum
//! TTL (T) plus drift. Masters know nothing about each other; the clients compare their markers.
//!
//! Only new attempts are restricted. Extensions, deletes, denials and existing grants are not.
//!
//! # The protocol
//! A marker has a [state](MarkerState), a `run_id`, a timestamp and T. The `run_id` changes at every
//! start, so a mismatch shows that the marker came from disk or from replication. A marker from
//! before the server's latest promotion counts as a mismatch too. The client reads `INFO` and `TIME`
//! on the same connection, changes the marker by compare-and-set, and clamps a future timestamp.
//!
//! | state | meaning | votes |
//! |---|---|---|
//! | *member* | admitted | once T and the drift have passed since the timestamp |
//! | *fresh* | in a roll call | no |
//! | *seen* | history unknown; can become *member* after T | no |
//!
//! A *fresh* or *seen* marker with another `run_id` counts as missing, except that *fresh* counts as
//! *member* on a plain server that is the only master. The first rule that fits applies:
//! 1. *member* with another `run_id`: quarantine it.
//! 2. Missing, and another master is a member, or the handle objects to a roll call, or it is a
//!    replicated group and the only master: quarantine it, keeping a *seen* timestamp. But one that a
//!    quorum needs goes on to rule 3, if the handle knows that it has only evicted its marker.
//! 3. Missing, and more than 2(N − quorum) masters answered (all, for odd N): they are new or were
//!    emptied. Mark them *fresh*, then *member* once a quorum is ready and the [roll call](ROLL_CALL)
//!    is over. `attendance.rs` says whom that waits for, and `objection.rs` which running clients
//!    turn it into a quarantine.
//! 4. Missing, and a quorum answered: mark it *seen* since its process started.
//!
//! A missing marker stays missing if at least half of the other markers have another T. `max_ttl.rs`
//! says when a client replaces another T with its own, and `identity.rs` what stands for a hidden
//! `run_id`.
//!
//! A master with an evicting policy has a roll call for each new ledger too, in which holders enter
//! their locks again. That one cannot end in a quarantine, and says nothing about counters or periods.
//!
//! # Calling order
//! 1. [`Admission::new`].
//! 2. [`handle_connected`](Admission::handle_connected) as soon as a connection opens, *before*
//!    anything is read through it; [`handle_disconnected`](Admission::handle_disconnected) when it
//!    breaks or a request times out. Do not report replies after that; report a late one as a new
//!    connection, so that the master is read again.
//! 3. After each of these, and at [`next_due`](Admission::next_due), for every master:
//!    [`poll`](Admission::poll) until it returns `None`. [`MarkerEditor`] applies each [`Order`];
//!    it [reads](MarkerEditor::read) the answer for [`handle_answer`](Admission::handle_answer).
//!    A failure goes to
//!    [`handle_invalid_marker`](Admission::handle_invalid_marker) or
//!    [`handle_unreadable`](Admission::handle_unreadable).
//! 4. [`votes`](Admission::votes) at the moment when an attempt sends its SETs: only grants of
//!    these masters count for it. [`verdict`](Admission::verdict) says why one is not among them.
//!
//! When connecting to several masters at once, report all connections before polling to save
//! writes.
//!
//! Invariants:
//! 1. Decisions are made in `poll`, from readings alone. A connect makes all readings stale, which
//!    cancels any unsent decision.
//! 2. A missing marker is acted on only if every connected master was read after the latest
//!    connect.
//! 3. At most one request per master is in flight.

mod attendance;
mod decide;
mod editor;
mod identity;
mod marker;
#[cfg(feature = "client")]
mod max_ttl;
mod objection;
mod presence;
mod reclaim;
mod rules;
#[cfg(test)]
mod tests;
mod view;
mod write;

pub use attendance::{Attendance, Awaited, Postponed, Trace};
#[cfg(feature = "client")]
pub(crate) use editor::GroupEvidence;
pub use editor::{MarkerEditor, Observation};
pub use identity::Identity;
#[cfg(feature = "client")]
pub(crate) use identity::{Process, UPTIME_ERROR};
pub use marker::{MARKER_KEY, Marker, MarkerError, MarkerState, Origin, RunId, ServerTime};
#[cfg(feature = "client")]
pub(crate) use max_ttl::TtlEvidence;
pub use objection::Remembered;
pub use presence::{Channel, Linger, Presence};
pub use reclaim::{Offer, Reclaim, Replaced};
pub use rules::{AdmissionConfig, Full, HOLD_CHECK, ROLL_CALL, RestartPolicy, Rules};
pub use view::{Asked, InvalidMarker, Known, MarkerStatus, Reading, View};
pub use write::{Order, ServerFacts, Write};

use super::{MAX_MASTERS, Members, Moment};
use std::marker::PhantomData;
use std::time::Duration;

/// Whether a master may vote in a new attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Verdict {
    /// It may vote.
    Counts,
    /// It may vote, but restart detection is disabled or incomplete there.
    Unwatched,
    /// It may not vote before this moment.
    QuarantinedUntil(Moment),
    /// Its admission is not decided yet.
    Undecided {
        /// When its roll call is due to end, or it will have been up for a whole quarantine period, if only
        /// that is missing. The moment may have passed, while it waits for the other masters.
        until: Option<Moment>,
    },
    /// It is not connected, or its marker cannot be read.
    Away,
    /// Its marker is invalid or has another maximum TTL, which an operator must fix.
    BadMarker(InvalidMarker),
}

impl Verdict {
    /// This verdict for a master whose ledger may not list every holder yet.
    fn after_ledger(self, view: View, now: Moment) -> Self {
        let complete_at = view.ledger_complete_at;
        let votes_from = match self {
            Self::Counts | Self::Unwatched => now,
            Self::QuarantinedUntil(end) => end,
            Self::Undecided { .. } | Self::Away | Self::BadMarker(_) => return self,
        };
        match votes_from < complete_at || view.is_ledger_open && votes_from <= now {
            true => Self::Undecided {
                until: Some(complete_at),
            },
            false => self,
        }
    }

    /// The future moment at which `quorum` of these masters may vote, if waiting is enough.
    pub fn votes_from(
        masters: impl IntoIterator<Item = Self>,
        quorum: usize,
        now: Moment,
    ) -> Option<Moment> {
        let from = |verdict| match verdict {
            Self::Counts | Self::Unwatched => Some(now),
            Self::QuarantinedUntil(end) | Self::Undecided { until: Some(end) } => Some(end),
            Self::Undecided { until: None } | Self::Away | Self::BadMarker(_) => None,
        };
        let mut all: Vec<Moment> = masters.into_iter().filter_map(from).collect();
        all.sort_unstable();
        let last = all.get(quorum.checked_sub(1)?).copied();
        last.filter(|from| *from > now)
    }
}

/// The state of one master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Master {
    view: View,
    /// The process last read, on which the next write is conditional.
    run_id: Option<RunId>,
    /// The marker last read, for clients that verify it after each SET.
    marker: Option<Marker>,
    postponed: Option<Postponed>,
}

impl Master {
    const AWAY: Self = Self {
        view: View::AWAY,
        run_id: None,
        marker: None,
        postponed: None,
    };
}

/// The admission of one handle's masters.
#[derive(Clone, Debug)]
pub struct Admission<R: Rules = Full> {
    config: AdmissionConfig,
    masters: Vec<Master>,
    rules: PhantomData<R>,
}

impl<R: Rules> Admission<R> {
    /// Starts with all masters disconnected.
    ///
    /// # Panics
    /// If the number of masters is zero or above [`MAX_MASTERS`].
    pub fn new(config: AdmissionConfig) -> Self {
        assert!(
            (1..=MAX_MASTERS).contains(&config.masters),
            "a lock has 1 to {MAX_MASTERS} masters"
        );
        Self {
            masters: vec![Master::AWAY; config.masters],
            config,
            rules: PhantomData,
        }
    }

    /// Records a new connection, before anything is read from it.
    pub fn handle_connected(&mut self, master: usize) {
        for other in &mut self.masters {
            other.view.current = false;
            if let Some(asked) = &mut other.view.asked {
                asked.overtaken = true;
            }
        }
        self.replace(master, Known::Unread);
    }

    /// Records a broken connection or a timed-out request.
    pub fn handle_disconnected(&mut self, master: usize) {
        self.replace(master, Known::Away);
    }

    /// Records that the master forbids the marker or the required commands.
    pub fn handle_unreadable(&mut self, master: usize) {
        self.replace(master, Known::Unreadable);
    }

    /// Records that the master's marker is invalid.
    pub fn handle_invalid_marker(&mut self, master: usize, why: InvalidMarker) {
        let current = !self.is_overtaken(master);
        self.replace(master, Known::BadMarker(why));
        if let Some(entry) = self.masters.get_mut(master) {
            entry.view.current = current;
        }
    }

    /// Records the master's reply.
    ///
    /// If the `run_id` changed on an open connection, another server is behind the address. That is
    /// treated as a new connection.
    pub fn handle_answer(&mut self, master: usize, reading: &Reading) {
        let Some(entry) = self.masters.get(master) else {
            return;
        };
        if entry.view.known == Known::Away {
            return;
        }

        if entry
            .run_id
            .is_some_and(|before| before != reading.server.run_id)
        {
            self.handle_connected(master);
            return;
        }

        let current = !self.is_overtaken(master);
        self.masters[master] = Master {
            view: View {
                current,
                ..View::of(reading, &self.config)
            },
            run_id: Some(reading.server.run_id),
            marker: reading.marker.own(),
            postponed: reading.postponed,
        };
    }

    /// Returns the next request for this master, unless one is in flight.
    pub fn poll(&mut self, master: usize, now: Moment) -> Option<Order> {
        let write = self.next_operation(master, now)?;
        let entry = self.masters.get_mut(master)?;
        entry.view.asked = Some(Asked {
            write,
            overtaken: false,
        });

        let run_id = match write {
            // A read is unconditional; its reply identifies the process for the next write.
            Write::Look => None,
            Write::Claim
            | Write::Commit
            | Write::Quarantine
            | Write::Seen
            | Write::DeclareNew
            | Write::AdmitByHand => entry.run_id,
        };
        Some(Order::new(write, run_id, &self.config))
    }

    /// The masters whose grants count for an attempt that sends its SETs now.
    ///
    /// Empty if they are fewer than a quorum, since the attempt could not succeed.
    pub fn votes(&self, now: Moment) -> Members {
        let counting: Members = (0..self.masters.len())
            .filter(|master| self.may_vote(*master, now))
            .collect();
        if counting.len() < self.config.quorum() {
            Members::NONE
        } else {
            counting
        }
    }

    /// The future moment at which a quorum may vote, if waiting is enough.
    pub fn votes_from(&self, now: Moment) -> Option<Moment> {
        let verdicts = (0..self.masters.len()).map(|master| self.verdict(master, now));
        Verdict::votes_from(verdicts, self.config.quorum(), now)
    }

    /// Whether this master may vote, and if not, why.
    pub fn verdict(&self, master: usize, now: Moment) -> Verdict {
        let by_marker = self.verdict_by_marker(master, now);
        let verdict = match R::LEDGER_ROLL_CALL {
            true => by_marker.after_ledger(self.view(master), now),
            false => by_marker,
        };

        match (verdict, self.postponed(master)) {
            (Verdict::Undecided { .. }, Some(it)) if it.is_overdue => Verdict::Undecided {
                until: Some(it.latest_end),
            },
            _ => verdict,
        }
    }

    /// Set while a roll call of this master outlasts its fixed time.
    pub fn postponed(&self, master: usize) -> Option<Postponed> {
        self.masters.get(master)?.postponed
    }

    /// Whether this master waits only for the roll call of a new ledger.
    pub fn awaits_ledger(&self, master: usize, now: Moment) -> bool {
        let is_undecided = |verdict| matches!(verdict, Verdict::Undecided { .. });
        is_undecided(self.verdict(master, now))
            && !is_undecided(self.verdict_by_marker(master, now))
    }

    fn verdict_by_marker(&self, master: usize, now: Moment) -> Verdict {
        if self.is_off() {
            return Verdict::Unwatched;
        }
        if self.view(master).is_missing()
            && let Some(why) = self.disputed_ttl()
        {
            return Verdict::BadMarker(why);
        }

        match self.view(master).known {
            Known::Away | Known::Unreadable => Verdict::Away,
            Known::BadMarker(why) => Verdict::BadMarker(why),
            Known::Member(from) if now >= from => Verdict::Counts,
            Known::Member(from) => Verdict::QuarantinedUntil(from),
            Known::Seen(due) | Known::Fresh(due) => Verdict::Undecided {
                until: Some(due).filter(|due| *due > Moment::ZERO),
            },
            Known::Unread | Known::Missing | Known::Inherited => Verdict::Undecided { until: None },
        }
    }

    /// The next moment at which time alone changes a verdict.
    pub fn next_due(&self, now: Moment) -> Option<Moment> {
        let views = self.masters.iter().map(|master| master.view);
        let dues = views.flat_map(|view| [view.due(), Some(view.ledger_complete_at)]);
        dues.flatten().filter(|due| *due > now).min()
    }

    /// The marker by which this master was admitted, to compare with what it stores later.
    ///
    /// If the stored text differs after a SET, the master was flushed or replaced while its
    /// connection stayed open.
    pub fn admitted(&self, master: usize, now: Moment) -> Option<Marker> {
        let counts = self.verdict_by_marker(master, now) == Verdict::Counts;
        counts.then(|| self.masters.get(master)?.marker).flatten()
    }

    /// The known state of one master.
    pub fn view(&self, master: usize) -> View {
        self.masters
            .get(master)
            .map_or(View::AWAY, |entry| entry.view)
    }

    /// Returns a copy with the clock's origin moved forward by `later`.
    ///
    /// Earlier moments become [`Moment::ZERO`]. The model checker uses this to merge states that
    /// differ only by a shift in time.
    #[must_use]
    pub fn rebased(&self, later: Duration) -> Self {
        let mut moved = self.clone();
        for master in &mut moved.masters {
            master.view.ledger_complete_at = master.view.ledger_complete_at.minus(later);
            match &mut master.view.known {
                Known::Seen(due) | Known::Fresh(due) | Known::Member(due) => {
                    *due = due.minus(later)
                }
                Known::Away
                | Known::Unread
                | Known::Unreadable
                | Known::BadMarker(_)
                | Known::Missing
                | Known::Inherited => {}
            }
        }
        moved
    }

    fn is_off(&self) -> bool {
        match self.config.policy {
            RestartPolicy::Off => true,
            RestartPolicy::Usual | RestartPolicy::Strict | RestartPolicy::ReadOnly => false,
        }
    }

    fn may_vote(&self, master: usize, now: Moment) -> bool {
        match self.verdict(master, now) {
            Verdict::Counts | Verdict::Unwatched => true,
            Verdict::QuarantinedUntil(_)
            | Verdict::Undecided { .. }
            | Verdict::Away
            | Verdict::BadMarker(_) => false,
        }
    }

    fn replace(&mut self, master: usize, known: Known) {
        if let Some(entry) = self.masters.get_mut(master) {
            let run_id = match known {
                Known::Away | Known::Unread | Known::Unreadable => None,
                Known::BadMarker(_)
                | Known::Missing
                | Known::Seen(_)
                | Known::Fresh(_)
                | Known::Inherited
                | Known::Member(_) => entry.run_id,
            };
            *entry = Master {
                view: View {
                    known,
                    ..View::AWAY
                },
                run_id,
                ..Master::AWAY
            };
        }
    }

    fn is_overtaken(&self, master: usize) -> bool {
        self.view(master).asked.is_some_and(|asked| asked.overtaken)
    }
}
