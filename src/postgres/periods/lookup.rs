//! Reads a job's record without its lock.

use super::table::{self, Survey};
use crate::master::Fault;
use crate::postgres::key::LockId;
use crate::postgres::pool::Pool;
use crate::postgres::pool::queue::WaitQueues;
use crate::postgres::session::{RESPONSE_TIMEOUT, Session};
use crate::quorum::Moment;
use crate::sys::clock;
use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

type Reading = Result<Option<SystemTime>, Fault>;

/// A handle's reads in progress, each with the latest result and when its query began.
///
/// Simultaneous reads of a record share one query. Otherwise a crowd that finds the lock held would
/// open a connection for each request.
#[derive(Default)]
pub(in crate::postgres) struct Lookups(WaitQueues<LockId, (Moment, Reading)>);

impl Lookups {
    /// The start of the last recorded period. A missing table means that there is none.
    pub(in crate::postgres) async fn last_period(&self, pool: &Arc<Pool>, id: LockId) -> Reading {
        // An earlier query could have missed a record that the caller already knows of.
        let asked = clock::now();
        let turn = self.0.enter(id).await;
        if let Some((_, reading)) = turn.inherited().filter(|(began, _)| *began > asked) {
            return reading;
        }

        let began = clock::now();
        let read = |session: Arc<Session>| async move {
            match Survey::take(&session).await?.lacks_table {
                true => Ok(None),
                false => table::read(&session, id, RESPONSE_TIMEOUT).await,
            }
        };
        let reading = pool.inspect(read).await;
        turn.publish((began, reading.clone()));
        reading
    }
}

impl fmt::Debug for Lookups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lookups").finish_non_exhaustive()
    }
}
