//! A service in its own process, with a Prometheus exporter and a log.

use crate::support::{block_on, connect_all_with, ms, secs};
use metrics_exporter_prometheus::PrometheusBuilder;
use quorumlock::Redlock;
use quorumlock_masters::{ClientProcess, hear, say};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

/// The test that calls [`ran_as_service`].
const ENTRY: &str = "hidden_faults::a_leader_counts_failed_connects_to_dead_and_hung_masters";
const MASTERS: &str = "QUORUMLOCK_TEST_SERVICE_MASTERS";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Load {
    Busy,
    /// One lock in 5 s.
    Sparse,
    /// One lock with the default TTL, which is only extended.
    Leader,
    /// Far more tasks than the process can serve, for twice as long as a warning takes. Then busy.
    Overload,
}

impl Load {
    const ALL: [Self; 4] = [Self::Busy, Self::Sparse, Self::Leader, Self::Overload];

    pub(super) async fn run(self, redlock: Redlock) {
        match self {
            Self::Busy => keep_locking(redlock, 0, ms(20)).await,
            Self::Sparse => keep_locking(redlock, 0, secs(5)).await,
            Self::Leader => {
                let guard = redlock.lock("leader").acquire().await.unwrap();
                guard.lost().await;
            }
            Self::Overload => {
                let task = |name| keep_locking(redlock.clone(), name, Duration::ZERO);
                let tasks = JoinSet::from_iter((1..5_000).map(task));
                sleep(secs(120)).await;
                drop(tasks);
                keep_locking(redlock, 0, ms(20)).await;
            }
        }
    }
}

async fn keep_locking(redlock: Redlock, name: usize, pause: Duration) {
    loop {
        if let Ok(guard) = redlock.lock(name.to_string()).acquire().await {
            drop(guard.release().await);
        }
        sleep(pause).await;
    }
}

/// The value of each counter, by its name and labels.
pub(super) type Scrape = BTreeMap<String, u64>;

pub(super) struct Service {
    pub(super) process: ClientProcess,
    /// The lines that were logged before the latest scrape.
    pub(super) log: Vec<String>,
}

impl Service {
    /// Returns once the service has acquired a lock.
    pub(super) fn start(urls: &[String], load: Load) -> Self {
        let mut service = Self {
            process: ClientProcess::start(ENTRY, &[(MASTERS, &urls.join(","))]),
            log: Vec::new(),
        };
        service.process.tell(&format!("{load:?}"));
        let has_locked = || total(&service.scrape(), &["acquired"]) > 0;
        assert!(quorumlock_masters::eventually(secs(30), has_locked));
        service
    }

    pub(super) fn scrape(&mut self) -> Scrape {
        self.process.tell("scrape");
        let mut scrape = Scrape::new();
        loop {
            let line = self.process.line().unwrap();
            match line.split_once(' ') {
                Some(("log", text)) => self.log.push(text.to_owned()),
                Some((series, value)) => {
                    scrape.insert(series.to_owned(), value.parse().unwrap());
                }
                None => return scrape,
            }
        }
    }
}

/// The sum of the counters that have all `words` in their name or labels.
pub(super) fn total(scrape: &Scrape, words: &[&str]) -> u64 {
    let matches = |series: &str| words.iter().all(|word| series.contains(word));
    let matching = scrape.iter().filter(|(series, _)| matches(series));
    matching.map(|(_, value)| value).sum()
}

/// Acts as the service, if this process was started as one.
pub(super) fn ran_as_service() -> bool {
    let Ok(urls) = std::env::var(MASTERS) else {
        return false;
    };
    let name = hear().unwrap();
    let is_named = |load: &Load| format!("{load:?}") == name;
    let load = Load::ALL.into_iter().find(is_named).unwrap();

    let exporter = PrometheusBuilder::new().install_recorder().unwrap();
    let subscriber = tracing_subscriber::registry()
        .with(Log)
        .with(LevelFilter::INFO);
    tracing::subscriber::set_global_default(subscriber).unwrap();

    block_on(async {
        // The faults are measured against the default timeouts.
        let redlock = connect_all_with(Redlock::builder().masters(urls.split(','))).await;
        tokio::spawn(load.run(redlock));

        let is_counter = |line: &&str| !line.starts_with('#') && line.contains("_total");
        while hear().is_some() {
            exporter.render().lines().filter(is_counter).for_each(say);
            say("end");
        }
    });
    true
}

/// Sends each event to the test.
struct Log;

impl<S: Subscriber> Layer<S> for Log {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut line = format!("log {}", event.metadata().level());
        event.record(&mut |_: &Field, value: &dyn Debug| line += &format!(" {value:?}"));
        say(&line);
    }
}
