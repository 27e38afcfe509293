//! One cycle of each kind of lock.

use quorumlock::{Period, Redlock, blocking};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Each kind, with the lowest rate relative to rslock that is no regression.
pub(crate) const KINDS: [(Kind, f64); 7] = [
    (Kind::Plain, 0.5),
    (Kind::Blocking, 0.5),
    (Kind::Fenced, 0.4),
    (Kind::FencedOneOff, 0.4),
    (Kind::SetOfThree, 0.3),
    (Kind::Permit, 0.45),
    (Kind::PeriodicJob, 0.2),
];

#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Plain,
    Blocking,
    Fenced,
    FencedOneOff,
    SetOfThree,
    Permit,
    PeriodicJob,
}

impl Kind {
    pub(crate) async fn cycle(self, redlock: &Redlock, name: &str) {
        let lock = match self {
            Self::Plain => redlock.lock(name),
            Self::Fenced => redlock.lock(name).fenced(),
            Self::FencedOneOff => redlock.lock(one_off(name)).fenced(),
            Self::SetOfThree => redlock.lock_all(["a", "b", "c"].map(|end| format!("{name}{end}"))),
            Self::Permit => redlock.lock(name).permits(8),
            Self::Blocking => return blocking_cycle(redlock, name),
            Self::PeriodicJob => return job(redlock, name).await,
        };
        lock.acquire().await.unwrap().release().await.unwrap();
    }
}

fn blocking_cycle(redlock: &Redlock, name: &str) {
    let lock = blocking::Redlock::from(redlock.clone()).lock(name);
    lock.acquire().unwrap().release().unwrap();
}

async fn job(redlock: &Redlock, name: &str) {
    let period = Period::current(Duration::from_secs(1), Duration::ZERO).unwrap();
    let work = async |_| Ok::<_, ()>(());
    let run = redlock.lock(one_off(name)).while_held_once(period, work);
    assert!(run.await.unwrap().unwrap().is_some());
}

fn one_off(name: &str) -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("{name}:{}", NEXT.fetch_add(1, Ordering::Relaxed))
}
