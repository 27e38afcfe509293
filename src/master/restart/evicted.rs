//! Reads whether a master has evicted permanent keys. [`Retention`] judges the replies.
//!
//! The reading follows the commands that depend on it, in their pipeline. So it covers any eviction
//! that they have met. It is not part of a script, where some services refuse `INFO`.

use super::marker::{info, number, own_time};
use crate::master::ask;
use crate::master::commands::parse;
use crate::master::net::connect::field_text;
use crate::quorum::{Fence, Moment, Retention, precise_clock_floor};
use redis::{Cmd, Value};
use std::time::Duration;

/// How long fenced grants rely on a policy that spares permanent keys. It bounds the cost of the
/// readings on a busy handle, and is too short for a new policy to turn a cache over.
const POLICY_LIFETIME: Duration = Duration::from_millis(100);

/// What one server process has reported about evictions.
#[derive(Default)]
pub(crate) struct EvictionWatch {
    /// The process; `None` if it hides `INFO`, and so is never asked.
    run_id: Option<String>,
    retention: Retention,
    /// When the latest reading was sent.
    read_at: Option<Moment>,
    /// The clock floor at that reading, unless this host's clock contradicts it.
    clock: Option<Fence>,
}

impl EvictionWatch {
    /// The commands of a reading.
    pub(crate) fn commands() -> [Cmd; 3] {
        [info("memory"), info("stats"), ask(&[b"TIME"])]
    }

    /// A new socket has reached the process `run_id`.
    pub(crate) fn handle_connected(&mut self, run_id: Option<&str>) {
        if self.run_id.as_deref() != run_id {
            *self = Self {
                run_id: run_id.map(str::to_owned),
                ..Self::default()
            };
        }
    }

    pub(crate) fn can_read(&self) -> bool {
        self.run_id.is_some()
    }

    /// Whether a fenced grant that is requested `now` needs a reading of its own.
    pub(crate) fn is_due(&self, now: Moment) -> bool {
        let is_recent = |read_at| now.since(read_at) < POLICY_LIFETIME;
        self.retention != Retention::Kept || !self.read_at.is_some_and(is_recent)
    }

    /// Removes the replies to [`commands`](Self::commands) from the end of `replies`.
    pub(crate) fn handle_replies(&mut self, replies: &mut Vec<Value>, sent_at: Moment) {
        let time = replies.pop();
        let stats = replies.pop();
        let memory = replies.pop();

        let memory = memory.as_ref().and_then(parse::text).unwrap_or_default();
        let stats = stats.as_ref().and_then(parse::text).unwrap_or_default();
        let policy = field_text(memory, "maxmemory_policy");
        self.retention = self.retention.after(policy, number(stats, "evicted_keys"));
        self.read_at = Some(sent_at);

        let micros = time.as_ref().and_then(micros_of);
        self.clock = micros.and_then(|micros| precise_clock_floor(micros, own_time()));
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
    seconds.checked_mul(1_000_000)?.checked_add(micros)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(watch: &mut EvictionWatch, policy: &str, evicted_keys: u64) {
        let text = |text: String| Value::BulkString(text.into());
        let memory = text(format!("maxmemory_policy:{policy}\r\n"));
        let stats = text(format!("evicted_keys:{evicted_keys}\r\n"));
        watch.handle_replies(&mut vec![memory, stats, Value::Nil], Moment::ZERO);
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

            assert_eq!(watch.is_due(Moment::ZERO), is_due_at_once, "{policy}");
            assert!(watch.is_due(Moment::ZERO.plus(POLICY_LIFETIME)), "{policy}");
        }
    }
}
