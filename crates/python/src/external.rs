//! The library's side of a lock that `quorumlock.compat` sets through redis-py.

use crate::error::Failure;
use crate::guard::Guard;
use crate::hints::with_arguments;
use crate::operation::Operation;
use crate::process::ProcessLocal;
use crate::settings::With;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use quorumlock::__private::{self as library, Ruling, settings::parse_restarts};
use quorumlock::quorum::Attendance;
use quorumlock::{Builder, Error, Redlock, Restarts, any};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// A firewall may have dropped the idle socket, while redis-py's works.
const PATIENCE: Duration = Duration::from_secs(2);

/// What a process knows of a server.
#[pyclass(frozen)]
pub(crate) struct Recollection(library::Recollection);

/// `quorumlock::__private::ExternalLock` documents the methods. A forked child cannot use it.
#[pyclass(frozen)]
pub(crate) struct ExternalLock(ProcessLocal<Arc<(library::ExternalLock, Redlock)>>);

impl ExternalLock {
    pub(crate) fn new(
        redlock: Redlock,
        key_and_token: (&[u8], Vec<u8>),
        ttl: Duration,
        is_watched: bool,
        is_listed: bool,
    ) -> Result<Self, Failure> {
        let lock = library::ExternalLock::new(&redlock, key_and_token, ttl, is_watched, is_listed)?;
        Ok(Self(ProcessLocal::new(Arc::new((lock, redlock)))))
    }

    fn shared(&self) -> PyResult<&Arc<(library::ExternalLock, Redlock)>> {
        let inherited = || PyRuntimeError::new_err("the lock belongs to the parent process");
        self.0.peek().ok_or_else(inherited)
    }
}

#[pymethods]
impl ExternalLock {
    /// Returns the fields of a `Confirmation`, and what the handle has to tell its user.
    fn confirm(&self, is_patient: bool) -> PyResult<Operation> {
        let shared = Arc::clone(self.shared()?);
        Ok(Operation::new(async move {
            let (lock, redlock) = &*shared;
            let found = match is_patient {
                true => lock.confirm().await?,
                false => briefly(lock.confirm()).await?,
            };
            let recollection = found.recollection.map(Recollection);
            let notices = Vec::from_iter(redlock.take_notices().iter().map(with_arguments));
            Ok((
                fields(&found.ruling),
                found.marker,
                recollection,
                (found.has_ledger, found.is_ledger_evictable),
                notices,
            ))
        }))
    }

    fn track(&self) -> PyResult<()> {
        self.shared().map(|shared| shared.0.track())
    }

    fn watch(&self) -> PyResult<Guard> {
        Ok(Guard::new(
            any::Guard::Redlock(self.shared()?.0.watch()),
            None,
        ))
    }

    fn follow(&self) -> PyResult<Operation> {
        let shared = Arc::clone(self.shared()?);
        Ok(Operation::started(async move {
            briefly(shared.0.follow()).await
        })?)
    }

    /// Returns `None` if the lock has no entry. Another object has made that of a foreign one.
    fn unlist(&self, is_foreign: bool) -> PyResult<Option<Operation>> {
        let shared = Arc::clone(self.shared()?);
        let may_be_listed = shared.0.stop_listing() || is_foreign;
        let start = || Operation::started(async move { briefly(shared.0.unlist()).await });
        Ok(may_be_listed.then(start).transpose()?)
    }

    fn was_only_flushed(&self) -> PyResult<Operation> {
        let shared = Arc::clone(self.shared()?);
        Ok(Operation::new(async move {
            briefly(shared.0.was_only_flushed()).await
        }))
    }

    fn end(&self) -> PyResult<()> {
        self.shared().map(|shared| shared.0.end())
    }
}

/// The settings `restarts`, `max_ttl` and `next_max_ttl`.
type Policy = (String, Option<Duration>, Option<Duration>);

fn builder((restarts, max_ttl, next_max_ttl): Policy) -> Builder {
    let restarts = parse_restarts(&restarts).ok();
    Redlock::builder()
        .with(
            restarts.filter(|mode| *mode != Restarts::Off),
            Builder::restarts,
        )
        .with(max_ttl, Builder::max_ttl)
        .with(next_max_ttl, Builder::next_max_ttl)
}

/// `Builder::roll_call_names`.
#[pyfunction]
pub(crate) fn roll_call_names(
    settings: Policy,
    database: i64,
    marker: &str,
) -> Option<([String; 2], Vec<String>)> {
    builder(settings).roll_call_names(database, marker)
}

/// `Builder::judge`. `counts` are the fields of its `Attendance`.
#[pyfunction]
#[expect(clippy::type_complexity, reason = "the fields of `Relayed`")]
pub(crate) fn judge(
    settings: Policy,
    replies: [Option<String>; 6],
    counts: (u64, u64, bool),
    earlier: Option<&Recollection>,
) -> Result<(RulingFields, Vec<[String; 2]>, Recollection, Duration), Failure> {
    let attendance = Attendance {
        present: counts.0,
        answered: counts.1,
        has_detached_lock: counts.2,
    };
    let replies = replies.each_ref().map(Option::as_deref);
    let found = builder(settings).judge(replies, attendance, earlier.map(|it| it.0))?;
    let recollection = Recollection(found.recollection);
    Ok((
        fields(&found.ruling),
        found.records,
        recollection,
        found.max_ttl,
    ))
}

/// `quorumlock::__private::should_fail_early`, in seconds. The wait may be infinite.
#[pyfunction]
pub(crate) fn should_fail_early(wait: f64, waited: f64, left: f64, quarantine: f64) -> bool {
    let span =
        |seconds: f64| Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::MAX);
    library::should_fail_early(span(wait), span(waited), span(left), span(quarantine))
}

/// The fields of `Ruling` in `compat/_server.py`.
type RulingFields = (&'static str, String, f64);

fn fields(ruling: &Ruling) -> RulingFields {
    let (kind, fault, left) = match ruling {
        Ruling::Granted => ("granted", None, None),
        Ruling::RollCall(left, fault) => ("roll call", Some(fault), Some(*left)),
        Ruling::Refused(fault) => ("refused", Some(fault), library::quarantine_left(fault)),
        Ruling::Evictable => ("evictable", None, None),
        Ruling::Unjudged(fault) => ("unjudged", Some(fault), None),
        Ruling::Missing => ("missing", None, None),
        Ruling::Failed(fault) => ("failed", Some(fault), None),
    };
    let reason = fault.map(with_arguments).unwrap_or_default();
    (kind, reason, left.unwrap_or_default().as_secs_f64())
}

async fn briefly<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, Failure> {
    let silence = |_| Failure::new("NoQuorum", format!("no answer within {PATIENCE:?}"));
    Ok(timeout(PATIENCE, call).await.map_err(silence)??)
}
