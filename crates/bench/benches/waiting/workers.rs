//! Worker processes: copies of this program, controlled through arguments and stdin.

use crate::raw::Raw;
use quorumlock::Redlock;
use quorumlock_masters::Stopwatch;
use std::fmt;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

/// How a worker waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strategy {
    Default,
    /// Without the queue.
    Unfair,
    /// The redis-rs baseline.
    Raw,
}

impl Strategy {
    const ALL: [Self; 3] = [Self::Default, Self::Unfair, Self::Raw];

    /// The name used in a worker's arguments.
    fn word(self) -> &'static str {
        match self {
            Self::Default => "one-first",
            Self::Unfair => "unfair",
            Self::Raw => "raw",
        }
    }
}

impl fmt::Display for Strategy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Default => "default ",
            Self::Unfair => "no queue",
            Self::Raw => "baseline",
        })
    }
}

/// One worker's counters.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) cycles: u64,
    /// The total time for which it held the lock.
    pub(crate) held: Duration,
    /// Its longest wait.
    pub(crate) longest: Duration,
    pub(crate) attempts: u64,
    /// The attempts that ended in a split vote.
    pub(crate) split: u64,
}

/// A worker's arguments.
pub(crate) struct WorkerArgs {
    /// `"turns"` runs [`alternate`], `"crowd"` runs [`contend`], and `"wait"` runs [`wait`].
    job: String,
    strategy: Strategy,
    hold: Duration,
    urls: Vec<String>,
}

impl WorkerArgs {
    /// Parses the arguments, or returns `None` if this process is not a worker.
    pub(crate) fn read(args: &[String]) -> Option<Self> {
        let rest = args
            .split_first()
            .filter(|(word, _)| *word == "--worker")?
            .1;
        let [job, strategy, hold, urls] = rest else {
            return None;
        };
        Some(Self {
            job: job.clone(),
            strategy: Strategy::ALL
                .into_iter()
                .find(|known| known.word() == strategy)?,
            hold: Duration::from_micros(hold.parse().unwrap()),
            urls: urls.split(',').map(str::to_owned).collect(),
        })
    }
}

/// Nanoseconds on the clock that all processes of this machine share.
fn shared_clock() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    u64::try_from(time.tv_sec).unwrap() * 1_000_000_000 + u64::try_from(time.tv_nsec).unwrap()
}

/// Runs the worker until stdin closes.
pub(crate) fn serve(config: &WorkerArgs) {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        if config.strategy == Strategy::Raw {
            return alternate_raw(&Raw::connect(&config.urls).await, config.hold).await;
        }
        let mut builder = Redlock::builder().masters(&config.urls);
        if config.strategy == Strategy::Unfair {
            builder = builder.without_fair_waiting();
        }
        let redlock = builder.connect().await.unwrap();
        match config.job.as_str() {
            "turns" => alternate(&redlock, config.hold).await,
            "crowd" => contend(&redlock, config.hold).await,
            _ => wait(&redlock).await,
        }
    });
}

fn print_line(line: &str) {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{line}").unwrap();
    out.flush().unwrap();
}

/// The next line of input; none at its end.
async fn receive() -> Option<String> {
    let line = tokio::task::spawn_blocking(|| {
        let mut line = String::new();
        std::io::stdin().read_line(&mut line).unwrap();
        line
    });
    let line = line.await.unwrap();
    (!line.is_empty()).then(|| line.trim().to_owned())
}

/// For each input line, acquires, holds and releases, printing both timestamps.
async fn alternate(redlock: &Redlock, hold: Duration) {
    print_line("ready");
    while receive().await.is_some() {
        let guard = redlock.lock("one").acquire().await.unwrap();
        let acquired_at = shared_clock();
        print_line(&format!("got {acquired_at}"));
        tokio::time::sleep(hold).await;
        let released = shared_clock();
        guard.release().await.unwrap();
        print_line(&format!("released {released}"));
    }
}

/// Like [`alternate`], with the baseline client.
async fn alternate_raw(raw: &Raw, hold: Duration) {
    print_line("ready");
    let token = std::process::id().to_string();
    while receive().await.is_some() {
        raw.acquire(&token).await;
        print_line(&format!("got {}", shared_clock()));
        tokio::time::sleep(hold).await;
        let released = shared_clock();
        raw.release(&token).await;
        print_line(&format!("released {released}"));
    }
}

/// For each input line, cycles for that many milliseconds and prints the counters.
async fn contend(redlock: &Redlock, hold: Duration) {
    print_line("ready");
    while let Some(line) = receive().await {
        let span = Duration::from_millis(line.parse().unwrap());
        let mut tally = Tally::default();
        let watch = Stopwatch::start();
        while watch.elapsed() < span {
            let waiting = Stopwatch::start();
            let left = span
                .saturating_sub(watch.elapsed())
                .max(Duration::from_millis(1));
            let acquired = redlock.lock("one").wait(left).acquire().await;
            tally.longest = tally.longest.max(waiting.elapsed());
            let Ok(guard) = acquired else {
                continue;
            };
            let held = Stopwatch::start();
            std::thread::sleep(hold);
            tally.held += held.elapsed();
            tally.cycles += 1;
            guard.release().await.unwrap();
        }
        let attempts = redlock.attempts();
        print_line(&format!(
            "{} {} {} {} {}",
            tally.cycles,
            tally.held.as_nanos(),
            tally.longest.as_nanos(),
            attempts.made,
            attempts.split
        ));
    }
}

/// Waits for a lock that another process holds, until it has it or its input ends.
async fn wait(redlock: &Redlock) {
    let waiting = redlock.lock("one").acquire();
    print_line("ready");
    tokio::select! {
        guard = waiting => guard.unwrap().release().await.map(|_| ()).unwrap(),
        _ = receive() => {}
    }
}

pub(crate) struct WorkerPool(Vec<Worker>);

struct Worker {
    child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
}

impl WorkerPool {
    /// Starts `count` workers and waits until all are ready.
    pub(crate) fn start(
        count: usize,
        urls: &[String],
        strategy: Strategy,
        job: &str,
        hold: Duration,
    ) -> Self {
        Self::start_each(
            &std::env::current_exe().unwrap(),
            &vec![urls; count],
            strategy,
            job,
            hold,
        )
    }

    /// Starts one worker of `program`, a build of this benchmark, for each list of masters.
    pub(crate) fn start_each(
        program: &Path,
        lists: &[&[String]],
        strategy: Strategy,
        job: &str,
        hold: Duration,
    ) -> Self {
        let start = |urls: &&[String]| {
            let mut child = Command::new(program)
                .args(["--worker", job, strategy.word()])
                .arg(hold.as_micros().to_string())
                .arg(urls.join(","))
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .unwrap();
            Worker {
                input: child.stdin.take().unwrap(),
                output: BufReader::new(child.stdout.take().unwrap()),
                child,
            }
        };
        let mut workers: Vec<Worker> = lists.iter().map(start).collect();
        for worker in &mut workers {
            assert_eq!(worker.receive(), "ready");
        }
        Self(workers)
    }

    /// Alternates the lock between two workers, and returns each hand-over's latency.
    pub(crate) fn hand_overs(&mut self, count: usize) -> Vec<Duration> {
        let mut waits = Vec::new();
        self.0[0].send("go");
        let stamp = |line: &str| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap();
        stamp(&self.0[0].receive());
        for turn in 1..=count {
            // The next one waits while this one holds.
            self.0[turn % 2].send("go");
            let released = stamp(&self.0[(turn + 1) % 2].receive());
            let acquired_at = stamp(&self.0[turn % 2].receive());
            waits.push(Duration::from_nanos(acquired_at.saturating_sub(released)));
        }
        self.0[count % 2].receive();
        waits
    }

    /// Makes all workers contend for one lock during `span`.
    pub(crate) fn contend(&mut self, span: Duration) -> Vec<Tally> {
        let millis = span.as_millis().to_string();
        for worker in &mut self.0 {
            worker.send(&millis);
        }
        let read = |worker: &mut Worker| {
            let line = worker.receive();
            let numbers: Vec<u64> = line.split(' ').map(|part| part.parse().unwrap()).collect();
            Tally {
                cycles: numbers[0],
                held: Duration::from_nanos(numbers[1]),
                longest: Duration::from_nanos(numbers[2]),
                attempts: numbers[3],
                split: numbers[4],
            }
        };
        self.0.iter_mut().map(read).collect()
    }

    /// Closes each worker's stdin and waits for it to exit.
    pub(crate) fn end(self) {
        for worker in self.0 {
            let Worker {
                mut child, input, ..
            } = worker;
            drop(input);
            assert!(child.wait().unwrap().success());
        }
    }
}

impl Worker {
    fn send(&mut self, line: &str) {
        writeln!(self.input, "{line}").unwrap();
        self.input.flush().unwrap();
    }

    fn receive(&mut self) -> String {
        let mut line = String::new();
        self.output.read_line(&mut line).unwrap();
        line.trim().to_owned()
    }
}
