//! Keeps `masters repair` and `forget` from treating masters without restart markers as new.
//!
//! Operators run them just after a loss, and perhaps without the strict mode of their clients. The
//! markers of a new deployment would then let those clients skip the quarantine.
//!
//! Invariant: a handle that may write such markers is built only after a master was seen in use.

use std::cell::Cell;
use std::time::Duration;

use quorumlock::{Builder, Diagnosis, Membership, Redlock, Restarts};

use crate::exit::Exit;
use crate::failure::Failure;
use crate::render::{self, Answer};
use crate::session;
use crate::settings::Settings;
use crate::waiting::Waiting;

/// How often to look again while masters are missing.
const RECHECK_EVERY: Duration = Duration::from_millis(250);

const NOTHING_DONE: &str = "nothing was done: no master has been admitted, so they are new or were emptied\n  \
    hint: if your clients use --restarts strict or off, run this with the same mode";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Masters {
    InUse,
    /// A client in the default mode would treat them as new.
    LookNew,
    Unknown,
}

/// As [`session::run`], but answers with `instead` if the masters look new.
pub(crate) async fn run_unless_new(
    builder: Builder,
    settings: &Settings,
    waiting: Option<&Waiting>,
    work: impl AsyncFnOnce(&Redlock) -> Result<Answer, Failure>,
    instead: impl AsyncFnOnce(&Redlock) -> Result<Answer, Failure>,
) -> Result<Exit, Failure> {
    let builder = builder.masters(settings.addresses()?);
    let connect = |restarts| {
        Box::pin(session::connect_to(
            builder.clone(),
            settings,
            restarts,
            waiting,
        ))
    };
    if matches!(settings.restarts(), Restarts::Strict | Restarts::Off) {
        return session::run_after(connect(settings.restarts()), settings, waiting, work).await;
    }
    let found = Cell::new(Masters::Unknown);
    let connecting = async {
        let reader = connect(Restarts::ReadOnly).await?;
        let end = waiting.and_then(|it| Some(it.began().after(it.bound()?)));
        let left = end.map_or(Duration::MAX, |end| end.left());
        let choose = async {
            found.set(examine(&reader).await);
            match found.get() {
                Masters::InUse => connect(settings.restarts()).await,
                Masters::LookNew => Ok(reader.clone()),
                Masters::Unknown => connect(Restarts::Strict).await,
            }
        };
        // If the wait is over, the reader serves to report why.
        let chosen = tokio::time::timeout(left, choose).await;
        chosen.unwrap_or(Ok(reader))
    };
    session::run_after(connecting, settings, waiting, async |redlock| {
        tokio::select! {
            biased;
            () = until_new(redlock, found.get()) => {}
            result = work(redlock) => return result,
        }
        instead(redlock)
            .await
            .inspect(|_| render::complain(NOTHING_DONE))
    })
    .await
}

/// Returns once the masters look new, as they may when the missing ones are back.
async fn until_new(redlock: &Redlock, mut masters: Masters) {
    while masters == Masters::Unknown {
        tokio::time::sleep(RECHECK_EVERY).await;
        masters = examine(redlock).await;
    }
    if masters == Masters::InUse {
        std::future::pending().await
    }
}

async fn examine(redlock: &Redlock) -> Masters {
    // Unlike a diagnosis, this waits for no hung master.
    if redlock.memberships().contains(&Membership::Member) {
        return Masters::InUse;
    }
    let Ok(masters) = redlock.diagnose(Restarts::Guarded).await else {
        return Masters::Unknown;
    };
    let would_be_new = |it: &Diagnosis| it.membership == Membership::Member && !it.needs_repair;
    if masters.iter().any(|it| it.was_admitted) {
        Masters::InUse
    } else if masters.iter().all(would_be_new) {
        Masters::LookNew
    } else {
        Masters::Unknown
    }
}
