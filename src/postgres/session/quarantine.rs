//! The waiting period after a server restart or a standby's promotion.
//!
//! Both drop every lock, but a holder that is cut off keeps working until its TTL ends. So no lock is
//! requested until the maximum TTL has passed, unless the cluster has only just been created.

use super::stamp;
use crate::quorum::Moment;
use crate::sys::lock;
use std::sync::Mutex;
use std::time::Duration;

/// A time on a server's wall clock, in milliseconds since 1970.
pub(super) type Date = i64;

/// What a primary reports of its past.
#[derive(Clone, Copy, Debug)]
pub(super) struct History {
    pub(super) now: Date,
    /// When `initdb` ran.
    pub(super) created: Date,
    /// The latest start or, if the role can see that, crash recovery.
    pub(super) started: Date,
    /// For other roles, when a server that has been in recovery last discarded its statistics.
    pub(super) statistics_reset: Option<Date>,
    pub(super) wal_writer: WalWriter,
    pub(super) recovery: Recovery,
}

/// The process that starts when a recovery ends, and so dates a promotion.
#[derive(Clone, Copy, Debug)]
pub(super) enum WalWriter {
    /// The role lacks `pg_read_all_stats`, which is part of `pg_monitor`.
    Hidden,
    /// Sessions become writable a moment before it starts.
    NotStarted,
    Started(Date),
}

/// What the server has replayed since its start. The default is nothing, or unknown.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Recovery {
    /// It has asked a primary for a stream, which no crash recovery or restore does.
    pub(super) has_streamed: bool,
    /// By the clock of the server that made the commit.
    pub(super) last_commit: Option<Date>,
}

impl History {
    /// The latest start or crash recovery.
    fn restarted(&self) -> Date {
        // A crash recovery reports no commit. A restore does, and counts from the start, although before
        // version 15 its statistics may begin only when it ends.
        let is_restore_or_promotion = self.recovery.last_commit.is_some();
        let crashed = self.statistics_reset.filter(|_| !is_restore_or_promotion);
        crashed.map_or(self.started, |crashed| crashed.max(self.started))
    }

    fn wait_after_restart(&self, max_ttl: Duration) -> Duration {
        match span(self.created, self.restarted()) < max_ttl {
            true => Duration::ZERO,
            false => self.time_left(self.restarted(), max_ttl),
        }
    }

    fn wait_after_promotion(&self, max_ttl: Duration) -> Duration {
        let writable_since = match self.wal_writer {
            WalWriter::Started(date) => date,
            WalWriter::Hidden | WalWriter::NotStarted => self.now,
        };

        // A standby that follows an archive has no stream, but replays commits that are newer than
        // its start. A backup has none of those.
        let last_commit = self.recovery.last_commit;
        let is_live = |commit: Date| (self.started..=writable_since).contains(&commit);
        if !self.recovery.has_streamed && !last_commit.is_some_and(is_live) {
            return Duration::ZERO;
        }

        let promoted = match self.wal_writer {
            // A date far in the future would stop every new handle until then.
            WalWriter::Hidden => last_commit
                .filter(|commit| span(self.now, *commit) < max_ttl)
                .map(latest_lease),
            WalWriter::NotStarted | WalWriter::Started(_) => Some(writable_since),
        };
        promoted.map_or(Duration::ZERO, |date| self.time_left(date, max_ttl))
    }

    /// An `event` in the future, after the clock was set back, counts as one that has just happened.
    fn time_left(&self, event: Date, max_ttl: Duration) -> Duration {
        max_ttl.saturating_sub(span(event, self.now))
    }
}

/// When the last lease may have begun, if its holder's stamp is no later than `commit`.
fn latest_lease(commit: Date) -> Date {
    commit.saturating_add(stamp::INTERVAL.as_millis().try_into().unwrap_or(Date::MAX))
}

/// Zero if `until` is the earlier one.
fn span(from: Date, until: Date) -> Duration {
    Duration::from_millis(until.saturating_sub(from).try_into().unwrap_or(0))
}

/// The restart, the last replayed commit and the maximum TTL, which together identify a quarantine.
type Cause = (Date, Option<Date>, Duration);

/// The latest quarantine and its end. It is remembered so that neither a clock that is set back, nor
/// one that reaches the date of a commit hours later, can postpone that end.
#[derive(Default)]
pub(in crate::postgres) struct Quarantine(Mutex<Option<(Cause, Moment)>>);

impl Quarantine {
    /// Returns when the server with this `history` may grant locks.
    pub(super) fn end(&self, history: &History, max_ttl: Duration, now: Moment) -> Moment {
        let wait = history.wait_after_restart(max_ttl);
        let end = now.plus(wait.max(history.wait_after_promotion(max_ttl)));

        let cause = (history.restarted(), history.recovery.last_commit, max_ttl);
        let mut latest = lock(&self.0);
        let known = latest.filter(|(known, _)| *known == cause);
        let end = known.map_or(end, |(_, known)| known.min(end));
        *latest = Some((cause, end));
        end
    }
}

#[cfg(test)]
mod tests {
    use super::WalWriter::{Hidden, NotStarted, Started};
    use super::*;

    const MAX_TTL: Duration = Duration::from_secs(60);
    /// The cases below give their times in seconds.
    const SECOND: Date = 1_000;

    /// A server that was created at 0, and has never been a standby.
    fn server(started: Date, now: Date) -> History {
        History {
            now: now * SECOND,
            created: 0,
            started: started * SECOND,
            statistics_reset: None,
            wal_writer: Hidden,
            recovery: Recovery::default(),
        }
    }

    /// A server that has recovered from 1,000 on. It is now 2,000.
    fn recovered(wal_writer: WalWriter, has_streamed: bool, last_commit: Option<Date>) -> History {
        let recovery = Recovery {
            has_streamed,
            last_commit: last_commit.map(|commit| commit * SECOND),
        };
        History {
            wal_writer,
            recovery,
            ..server(1_000, 2_000)
        }
    }

    fn at(seconds: u64) -> Moment {
        Moment::ZERO.plus(Duration::from_secs(seconds))
    }

    #[test]
    fn quarantine_ends_one_max_ttl_after_each_start() {
        let quarantine = Quarantine::default();
        for (history, now, expected, case) in [
            (server(1_000, 1_005), 0, 55, "restarted"),
            (server(1_000, 900), 40, 55, "clock set back"),
            (server(2_000, 2_000), 40, 100, "restarted again"),
            (server(3_000, 3_100), 0, 0, "up for long"),
            (server(60, 65), 0, 55, "just old enough"),
            (server(59, 64), 0, 0, "new cluster"),
        ] {
            let end = quarantine.end(&history, MAX_TTL, at(now));
            assert_eq!(end, at(expected), "{case}");
        }

        let disabled = quarantine.end(&server(1_000, 1_005), Duration::ZERO, at(0));
        assert_eq!(disabled, at(0));
    }

    #[test]
    fn quarantine_ends_one_max_ttl_after_a_promotion() {
        let just_now = Started(1_990 * SECOND);
        for (wal_writer, has_streamed, last_commit, expected, case) in [
            (just_now, true, Some(1_980), 50, "promoted"),
            (just_now, true, None, 50, "idle"),
            (just_now, true, Some(9_000), 50, "primary's clock ahead"),
            (just_now, false, Some(1_100), 50, "followed an archive"),
            (NotStarted, true, None, 60, "being promoted"),
            (
                Started(1_900 * SECOND),
                true,
                Some(1_990),
                0,
                "promoted long ago",
            ),
            (just_now, false, None, 0, "long crash recovery"),
            (NotStarted, false, None, 0, "end of a crash recovery"),
            (just_now, false, Some(900), 0, "long restore"),
            (just_now, false, Some(1_995), 0, "restore, clock ahead"),
            (Hidden, true, Some(1_980), 41, "no grant"),
            (Hidden, false, Some(1_980), 41, "no grant, archive"),
            (Hidden, true, Some(2_000), 60, "no grant, busy to the end"),
            (Hidden, true, Some(1_939), 0, "no grant, promoted long ago"),
            (Hidden, true, Some(2_059), 60, "no grant, slightly ahead"),
            (Hidden, true, Some(2_060), 0, "no grant, far ahead"),
            (Hidden, true, None, 0, "no grant, idle"),
            (Hidden, false, Some(900), 0, "no grant, long restore"),
        ] {
            let history = recovered(wal_writer, has_streamed, last_commit);
            let end = Quarantine::default().end(&history, MAX_TTL, at(0));
            assert_eq!(end, at(expected), "{case}");
        }
    }

    #[test]
    fn discarded_statistics_date_a_crash_recovery() {
        for (reset, last_commit, expected, case) in [
            (1_990, None, 50, "crashed"),
            (1_900, None, 0, "crashed long ago"),
            (1_990, Some(1_100), 0, "reset long after a promotion"),
            (500, None, 0, "reset before the start"),
            (1_990, Some(900), 0, "long restore on version 13"),
        ] {
            let history = History {
                statistics_reset: Some(reset * SECOND),
                ..recovered(Hidden, false, last_commit)
            };
            let end = Quarantine::default().end(&history, MAX_TTL, at(0));
            assert_eq!(end, at(expected), "{case}");
        }
    }

    #[test]
    fn a_handle_that_knows_the_server_notices_its_crash() {
        let (quarantine, mut history) = (Quarantine::default(), server(1_000, 2_000));
        assert_eq!(quarantine.end(&history, MAX_TTL, at(0)), at(0));

        history.statistics_reset = Some(history.now);
        assert_eq!(quarantine.end(&history, MAX_TTL, at(0)), at(60));
    }

    #[test]
    fn a_new_cluster_is_not_exempt_after_a_promotion() {
        let history = History {
            created: 999 * SECOND,
            started: 1_000 * SECOND,
            now: 1_020 * SECOND,
            ..recovered(Started(1_010 * SECOND), true, None)
        };
        assert_eq!(Quarantine::default().end(&history, MAX_TTL, at(0)), at(50));
    }

    #[test]
    fn a_handle_does_not_pause_when_the_clock_reaches_a_commit() {
        let (quarantine, mut history) =
            (Quarantine::default(), recovered(Hidden, true, Some(9_000)));
        assert_eq!(quarantine.end(&history, MAX_TTL, at(0)), at(0));

        history.now = 9_000 * SECOND;
        assert_eq!(quarantine.end(&history, MAX_TTL, at(7_000)), at(0));
    }
}
