//! Handles that compete for fenced locks, and the record that shows whether two ever held one.

use super::SHORT_MAX_TTL;
use super::short_timeouts::builder;
use crate::fixture::{GROUP_LIMIT, connect_with};
use crate::support::{eventually, ms};
use quorumlock::{Guard, Redlock};
use quorumlock_masters::Stopwatch;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;

/// Held by one handle while the fault strikes, so that extensions meet it.
const HELD: &str = "a";
/// Changes hands all the time, so that grants meet the fault.
const BUSY: &str = "b";
const HANDLES: usize = 3;
/// The handles after the three regular ones: the one that reaches only the first primary, and the
/// one in [`Contention::hold`].
const STRANDED: usize = HANDLES;
const HOLDER: usize = HANDLES + 1;
const TURN: Duration = ms(100);

/// A span throughout which a guard said that it held its lock.
#[derive(Debug, Clone)]
struct Hold {
    handle: usize,
    resource: Vec<u8>,
    from: Duration,
    until: Duration,
    fence: u64,
    may_repeat: bool,
}

#[derive(Clone)]
struct Record {
    watch: Stopwatch,
    holds: Arc<Mutex<Vec<Hold>>>,
}

impl Record {
    /// Records the guard until it is lost or released, or `span` has passed.
    async fn follow(&self, handle: usize, guard: &Guard, span: Duration) {
        // Each time is read before the guard is asked, so a span is never too long.
        let from = self.watch.elapsed();
        if !guard.is_held() {
            return;
        }
        let index = {
            let mut holds = self.holds.lock().unwrap();
            holds.push(Hold {
                handle,
                resource: guard.resource().to_vec(),
                from,
                until: from,
                fence: guard.fence().unwrap().number(),
                may_repeat: guard.fence_may_repeat(),
            });
            holds.len() - 1
        };
        loop {
            tokio::time::sleep(TURN / 2).await;
            let now = self.watch.elapsed();
            if !guard.is_held() {
                return;
            }
            self.holds.lock().unwrap()[index].until = now;
            if now.saturating_sub(from) >= span {
                return;
            }
        }
    }

    async fn compete(self, handle: usize, redlock: Redlock, resource: &'static str) {
        loop {
            match redlock.lock(resource).fenced().acquire().await {
                Ok(guard) => self.follow(handle, &guard, TURN).await,
                // Only an endpoint that has become a replica may end the wait.
                Err(error) => assert_eq!(handle, STRANDED, "{error}"),
            }
            tokio::time::sleep(2 * TURN).await;
        }
    }
}

/// Three handles that take turns on two resources until [`Contention::verify`].
pub(super) struct Contention {
    record: Record,
    tasks: JoinSet<()>,
}

impl Contention {
    /// `stranded` leads only to the first primary. Its handle competes too, but need not succeed.
    pub(super) async fn start(url: &str, stranded: &str) -> Self {
        let record = Record {
            watch: Stopwatch::start(),
            holds: Arc::default(),
        };
        let mut tasks = JoinSet::new();
        for (handle, url) in [url; HANDLES].into_iter().chain([stranded]).enumerate() {
            let redlock = connect_with(builder(url, SHORT_MAX_TTL)).await;
            for resource in [HELD, BUSY] {
                tasks.spawn(record.clone().compete(handle, redlock.clone(), resource));
            }
        }
        let mut contention = Self { record, tasks };
        contention.await_turns(BUSY).await;
        contention
    }

    /// Takes a lock from the others, and keeps it until [`Contention::outlast`].
    pub(super) async fn hold(&mut self, url: &str) -> Arc<Guard> {
        let lock = connect_with(builder(url, SHORT_MAX_TTL))
            .await
            .lock(HELD)
            .fenced();
        let guard = Arc::new(lock.wait(GROUP_LIMIT).acquire().await.unwrap());
        let (record, held) = (self.record.clone(), Arc::clone(&guard));
        self.tasks
            .spawn(async move { record.follow(HOLDER, &held, Duration::MAX).await });
        guard
    }

    /// Lets the holder go on for a TTL after grants have resumed. Returns whether it was still held.
    pub(super) async fn outlast(&mut self, guard: &Guard) -> bool {
        self.await_turns(BUSY).await;
        let survived = tokio::time::timeout(SHORT_MAX_TTL, guard.lost())
            .await
            .is_err();
        drop(guard.release().await);
        survived
    }

    /// Waits until each of the three handles has acquired the resource anew.
    async fn await_turns(&mut self, resource: &str) {
        let since = self.record.watch.elapsed();
        let had_turn = |handle| {
            let holds = self.record.holds.lock().unwrap();
            let mut recent = holds.iter().rev().take_while(|hold| hold.from > since);
            recent.any(|hold| hold.handle == handle && hold.resource == resource.as_bytes())
        };
        let progressed = eventually(GROUP_LIMIT, || (0..HANDLES).all(had_turn)).await;
        while let Some(ended) = self.tasks.try_join_next() {
            ended.unwrap();
        }
        let turns: Vec<bool> = (0..HANDLES).map(had_turn).collect();
        assert!(progressed, "turns on {resource} since {since:?}: {turns:?}");
    }

    /// Demands progress, no overlap, and tokens that exceed all earlier ones unless they are flagged.
    pub(super) async fn verify(mut self) {
        for resource in [BUSY, HELD] {
            self.await_turns(resource).await;
        }
        self.tasks.shutdown().await;
        let mut holds = self.record.holds.lock().unwrap().clone();
        holds.sort_by_key(|hold| hold.from);
        assert!(!holds[0].may_repeat, "flagged before any fault");
        for (index, later) in holds.iter().enumerate() {
            let before = holds[..index].iter();
            for earlier in before.filter(|hold| hold.resource == later.resource) {
                assert!(earlier.until < later.from, "overlap: {earlier:?} {later:?}");
                let grew = later.fence > earlier.fence;
                assert!(grew || later.may_repeat, "token: {earlier:?} {later:?}");
            }
        }
    }
}
