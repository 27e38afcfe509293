//! Bursts and steady loads, in virtual time.

use super::schedule::STANDSTILL;
use super::*;
use futures_util::FutureExt;
use std::pin::pin;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const TICK: Duration = Duration::from_millis(250);
const OUTER: Nesting = Nesting {
    depth: 0,
    goes_first: false,
};

/// Workers that each run `jobs` jobs. A job takes `depth` slots, and works for `hold_ms` after each.
#[derive(Clone, Copy, Debug)]
struct Load {
    workers: u32,
    jobs: u32,
    depth: usize,
    hold_ms: u64,
    /// Whether the requests know their depth.
    is_visible: bool,
}

#[derive(Debug, Default)]
struct Outcome {
    took: Duration,
    longest_wait: Duration,
    peak: usize,
}

fn burst(workers: u32, depth: usize, hold_ms: u64) -> Load {
    Load {
        workers,
        jobs: 1,
        depth,
        hold_ms,
        is_visible: true,
    }
}

fn default_limit(allowed: usize) -> Arc<Limit> {
    let limit = Limit::new(1);
    limit.set_default(allowed, 97);
    limit
}

/// Returns the output, and the whole ticks that it took.
async fn timed<T>(future: impl Future<Output = T>) -> (T, Duration) {
    let mut future = pin!(future);
    let mut took = Duration::ZERO;
    loop {
        match timeout(TICK, &mut future).await {
            Ok(output) => return (output, took),
            Err(_) => took += TICK,
        }
    }
}

impl Load {
    fn repeated(self, jobs: u32) -> Self {
        Self { jobs, ..self }
    }

    fn hidden(mut self) -> Self {
        self.is_visible = false;
        self
    }

    /// Returns the longest wait.
    async fn work(self, limit: Arc<Limit>) -> Duration {
        let mut longest_wait = Duration::ZERO;
        for _ in 0..self.jobs {
            let mut slots = Vec::new();
            for depth in 0..self.depth {
                let goes_first = depth > 0;
                let nesting = match self.is_visible {
                    true => Nesting { depth, goes_first },
                    false => OUTER,
                };
                let (slot, waited) = timed(limit.slot(nesting)).await;
                slots.push(slot);
                longest_wait = longest_wait.max(waited);
                sleep(Duration::from_millis(self.hold_ms)).await;
            }
        }
        longest_wait
    }

    async fn run(self, limit: Arc<Limit>) -> Outcome {
        let worker = |_| self.work(Arc::clone(&limit));
        let mut running: JoinSet<_> = (0..self.workers).map(worker).collect();
        let mut outcome = Outcome::default();
        while !running.is_empty() {
            sleep(TICK).await;
            limit.tick(TICK);
            outcome.took += TICK;
            outcome.peak = outcome.peak.max(lock(&limit.schedule).used);
            while let Some(wait) = running.try_join_next() {
                outcome.longest_wait = outcome.longest_wait.max(wait.unwrap());
            }
        }
        assert!(!limit.is_raised() || lock(&limit.schedule).used > 0);
        outcome
    }
}

#[test]
fn cancelled_requests_pass_their_slots_on() {
    let limit = Limit::new(1);
    let held = limit.slot(OUTER).now_or_never().unwrap();
    let [queued, served, mut last] = [(); 3].map(|()| {
        let mut request = Box::pin(limit.slot(OUTER));
        assert!((&mut request).now_or_never().is_none());
        request
    });
    drop((limit.exceed(), queued, held));
    assert!((&mut last).now_or_never().is_none());
    drop(served);
    assert!(last.now_or_never().is_some());
    assert_eq!(lock(&limit.schedule).used, 0);
}

#[tokio::test(start_paused = true)]
async fn a_moving_queue_keeps_the_limit() {
    let outcome = burst(400, 1, 8_000).run(Limit::new(80)).await;
    assert_eq!((outcome.took.as_secs(), outcome.peak), (40, 80));
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn a_loan_leaves_a_steady_queue_in_order() {
    for (allowed, workers, hold_ms) in [(20, 48, 1_500), (100, 240, 1_500), (20, 48, 5_000)] {
        let load = burst(workers, 1, hold_ms).repeated(40);
        let outcome = load.run(default_limit(allowed)).await;
        let two_jobs = Duration::from_millis(2 * hold_ms);
        assert!(outcome.longest_wait <= two_jobs, "{load:?}: {outcome:?}");
        assert_eq!(outcome.peak, allowed * 4 / 5 + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_default_limit_lends_at_most_two_slots_after_a_second() {
    for (allowed, load, max_seconds, max_peak) in [
        (20, burst(16, 2, 5), 1, 18),
        (20, burst(100, 2, 5), 3, 18),
        (100, burst(1_000, 2, 5), 3, 82),
        (100, burst(400, 1, 8_000), 41, 82),
        (10, burst(8, 2, 5), 1, 9),
        (10, burst(50, 2, 5), 3, 9),
        (10, burst(20, 1, 8_000), 24, 9),
        (20, burst(100, 2, 1_000), 30, 18),
        (20, burst(100, 3, 5), 4, 18),
        (20, burst(16, 2, 5).hidden(), 1, 17),
        (20, burst(100, 2, 5).hidden(), 3, 17),
        (100, burst(1_000, 2, 5).hidden(), 7, 81),
    ] {
        let outcome = load.run(default_limit(allowed)).await;
        assert!(
            outcome.took.as_secs() <= max_seconds && outcome.peak <= max_peak,
            "{load:?} on {allowed}: {outcome:?}"
        );
    }
}

/// One lent slot would serve these pairs one at a time, in three minutes, unless the limit still grew.
#[tokio::test(start_paused = true)]
async fn a_guess_does_not_delay_the_end_of_a_long_standstill() {
    let load = burst(100, 2, 900).hidden();
    let with_loans = load.run(default_limit(20)).await;
    let without = load.run(Limit::new(16)).await;
    assert!(
        with_loans.took < without.took + Duration::from_secs(2),
        "{with_loans:?} {without:?}"
    );
}

#[tokio::test(start_paused = true)]
#[ignore = "slow"]
async fn nested_requests_finish_within_the_servers_connections() {
    for (load, standstills) in [
        (burst(80, 2, 5).hidden(), 1),
        (burst(150, 2, 5).hidden(), 1),
        (burst(1_000, 2, 5).hidden(), 1),
        (burst(150, 3, 5).hidden(), 4),
        (burst(1, 95, 5).hidden(), 1),
        (burst(1_000, 2, 5), 1),
        (burst(1_000, 3, 5), 1),
        (burst(150, 5, 5), 1),
        (burst(1, 95, 5), 1),
    ] {
        let outcome = load.run(Limit::new(80)).await;
        assert!(
            outcome.took.as_secs() / STANDSTILL.as_secs() <= standstills && outcome.peak < 97,
            "{load:?}: {outcome:?}"
        );
    }
}

/// Holds a slot, and takes this many inner ones in turn, for 500 ms each.
async fn own(limit: Arc<Limit>, rounds: u32) {
    let _outer = limit.slot(OUTER).await;
    sleep(TICK).await;
    for round in 0..rounds {
        let goes_first = round == 0;
        let _inner = limit
            .slot(Nesting {
                depth: 1,
                goes_first,
            })
            .await;
        sleep(2 * TICK).await;
    }
}

#[tokio::test(start_paused = true)]
async fn long_lived_holders_do_not_crowd_out_other_requests() {
    // Sixteen owners leave the workers no slot until a long standstill.
    for (owners, max_wait_ms) in [(10, 1_500), (12, 4_500), (16, 40_000)] {
        let limit = default_limit(20);
        let owner = |_| own(Arc::clone(&limit), u32::MAX);
        let _owners: JoinSet<_> = (0..owners).map(owner).collect();
        sleep(TICK / 2).await;

        let outcome = burst(10, 1, 500).repeated(20).run(limit).await;
        assert!(
            outcome.longest_wait.as_millis() <= max_wait_ms && outcome.peak < 20,
            "beside {owners} owners: {outcome:?}"
        );
    }
}

/// One lent slot would serve them in 200 s.
#[tokio::test(start_paused = true)]
async fn later_inner_requests_go_first_if_most_holders_wait() {
    let limit = default_limit(20);
    let mut jobs: JoinSet<_> = (0..100).map(|_| own(Arc::clone(&limit), 4)).collect();
    let mut took = Duration::ZERO;
    while !jobs.is_empty() {
        sleep(TICK).await;
        limit.tick(TICK);
        took += TICK;
        while jobs.try_join_next().is_some() {}
    }
    assert!(took.as_secs() <= 80, "{took:?}");
}
