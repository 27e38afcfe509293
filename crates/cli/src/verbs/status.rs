//! `quorumlock status`: what each master says of locks, and what that makes together; once, or again and again.

mod json;
mod matching;
mod since;
mod text;

use std::ffi::OsStr;
use std::time::Duration;

use quorumlock::{Redlock, Status as Seen, Verdict};
use serde_json::json;

use self::since::{Memory, Since};
use crate::args::Status;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::layout;
use crate::render::{self, Answer};
use crate::settings::{self, Settings};

/// The library's own default, which bounds how long ago a lock was extended.
const LONGEST_TTL: Duration = Duration::from_secs(60);
/// Who looks more often than this loads the masters, and sees no more.
const LEAST_INTERVAL: Duration = Duration::from_millis(100);

/// One resource, as it was just seen.
struct Sight {
    resource: Vec<u8>,
    seen: Seen,
    /// Known to who watches.
    since: Option<Since>,
}

/// Asks about each resource; the status is 0 if a quorum answered for each.
pub(crate) async fn status(
    redlock: &Redlock,
    settings: &Settings,
    args: &Status,
) -> Result<Answer, Failure> {
    let Some(interval) = args.watch else {
        return look(redlock, settings, args, None).await;
    };
    if interval < LEAST_INTERVAL {
        return Err(Failure::bad_input(
            "--watch looks at most ten times a second: 100ms or more",
        ));
    }
    watch(redlock, settings, args, interval).await
}

/// A watch has no other end than a signal, so that this is no failure to speak of.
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
    let mut memory = Memory::default();
    loop {
        let mut answer = match look(redlock, settings, args, Some(&mut memory)).await {
            Ok(answer) => answer,
            // Masters come back; who watches wants to see that.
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
            // Whoever was to read it has gone.
            return Ok(Answer::only(printed));
        }
        tokio::time::sleep(interval).await;
    }
}

async fn look(
    redlock: &Redlock,
    settings: &Settings,
    args: &Status,
    memory: Option<&mut Memory>,
) -> Result<Answer, Failure> {
    let named = args.resources().map(settings::resource);
    let named = named.collect::<Result<Vec<_>, _>>()?;
    let mut sights = Vec::new();
    for resource in named {
        let seen = redlock.status(&resource).await?;
        sights.push(Sight {
            resource,
            seen,
            since: None,
        });
    }
    let everything = sights.is_empty().then_some(OsStr::new("*"));
    let found = match args.matching.as_deref().or(everything) {
        Some(pattern) => Some(matching::look(redlock, settings, pattern).await?),
        None => None,
    };
    let complete = found.as_ref().map(|found| found.complete);
    sights.extend(found.into_iter().flat_map(|found| found.sights));
    if let Some(memory) = memory {
        memory.take_in(&mut sights);
    }
    let unknown = sights
        .iter()
        .any(|sight| matches!(sight.seen.verdict(), Verdict::Unknown));
    let values: Vec<_> = sights.iter().map(json::sight).collect();
    let mut json = json!({"resources": values});
    if let Some(complete) = complete {
        json["complete"] = json!(complete);
    }
    let longest = settings.max_ttl().unwrap_or(LONGEST_TTL);
    Ok(Answer {
        text: match complete {
            Some(complete) => text::table(&sights, complete),
            None => {
                let texts: Vec<String> = sights
                    .iter()
                    .map(|sight| text::whole(sight, longest))
                    .collect();
                texts.join("\n\n")
            }
        },
        json: Some(json),
        ..Answer::only(if unknown {
            Exit::Unavailable
        } else {
            Exit::Done
        })
    })
}
