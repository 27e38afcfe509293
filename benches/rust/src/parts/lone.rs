//! One caller and each kind of lock on five local masters, against rslock's only kind.

use crate::clients::{Client, Kind, Work};
use crate::load::{Load, Side};
use crate::report::Report;
use quorumlock::{Period, Redlock, blocking};
use quorumlock_masters::Fleet;
use rslock::LockManager;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

#[derive(Clone)]
struct Blocking(Redlock);

impl Client for Blocking {
    async fn cycle(&self, name: &str, work: impl Work) {
        let lock = blocking::Redlock::from(self.0.clone()).lock(name);
        let guard = lock.acquire().unwrap();
        work.await;
        guard.release().unwrap();
    }
}

#[derive(Clone)]
struct PeriodicJob(Redlock);

impl Client for PeriodicJob {
    async fn cycle(&self, name: &str, work: impl Work) {
        let period = Period::current(Duration::from_secs(1), Duration::ZERO).unwrap();
        let job = |_| async {
            work.await;
            Ok::<_, ()>(())
        };
        let run = self.0.lock(one_off(name)).while_held_once(period, job);
        assert!(run.await.unwrap().unwrap().is_some());
    }
}

fn one_off(name: &str) -> String {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    format!("{name}:{}", NEXT.fetch_add(1, Ordering::Relaxed))
}

struct Table<'a> {
    rslock: LockManager,
    report: &'a mut Report,
}

impl Table<'_> {
    /// `limit` is the lowest rate relative to rslock that is no regression.
    async fn row(&mut self, kind: &str, client: impl Client, limit: f64) {
        let long = "tenant/eu-west/invoices/".repeat(20);
        for (length, prefix) in [("short", "pay"), ("long", &*long)] {
            println!("{kind}, {length} name");
            let load = Load {
                prefix,
                span: Duration::from_millis(50),
                rounds: 21,
                ..Load::of(1)
            };
            let theirs = Side("rslock", &self.rslock, &[]);
            let ratios = load.compare(Side("quorumlock", &client, &[]), theirs).await;

            let what = format!("cycles/s, {kind}, {length} name, ratio to rslock");
            self.report.at_least(&what, ratios.rate, limit);
        }
    }
}

/// With one thread, rslock's I/O shares it with the caller, which is its best case.
#[tokio::main(flavor = "current_thread")]
pub(super) async fn run(report: &mut Report) {
    let fleet = Fleet::start(5);
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    let rslock = LockManager::new(fleet.urls());
    let mut table = Table { rslock, report };

    let kind = |request| Kind(redlock.clone(), request);
    let fenced = kind(|redlock, name| redlock.lock(name).fenced());
    let fenced_once = kind(|redlock, name| redlock.lock(one_off(name)).fenced());
    let set = kind(|redlock, name| redlock.lock_all([0, 1, 2].map(|end| format!("{name}{end}"))));
    let permit = kind(|redlock, name| redlock.lock(name).permits(8));

    table.row("plain", redlock.clone(), 0.5).await;
    table.row("blocking", Blocking(redlock.clone()), 0.5).await;
    table.row("fenced", fenced, 0.4).await;
    table.row("fenced, one-off", fenced_once, 0.4).await;
    table.row("set of three", set, 0.3).await;
    table.row("permit", permit, 0.45).await;
    table.row("periodic job", PeriodicJob(redlock), 0.2).await;
}
