//! Waiting for a busy lock: retries, release notifications and the queue.
//!
//! Nothing here affects exclusion: it decides only when to try, and whose answers to wait for.
//!
//! | type | file in `src` | one for each | job |
//! |---|---|---|---|
//! | `Queued` | `engine/caller/wait/queued.rs` | request | does the I/O that its `Waiter` asks for, and chooses the error |
//! | `Waiter` | `quorum/wait/waiter/mod.rs` | request | decides whether to queue, subscribe, read keys or skip slow masters |
//! | `Waiting` | `quorum/wait/waiting.rs` | `Waiter` | times the attempts, and decides which of them probe |
//! | `WaitBudget` | `quorum/wait/budget.rs` | request | moves the deadline by the time of roll calls |
//! | `EarlyFailure` | `quorum/wait/quarantine.rs` | request | ends a short wait that a quarantine will outlast |
//! | `Ticket` | `engine/caller/wait/ticket.rs` | contending request | keeps a place in the queue that handles share |
//! | `QueueMasters` | `quorum/wait/waiter/place.rs` | update of a place | chooses the masters that keep it |
//! | `Latency` | `quorum/latency.rs` | master | records how promptly it answers |
//!
//! The engine thread runs the last two, and the caller's task the others.
//!
//! # One contended request
//! Another process holds the lock on the masters A, B and C, and C is far away.
//!
//! 1. `Queued` enters the handle's own queue. At its head it polls the `Waiter`, which asks for an
//!    attempt. A and B deny it.
//! 2. The `Waiter` has the keys read. From their TTLs and the backoff, `Waiting` plans the next attempt.
//! 3. The `Waiter` now wants a place among the other handles, so `Queued` takes a `Ticket`.
//! 4. The engine compares the masters' `Latency`, and finds C slow. Suppose that this key's queue is on
//!    C. `QueueMasters` then has the handle queue on A too, and follow the order there.
//! 5. While the `Ticket` reports that others are ahead, `Waiting` defers its attempts. Once it is
//!    first, `Queued` subscribes to releases, and the next release makes an attempt due.
//! 6. A grants that attempt, but B denies it. The engine rolls it back without waiting for C, because
//!    `Waiter::may_skip_slow` has allowed that. The `Waiter` has the key on B read:
//!    - If it has gone, the attempt only overtook the release. The next may skip C again.
//!    - If it remains, it may be stale, so the next attempt waits for C. Should B announce a release
//!      meanwhile, `Queued` abandons that attempt and starts another.
//! 7. An attempt wins, and `Queued` drops the `Ticket`, which notifies the next handle.
//!
//! A single try has no `Waiter`. Its split votes are the subject of `split.rs`.
//!
//! # Masters that answer late
//! | term | meaning | effect |
//! |---|---|---|
//! | slow | It is much farther away than a quorum, or erratic. | Waiters go on without its answers. It gets every request, and its votes count. |
//! | erratic | Two of its replies were overdue within 10 s. | It is slow, unless a quorum needs it. Other handles may not have noticed, so the first in its queue gets a head start. |
//! | suspect | Its socket is silent now. | A second socket is tried. |
//! | stalled | That silence has lasted. | It is not chosen for queues or probes, and takes only a few more requests. |
//!
//! `quorum/latency.rs` decides the first two from past replies, and `quorum/silence.rs` the others.
//!
//! The log and the metrics call a master erratic only after about a minute, and only if the fault is
//! its own. `telemetry/streak.rs` derives that from `Latency`.
//!
//! # Tests
//! The laboratory runs `Waiting`, but neither `Waiter` nor `Latency`. After a change to those, run
//! `./check client_simulation` as well as the unit tests.

#[cfg(feature = "client")]
pub(super) mod budget;
pub(super) mod notifications;
#[cfg(feature = "client")]
pub(crate) mod quarantine;
pub(super) mod retry;
#[cfg(feature = "client")]
pub(super) mod split;
#[cfg(feature = "client")]
pub(crate) mod waiter;
pub(super) mod waiting;
