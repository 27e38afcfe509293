//! `quorumlock forget`: deletes the record of a periodic job.

use std::time::SystemTime;

use quorumlock::Redlock;
use quorumlock::any::Lock;
use serde_json::{Map, Value, json};

use crate::args::Forget;
use crate::client::session;
use crate::client::settings::{self, Settings};
use crate::client::waiting::Waiting;
use crate::output::failure::Failure;
use crate::output::render::Answer;
use crate::output::{dates, names};
use crate::sys::exit::Exit;

pub(crate) async fn forget(
    settings: &Settings,
    args: &Forget,
    waiting: &Waiting,
) -> Result<Exit, Failure> {
    let resource = settings::resource(args.resource.name())?;
    #[cfg(feature = "postgres")]
    if settings.postgres()?.is_some() {
        return forget_on_postgres(settings, &resource, waiting).await;
    }

    let delete = async |redlock: &Redlock| {
        let lock = redlock.lock(&resource).into();
        Ok(answer(
            &resource,
            waiting.perform(lock, Lock::forget_period).await?,
        ))
    };
    session::run(settings, Some(waiting), delete).await
}

#[cfg(feature = "postgres")]
async fn forget_on_postgres(
    settings: &Settings,
    resource: &[u8],
    waiting: &Waiting,
) -> Result<Exit, Failure> {
    let delete = async || {
        let locks = crate::client::backend::connect(settings, waiting, false).await?;
        let forgotten = waiting
            .perform(locks.lock(resource), Lock::forget_period)
            .await;
        session::close_any(&locks).await;
        Ok(answer(resource, forgotten?))
    };

    // A signal needs no cleanup, since the lock ends with this process.
    session::run_unconnected(settings, delete).await
}

fn answer(resource: &[u8], start: Option<SystemTime>) -> Answer {
    let mut json = Map::new();
    names::put(&mut json, "resource", resource);
    json.insert("forgotten".to_owned(), json!(start.map(dates::period)));
    let name = names::show(resource);
    Answer {
        note: match start {
            Some(start) => format!(
                "forgot the period of \"{name}\" from {}",
                dates::show(start)
            ),
            None => format!("\"{name}\" has no recorded period, and is due"),
        },
        json: Some(Value::Object(json)),
        ..Answer::only(Exit::Done)
    }
}
