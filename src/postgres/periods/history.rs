//! When a periodic job was last started. Only the command uses that.
//!
//! The time only grows, so it needs no lock.

use super::record::Record;
use super::table;
use crate::answer::Answer;
use crate::error::Error;
use crate::lock::since_1970;
use crate::master::Fault;
use crate::postgres::key::LockId;
use crate::postgres::lock::guard::Guard;
use crate::postgres::request::Lock;
use crate::postgres::session::{RESPONSE_TIMEOUT, Session};
use crate::quorum::{JobHistory, ServerTime};
use std::sync::Arc;

impl Lock {
    /// The table must exist.
    pub(crate) async fn job_history(&self) -> Result<JobHistory, Error> {
        self.inspect(|session, id| async move {
            let period = table::read(&session, id, RESPONSE_TIMEOUT).await?;
            let last_start = table::read_last_start(&session, id, RESPONSE_TIMEOUT).await?;
            Ok(JobHistory {
                period: period.map(since_1970),
                last_start: last_start.map(since_1970),
            })
        })
        .await
    }

    /// The table must exist.
    pub(crate) async fn store_job_start(&self, time: ServerTime) -> Result<(), Error> {
        self.inspect(|session, id| async move {
            table::store_last_start(&session, id, time, RESPONSE_TIMEOUT).await
        })
        .await
    }

    async fn inspect<T, F>(&self, query: impl Fn(Arc<Session>, LockId) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Fault>>,
    {
        let (pool, key) = (&self.request.pool, &self.request.key);
        let id = key.on_server(&pool.prefix).id;
        let result = pool.inspect(|session| query(session, id)).await;
        result.map_err(|fault| pool.error(&key.resources(), Answer::Failed(fault)))
    }
}

impl Guard {
    /// Uses the lock's session, so that a job needs no second connection.
    pub(crate) async fn store_job_start(&self, time: ServerTime) -> Result<(), Error> {
        Record::run(&self.state, |record| record.store_start(time)).await
    }
}
