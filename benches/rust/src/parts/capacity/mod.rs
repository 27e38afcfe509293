//! What a fleet of 10, 100 and 1,000 client processes costs the busiest server.
//!
//! Each handle stands for one process, since it has a thread and connections of its own. The costs
//! of waiters and locks are what they add to those of the idle handles.
//!
//! It runs on three plain masters, and on a primary with two replicas. Both use `appendfsync everysec`.

mod usage;

use crate::process::raise_descriptor_limit;
use crate::report::Report;
use quorumlock::{Guard, Lock, Redlock};
use quorumlock_masters::{Fleet, Group, Server};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;
use usage::{Meter, Usage};

const SIZES: [u32; 3] = [10, 100, 1_000];
/// The period at which a handle reads `INFO`, so that each window has one such reading.
const WINDOW: Duration = Duration::from_secs(10);
/// Longer than it takes for subscriptions to close, and for queue entries to expire.
const SETTLE: Duration = Duration::from_millis(2_500);
/// A handle reads each master's marker this often, while it has a lock that is at least as old.
const HOLD_CHECK: Duration = Duration::from_secs(1);
/// Above the default, because all handles share one host's cores, and many can wake at once.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Limits on the commands that one kind of deployment runs.
struct Limits {
    idle_second: f64,
    standby_second: f64,
    cycle: f64,
    extension: f64,
    recorded_extension: f64,
}

const MASTERS: Limits = Limits {
    // Two commands in each window.
    idle_second: 0.25,
    standby_second: 8.0,
    // Six, with room for the cycles that the window cuts.
    cycle: 6.1,
    extension: 5.0,
    recorded_extension: 10.0,
};

const GROUP: Limits = Limits {
    idle_second: 5.5,
    standby_second: 10.0,
    cycle: 17.0,
    extension: 12.0,
    recorded_extension: 18.0,
};

/// The costs at one size of the fleet.
struct Costs {
    /// For a handle and a second.
    idle: Usage,
    idle_connections: f64,
    /// For a waiter and a second.
    standby: Usage,
    standby_connections: f64,
    /// For a handle with a long hold and a second, without its extensions.
    holder: Usage,
    extension: Usage,
    /// With the renewal of a holder record, which every exclusive lock has after one TTL.
    recorded_extension: Usage,
    cycle: Usage,
}

/// The handles, and a meter on the servers that answer them.
struct Clients {
    meter: Meter,
    handles: Vec<Redlock>,
}

impl Clients {
    fn count(&self) -> u32 {
        self.handles.len().try_into().unwrap()
    }

    fn own_locks(&self) -> impl Iterator<Item = Lock> {
        let handles = self.handles.iter().enumerate();
        handles.map(|(index, handle)| handle.lock(format!("order:{index}")))
    }

    async fn watch(&self) -> Usage {
        self.meter.watch(WINDOW).await
    }

    /// `unused` is the usage of the servers without any client.
    async fn measure(&self, unused: Usage) -> Costs {
        let count = f64::from(self.count());
        sleep(SETTLE).await;
        let idle = self.watch().await;
        let idle_connections = self.meter.connections() / count;

        let holding = self.holding().await;
        let extension = self.extensions(self.own_locks(), holding).await;
        let labelled = self.own_locks().map(|lock| lock.label(""));
        let recorded_extension = self.extensions(labelled, holding).await;

        // A thousand cycles a second in all, so that the clients' CPU time is no limit.
        let hold = Duration::from_millis(self.count().into());
        let base = if hold < HOLD_CHECK { idle } else { holding };
        let cycle = self.cycles(hold, base).await;
        let (standby, standby_connections) = self.standbys(idle).await;

        Costs {
            idle: idle.beyond(unused).per(count),
            idle_connections,
            standby,
            standby_connections,
            holder: holding.beyond(idle).per(count),
            extension,
            recorded_extension,
            cycle,
        }
    }

    /// Acquires `locks` at even intervals within `span`. Processes are not in step, so the server cannot
    /// serve them in batches.
    async fn acquire_all(&self, locks: impl Iterator<Item = Lock>, span: Duration) -> Vec<Guard> {
        let mut acquisitions = JoinSet::new();
        for (index, lock) in (0..).zip(locks) {
            let delay = span * index / self.count();
            acquisitions.spawn(async move {
                sleep(delay).await;
                lock.acquire().await.unwrap()
            });
        }
        acquisitions.join_all().await
    }

    /// Measures the usage while the `guards` are held, and then releases them.
    async fn watch_holds(&self, guards: Vec<Guard>) -> Usage {
        let usage = self.watch().await;
        for guard in guards {
            assert!(guard.is_held());
            guard.release().await.unwrap();
        }
        usage
    }

    /// The usage while each handle holds one lock that it does not extend.
    async fn holding(&self) -> Usage {
        let locks = self.own_locks().map(Lock::without_watchdog);
        let guards = self.acquire_all(locks, HOLD_CHECK).await;
        self.watch_holds(guards).await
    }

    /// The cost of an extension, while each handle holds one lock.
    async fn extensions(&self, locks: impl Iterator<Item = Lock>, holding: Usage) -> Usage {
        // A lock is extended after a third of its TTL, so each is extended twice in the window.
        let interval = WINDOW / 2;

        // With longer delays, the first locks would outlast their TTL in the window, and get records.
        let locks = locks.map(|lock| lock.ttl(3 * interval));
        let guards = self.acquire_all(locks, interval / 2).await;

        let usage = self.watch_holds(guards).await.beyond(holding);
        usage.per(f64::from(self.count()) / interval.as_secs_f64())
    }

    /// The cost of an acquisition with its release, while each handle repeats them.
    async fn cycles(&self, hold: Duration, base: Usage) -> Usage {
        let cycles = Arc::new(AtomicU32::new(0));
        let mut tasks = JoinSet::new();
        for (index, lock) in (0..).zip(self.own_locks()) {
            let (cycles, delay) = (Arc::clone(&cycles), hold * index / self.count());
            tasks.spawn(async move {
                sleep(delay).await;
                loop {
                    lock.clone().while_held(|_| sleep(hold)).await.unwrap();
                    cycles.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        sleep(SETTLE).await;

        cycles.store(0, Ordering::Relaxed);
        let usage = self.watch().await.beyond(base);
        let rate = f64::from(cycles.load(Ordering::Relaxed)) / WINDOW.as_secs_f64();
        println!("  {rate:.0} cycles/s with holds of {hold:?}");

        assert!(tasks.try_join_next().is_none(), "a request failed");
        tasks.shutdown().await;
        sleep(SETTLE).await;
        usage.per(rate)
    }

    /// The cost of a waiter for a second, and the connections of its handle, while all wait for one lock.
    async fn standbys(&self, idle: Usage) -> (Usage, f64) {
        let leader = self.handles[0].lock("leader").acquire().await.unwrap();
        let mut standbys = JoinSet::new();
        for handle in &self.handles[1..] {
            standbys.spawn(handle.lock("leader").acquire());
            // Processes start one after another, and so do not renew their places in step.
            sleep(WINDOW / self.count()).await;
        }
        // Until the waiters' pauses have grown to their full length.
        sleep(WINDOW).await;

        let usage = self.watch().await.beyond(idle);
        let connections = self.meter.connections() / f64::from(self.count());

        assert!(leader.is_held());
        standbys.shutdown().await;
        leader.release().await.unwrap();
        (usage.per(f64::from(self.count() - 1)), connections)
    }
}

fn print(costs: &Costs) {
    println!("  an idle handle, each second {}", costs.idle);
    println!("  a standby, each second      {}", costs.standby);
    println!("  a holder, each second       {}", costs.holder);
    println!("  an extension                {}", costs.extension);
    println!("  the same with its record    {}", costs.recorded_extension);
    println!("  a cycle                     {}", costs.cycle);
}

fn check_counts(costs: &Costs, limits: &Limits, report: &mut Report) {
    report.at_most("connections of an idle handle", costs.idle_connections, 1.0);
    report.at_most("connections of a standby", costs.standby_connections, 2.0);
    report.at_most("bytes that an idle handle writes", costs.idle.written, 0.0);
    for (what, usage, limit) in [
        ("an idle handle's second", costs.idle, limits.idle_second),
        ("a standby's second", costs.standby, limits.standby_second),
        ("a holder's second", costs.holder, 1.3),
        ("an extension", costs.extension, limits.extension),
        (
            "an extension with its record",
            costs.recorded_extension,
            limits.recorded_extension,
        ),
        ("a cycle", costs.cycle, limits.cycle),
    ] {
        report.at_most(&format!("commands of {what}"), usage.commands, limit);
    }
}

/// What a standby or an uncontended lock costs must not grow with the fleet.
fn check_growth(small: &Costs, large: &Costs, report: &mut Report) {
    let mut check = |what, amount: fn(&Costs) -> f64, limit| {
        let what = format!("{what}, relative to a tenth of the fleet");
        report.at_most(&what, amount(large) / amount(small), limit);
    };
    check("a standby's writes", |costs| costs.standby.written, 1.5);
    check("a standby's commands", |costs| costs.standby.commands, 1.5);
    check("a cycle's commands", |costs| costs.cycle.commands, 1.5);
}

async fn grow(urls: &[String], servers: &[Server], limits: &Limits, report: &mut Report) {
    let mut clients = Clients {
        meter: Meter::connect(servers),
        handles: Vec::new(),
    };
    let unused = clients.watch().await;

    let mut smaller = None;
    for size in SIZES {
        println!("{size} handles");
        while clients.count() < size {
            let builder = Redlock::builder().masters(urls.to_vec());
            let handle = builder.attempt_timeout(TIMEOUT).connect().await.unwrap();
            clients.handles.push(handle);
        }

        let costs = clients.measure(unused).await;
        print(&costs);
        check_counts(&costs, limits, report);
        if let Some(smaller) = &smaller {
            check_growth(smaller, &costs, report);
        }
        smaller = Some(costs);
    }
}

#[tokio::main]
pub(super) async fn run(report: &mut Report) {
    // A thousand handles need about ten thousand descriptors.
    raise_descriptor_limit();
    let settings = Server::builder()
        .persistent()
        .args(["--auto-aof-rewrite-percentage", "0"]);

    println!("Three masters");
    let fleet = Fleet::with(3, |_| settings.clone()).unwrap();
    grow(&fleet.urls(), &fleet, &MASTERS, report).await;
    drop(fleet);

    println!("A primary with two replicas");
    let group = Group::with(2, &settings);
    let operator = Redlock::connect([group.url(0)]).await.unwrap();
    operator.admit_masters(&[0]).await.unwrap();
    operator.close(SETTLE).await;
    drop(operator);
    grow(&[group.url(0)], &group[..1], &GROUP, report).await;
}
