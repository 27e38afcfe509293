//! Virtual time, seeded randomness and pauses for the thread that runs a simulation. Test builds only.

use crate::quorum::Moment;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::ready;
use tokio::time::{Instant, sleep_until};

/// The moment at which virtual time begins, which leaves room for earlier ones.
pub(crate) const START: Moment = Moment::from_nanos(3_600_000_000_000);
/// Reading the same instant this often means that a task busy-loops, so virtual time cannot advance.
const MAX_READINGS: u32 = 1_000_000;

#[derive(Clone, Copy)]
struct Clock {
    start: Instant,
    latest: Moment,
    readings: u32,
}

thread_local! {
    static CLOCK: Cell<Option<Clock>> = const { Cell::new(None) };
    static RANDOM: Cell<Option<u64>> = const { Cell::new(None) };
    static NEXT_ENGINE: Cell<Option<Thread>> = const { Cell::new(None) };
}

/// Stands for a thread of a simulated process, which can be paused.
#[derive(Clone, Default)]
pub(crate) struct Thread {
    resumes_at: Rc<Cell<Option<Instant>>>,
}

impl Thread {
    /// The thread for an engine that is starting.
    pub(crate) fn of_engine() -> Self {
        NEXT_ENGINE.take().unwrap_or_default()
    }

    /// Makes this the thread of the next engine that starts.
    #[cfg(feature = "testing")]
    pub(crate) fn host_next_engine(&self) {
        NEXT_ENGINE.set(Some(self.clone()));
    }

    #[cfg(feature = "testing")]
    pub(crate) fn pause_for(&self, span: std::time::Duration) {
        let until = Some(Instant::now() + span);
        self.resumes_at.set(self.resumes_at.get().max(until));
    }

    /// Polls `future`, except during a pause.
    pub(crate) async fn run<F: Future>(self, future: F) -> F::Output {
        let (mut future, mut timer) = (pin!(future), pin!(sleep_until(Instant::now())));
        poll_fn(|cx| {
            if let Some(until) = self.resumes_at.get().filter(|at| *at > Instant::now()) {
                timer.as_mut().reset(until);
                ready!(timer.as_mut().poll(cx));
            }
            future.as_mut().poll(cx)
        })
        .await
    }
}

/// Makes this thread follow Tokio's paused time and `seed`, until it is dropped.
#[cfg(feature = "testing")]
pub(crate) struct Simulated(());

#[cfg(feature = "testing")]
impl Simulated {
    pub(crate) fn begin(seed: u64) -> Self {
        CLOCK.set(Some(Clock {
            start: Instant::now(),
            latest: Moment::ZERO,
            readings: 0,
        }));
        RANDOM.set(Some(seed));
        Self(())
    }
}

#[cfg(feature = "testing")]
impl Drop for Simulated {
    fn drop(&mut self) {
        CLOCK.set(None);
        RANDOM.set(None);
    }
}

pub(crate) fn is_active() -> bool {
    CLOCK.get().is_some()
}

pub(super) fn now() -> Option<Moment> {
    let mut clock = CLOCK.get()?;
    let now = START.plus(clock.start.elapsed());
    clock.readings = if now == clock.latest {
        clock.readings + 1
    } else {
        0
    };
    clock.latest = now;
    CLOCK.set(Some(clock));
    assert!(clock.readings != MAX_READINGS, "a task spins");
    Some(now)
}

pub(super) fn draw() -> Option<u64> {
    let mut state = RANDOM.get()?;
    let number = splitmix(&mut state);
    RANDOM.set(Some(state));
    Some(number)
}

/// The next number of the `SplitMix64` generator.
pub(crate) fn splitmix(state: &mut u64) -> u64 {
    *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut word = *state;
    word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}
