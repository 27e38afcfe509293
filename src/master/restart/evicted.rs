//! Reads a master's eviction policy, and whether it has evicted permanent keys. [`Retention`] judges that.
//!
//! The reading follows the commands that depend on it, in their pipeline. So it covers any eviction
//! that they have met. It is not part of a script, where some services refuse `INFO`.

use super::marker::{info, number, own_time};
use crate::master::commands::parse;
use crate::master::net::connect::field_text;
use crate::master::{ask, eviction};
use crate::quorum::{Eviction, Fence, MemoryPolicy, Moment, Retention, precise_clock_floor};
use redis::{Cmd, Value};
use std::time::Duration;

/// How long grants rely on a reading of the policy. It bounds the cost of the readings on a busy
/// handle, and is too short for a new policy to turn a cache over.
const POLICY_LIFETIME: Duration = Duration::from_millis(100);

/// What a batch reads after its requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EvictionReading {
    /// The policy, on which every grant depends.
    Policy,
    /// Also the count of evictions and the time, for counters and the records of periods.
    Full,
}

impl EvictionReading {
    pub(crate) fn commands(self) -> impl Iterator<Item = Cmd> {
        let rest = (self == Self::Full).then(|| [info("stats"), ask(&[b"TIME"])]);
        [eviction::read()]
            .into_iter()
            .chain(rest.into_iter().flatten())
    }
}

/// What one server process has reported about evictions.
#[derive(Default)]
pub(crate) struct EvictionWatch {
    /// The process, if it names itself.
    run_id: Option<String>,
    /// A server that hides its policy is never asked, which would only fill the ACL's log.
    reports_policy: bool,
    retention: Retention,
    /// When the latest reading of any kind was sent on this socket.
    policy_read_at: Option<Moment>,
    /// When the latest full reading was sent.
    read_at: Option<Moment>,
    /// The clock floor at that reading, unless this host's clock contradicts it.
    clock: Option<Fence>,
}

impl EvictionWatch {
    /// A new socket has reached the process `run_id`. One without a name may be the same as before.
    pub(crate) fn handle_connected(&mut self, run_id: Option<&str>) {
        if self.run_id.as_deref() != run_id {
            *self = Self {
                run_id: run_id.map(str::to_owned),
                ..Self::default()
            };
        }
        self.policy_read_at = None;
    }

    /// The socket has chosen its ledger by this `policy`.
    pub(crate) fn handle_choice(&mut self, policy: MemoryPolicy) {
        self.reports_policy = policy.eviction != Eviction::Unknown;
    }

    pub(crate) fn can_read(&self) -> bool {
        self.reports_policy
    }

    /// The reading that a grant needs which is requested `now`.
    pub(crate) fn due(&self, is_fenced: bool, now: Moment) -> Option<EvictionReading> {
        let is_recent = |at: Option<Moment>| at.is_some_and(|at| now.since(at) < POLICY_LIFETIME);

        if is_fenced && (self.retention != Retention::Kept || !is_recent(self.read_at)) {
            return self.reports_policy.then_some(EvictionReading::Full);
        }
        (self.reports_policy && !is_recent(self.policy_read_at)).then_some(EvictionReading::Policy)
    }

    /// Removes the replies to `reading` from the end of `replies`, and returns the policy.
    pub(crate) fn handle_replies(
        &mut self,
        reading: EvictionReading,
        replies: &mut Vec<Value>,
        sent_at: Moment,
    ) -> Option<MemoryPolicy> {
        let rest = (reading == EvictionReading::Full).then(|| (replies.pop(), replies.pop()));
        let memory = replies.pop()?;

        if let Some((time, stats)) = rest {
            let policy = parse::text(&memory).and_then(|it| field_text(it, "maxmemory_policy"));
            let stats = stats.as_ref().and_then(parse::text).unwrap_or_default();
            self.retention = self.retention.after(policy, number(stats, "evicted_keys"));
            self.read_at = Some(sent_at);

            let micros = time.as_ref().and_then(micros_of);
            self.clock = micros.and_then(|micros| precise_clock_floor(micros, own_time()));
        }

        let policy = eviction::judge(&memory)?;
        self.policy_read_at = Some(sent_at);
        Some(policy)
    }

    /// Whether a counter or a period's record may have been evicted before the latest reading.
    pub(crate) fn has_evicted(&self) -> bool {
        self.retention == Retention::Evicted
    }

    /// A number above every token that was issued before the latest reading, if the clocks agree.
    pub(crate) fn clock_floor(&self) -> Option<Fence> {
        self.clock
    }
}

/// The microseconds since 1970 in a reply to `TIME`.
fn micros_of(reply: &Value) -> Option<u64> {
    let (seconds, micros): (u64, u64) = redis::from_redis_value_ref(reply).ok()?;
    // Envoy counts the microseconds from the epoch, instead of from that second.
    seconds
        .checked_mul(1_000_000)?
        .checked_add(micros % 1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(watch: &mut EvictionWatch, policy: &str, evicted_keys: u64) {
        let text = |text: String| Value::BulkString(text.into());
        let memory = text(format!("maxmemory_policy:{policy}\r\n"));
        let stats = text(format!("evicted_keys:{evicted_keys}\r\n"));
        let replies = &mut vec![memory, stats, Value::Nil];
        let policy = watch.handle_replies(EvictionReading::Full, replies, Moment::ZERO);
        watch.handle_choice(policy.unwrap());
    }

    /// After a change of the policy, no later reading would show it.
    #[test]
    fn an_eviction_is_remembered_for_as_long_as_its_process_runs() {
        let mut watch = EvictionWatch::default();
        watch.handle_connected(Some("a"));
        read(&mut watch, "allkeys-lru", 1);

        watch.handle_connected(Some("a"));
        assert!(watch.has_evicted());
        watch.handle_connected(Some("b"));
        assert!(!watch.has_evicted());
    }

    #[test]
    fn only_a_policy_that_spares_counters_lets_grants_share_a_reading() {
        for (policy, is_due_at_once) in [("allkeys-lru", true), ("volatile-lru", false)] {
            let mut watch = EvictionWatch::default();
            read(&mut watch, policy, 0);

            let due = |at| [false, true].map(|is_fenced| watch.due(is_fenced, at));
            let full = Some(EvictionReading::Full);
            assert_eq!(due(Moment::ZERO), [None, full.filter(|_| is_due_at_once)]);
            let later = Moment::ZERO.plus(POLICY_LIFETIME);
            assert_eq!(due(later), [Some(EvictionReading::Policy), full]);
        }
    }
}
