//! The periods that a release recorded in PostgreSQL stay done, and its table takes new ones.

use super::stored::PERIOD;
use super::{Release, dump, released};
use crate::support::{bare, output, words};
use quorumlock_masters::Postgres;
use std::process::Command;

const JOBS: [&str; 3] = ["plain", "single --at-most-once", "plain --prefix tenant:"];

/// Whether the job was due.
fn runs(mut command: Command, url: &str, job: &str) -> bool {
    command.env("QUORUMLOCK_MASTERS", url);
    let line = format!("run {job} {PERIOD} --wait 1m -- echo ran");
    output(command, words(&line)).expect(0).out == "ran\n"
}

fn record_periods() -> String {
    let database = Postgres::shared().database();
    for job in JOBS {
        assert!(runs(released(), database.url(), job));
    }
    dump::dump_database(database.url())
}

#[test]
#[ignore = "needs postgres"]
fn the_table_of_periods_is_honoured() {
    Release::record("periods.sql", record_periods);
    for release in Release::since(6) {
        let database = Postgres::shared().database();
        database.sql(&release.read("periods.sql")).unwrap();

        for job in JOBS {
            assert!(!runs(bare(), database.url(), job), "{job}");
        }
        assert!(runs(bare(), database.url(), "new"));
        assert!(!runs(bare(), database.url(), "new"));
    }
}
