//! The waiting period after a server restart.
//!
//! A restart drops every lock, but a holder that is cut off keeps working until its TTL ends. So no
//! lock is requested until the maximum TTL has passed, unless the cluster has only just been created.

use crate::quorum::Moment;
use crate::sys::lock;
use std::sync::Mutex;
use std::time::Duration;

/// The latest `((start time, maximum TTL), end of quarantine)`. It is remembered so that setting the
/// server's clock back cannot postpone the end.
#[derive(Default)]
pub(super) struct Quarantine(Mutex<Option<((i64, Duration), Moment)>>);

impl Quarantine {
    /// Returns when the server that started at `started`, by its own clock, may grant locks.
    ///
    /// `age_at_start` is the time from `initdb` to that start.
    pub(super) fn end(
        &self,
        started: i64,
        max_ttl: Duration,
        uptime: Duration,
        age_at_start: Duration,
        now: Moment,
    ) -> Moment {
        if age_at_start < max_ttl {
            return now;
        }
        let (key, end) = ((started, max_ttl), now.plus(max_ttl.saturating_sub(uptime)));
        let mut latest = lock(&self.0);
        let known = latest.filter(|(known, _)| *known == key);
        latest
            .insert((key, known.map_or(end, |(_, known)| known.min(end))))
            .1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quarantine_ends_one_max_ttl_after_each_start() {
        let quarantine = Quarantine::default();
        for (started, seconds, case) in [
            (1, [60, 5, 999, 0, 55], "restarted"),
            (1, [60, 0, 999, 40, 55], "clock set back"),
            (2, [60, 0, 999, 40, 100], "restarted again"),
            (3, [60, 100, 999, 0, 0], "up for long"),
            (4, [60, 5, 60, 0, 55], "just old enough"),
            (5, [60, 5, 59, 0, 0], "new cluster"),
            (6, [0, 5, 999, 0, 0], "disabled"),
        ] {
            let [max_ttl, uptime, age, now, expected] = seconds.map(Duration::from_secs);
            let end = quarantine.end(started, max_ttl, uptime, age, Moment::ZERO.plus(now));
            assert_eq!(end, Moment::ZERO.plus(expected), "{case}");
        }
    }
}
