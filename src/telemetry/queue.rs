//! The way of events out of the locks' own paths: a bounded queue, and the thread that empties it.
//!
//! What a subscriber or recorder does (blocks for ever, panics) it does on this thread, which no
//! lock waits for. The thread is started by the first event, and ends with the handle.
//!
//! Invariants:
//! 1. The lock of the queue is held for moving values only, never while anything is emitted.
//! 2. What finds no room is dropped and counted; but for the ends of spans, which are no more than
//!    there was room for when they were opened.

use super::event::{Event, Level};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;
use tokio::sync::Notify;

/// How many events wait at most: a tenth of a second of the busiest handle, and below a megabyte.
const ROOM: usize = 4_096;
/// From here on no span is opened, so that the ends of those that are find room.
#[cfg(feature = "tracing")]
const ROOM_FOR_SPANS: usize = ROOM / 2;
/// How long the thread rests after it has emitted: events that come together wake it once.
const REST: Duration = Duration::from_millis(5);
/// A queue that was longer than this gives its memory back.
const KEPT: usize = 256;

/// Whether anybody may want such an event; asks atomics, and calls nobody.
pub(super) fn is_wanted(level: Level) -> bool {
    if cfg!(feature = "metrics") || level == Level::Span {
        // Whether a recorder is installed cannot be asked.
        return true;
    }
    #[cfg(feature = "tracing")]
    return super::trace::is_wanted(level);
    #[cfg(not(feature = "tracing"))]
    false
}

/// The sending side; dropped, the thread ends once it has emitted what is there.
pub(super) struct Queue(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    /// Wakes the thread.
    wake: Condvar,
    /// Told when everything has been emitted.
    quiet: Notify,
    dropped: AtomicU64,
    /// Of the masters, without secrets.
    addresses: Box<[Arc<str>]>,
}

#[derive(Default)]
struct State {
    events: Vec<Event>,
    /// The thread was started, or cannot be.
    begun: bool,
    /// The thread waits for a first event.
    asleep: bool,
    /// The thread is emitting.
    busy: bool,
    /// Somebody waits until everything is emitted.
    hurry: bool,
    ended: bool,
}

impl Queue {
    pub(super) fn new(addresses: Box<[Arc<str>]>) -> Self {
        Self(Arc::new(Shared {
            state: Mutex::default(),
            wake: Condvar::new(),
            quiet: Notify::new(),
            dropped: AtomicU64::new(0),
            addresses,
        }))
    }

    /// Puts an event in, if there is room.
    pub(super) fn push(&self, event: Event) {
        let mut state = self.0.lock();
        if !state.begun {
            state.begun = true;
            state.ended = !begin(&self.0);
        }
        if state.ended || (state.events.len() >= ROOM && !closes_span(&event)) {
            self.0.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        state.events.push(event);
        if std::mem::take(&mut state.asleep) {
            self.0.wake.notify_one();
        }
    }

    #[cfg(feature = "tracing")]
    pub(super) fn masters(&self) -> usize {
        self.0.addresses.len()
    }

    /// Whether a span may be opened.
    #[cfg(feature = "tracing")]
    pub(super) fn has_room_for_spans(&self) -> bool {
        self.0.lock().events.len() < ROOM_FOR_SPANS
    }

    pub(super) fn dropped(&self) -> u64 {
        self.0.dropped.load(Ordering::Relaxed)
    }

    /// Waits until everything has been emitted, at most so long.
    pub(super) async fn emitted(&self, at_most: Duration) {
        let wait = async {
            loop {
                let quiet = self.0.quiet.notified();
                tokio::pin!(quiet);
                quiet.as_mut().enable();
                if self.0.is_quiet() {
                    return;
                }
                quiet.await;
            }
        };
        // Emitted or not, nobody has to know: events are not what is waited for.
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
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether nothing waits or is being emitted; if not, the thread is told to hurry.
    fn is_quiet(&self) -> bool {
        let mut state = self.lock();
        if state.ended || (state.events.is_empty() && !state.busy) {
            return true;
        }
        state.hurry = true;
        drop(state);
        self.wake.notify_one();
        false
    }

    /// Waits for events; `None` once the handle has ended and nothing is left.
    fn next(&self, mut batch: Vec<Event>) -> Option<Vec<Event>> {
        let mut state = self.lock();
        state.busy = false;
        if state.events.is_empty() {
            state.hurry = false;
            self.quiet.notify_waiters();
        }
        while state.events.is_empty() {
            if state.ended {
                return None;
            }
            state.asleep = true;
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

    fn rest(&self) {
        let rests = |state: &mut State| !state.ended && !state.hurry;
        drop(
            self.wake
                .wait_timeout_while(self.lock(), REST, rests)
                .unwrap_or_else(PoisonError::into_inner),
        );
    }
}

/// Starts the thread; says whether it could be.
fn begin(shared: &Arc<Shared>) -> bool {
    let shared = Arc::clone(shared);
    let thread = thread::Builder::new().name("quorumlock-events".to_owned());
    thread.spawn(move || emit_all(&shared)).is_ok()
}

fn emit_all(shared: &Shared) {
    let mut emitter = Emitter::default();
    let mut batch = Vec::new();
    while let Some(mut events) = shared.next(std::mem::take(&mut batch)) {
        catch_unwind(AssertUnwindSafe(|| emitter.begin())).unwrap_or_default();
        for event in events.drain(..) {
            // A subscriber that panics has its own event unheard, and no other.
            catch_unwind(AssertUnwindSafe(|| emitter.emit(event, &shared.addresses)))
                .unwrap_or_default();
        }
        let dropped = shared.dropped.load(Ordering::Relaxed);
        let end = || emitter.end(&shared.addresses, dropped);
        catch_unwind(AssertUnwindSafe(end)).unwrap_or_default();
        if events.capacity() <= KEPT {
            batch = events;
        }
        shared.rest();
    }
}

/// Hands events to whoever is there.
#[derive(Default)]
struct Emitter {
    #[cfg(feature = "metrics")]
    meter: super::meter::Meter,
    /// How many dropped events were told of.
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
        self.meter.emit(&event, addresses);
        #[cfg(feature = "tracing")]
        super::trace::emit(&event, addresses);
        // The span of an acquisition is closed by this drop.
        drop(event);
    }

    #[cfg_attr(
        not(feature = "metrics"),
        expect(unused_variables, reason = "only figures name masters here")
    )]
    fn end(&mut self, addresses: &[Arc<str>], dropped: u64) {
        #[cfg(feature = "metrics")]
        self.meter.flush(addresses);
        let more = dropped.saturating_sub(self.dropped);
        if more == 0 {
            return;
        }
        self.dropped = dropped;
        #[cfg(feature = "metrics")]
        super::meter::dropped(more);
        #[cfg(feature = "tracing")]
        super::trace::dropped(more);
    }
}

/// Whether a span would be closed by dropping this event: by whoever sends it.
fn closes_span(event: &Event) -> bool {
    #[cfg(feature = "tracing")]
    return matches!(event, Event::Over { span, .. } if span.level() == Level::Span);
    #[cfg(not(feature = "tracing"))]
    {
        let _: &Event = event;
        false
    }
}
