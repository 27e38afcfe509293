//! PostgreSQL locks against the bare statements: latency, throughput, and hand-over between processes.
//! Bursts are compared with sqlx, which the first run compiles. The argument `bursts` measures only them.
//!
//! Both sides use prepared statements on warm connections and take turns; medians are compared. A
//! hand-over is timed from before the release until the waiter's output line is read. `--check`
//! exits with 1 if a limit is missed.

#![expect(clippy::unwrap_used, reason = "a benchmark panics on failure")]
#![expect(clippy::print_stdout, reason = "prints its results")]

mod bursts;

use quorumlock::postgres::Locks;
use quorumlock::postgres::tokio_postgres::{self, Client, NoTls, Statement};
use quorumlock_bench::{Report, median, percentile};
use quorumlock_masters::{Postgres, Relay, Rule, Stopwatch};
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, ExitCode, Stdio};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Builder;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

const RUNS: usize = 9;
const CYCLES: usize = 1_000;
const HAND_OVERS: usize = 1_000;
/// The size of both pools: the default limit on a server with default settings.
const POOL: usize = 80;
/// Shorter than the time after which surplus connections close, so both pools stay warm.
const ROUND: Duration = Duration::from_millis(200);
const ROUNDS: usize = 21;
/// The argument that starts this program as the waiting process.
const WAITER: &str = "--waiter";

/// The baseline: only the lock and unlock statements.
struct Bare {
    client: Client,
    lock: Statement,
    unlock: Statement,
}

impl Bare {
    async fn connect(url: &str) -> Self {
        let (client, connection) = tokio_postgres::connect(url, NoTls).await.unwrap();
        tokio::spawn(connection);
        let lock = client.prepare("SELECT pg_advisory_lock($1)").await;
        let unlock = client.prepare("SELECT pg_advisory_unlock($1)").await;
        Self {
            lock: lock.unwrap(),
            unlock: unlock.unwrap(),
            client,
        }
    }

    async fn cycle(&self, key: i64) {
        self.client.query_one(&self.lock, &[&key]).await.unwrap();
        self.client.query_one(&self.unlock, &[&key]).await.unwrap();
    }

    /// The p50 of a lock and unlock, in microseconds.
    async fn measure(&self) -> f64 {
        let mut took = Vec::with_capacity(CYCLES);
        for _ in 0..CYCLES {
            let watch = Stopwatch::start();
            self.cycle(7).await;
            took.push(watch.elapsed());
        }
        percentile(&mut took, 50)
    }
}

async fn measure(locks: &Locks) -> f64 {
    let mut took = Vec::with_capacity(CYCLES);
    for _ in 0..CYCLES {
        let watch = Stopwatch::start();
        let guard = locks.lock("job").acquire().await.unwrap();
        guard.release().await.unwrap();
        took.push(watch.elapsed());
    }
    percentile(&mut took, 50)
}

/// The cheapest possible pool: no health check, no timeout and no cancel safety.
struct BarePool {
    free: Semaphore,
    idle: Mutex<Vec<Bare>>,
}

impl BarePool {
    async fn cycle(self: Arc<Self>, key: i64) {
        let _permit = self.free.acquire().await.unwrap();
        let session = self.idle.lock().unwrap().pop().unwrap();
        session.cycle(key).await;
        self.idle.lock().unwrap().push(session);
    }
}

/// Cycles per second of tasks that each have their own lock.
async fn rate<F>(tasks: i64, cycle: impl Fn(i64) -> F + Clone + Send + 'static) -> f64
where
    F: Future<Output = ()> + Send,
{
    let watch = Stopwatch::start();
    let task = |key| {
        let cycle = cycle.clone();
        async move {
            let mut cycles = 0.0;
            while watch.elapsed() < ROUND {
                cycle(key).await;
                cycles += 1.0;
            }
            cycles
        }
    };
    let cycles = JoinSet::from_iter((0..tasks).map(task)).join_all().await;
    cycles.iter().sum::<f64>() / watch.elapsed().as_secs_f64()
}

async fn throughput(url: &str, report: &mut Report) {
    let locks = Locks::builder(url)
        .connection_limit(POOL)
        .connect()
        .await
        .unwrap();
    let mut idle = Vec::new();
    for _ in 0..POOL {
        idle.push(Bare::connect(url).await);
    }
    let pool = Arc::new(BarePool {
        free: Semaphore::new(POOL),
        idle: idle.into(),
    });
    let bare_cycle = move |key| Arc::clone(&pool).cycle(key);
    let our_cycle = move |key| {
        let lock = locks.lock(format!("job:{key}"));
        async move {
            lock.acquire().await.unwrap().release().await.unwrap();
        }
    };
    for (tasks, limit) in [(1, 0.2), (64, 0.5), (512, 0.5)] {
        let (mut rates, mut ratios) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            let ours = rate(tasks, our_cycle.clone()).await;
            rates.push(ours);
            ratios.push(ours / rate(tasks, bare_cycle.clone()).await);
        }
        println!("{tasks} tasks: {:.0} cycles/s", median(&rates));
        report.at_least("ratio to a bare pool", median(&ratios), limit);
    }
}

/// Acquires once per input line, and prints a line after each acquisition.
async fn run_waiter(url: &str) {
    let locks = Locks::connect(url).await.unwrap();
    let mut input = BufReader::new(std::io::stdin()).lines();
    while let Some(Ok(_)) = input.next() {
        let guard = locks.lock("handed over").acquire().await.unwrap();
        println!("held");
        std::io::stdout().flush().unwrap();
        guard.release().await.unwrap();
    }
}

/// The p50 and p99 of hand-overs to a waiting process, in microseconds.
async fn hand_over(server: &Postgres, url: &str) -> [f64; 2] {
    let locks = Locks::connect(url).await.unwrap();
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args([WAITER, url])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut waiter_input = child.stdin.take().unwrap();
    let mut waiter_output = BufReader::new(child.stdout.take().unwrap());
    let watcher = Bare::connect(&server.url()).await;
    let waits = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted";
    let mut took = Vec::with_capacity(HAND_OVERS);
    for _ in 0..HAND_OVERS {
        let guard = locks.lock("handed over").acquire().await.unwrap();
        waiter_input.write_all(b"\n").unwrap();
        while watcher
            .client
            .query_one(waits, &[])
            .await
            .unwrap()
            .get::<_, i64>(0)
            == 0
        {}
        let watch = Stopwatch::start();
        guard.release().await.unwrap();
        waiter_output.read_line(&mut String::new()).unwrap();
        took.push(watch.elapsed());
    }
    drop(waiter_input);
    child.wait().unwrap();
    [50, 99].map(|rank| percentile(&mut took, rank))
}

/// The median wait in a burst, in milliseconds.
#[expect(clippy::async_yields_async, reason = "the inner future releases")]
async fn our_bursts(builder: quorumlock::postgres::Builder) -> f64 {
    let locks = builder.connect().await.unwrap();
    let acquire = |name| {
        let lock = locks.lock(name);
        async move {
            let guard = lock.acquire().await.unwrap();
            async move {
                guard.release().await.unwrap();
            }
        }
    };
    bursts::median_wait(acquire).await
}

/// The same for a pool of sqlx, in a program whose dependencies stay out of our lock file.
fn sqlx_bursts(url: &str) -> f64 {
    let options = "run --quiet --release --locked --bin sqlx-bursts --target-dir target/interop/sqlx \
                   --manifest-path tests/interop/drivers/sqlx/Cargo.toml --";
    let output = Command::new(env!("CARGO"))
        .args(options.split(' '))
        .arg(url)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .stderr(Stdio::inherit())
        .output()
        .unwrap();
    assert!(output.status.success(), "the driver for sqlx failed");
    String::from_utf8(output.stdout)
        .unwrap()
        .trim()
        .parse()
        .unwrap()
}

/// Bursts at a server that is 1 ms away and asks for a password, as one on another host would.
fn compare_bursts(report: &mut Report) {
    let server = Postgres::start();
    let user = "SET password_encryption = 'scram-sha-256'; CREATE USER app PASSWORD 'secret'";
    server.sql(user).unwrap();
    let rules = "host all app all scram-sha-256\nhost all postgres all trust\n";
    std::fs::write(server.sql("SHOW hba_file").unwrap(), rules).unwrap();
    server.sql("SELECT pg_reload_conf()").unwrap();

    let relay = Relay::to(server.address());
    relay.answers(Rule::Delay(Duration::from_millis(1)));
    let url = format!("postgres://app:secret@{}/postgres", relay.address());

    let size = usize::from(bursts::BURST_SIZE);
    let sqlx = sqlx_bursts(&url);
    let runtime = Builder::new_current_thread().enable_all().build().unwrap();
    let kept = runtime.block_on(our_bursts(Locks::builder(&url).idle_connections(size)));
    let by_default = runtime.block_on(our_bursts(Locks::builder(&url)));

    println!(
        "bursts of {size} locks, median wait: {by_default:.1} ms by default, {kept:.1} ms with \
         idle_connections({size}); sqlx {sqlx:.1} ms"
    );
    report.at_most("with idle_connections, ratio to sqlx", kept / sqlx, 2.0);
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().collect();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    if let [_, word, url, ..] = &*arguments
        && word == WAITER
    {
        runtime.block_on(run_waiter(url));
        return ExitCode::SUCCESS;
    }

    let mut report = Report::default();
    compare_bursts(&mut report);
    if arguments.iter().any(|argument| argument == "bursts") {
        return report.finish();
    }

    let server = Postgres::start();
    let url = server.url();
    let mut bare_cycle = 0.0;
    for (name, mut builder) in [
        ("one thread", Builder::new_current_thread()),
        ("multi thread", Builder::new_multi_thread()),
    ] {
        let runtime = builder.enable_all().build().unwrap();
        let (mut ours, mut bare) = (Vec::new(), Vec::new());
        runtime.block_on(async {
            let locks = Locks::connect(&url).await.unwrap();
            let statements = Bare::connect(&url).await;
            measure(&locks).await;
            for _ in 0..RUNS {
                bare.push(statements.measure().await);
                ours.push(measure(&locks).await);
            }
        });
        let (ours, bare) = (median(&ours), median(&bare));
        println!("{name}: the bare statements {bare:.0} us; acquire and release {ours:.0} us");
        report.at_most("cycle, ratio to the bare statements", ours / bare, 4.0);
        bare_cycle = bare;
    }
    runtime.block_on(throughput(&url, &mut report));
    let [p50, p99] = runtime.block_on(hand_over(&server, &url));
    println!("hand-over to a waiting process: p50 {p50:.0} us, p99 {p99:.0} us");
    report.at_most("its p50, ratio to a bare cycle", p50 / bare_cycle, 20.0);
    report.finish()
}
