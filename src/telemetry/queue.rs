//! A bounded event queue and the thread that drains it.
//!
//! Subscribers and recorders run on this thread, so one that blocks or panics cannot affect a lock.
//! The thread starts with the first event and ends with the handle.
//!
//! Invariants:
//! 1. The mutex is never held while emitting.
//! 2. A full queue drops and counts new events, except span ends. Those are bounded because no span
//!    is opened once the queue is half full.

use super::activity::Registry;
#[cfg(feature = "metrics")]
use super::activity::{Activity, Labels};
use super::event::{Event, Level};
#[cfg(feature = "metrics")]
use crate::quorum::Moment;
use crate::sys::{lock, thread};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// About 100 ms of events from the busiest handle, and under a megabyte.
const CAPACITY: usize = 4_096;
/// No span is opened above this length, which leaves capacity for ending the open ones.
#[cfg(feature = "tracing")]
const SPAN_LIMIT: usize = CAPACITY / 2;
/// Pause after each batch, so that a burst of events causes one wake-up.
const BATCH_INTERVAL: Duration = Duration::from_millis(5);
/// How often waits and holds are reported while there is no event.
const ACTIVITY_INTERVAL: Duration = Duration::from_secs(1);
/// Larger buffers are freed rather than reused.
const MAX_REUSED_CAPACITY: usize = 256;

/// Whether events of this level may have a consumer. Calls no application code.
pub(super) fn is_enabled(level: Level) -> bool {
    if cfg!(feature = "metrics") || level == Level::Span {
        // `metrics` cannot report whether a recorder is installed.
        return true;
    }
    #[cfg(feature = "tracing")]
    return super::trace::is_enabled(level);
    #[cfg(not(feature = "tracing"))]
    false
}

/// The sending side. Dropping it makes the thread drain the queue and exit.
pub(super) struct Queue(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// Wakes the thread.
    wake: Condvar,
    /// Notified when the queue has been drained.
    drained: Notify,
    dropped: AtomicU64,
    /// Empty without the feature `metrics`.
    registry: Arc<Registry>,
    /// The masters' addresses, without credentials.
    addresses: Arc<[Arc<str>]>,
}

#[derive(Default)]
struct State {
    events: Vec<Event>,
    /// The thread has been started. Until then, each event tries again.
    spawned: bool,
    /// The thread waits for a first event.
    asleep: bool,
    /// The thread is emitting.
    busy: bool,
    /// A caller is waiting for a flush, so the pause between batches is skipped.
    flush_requested: bool,
    ended: bool,
}

impl Queue {
    pub(super) fn new(addresses: Arc<[Arc<str>]>) -> Self {
        Self(Arc::new(Shared {
            state: Mutex::default(),
            wake: Condvar::new(),
            drained: Notify::new(),
            dropped: AtomicU64::new(0),
            registry: Registry::new(),
            addresses,
        }))
    }

    /// Enqueues an event, or drops it if the queue is full.
    pub(super) fn push(&self, event: Event) {
        // The thread that emits events would not follow virtual time.
        #[cfg(test)]
        if crate::sys::simulated::is_active() {
            return;
        }
        let mut state = self.0.lock();
        state.spawned = state.spawned || spawn_thread(&self.0);
        if !state.spawned || (state.events.len() >= CAPACITY && !closes_span(&event)) {
            self.0.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        state.events.push(event);
        if std::mem::take(&mut state.asleep) {
            self.0.wake.notify_one();
        }
    }

    /// Has the thread report a wait or a hold for as long as it lasts.
    #[cfg(feature = "metrics")]
    pub(super) fn open_activity(&self, labels: Labels, began: Moment) -> Activity {
        let activity = self.0.registry.open(labels, began);

        // The thread may be asleep without a timeout.
        if std::mem::take(&mut self.0.lock().asleep) {
            self.0.wake.notify_one();
        }
        activity
    }

    #[cfg(feature = "tracing")]
    pub(super) fn masters(&self) -> usize {
        self.0.addresses.len()
    }

    /// Whether a span may be opened, or an event queued that can wait.
    #[cfg(feature = "tracing")]
    pub(super) fn has_spare_room(&self) -> bool {
        self.0.lock().events.len() < SPAN_LIMIT
    }

    pub(super) fn dropped(&self) -> u64 {
        self.0.dropped.load(Ordering::Relaxed)
    }

    /// Waits up to `at_most` for the queue to drain.
    pub(super) async fn emitted(&self, at_most: Duration) {
        let wait = async {
            loop {
                let drained = self.0.drained.notified();
                tokio::pin!(drained);
                drained.as_mut().enable();
                if self.0.is_drained() {
                    return;
                }
                drained.await;
            }
        };
        // Flushing is best-effort.
        tokio::time::timeout(at_most, wait).await.unwrap_or(());
    }
}

impl Drop for Queue {
    fn drop(&mut self) {
        self.0.lock().ended = true;
        self.0.wake.notify_one();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Whether the queue is drained. If not, requests a flush.
    fn is_drained(&self) -> bool {
        let mut state = self.lock();
        if state.ended || (state.events.is_empty() && !state.busy) {
            return true;
        }
        state.flush_requested = true;
        drop(state);
        self.wake.notify_one();
        false
    }

    /// Waits for events, or until activities are due to be reported. Returns `None` once the handle has
    /// ended and nothing is left.
    fn next(&self, mut batch: Vec<Event>) -> Option<Vec<Event>> {
        let mut state = self.lock();
        state.busy = false;
        if state.events.is_empty() {
            state.flush_requested = false;
            self.drained.notify_waiters();
        }
        while state.events.is_empty() {
            if state.ended {
                return None;
            }
            state.asleep = true;
            if !self.registry.is_idle() {
                let woken = self.wake.wait_timeout(state, ACTIVITY_INTERVAL);
                (state, _) = woken.unwrap_or_else(PoisonError::into_inner);
                break;
            }
            state = self
                .wake
                .wait(state)
                .unwrap_or_else(PoisonError::into_inner);
        }
        state.asleep = false;
        state.busy = true;
        std::mem::swap(&mut state.events, &mut batch);
        Some(batch)
    }

    fn pause_between_batches(&self) {
        let keep_waiting = |state: &mut State| !state.ended && !state.flush_requested;
        drop(
            self.wake
                .wait_timeout_while(self.lock(), BATCH_INTERVAL, keep_waiting)
                .unwrap_or_else(PoisonError::into_inner),
        );
    }
}

/// Spawns the thread and returns whether that succeeded.
fn spawn_thread(shared: &Arc<Shared>) -> bool {
    let shared = Arc::clone(shared);
    thread::spawn("quorumlock-events", move || emit_all(&shared)).is_ok()
}

fn emit_all(shared: &Shared) {
    let mut emitter = Emitter::default();
    let mut batch = Vec::new();
    while let Some(mut events) = shared.next(std::mem::take(&mut batch)) {
        catch_unwind(AssertUnwindSafe(|| emitter.begin())).unwrap_or_default();
        for event in events.drain(..) {
            // A panicking subscriber loses only this event.
            catch_unwind(AssertUnwindSafe(|| emitter.emit(event, &shared.addresses)))
                .unwrap_or_default();
        }
        #[cfg(feature = "metrics")]
        shared.registry.report(&mut emitter.meter.batch);
        let dropped = shared.dropped.load(Ordering::Relaxed);
        let end = || emitter.end(dropped);
        catch_unwind(AssertUnwindSafe(end)).unwrap_or_default();
        if events.capacity() <= MAX_REUSED_CAPACITY {
            batch = events;
        }
        shared.pause_between_batches();
    }
}

/// Forwards events to `tracing` and `metrics`.
#[derive(Default)]
struct Emitter {
    #[cfg(feature = "metrics")]
    meter: super::meter::Meter,
    /// Dropped events reported so far.
    dropped: u64,
}

impl Emitter {
    /// Before a batch.
    fn begin(&mut self) {
        #[cfg(feature = "metrics")]
        self.meter.describe();
        #[cfg(not(feature = "metrics"))]
        let _: &mut Self = self;
    }

    fn emit(&mut self, event: Event, addresses: &[Arc<str>]) {
        #[cfg(feature = "metrics")]
        {
            self.meter.batch.add(&event, addresses);
            if let Event::MistypedCategories(warning) = &event {
                print_unless_traced(warning);
            }
        }
        #[cfg(feature = "tracing")]
        super::trace::emit(&event, addresses);
        // The span of an acquisition is closed by this drop.
        drop(event);
    }

    /// After a batch. `dropped` counts the events that were dropped so far.
    fn end(&mut self, dropped: u64) {
        let more = dropped.saturating_sub(std::mem::replace(&mut self.dropped, dropped));

        #[cfg(feature = "metrics")]
        {
            if more > 0 {
                self.meter.batch.count_dropped(more);
            }
            self.meter.flush();
        }
        #[cfg(feature = "tracing")]
        if more > 0 {
            super::trace::dropped(more);
        }
    }
}

/// A program with metrics need not have a subscriber, and must still learn that its labels are wrong.
#[cfg(feature = "metrics")]
fn print_unless_traced(warning: &str) {
    use std::io::{Write, stderr};

    #[cfg(feature = "tracing")]
    if super::trace::is_enabled(Level::Warning) {
        return;
    }
    drop(stderr().write_all(format!("quorumlock: warning: {warning}\n").as_bytes()));
}

/// Whether dropping the event would close a span, and so call the subscriber on the sender's
/// thread.
fn closes_span(event: &Event) -> bool {
    #[cfg(feature = "tracing")]
    return matches!(event, Event::Completion { span, .. } if span.level() == Level::Span);
    #[cfg(not(feature = "tracing"))]
    {
        let _: &Event = event;
        false
    }
}
