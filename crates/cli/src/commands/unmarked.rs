//! Runs `masters repair` and `forget` without treating masters that lack restart markers as new.
//!
//! Operators run them just after a loss, and perhaps without the strict mode of their clients. The
//! markers of a new deployment would then let those clients skip the quarantine. But masters also
//! lack markers if their clients run without restart detection, and then there is work to do.
//!
//! Invariant: a handle that may write such markers is built only after a master was seen in use.
//! Stored data is no such evidence, since an emptied master fills up again.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures_util::future::join_all;
use quorumlock::__private::keyspace;
use quorumlock::__private::layout::{ADMISSION_KEYS, GROUP_KEYS, period_record_of};
use quorumlock::{Builder, Diagnosis, Membership, Redlock, Restarts};

use crate::client::settings::Settings;
use crate::client::waiting::Waiting;
use crate::client::{direct, session};
use crate::output::failure::Failure;
use crate::output::render::{self, Answer};
use crate::sys::exit::Exit;

/// How often to look again while masters are missing.
const RECHECK_EVERY: Duration = Duration::from_millis(250);

const STRICT_HINT: &str =
    "hint: if your clients use --restarts strict, run this with the same mode";

const RAN_UNWATCHED: &str = "no master has been admitted, so this ran as with --restarts off\n  \
    hint: if your clients use --restarts strict, run it again with the same mode";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Masters {
    InUse,
    /// A client in the default mode would treat them as new.
    LookNew,
    Unknown,
}

/// What a command works on.
#[derive(Clone, Copy)]
pub(crate) enum Subject<'a> {
    AllData,
    Job(&'a [u8]),
}

impl Subject<'_> {
    /// Why there is nothing to do, if every master shows that.
    async fn absence(self, settings: &Settings) -> Option<&'static str> {
        if are_empty(settings).await {
            return Some("the masters have no data, so they are new or were emptied");
        }

        let Self::Job(resource) = self else {
            return None;
        };
        let is_absent = is_job_absent(settings, resource).await;
        is_absent.then_some("no master has been admitted, and none has a record of this job")
    }
}

/// As [`session::run`], except on masters that look new. There `work` runs without restart
/// detection, or `on_absent` answers if they have nothing of the `subject`.
pub(crate) async fn run_without_admitting(
    builder: Builder,
    settings: &Settings,
    waiting: Option<&Waiting>,
    subject: Subject<'_>,
    work: impl AsyncFn(&Redlock) -> Result<Answer, Failure>,
    on_absent: impl AsyncFnOnce(&Redlock) -> Result<Answer, Failure>,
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
        let choose = async {
            found.set(examine(&reader).await);
            match found.get() {
                Masters::InUse => connect(settings.restarts()).await,
                Masters::LookNew => Ok(reader.clone()),
                Masters::Unknown => connect(Restarts::Strict).await,
            }
        };
        // If the wait is over, the reader serves to report why.
        within_wait(waiting, choose).await.unwrap_or(Ok(reader))
    };

    // Further handles are closed at the end, so that a signal leaves no lock behind.
    let further = RefCell::new(Vec::new());
    let reconnect = async |restarts| {
        let redlock = connect(restarts).await?;
        further.borrow_mut().push(redlock.clone());
        Ok::<_, Failure>(redlock)
    };

    let result = session::run_after(connecting, settings, waiting, async |redlock| {
        tokio::select! {
            biased;
            () = until_new(redlock, found.get()) => {}
            result = work(redlock) => return result,
        }

        // Needless work has a cost. A scan would need a permission, and a lock's release would look
        // like a flush to later clients, whose quarantine could then not count from the restart.
        if let Some(Some(reason)) = within_wait(waiting, subject.absence(settings)).await {
            let message = format!("nothing was done: {reason}\n  {STRICT_HINT}");
            let result = on_absent(redlock).await;
            return result.inspect(|_| render::complain(&message));
        }

        let Some(unwatched) = within_wait(waiting, reconnect(Restarts::Off)).await else {
            return work(redlock).await;
        };
        match work(&unwatched?).await {
            // Such a repair is refused if a client has admitted the masters meanwhile.
            Err(failure)
                if failure.exit == Exit::BadInput && examine(redlock).await == Masters::InUse =>
            {
                work(&reconnect(settings.restarts()).await?).await
            }
            result => result.inspect(|_| render::complain(RAN_UNWATCHED)),
        }
    })
    .await;

    for redlock in further.take() {
        session::close(&redlock).await;
    }
    result
}

/// Runs `step`, unless the time that `--wait` allows ends first.
async fn within_wait<T>(waiting: Option<&Waiting>, step: impl Future<Output = T>) -> Option<T> {
    let end = waiting.and_then(|waiting| Some(waiting.began().after(waiting.bound()?)));
    let left = end.map_or(Duration::MAX, |end| end.left());
    tokio::time::timeout(left, step).await.ok()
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

    let would_be_new =
        |master: &Diagnosis| master.membership == Membership::Member && !master.needs_repair;
    if masters.iter().any(|master| master.was_admitted) {
        Masters::InUse
    } else if masters.iter().all(would_be_new) {
        Masters::LookNew
    } else {
        Masters::Unknown
    }
}

/// Whether every master reports that it has neither the job's lock nor its record.
async fn is_job_absent(settings: &Settings, resource: &[u8]) -> bool {
    let Ok(masters) = direct::entries(settings) else {
        return false;
    };
    let limit = settings.connect_timeout();
    let lock = [settings.prefix().unwrap_or_default(), resource].concat();
    let record = period_record_of(&lock);

    // The lock is read first, because a running job writes its record before it releases.
    let lacks_both = async |master: &direct::Entry| -> direct::QueryResult<bool> {
        let mut connection = master.locate().await?.connect(limit).await?;
        let holder = connection.query(&[b"GET", &lock]).await?;
        let start = connection.query(&[b"GET", &record]).await?;
        Ok(direct::bytes(&holder).is_none() && direct::bytes(&start).is_none())
    };
    let replies = join_all(masters.iter().map(lacks_both)).await;
    replies.iter().all(|reply| *reply == Ok(true))
}

/// Whether every master reports that it has no data.
async fn are_empty(settings: &Settings) -> bool {
    let Ok(masters) = direct::entries(settings) else {
        return false;
    };
    let limit = settings.connect_timeout();
    let counts = join_all(masters.iter().map(|master| count_data(master, limit))).await;
    counts.iter().all(|count| *count == Some(0))
}

/// How many keys the master's database has beside the [`ADMISSION_KEYS`] and [`GROUP_KEYS`].
/// Unlike `DBSIZE` and `SCAN`, these commands are in every published ACL.
async fn count_data(master: &direct::Entry, limit: Duration) -> Option<usize> {
    let mut connection = master.locate().await.ok()?.connect(limit).await.ok()?;

    // These are read first, so that one which appears meanwhile cannot hide another key.
    let mut own = 0;
    let is_group = master.master.replicas().is_some();
    let group_keys = GROUP_KEYS.into_iter().filter(|_| is_group);
    for key in ADMISSION_KEYS.into_iter().chain(group_keys) {
        let reply = connection.query(&[b"GET", key.as_bytes()]).await;
        own += usize::from(reply.is_ok_and(|value| direct::bytes(&value).is_some()));
    }

    let info = direct::text(&connection.query(&[b"INFO", b"keyspace"]).await.ok()?)?;
    keys_in(&info, master.database())?.checked_sub(own)
}

/// The number of keys in `database`, according to `INFO keyspace`, which lists no empty database.
fn keys_in(info: &str, database: i64) -> Option<usize> {
    let section = info.strip_prefix("# Keyspace")?;
    match keyspace::databases(section).get(&database) {
        Some(counts) => counts.keys?.try_into().ok(),
        None => Some(0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_keyspace_section_shows_that_a_database_is_empty() {
        let info = "# Keyspace\r\ndb1:keys=7,expires=2,avg_ttl=9\r\ndb10:keys=3,expires=0\r\n";
        assert_eq!(
            [0, 1, 10].map(|database| keys_in(info, database)),
            [Some(0), Some(7), Some(3)]
        );
        assert_eq!(keys_in("", 0), None);
    }
}
