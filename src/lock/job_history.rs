//! When a periodic job on Redis was last started. Only the command uses that.

use super::period::{recorded_start, since_1970};
use super::request::Lock;
use crate::answer::Answer;
use crate::error::{Error, ErrorKind};
use crate::master::commands::parse;
use crate::master::{Fault, Key};
use crate::quorum::{JobHistory, ServerTime};
use redis::Value;

impl Lock {
    /// The latest values on a quorum. One that the ACL forbids counts as missing.
    pub(crate) async fn job_history(&self) -> Result<JobHistory, Error> {
        let core = self.engine().core();
        let results = core.read_job_history(self.job_key()?).await?;

        let mut history = JobHistory::default();
        for reply in self.of_quorum(results)? {
            let time = |value| recorded_start(parse::bytes(&value)?).map(since_1970);
            let mut times = parse::values(reply).map(time);
            history.period = history.period.max(times.next().flatten());
            history.last_start = history.last_start.max(times.next().flatten());
        }
        Ok(history)
    }

    pub(crate) async fn store_job_start(&self, time: ServerTime) -> Result<(), Error> {
        let core = self.engine().core();
        let results = core.store_job_start(self.job_key()?, time).await?;
        self.of_quorum(results).map(drop)
    }

    fn job_key(&self) -> Result<Key, Error> {
        let core = self.engine().core();
        core.key_of(&self.resources().first().into())
    }

    fn of_quorum(&self, results: Vec<Result<Value, Fault>>) -> Result<Vec<Value>, Error> {
        let core = self.engine().core();
        if results.iter().flatten().count() >= core.quorum() {
            return Ok(results.into_iter().flatten().collect());
        }
        let answers = results.into_iter().map(Answer::of).collect();
        Err(core.error(ErrorKind::Unreachable, self.resources(), answers))
    }
}
