//! A role that cannot record a period does not run its job.

use super::{day, runs};
use quorumlock::postgres::Locks;
use quorumlock::{Error, ErrorKind};
use quorumlock_masters::Postgres;

/// The name needs quotes in SQL.
const ROLE: &str = "\"cron-App\"";

fn server_with_role() -> Postgres {
    let server = Postgres::start();
    server.sql(&format!("CREATE USER {ROLE}")).unwrap();
    server
}

async fn log_in(server: &Postgres) -> Locks {
    let url = server.url().replace("postgres@", "cron-App@");
    Locks::connect(url).await.unwrap()
}

/// Asserts that the job runs in neither mode and leaves nothing behind, and returns the error.
async fn refusal(server: &Postgres, locks: &Locks, kind: ErrorKind) -> Error {
    let mut errors = Vec::new();
    for period in [day(9), day(9).at_most_once()] {
        let mut has_run = false;
        let work = async |_| {
            has_run = true;
            Ok::<_, !>(())
        };
        let result = locks.lock("job").while_held_once(period, work).await;
        assert!(!has_run, "{result:?}");

        let error = result.unwrap_err();
        assert_eq!(error.kind(), kind, "{error}");
        errors.push(error);
    }

    let open = "SELECT count(*) FROM pg_stat_activity WHERE state LIKE 'idle in transaction%'";
    locks.lock("job").run(async |_| ()).await.unwrap();
    assert_eq!(server.sql(open).unwrap(), "0");
    errors.remove(0)
}

/// The statements that an error gives for an administrator.
fn sql_in(error: &Error) -> String {
    let text = error.to_string();
    text.lines().filter(|line| line.ends_with(';')).collect()
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn the_sql_in_the_error_supplies_whatever_is_missing() {
    let server = server_with_role();
    let locks = log_in(&server).await;
    for removal in [
        "SELECT".to_owned(),
        "DROP TABLE quorumlock_jobs.periods".to_owned(),
        format!("REVOKE USAGE ON SCHEMA quorumlock_jobs FROM {ROLE}"),
        format!("REVOKE SELECT ON quorumlock_jobs.periods FROM {ROLE}"),
        format!("REVOKE INSERT ON quorumlock_jobs.periods FROM {ROLE}"),
        format!("REVOKE UPDATE ON quorumlock_jobs.periods FROM {ROLE}"),
    ] {
        server.sql(&removal).unwrap();
        let error = refusal(&server, &locks, ErrorKind::BadConfiguration).await;
        server.sql(&sql_in(&error)).unwrap();

        assert!(runs(locks.lock("job"), day(9)).await.unwrap(), "{removal}");
        assert!(locks.lock("job").forget_period().await.unwrap().is_some());
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn the_documented_sql_is_that_of_the_error() {
    let server = server_with_role();
    let error = runs(log_in(&server).await.lock("job"), day(1)).await;
    let printed = sql_in(&error.unwrap_err()).replace(ROLE, "app");

    let mut blocks = include_str!("../../../docs/postgres.md").split("```");
    let documented = blocks.find(|block| block.starts_with("sql\nCREATE SCHEMA"));
    let words = |sql: &str| sql.split_whitespace().collect::<String>();
    assert_eq!(words(&documented.unwrap()["sql".len()..]), words(&printed));
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_role_that_owns_only_the_schema_creates_the_table() {
    let server = server_with_role();
    let schema = format!("CREATE SCHEMA quorumlock_jobs AUTHORIZATION {ROLE}");
    server.sql(&schema).unwrap();
    let locks = log_in(&server).await;
    assert!(runs(locks.lock("job"), day(1)).await.unwrap());
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_read_only_role_runs_no_job_but_skips_one_that_is_done() {
    let server = server_with_role();
    let read_only = format!(
        "ALTER ROLE {ROLE} SUPERUSER; ALTER ROLE {ROLE} SET default_transaction_read_only = on"
    );
    server.sql(&read_only).unwrap();
    let locks = log_in(&server).await;
    let writer = Locks::connect(server.url()).await.unwrap();

    // First without the table, then with it.
    for number in [1, 2] {
        let error = refusal(&server, &locks, ErrorKind::BadConfiguration).await;
        assert!(
            error.to_string().contains("session is read-only"),
            "{error}"
        );

        assert!(runs(writer.lock("job"), day(number)).await.unwrap());
        assert!(!runs(locks.lock("job"), day(number)).await.unwrap());
    }
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_trigger_that_drops_the_write_stops_the_job() {
    let server = Postgres::start();
    let locks = Locks::connect(server.url()).await.unwrap();
    assert!(runs(locks.lock("job"), day(1)).await.unwrap());
    let trigger = "CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'; \
        CREATE TRIGGER skip BEFORE UPDATE OR DELETE ON quorumlock_jobs.periods FOR EACH ROW EXECUTE FUNCTION skip()";
    server.sql(trigger).unwrap();

    let refused = refusal(&server, &locks, ErrorKind::Unreachable).await;
    let kept = locks.lock("job").forget_period().await.unwrap_err();
    for error in [refused, kept] {
        assert!(error.to_string().contains("triggers"), "{error}");
    }
}
