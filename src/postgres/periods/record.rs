//! Reads and changes a job's record on the session that holds its lock.
//!
//! Invariants:
//! 1. A statement is sent only while the lock is held. The release unlocks on the same thread, so
//!    every statement precedes it, and none reaches the session's next user.
//! 2. A record only grows, and never runs more than [`MAX_CLOCK_LEAD`] ahead of the server's clock.
//! 3. A period is due only if this session has shown that it can write the record.

use super::table::{self, Survey, TABLE};
use crate::answer::{Answer, MasterAnswer};
use crate::error::{Error, ErrorKind};
use crate::lock::{Period, PeriodState};
use crate::master::{Fault, FaultKind};
use crate::postgres::fault::from_postgres;
use crate::postgres::lock::commit::commit;
use crate::postgres::lock::state::LockState;
use crate::postgres::session::Session;
use crate::quorum::{Loss, MAX_CLOCK_LEAD, ServerTime};
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::oneshot;
use tokio::time::sleep;

/// One operation on the record of a held lock.
pub(super) struct Record {
    state: Arc<LockState>,
    /// The session's role once it is known, for the SQL in an error.
    role: String,
}

impl Record {
    /// Runs `operation` on the handle's thread (invariant 1). It continues if the future is dropped.
    pub(super) async fn run<T, F>(
        state: &Arc<LockState>,
        operation: impl FnOnce(Self) -> F,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        // A forked child has no such thread.
        if state.pool.is_forked() {
            return Err(lost_error(state));
        }

        let operation = operation(Self {
            state: Arc::clone(state),
            role: String::new(),
        });
        let (sender, result) = oneshot::channel();
        state
            .pool
            .spawn(async { drop(sender.send(operation.await)) });

        // This needs no timeout: the watchdog or the release closes an unresponsive session.
        result.await.unwrap_or_else(|_| Err(lost_error(state)))
    }

    /// Finds out whether the job is due, and records an at-most-once period.
    pub(super) async fn begin(mut self, period: Period) -> Result<PeriodState, Error> {
        // Rights do not prove that a write works: a read-only role has them all. It would run the
        // job and record nothing, and so would every other host.
        let check = async {
            let Some(upsert) = self.prepare(period).await? else {
                return Ok(None);
            };
            let rows = table::rehearse(&self.state.session, &upsert, self.limit()?).await?;
            table::check_changed(&rows).map(|()| Some(upsert))
        };
        let upsert = match check.await {
            Ok(Some(upsert)) => upsert,
            Ok(None) => return Ok(PeriodState::Done),
            Err(fault) => return Err(self.error(fault, "the job did not run, and is not recorded")),
        };

        if period.at_most_once {
            let claimed = self.commit(&upsert).await;
            if let Err(fault) = claimed.and_then(|rows| table::check_changed(&rows)) {
                let consequence = "the job did not run, but its period may be recorded";
                return Err(self.error(fault, consequence));
            }
        }
        Ok(PeriodState::Due)
    }

    /// Records a period whose job has succeeded.
    pub(super) async fn complete(mut self, period: Period) -> Result<(), Error> {
        let upsert = self.prepare(period).await.map_err(|fault| {
            self.error(
                fault,
                "the period was not recorded, so the job may run again",
            )
        })?;
        let Some(upsert) = upsert else { return Ok(()) };

        let consequence = "the period's record was not confirmed, so the job may run again";
        let committed = self.commit(&upsert).await;
        committed
            .map(drop)
            .map_err(|fault| self.error(fault, consequence))
    }

    /// Stores when the job was started.
    pub(super) async fn store_start(self, time: ServerTime) -> Result<(), Error> {
        let (session, id) = (&self.state.session, self.state.id);
        let store = async { table::store_last_start(session, id, time, self.limit()?).await };
        let stored = store.await;
        stored.map_err(|fault| self.error(fault, "the time may not be stored"))
    }

    /// Deletes the record, and returns the start that it had.
    pub(super) async fn forget(mut self) -> Result<Option<SystemTime>, Error> {
        let delete = async {
            let (_, recorded) = self.read().await?;
            if recorded.is_some() {
                table::check_changed(&self.commit(&table::delete(self.state.id)).await?)?;
            }
            Ok(recorded)
        };

        let deleted = delete.await;
        deleted.map_err(|fault| self.error(fault, "the job's record may still exist"))
    }

    /// Returns the change that records `period`, or `None` if it is done. Creates a missing table.
    async fn prepare(&mut self, period: Period) -> Result<Option<String>, Fault> {
        let (mut survey, mut recorded) = self.read().await?;

        // Hosts that start together race to create the table, and all but one get an error. So it
        // counts only if the table is still missing.
        if survey.lacks_table {
            let created = self.create_table(&survey).await;
            (survey, recorded) = self.read().await?;
            if survey.lacks_table {
                created?;
            }
        }

        if period.is_done_by(recorded) {
            return Ok(None);
        }
        if period.start.time > survey.now.plus(MAX_CLOCK_LEAD) {
            let detail = format!("by its clock, the period starts in more than {MAX_CLOCK_LEAD:?}");
            return Err(Fault::with_detail(FaultKind::ClockSkew, detail));
        }
        Ok(Some(table::upsert(self.state.id, period.start)))
    }

    async fn create_table(&self, survey: &Survey) -> Result<(), Fault> {
        table::check_unpublished(&self.state.session, self.limit()?).await?;
        self.commit(&survey.creation()).await.map(drop)
    }

    async fn read(&mut self) -> Result<(Survey, Option<SystemTime>), Fault> {
        self.limit()?;
        let survey = Survey::take(&self.state.session).await?;
        self.role.clone_from(&survey.role);

        let recorded = match survey.lacks_table {
            true => None,
            false => table::read(&self.state.session, self.state.id, self.limit()?).await?,
        };
        Ok((survey, recorded))
    }

    async fn commit(&self, sql: &str) -> Result<String, Fault> {
        let limit = self.limit()?;
        tokio::select! {
            biased;
            result = commit(&self.state.session, sql, "the job's record", limit) => result,
            never = self.cancel_after(limit) => match never {},
        }
    }

    /// Without PL/pgSQL, only a cancellation ends a commit's wait for a standby. The backend would
    /// otherwise keep the lock even after its connection is closed.
    async fn cancel_after(&self, limit: Duration) -> ! {
        if !self.state.session.has_plpgsql {
            sleep(limit).await;
            let sql = &format!("SELECT pg_cancel_backend({})", self.state.session.pid);
            let cancel = |other: Arc<Session>| async move {
                other.client.batch_execute(sql).await.map_err(from_postgres)
            };
            self.state.pool.inspect(cancel).await.unwrap_or(());
        }
        pending().await
    }

    /// The time for a statement that is sent before the next await, or a fault if none may be sent.
    ///
    /// Heartbeats wait behind the statement, so it gets half of the remaining validity.
    fn limit(&self) -> Result<Duration, Fault> {
        match self.state.remaining() {
            Duration::ZERO => Err(Fault::new(FaultKind::ConnectionLost)),
            remaining => Ok(remaining / 2),
        }
    }

    /// Names the `consequence` for the job, and the remedy if the cause is a misconfiguration.
    fn error(&self, fault: Fault, consequence: &str) -> Error {
        let state = &self.state;
        if !state.is_held() {
            return lost_error(state).with_notes(&[consequence]);
        }

        let misconfiguration = match fault.kind() {
            FaultKind::NoPermission | FaultKind::BadSetting => Some(format!(
                "once per period needs the table {TABLE}; an administrator can run:\n    {}",
                table::setup(&self.role).join("\n    ")
            )),
            FaultKind::ReadOnly => Some(format!(
                "once per period writes to {TABLE}, but the session is read-only; \
                 check default_transaction_read_only for the role {}, the database and the server",
                self.role
            )),
            FaultKind::ClockSkew => Some("this host's clock is ahead of the server's".to_owned()),
            _ => None,
        };

        // This limit has no setting of its own, and a table lock is the likely cause.
        let fault = match fault.kind() {
            FaultKind::Timeout => Fault::with_detail(
                FaultKind::Timeout,
                format!(
                    "a statement may take half of the lock's remaining validity; \
                     hint: look for a session that has locked {TABLE}, or raise the TTL"
                ),
            ),
            _ => fault,
        };

        let answer = MasterAnswer::lone(&state.pool.address, Answer::Failed(fault));
        let error = |kind| Error::of_masters(kind, state.resources.clone(), vec![answer]);
        match misconfiguration {
            Some(remedy) => error(ErrorKind::BadConfiguration)
                .because(&remedy)
                .with_notes(&[consequence]),
            None => error(ErrorKind::Unreachable).because(consequence),
        }
    }
}

/// The error for a lock that was lost or released.
pub(super) fn lost_error(state: &LockState) -> Error {
    let loss = state.loss().unwrap_or(Loss::LetGo);
    Error::lost(loss, state.resources.clone(), state.last_answers())
}
