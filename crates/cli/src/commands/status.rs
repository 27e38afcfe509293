//! `quorumlock status`: shows locks per master and overall, once or repeatedly.

mod hold_time;
mod json;
mod matching;
mod obstacles;
mod text;

use std::time::Duration;

use quorumlock::quorum::Certainty;
use quorumlock::{Fault, Redlock, Status as LockStatus};
use serde_json::json;

use self::hold_time::{HoldTime, HoldTracker};
use self::obstacles::{Obstacles, Unconfirmed};
use crate::args::Status;
use crate::client::direct::ScanEnd;
use crate::client::settings::{self, Settings};
use crate::output::failure::Failure;
use crate::output::layout;
use crate::output::render::{self, Answer};
use crate::sys::exit::Exit;

/// The library's default maximum TTL, assumed unless `--max-ttl` is given.
const LONGEST_TTL: Duration = Duration::from_secs(60);
/// Limits the polling load on the masters.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

const NO_LOCKS: &str = "no locks (hint: --matching '*' lists every expiring key)";

/// One resource's current status.
struct Snapshot {
    resource: Vec<u8>,
    status: LockStatus,
    /// Available only with `--watch`.
    hold_time: Option<HoldTime>,
    /// The lock on each primary whose replicas did not confirm the reading.
    unconfirmed: Vec<Unconfirmed>,
}

impl Snapshot {
    fn new(resource: Vec<u8>, status: LockStatus) -> Self {
        Self {
            resource,
            status,
            hold_time: None,
            unconfirmed: Vec::new(),
        }
    }
}

/// The parts of a status that could not be read, by their JSON names.
fn unreadable(status: &LockStatus) -> Vec<(&'static str, &Fault)> {
    let parts = [
        ("permits", status.permits().err()),
        ("waiting_writers", status.waiting_writers().err()),
        ("waiters", status.waiters().err()),
        ("last_period", status.last_period().err()),
    ];
    let unread = |(part, fault): (_, Option<_>)| Some((part, fault?));
    parts.into_iter().filter_map(unread).collect()
}

/// Why something is unknown.
pub(super) fn doubt(certainty: Certainty) -> &'static str {
    match certainty {
        Certainty::IfNew => "masters that have just started are either new or have lost their data",
        _ => "a silent, quarantined or undecided master may have voted for a holder",
    }
}

/// A hint for a name under which nothing was found, if it may have been meant as a glob.
pub(super) fn pattern_hint(name: &[u8]) -> Option<&'static str> {
    let hint = "(hint: a name is not a pattern; `quorumlock status --matching PATTERN` lists the locks that match one)";
    name.iter()
        .any(|byte| b"*?[".contains(byte))
        .then_some(hint)
}

/// A script may ask new masters before their first lock, so those alone are no failure.
pub(super) fn exit(certainty: Certainty) -> Exit {
    match certainty {
        Certainty::Certain | Certainty::IfNew => Exit::Done,
        _ => Exit::Unavailable,
    }
}

/// Shows the status once, or until a signal ends `--watch`.
pub(crate) async fn status(
    redlock: &Redlock,
    settings: &Settings,
    args: &Status,
) -> Result<Answer, Failure> {
    let Some(interval) = args.watch else {
        return query(redlock, settings, args, None).await;
    };
    if interval < MIN_INTERVAL {
        return Err(Failure::bad_input(
            "the --watch interval must be at least 100ms",
        ));
    }
    watch(redlock, settings, args, interval).await
}

/// Suppresses the error message when a signal ends `--watch`, since that is its normal exit.
pub(crate) fn ended(end: Result<Exit, Failure>, args: &Status) -> Result<Exit, Failure> {
    match end {
        Err(failure) if args.watch.is_some() && matches!(failure.exit, Exit::Signal(_)) => {
            Ok(failure.exit)
        }
        other => other,
    }
}

async fn watch(
    redlock: &Redlock,
    settings: &Settings,
    args: &Status,
    interval: Duration,
) -> Result<Answer, Failure> {
    let mut tracker = HoldTracker::default();
    loop {
        let mut answer = match query(redlock, settings, args, Some(&mut tracker)).await {
            Ok(answer) => answer,
            // Keep watching through an outage.
            Err(failure) if failure.exit == Exit::Unavailable => Answer {
                text: failure.message.clone(),
                json: Some(failure.to_json()),
                ..Answer::only(failure.exit)
            },
            Err(failure) => return Err(failure),
        };
        if !settings.json() {
            render::clear();
            answer.text = layout::on_screen(&answer.text);
        }
        let printed = render::answer(&answer, settings.json())?;
        if printed != answer.exit {
            // Standard output was closed.
            return Ok(Answer::only(printed));
        }
        tokio::time::sleep(interval).await;
    }
}

/// The locks that a scan has found, and what it may have missed.
fn list_text(
    snapshots: &[Snapshot],
    end: ScanEnd,
    of_list: Certainty,
    obstacles: &Obstacles,
    args: &Status,
) -> String {
    let list = match snapshots.is_empty() {
        true if of_list != Certainty::Certain => {
            format!("unknown: no lock was found, but {}", doubt(of_list))
        }
        true if end != ScanEnd::Complete => "no lock was found".to_owned(),
        true if args.matching.is_none() => NO_LOCKS.to_owned(),
        true => "no matching locks".to_owned(),
        false => text::table(snapshots, of_list, obstacles),
    };
    list + text::scan_advice(end) + &String::from_iter(obstacles.iter().map(|it| format!("\n{it}")))
}

async fn query(
    redlock: &Redlock,
    settings: &Settings,
    args: &Status,
    tracker: Option<&mut HoldTracker>,
) -> Result<Answer, Failure> {
    let named = args.resources().map(settings::resource);
    let named = named.collect::<Result<Vec<_>, _>>()?;
    let (mut snapshots, named_count) = (Vec::new(), named.len());
    for resource in named {
        let status = redlock.status(&resource).await?;
        snapshots.push(Snapshot::new(resource, status));
    }

    let found = match args.matching.as_deref() {
        Some(pattern) => Some(matching::query(redlock, settings, pattern).await?),
        None if snapshots.is_empty() => Some(matching::all(redlock, settings).await?),
        None => None,
    };
    let obstacles = Obstacles::find(redlock, settings).await?;
    let of_list = match &found {
        Some(found) => {
            redlock
                .certainty_of_absence(obstacles.current(&found.scanned))
                .await?
        }
        None => Certainty::Certain,
    };
    let is_unproven = of_list != Certainty::Certain;
    let scan_end = found.as_ref().map(|found| found.end);
    snapshots.extend(found.into_iter().flat_map(|found| found.snapshots));
    obstacles::read_unconfirmed(settings, &mut snapshots).await?;
    if let Some(tracker) = tracker {
        tracker.update(&mut snapshots);
    }

    let certainties = snapshots.iter().map(|it| it.status.certainty());
    let certainty = certainties.fold(of_list, Ord::max);
    let values: Vec<_> = (snapshots.iter().enumerate())
        .map(|(index, snapshot)| json::snapshot(snapshot, index < named_count))
        .collect();
    let mut json = json!({"resources": values});
    if obstacles.iter().next().is_some() {
        json["not_voting"] = obstacles.to_json();
    }
    if let Some(end) = scan_end {
        json["complete"] = json!(end == ScanEnd::Complete && !is_unproven);
    }

    let longest = settings.max_ttl().unwrap_or(LONGEST_TTL);
    let disabled = redlock.disabled_features().into_iter();
    let notes: String = disabled
        .map(|feature| format!("\nnote: {feature}"))
        .collect();
    Ok(Answer {
        text: match scan_end {
            Some(end) => list_text(&snapshots, end, of_list, &obstacles, args),
            None => {
                let texts: Vec<String> = snapshots
                    .iter()
                    .map(|snapshot| text::details(snapshot, longest, &obstacles))
                    .collect();
                texts.join("\n\n")
            }
        } + &notes,
        json: Some(json),
        ..Answer::only(exit(certainty))
    })
}
