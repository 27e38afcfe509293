//! The SQL for the table `quorumlock_jobs.periods`, which has one row for each lock number.
//!
//! The time of a job's last start has a second row, with a negative `objsubid`. A column would need an
//! `ALTER`, which only the table's owner may run.
//!
//! No statement contains an application's text. Each call is one transaction, which has ended when it
//! returns, and sends nothing before its first poll.

use crate::lock::recorded_start;
use crate::master::{Fault, FaultKind};
use crate::postgres::fault::{bad_setting, from_limited_statement, from_postgres};
use crate::postgres::key::{LABEL_PREFIX, LockId};
use crate::postgres::lock::commit::RESULT;
use crate::postgres::session::Session;
use crate::quorum::{PeriodStart, ServerTime};
use std::time::{Duration, SystemTime};
use tokio_postgres::SimpleQueryMessage;

/// The barriers' schema is not used, because another role may own it.
const SCHEMA: &str = "quorumlock_jobs";
pub(super) const TABLE: &str = "quorumlock_jobs.periods";

/// The first three identify a lock as in `pg_locks`. The name is only for display.
const COLUMNS: &str = "classid oid, objid oid, objsubid smallint, name text NOT NULL, \
    period_start timestamptz NOT NULL, PRIMARY KEY (classid, objid, objsubid)";

/// The primary key.
type RowKey = (u32, u32, i16);

/// What a session sees without any right on the table.
pub(super) struct Survey {
    has_schema: bool,
    /// Also false if the role may not look into the schema, so that a read then reports that.
    pub(super) lacks_table: bool,
    /// The session's role, quoted as an identifier.
    pub(super) role: String,
    pub(super) now: ServerTime,
}

impl Survey {
    /// Looks for the table without naming it in a statement, for which the server would log an error.
    ///
    /// The session also switches to READ COMMITTED. The lock orders the writes to a row already, and
    /// a role's stricter default would only make different jobs fail each other's commits.
    pub(super) async fn take(session: &Session) -> Result<Self, Fault> {
        let sql = format!(
            "SELECT oid IS NOT NULL, \
             CASE WHEN has_schema_privilege(oid, 'USAGE') THEN to_regclass('{TABLE}') IS NULL \
             ELSE oid IS NULL END, \
             quote_ident(current_user), (1000 * extract(epoch FROM clock_timestamp()))::int8, \
             set_config('default_transaction_isolation', 'read committed', false) \
             FROM (SELECT to_regnamespace('{SCHEMA}')::oid AS oid) AS namespace"
        );

        let row = session.client.query_typed_one(&sql, &[]).await;
        let survey = row.and_then(|row| {
            let now = u64::try_from(row.try_get::<_, i64>(3)?).unwrap_or(0);
            Ok(Self {
                has_schema: row.try_get(0)?,
                lacks_table: row.try_get(1)?,
                role: row.try_get(2)?,
                now: ServerTime::from_millis(now),
            })
        });
        survey.map_err(from_postgres)
    }

    /// The transaction that creates what is missing.
    pub(super) fn creation(&self) -> String {
        // Even `IF NOT EXISTS` needs the right to create a schema.
        let schema = match self.has_schema {
            true => String::new(),
            false => format!("CREATE SCHEMA {SCHEMA}; "),
        };
        format!("{schema}CREATE TABLE {TABLE} ({COLUMNS}); SELECT 1")
    }
}

/// Fails if logical replication would publish a new table. A subscriber that lacks it stops at its
/// first row, for all tables.
pub(super) async fn check_unpublished(session: &Session, limit: Duration) -> Result<(), Fault> {
    let sql = "SELECT 1 FROM pg_catalog.pg_publication WHERE puballtables";
    match first_value(session, sql, limit).await {
        Ok(Some(_)) => Err(bad_setting(
            "the database has a publication FOR ALL TABLES, and a new table would stop each \
             subscriber that lacks it; hint: create the table on the subscribers first"
                .to_owned(),
        )),
        // A hardened server may deny the catalog.
        Err(fault) if fault.kind() != FaultKind::NoPermission => Err(fault),
        _ => Ok(()),
    }
}

/// The statements with which an administrator lets `role` run periodic jobs, one on each line.
pub(super) fn setup(role: &str) -> [String; 4] {
    [
        format!("CREATE SCHEMA IF NOT EXISTS {SCHEMA};"),
        format!("CREATE TABLE IF NOT EXISTS {TABLE} ({COLUMNS});"),
        format!("GRANT USAGE ON SCHEMA {SCHEMA} TO {role};"),
        format!("GRANT SELECT, INSERT, UPDATE, DELETE ON {TABLE} TO {role};"),
    ]
}

/// Reads the start of the last recorded period. The table must exist.
pub(super) async fn read(
    session: &Session,
    id: LockId,
    limit: Duration,
) -> Result<Option<SystemTime>, Fault> {
    read_row(session, id.in_pg_locks(), limit).await
}

/// Reads when the job was last started. The table must exist.
pub(super) async fn read_last_start(
    session: &Session,
    id: LockId,
    limit: Duration,
) -> Result<Option<SystemTime>, Fault> {
    read_row(session, last_start_of(id), limit).await
}

/// Raises the time of the job's last start. It waits for no standby, since a loss repeats no job.
pub(super) async fn store_last_start(
    session: &Session,
    id: LockId,
    time: ServerTime,
    limit: Duration,
) -> Result<(), Fault> {
    let sql = format!(
        "SET TRANSACTION ISOLATION LEVEL READ COMMITTED; SET LOCAL synchronous_commit = local; {}",
        raise(last_start_of(id), "'last start'", time, time)
    );
    first_value(session, &sql, limit).await.map(drop)
}

async fn read_row(
    session: &Session,
    row: RowKey,
    limit: Duration,
) -> Result<Option<SystemTime>, Fault> {
    // A row that was edited by hand, perhaps to 'infinity', still counts and can be forgotten.
    let start = "least(greatest(period_start, 'epoch'), '9999-12-31 00:00Z')";
    let sql = format!(
        "SELECT (1000 * extract(epoch FROM {start}))::int8 FROM {TABLE} WHERE {}",
        matches(row)
    );

    let Some(millis) = first_value(session, &sql, limit).await? else {
        return Ok(None);
    };
    let invalid = || Fault::with_detail(FaultKind::Protocol, "invalid start of a period");
    recorded_start(millis.as_bytes())
        .ok_or_else(invalid)
        .map(Some)
}

/// Makes a change and rolls it back, and returns how many rows it affected.
pub(super) async fn rehearse(
    session: &Session,
    change: &str,
    limit: Duration,
) -> Result<String, Fault> {
    // `BEGIN` adopts the statements before it. If it came first, an error would skip the `ROLLBACK`
    // and leave the transaction open.
    let sql = format!("{change}; BEGIN; ROLLBACK");
    Ok(first_value(session, &sql, limit).await?.unwrap_or_default())
}

/// The change that records `start`, unless this period or a later one is recorded.
pub(super) fn upsert(id: LockId, start: PeriodStart) -> String {
    // The label of the lock's session is ASCII, so it suits a database of any encoding.
    let name =
        format!("regexp_replace(current_setting('application_name'), '^{LABEL_PREFIX}', '')");
    let row = id.in_pg_locks();
    counted(&raise(row, &name, start.time, start.lowest_record()))
}

/// The statement that stores `time`, unless the row has `lowest` or a later time.
fn raise(row: RowKey, name: &str, time: ServerTime, lowest: ServerTime) -> String {
    let (classid, objid, objsubid) = row;
    format!(
        "INSERT INTO {TABLE} AS last (classid, objid, objsubid, name, period_start) \
         VALUES ('{classid}', '{objid}', {objsubid}, {name}, {}) \
         ON CONFLICT (classid, objid, objsubid) DO UPDATE \
         SET name = excluded.name, period_start = excluded.period_start \
         WHERE last.period_start < {}",
        timestamp(time),
        timestamp(lowest)
    )
}

/// The change that deletes the record, and the job's last start.
pub(super) fn delete(id: LockId) -> String {
    let delete = |row| format!("DELETE FROM {TABLE} WHERE {}", matches(row));
    let record = counted(&delete(id.in_pg_locks()));
    format!("{}; {record}", delete(last_start_of(id)))
}

/// Checks the result of a change. A trigger or a row security policy can skip a row without an error.
pub(super) fn check_changed(rows: &str) -> Result<(), Fault> {
    if rows == "1" {
        return Ok(());
    }
    let detail = format!(
        "the server did not change the job's row in {TABLE}; hint: check its triggers and policies"
    );
    Err(Fault::with_detail(FaultKind::Server, detail))
}

/// Makes `statement` a query whose value, and [`RESULT`], is the number of affected rows.
fn counted(statement: &str) -> String {
    format!(
        "WITH changed AS ({statement} RETURNING 1) \
         SELECT set_config('{RESULT}', count(*)::text, false) FROM changed"
    )
}

fn last_start_of(id: LockId) -> RowKey {
    let (classid, objid, objsubid) = id.in_pg_locks();
    (classid, objid, -objsubid)
}

fn matches((classid, objid, objsubid): RowKey) -> String {
    format!("classid = '{classid}' AND objid = '{objid}' AND objsubid = {objsubid}")
}

/// The seconds are kept apart from the milliseconds, since a fraction would be rounded.
fn timestamp(time: ServerTime) -> String {
    let seconds = time.as_millis() / 1_000;
    let millis = time.as_millis() % 1_000;
    format!("to_timestamp({seconds}) + interval '{millis} milliseconds'")
}

/// Runs `sql` as one implicit transaction, which the server ends even after an error.
async fn first_value(
    session: &Session,
    sql: &str,
    limit: Duration,
) -> Result<Option<String>, Fault> {
    let millis = limit.as_millis().max(1);
    let sql = format!("SET LOCAL statement_timeout = {millis}; {sql}");
    let messages = session.client.simple_query(&sql).await;

    let value = |message: SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => row.try_get(0).ok()?.map(str::to_owned),
        _ => None,
    };
    let messages = messages.map_err(from_limited_statement)?;
    Ok(messages.into_iter().find_map(value))
}
