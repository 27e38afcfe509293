//! `quorumlock bench`: measures lock latency on the quorum and on each master.
//!
//! It locks random resource names through the public API. Those locks protect nothing, so
//! quarantine is disabled and restarted masters are measured too.

mod measure;
mod show;
mod stats;

use std::time::Duration;

use futures_util::future::join_all;
use quorumlock::{Error, Redlock, Restarts};
use uuid::Uuid;

use self::measure::Workload;
use self::stats::{CycleStats, Latencies};
use crate::args::Bench;
use crate::client::settings::Settings;
use crate::client::{direct, session};
use crate::output::failure::Failure;
use crate::output::render::Answer;
use crate::sys::clock::Instant;
use crate::sys::exit::Exit;

/// Enough for any percentile, and bounds the load of a forgotten run.
const MAX_DURATION: Duration = Duration::from_mins(10);
/// A shorter run leaves no time for each phase.
const MIN_DURATION: Duration = Duration::from_millis(100);

struct Measured {
    /// The cycles on all masters together.
    whole: CycleStats,
    hand_over: Latencies,
    /// Address and result of each master, in list order.
    masters: Vec<(String, Result<CycleStats, Error>)>,
    tasks: u16,
}

/// Measures quorum cycles, handovers and per-master cycles, in that order.
///
/// They get five, two and three tenths of `--duration`.
pub(crate) async fn bench(
    redlock: &Redlock,
    settings: &Settings,
    args: &Bench,
) -> Result<Answer, Failure> {
    if args.duration < MIN_DURATION || args.duration > MAX_DURATION {
        return Err(Failure::bad_input(
            "--duration must be between 100ms and 10m",
        ));
    }
    let name = format!("quorumlock-bench-{}", Uuid::new_v4().simple());
    let ttl = settings.max_ttl().unwrap_or(measure::TTL).min(measure::TTL);
    let deadline_in_tenths = |tenths: u32| Instant::now().after(args.duration / 10 * tenths);
    let until = deadline_in_tenths(5);
    let tasks = (0..args.tasks).map(|task| {
        let workload = Workload {
            ttl,
            resource: format!("{name}-{task}"),
        };
        async move { measure::cycles(redlock, &workload, until).await }
    });
    let mut whole = CycleStats::new();
    for stats in join_all(tasks).await {
        whole.add(&stats);
    }
    if whole.acquire.count() == 0
        && let Some(error) = whole.last_error
    {
        return Err(Failure::from(error));
    }
    let other = session::connect(settings, Restarts::Off, None).await?;
    let workload = Workload {
        ttl,
        resource: name,
    };
    let hand_over = measure::hand_overs(redlock, &other, &workload, deadline_in_tenths(2)).await;
    session::close(&other).await;
    let single_masters = settings.addresses()?.into_iter().map(|master| {
        session::connect_to(
            Redlock::builder().master(master),
            settings,
            Restarts::Off,
            None,
        )
    });
    let single_masters: Vec<Redlock> = join_all(single_masters)
        .await
        .into_iter()
        .collect::<Result<_, _>>()?;
    let each = measure::per_master(&single_masters, &workload, deadline_in_tenths(3)).await;
    join_all(single_masters.iter().map(session::close)).await;
    let addresses = direct::entries(settings)?
        .into_iter()
        .map(|entry| entry.address);
    let measured = Measured {
        whole,
        hand_over,
        masters: addresses.zip(each).collect(),
        tasks: args.tasks,
    };
    Ok(Answer {
        text: show::text(&measured),
        json: Some(show::to_json(&measured)),
        ..Answer::only(Exit::Done)
    })
}
