//! Reads and stores when a periodic job was last started; `quorum/boundary.rs` says what for.
//!
//! The time only grows, so it needs no lock. It is a number like the job's record, and therefore
//! copied by a repair.

use super::TaskContext;
use crate::engine::client::{Command, Replay};
use crate::master::commands::counters::raise_keys;
use crate::master::layout::last_start_of;
use crate::master::{Fault, FaultKind, ask, period_record_of};
use crate::quorum::{MAX_TIMEOUT, ServerTime};
use crate::sys::clock;
use redis::Value;
use std::rc::Rc;
use std::time::Duration;

/// These requests use up no validity, so a busy host gets more than a lock's timeout for them.
const MIN_WAIT: Duration = Duration::from_secs(1);

type Results = Vec<Result<Value, Fault>>;

/// Each reply is the job's record, and then its last start.
pub(super) async fn read_job_history(engine: &Rc<TaskContext>, key: &[u8]) -> Results {
    let keys = [period_record_of(key), last_start_of(key)];
    let read = |_| Command::Many(keys.iter().map(|key| ask(&[b"GET", key])).collect());
    ask_quorum(engine, read).await
}

pub(super) async fn store_job_start(
    engine: &Rc<TaskContext>,
    key: &[u8],
    time: ServerTime,
) -> Results {
    let value = [(last_start_of(key).to_vec(), time.as_millis())];
    ask_quorum(engine, |_| Command::one(raise_keys(&value))).await
}

/// Sends to all masters, and waits only for a quorum.
async fn ask_quorum(engine: &Rc<TaskContext>, command: impl Fn(usize) -> Command) -> Results {
    let timeout = engine.core.timeout().max(MIN_WAIT);
    let deadline = clock::now().plus(timeout);
    let all = engine.core.all_masters();
    let mut replies = engine.send(all, Replay::Always, timeout.max(MAX_TIMEOUT), command);

    let mut results = vec![Err(Fault::new(FaultKind::Timeout)); engine.quorum_config.masters];
    while results.iter().flatten().count() < engine.core.quorum()
        && let Some((master, result)) = replies.next(deadline).await
    {
        results[master] = result;
    }

    // Dropping the replies would withdraw the writes to masters that are still connecting.
    engine.spawn(async move |_| while replies.next(deadline).await.is_some() {});
    results
}
