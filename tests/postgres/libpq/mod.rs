//! A differential test: with the same string and environment, we reach the server, database and user
//! that psql reaches, or refuse and name the cause.
//!
//! Every row leads only to this test's servers, even if a check is missing: one without a port uses
//! their socket directory.

mod authority;
mod fixture;

use fixture::{Fixture, act_as_child};
use quorumlock::postgres::Locks;

/// In the third column: psql fails to connect.
const NONE: &str = "";
/// In the fourth column: we connect, and reach what psql reaches.
const SAME: &str = "";

const URL: &str = "postgres://alice@127.0.0.1:$A/postgres";
const FULL: &str = "postgres://alice@localhost:$A/postgres?sslmode=verify-full";
const CAROL: &str = "postgres://carol@127.0.0.1:$A/postgres";

/// Columns: the connection string, the environment, the server, database and user that psql
/// reaches, and a part of our error. `Fixture::expand` replaces the `$` variables.
#[rustfmt::skip]
const ROWS: &[(&str, &str, &str, &str)] = &[
    (URL, "", "a postgres alice", SAME),
    (URL, "PGHOST=$DIR PGPORT=$B PGDATABASE=alice PGUSER=bob", "a postgres alice", SAME),
    ("postgresql://%61lice@127.0.0.1:$B", "", "b alice alice", SAME),
    ("postgres://127.0.0.1:$A/alice", "", "a alice $LOGIN", SAME),
    ("postgres://:@127.0.0.1:$A/alice", "PGUSER=bob", "a alice bob", SAME),
    ("postgres://alice@127.0.0.1:$A/postgres?user=bob&dbname=alice", "", "a alice bob", SAME),
    ("postgres:///alice?host=$DIR&port=$B&user=bob", "", "b alice bob", SAME),
    ("postgres://alice@$SOCKET:$B/", "PGSSLMODE=require", "b alice alice", SAME),
    ("postgres://alice@127.0.0.1:$B,127.0.0.1:$A/alice", "", "b alice alice", SAME),
    ("host=$DIR/none,$DIR port=$B user=alice", "", "b alice alice", SAME),
    ("host=$DIR/none hostaddr=127.0.0.1 port=$A user=alice", "", "a alice alice", SAME),
    (r"host = 127.0.0.1 port='$A' user=bob user=a\lice dbname='postgres'", "", "a postgres alice", SAME),
    ("host=127.0.0.1 port=$A port=$A user=alice dbname=''", "", "a alice alice", SAME),
    // Whatever would move a lock away from psql's is refused.
    ("postgres://alice@$SOCKET/alice", "PGPORT=$B", "b alice alice", "PGPORT"),
    ("postgres://alice@127.0.0.1:$A", "PGDATABASE=postgres", "a postgres alice", "PGDATABASE"),
    ("postgres://127.0.0.1:$A", "PGUSER=alice", "a alice alice", "PGUSER"),
    ("port=$A user=alice", "PGHOST=$DIR", "a alice alice", "PGHOST"),
    ("postgres://alice@127.0.0.1:$A/alice?port=$B", "", "b alice alice", "?port="),
    ("host=$DIR host=$DIR port=$A port=$B user=alice", "", "b alice alice", "repeated port"),
    ("postgres://alice@127.0.0.1:$A/postgres?dbname=", "", "a alice alice", "repeated dbname"),
    ("host=127.0.0.1 port=$A dbname=alice user=''", "PGUSER=bob", "a alice $LOGIN", "user is empty"),
    ("postgres://alice@$SOCKET%2C$SOCKET:$B/alice", "", "b alice alice", "each host its port"),
    (URL, "PGSERVICE=none", NONE, "PGSERVICE"),
    ("postgres://alice@127.0.0.1:$A/none", "", NONE, "3D000"),
    // Passwords.
    ("postgres://carol:p%40s%3As@127.0.0.1:$A/alice", "PGPASSWORD=wrong", "a alice carol", SAME),
    (CAROL, "PGPASSWORD=p@s:s", "a postgres carol", SAME),
    (CAROL, "PGPASSFILE=$DIR/passfile", "a postgres carol", SAME),
    (CAROL, "PGPASSFILE=$DIR/passfile PGPASSWORD=wrong", NONE, "28P01"),
    (CAROL, "", NONE, "password missing"),
    ("postgres://127.0.0.1:$A/template1", "PGPASSFILE=$DIR/passfile", "a template1 $LOGIN", SAME),
    // TLS.
    ("postgres://alice@127.0.0.1:$B/alice?requiressl=1", "PGSSLMODE=disable", NONE, "requiressl"),
    ("postgres://alice@localhost:$B/alice?sslmode=verify-full", "HOME=$DIR/valid", NONE, "does not support TLS"),
    (URL, "PGSSLMODE=require", "a postgres alice", "tls_fingerprint="),
    (URL, "PGSSLMODE=verify-full HOME=$DIR/valid", NONE, "subjectAltName"),
    (URL, "PGSSLMODE=verify-ca HOME=$DIR/valid", "a postgres alice", SAME),
    (URL, "PGSSLMODE=verify-ca HOME=$DIR/revoked", NONE, "Revoked"),
    (FULL, "HOME=$DIR/valid", "a postgres alice", SAME),
    (FULL, "HOME=$DIR/bundle", "a postgres alice", SAME),
    (FULL, "HOME=$DIR/empty", "a postgres alice", SAME),
    (FULL, "HOME=$DIR/revoked", NONE, "Revoked"),
    (FULL, "HOME=$DIR/appended", NONE, "Revoked"),
    (FULL, "HOME=$DIR/issuer", NONE, "Revoked"),
    (FULL, "HOME=$DIR/expired", NONE, "renew sslcrl"),
    (FULL, "HOME=$DIR/partial", NONE, "a list from each issuer"),
    (FULL, "HOME=$DIR/garbled", "a postgres alice", "root.crl is not a PEM"),
    (FULL, "HOME=$DIR/revoked PGSSLROOTCERT=$DIR/valid/.postgresql/root.crt", NONE, "Revoked"),
    (FULL, "HOME=$DIR/revoked PGSSLCRL=$DIR/valid/.postgresql/root.crl", "a postgres alice", SAME),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/revoked/.postgresql/root.crl", NONE, "Revoked"),
    (FULL, "HOME=$DIR/valid PGSSLCRLDIR=$DIR/hashed", NONE, "Revoked"),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/none", "a postgres alice", "cannot read sslcrl"),
    // Of an issuer's lists, the newest current one decides.
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/renewed1.crl", "a postgres alice", SAME),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/renewed2.crl", "a postgres alice", SAME),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/early1.crl", "a postgres alice", SAME),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/early2.crl", "a postgres alice", SAME),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/lapsed1.crl", "a postgres alice", SAME),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/lapsed2.crl", "a postgres alice", SAME),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/reinstated1.crl", "a postgres alice", SAME),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/reinstated2.crl", "a postgres alice", SAME),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/superseded1.crl", NONE, "Revoked"),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/superseded2.crl", NONE, "Revoked"),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/postdated1.crl", NONE, "Revoked"),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/postdated2.crl", NONE, "Revoked"),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/future1.crl", NONE, "dated in the future"),
    (FULL, "HOME=$DIR/valid PGSSLCRL=$DIR/future2.crl", NONE, "dated in the future"),
];

#[tokio::test]
#[ignore = "long; needs postgres"]
async fn we_reach_what_psql_reaches_or_refuse_by_name() {
    if act_as_child().await {
        return;
    }
    let (fixture, mut differences) = (Fixture::start(), Vec::new());
    for &(conninfo, env, reached, refusal) in ROWS {
        let psql = fixture.psql(conninfo, env);
        let ours = fixture.ours(
            "libpq::we_reach_what_psql_reaches_or_refuse_by_name",
            conninfo,
            env,
        );
        let agrees = match &ours {
            Ok(_) => refusal == SAME && ours == psql,
            Err(error) => refusal != SAME && error.contains(refusal),
        };
        if !agrees || psql.as_deref().unwrap_or(NONE) != fixture.expand(reached) {
            differences.push(format!(
                "{env} {conninfo}\n  psql: {psql:?}\n  ours: {ours:?}"
            ));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));

    // A handle that outlives its revocation list reads the new one.
    let list = |home| {
        std::fs::read_to_string(fixture.expand(&format!("$DIR/{home}/.postgresql/root.crl")))
            .unwrap()
    };
    fixture.write("current.crl", &list("valid"));
    let url = format!("{FULL}&sslrootcert=$DIR/valid/.postgresql/root.crt&sslcrl=$DIR/current.crl");
    let builder = Locks::builder(fixture.expand(&url)).keep_idle(std::time::Duration::ZERO);
    let locks = builder.connect().await.unwrap();
    let _first = locks.lock("a").try_acquire().await.unwrap();
    fixture.write("current.crl", &list("revoked"));
    let error = locks.lock("b").try_acquire().await.unwrap_err();
    assert!(error.to_string().contains("Revoked"), "{error}");
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_connection_string_has_at_most_a_thousand_hosts() {
    let folder = tempfile::tempdir().unwrap();
    let hosts = vec![folder.path().to_str().unwrap(); 1_001].join(",");
    let error = Locks::connect(format!("host={hosts} user=u")).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("at most 1000 hosts"), "{error:.300}");
}
