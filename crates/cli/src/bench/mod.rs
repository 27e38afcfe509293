//! `quorumlock bench`: how long locks take on this deployment, on a quorum and on each master alone.
//!
//! It locks resources of its own, which nobody else wants, through the library as any program does. They protect
//! nothing, so that masters which are kept out after a restart are measured like the others.

mod figures;
mod measure;
mod show;

use std::time::Duration;

use futures_util::future::join_all;
use quorumlock::{Error, Redlock, Restarts};
use uuid::Uuid;

use self::figures::{Figures, Times};
use self::measure::Turn;
use crate::args::Bench;
use crate::clock::Instant;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::plain;
use crate::render::Answer;
use crate::session;
use crate::settings::Settings;

/// Enough for any percentile, and no load that somebody forgets.
const LONGEST: Duration = Duration::from_secs(600);
/// Less leaves no time for any of the parts.
const SHORTEST: Duration = Duration::from_millis(100);

/// All that was measured.
struct Measured {
    whole: Figures,
    hand_over: Times,
    /// By the place in the list; what a master answered instead where it could not be measured.
    masters: Vec<(String, Result<Figures, Error>)>,
    tasks: u16,
}

/// Measures on a quorum, then from one client to the next, then on each master.
pub(crate) async fn bench(
    redlock: &Redlock,
    settings: &Settings,
    args: &Bench,
) -> Result<Answer, Failure> {
    if args.duration < SHORTEST || args.duration > LONGEST {
        return Err(Failure::bad_input(
            "--duration is at least 100ms and at most 10m",
        ));
    }
    let name = format!("quorumlock-bench-{}", Uuid::new_v4().simple());
    let ttl = settings.max_ttl().unwrap_or(measure::TTL).min(measure::TTL);
    let part = |tenths: u32| Instant::now().after(args.duration / 10 * tenths);
    let until = part(5);
    let tasks = (0..args.tasks).map(|task| {
        let turn = Turn {
            ttl,
            resource: format!("{name}-{task}"),
        };
        async move { measure::cycles(redlock, &turn, until).await }
    });
    let mut whole = Figures::new();
    for figures in join_all(tasks).await {
        whole.add(&figures);
    }
    if whole.acquire.count() == 0
        && let Some(error) = whole.last_error
    {
        return Err(Failure::from(error));
    }
    let other = session::connect_to(settings.addresses()?, settings, Restarts::Off, None).await?;
    let turn = Turn {
        ttl,
        resource: name,
    };
    let hand_over = measure::hand_overs(redlock, &other, &turn, part(2)).await;
    session::close(&other).await;
    let alone = settings
        .addresses()?
        .into_iter()
        .map(|master| session::connect_to(vec![master], settings, Restarts::Off, None));
    let alone: Vec<Redlock> = join_all(alone)
        .await
        .into_iter()
        .collect::<Result<_, _>>()?;
    let each = measure::in_turns(&alone, &turn, part(3)).await;
    join_all(alone.iter().map(session::close)).await;
    let addresses = plain::entries(settings)?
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
