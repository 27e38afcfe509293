//! The recipes for cron and psql, with the options that their pages show.

use super::page::pages;
use crate::support::{Running, WAIT_LIMIT, on};
use quorumlock::Schedule;
use quorumlock::config::parse_duration;
use quorumlock_masters::{Fleet, Postgres, eventually};
use rustix::process::Signal;
use std::time::{Duration, UNIX_EPOCH};

#[test]
fn the_crontab_line_runs_every_night_in_london() {
    let mut blocks = pages().into_iter().flat_map(|page| page.blocks);
    let crontab =
        blocks.find(|block| block.language == "crontab" && block.text.contains("--once-per"));
    let crontab = crontab.unwrap().text;
    assert!(crontab.contains("\n0 3 * * * "));
    let value = |option| {
        crontab
            .split(' ')
            .skip_while(|word| *word != option)
            .nth(1)
            .unwrap()
    };
    let schedule = (value("--once-per").parse::<Schedule>().unwrap())
        .time_zone(value("--time-zone"))
        .offset(parse_duration(value("--offset")).unwrap());
    // In days since 1970: the year 2026, with summer time from 29 March to 24 October.
    for day in 20_454..20_819 {
        // 03:00 in London, in UTC.
        let hour = if (20_541..=20_750).contains(&day) {
            2
        } else {
            3
        };
        let start = UNIX_EPOCH + Duration::from_secs((day * 24 + hour) * 3_600);
        assert_eq!(schedule.at(start).unwrap().start(), start, "day {day}");
    }
}

/// Inserts a row unless there is one. Between the check and the write, it waits for the test.
const BILL: &str = "DO $$ BEGIN
    IF EXISTS (TABLE bills) THEN RETURN; END IF;
    WHILE NOT EXISTS (TABLE proceed) LOOP PERFORM pg_sleep(0.02); END LOOP;
    INSERT INTO bills DEFAULT VALUES;
END $$";

#[test]
#[ignore = "needs postgres"]
fn a_statement_that_outlives_psql_is_rolled_back() {
    let mut blocks = pages().into_iter().flat_map(|page| page.blocks);
    let recipe = blocks.find(|block| block.text.contains("bill.sql"));
    let recipe = recipe.unwrap().text;

    let fleet = Fleet::start(1);
    let server = Postgres::shared();
    let database = server.database();
    let sql = |text: &str| database.sql(text).unwrap();
    sql("CREATE TABLE bills (); CREATE TABLE proceed ()");
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("bill.sql"), BILL).unwrap();

    let psql = server.programs().join("psql");
    let start = || {
        let mut command = on(&fleet);
        command.current_dir(&folder);
        let arguments = recipe.split_whitespace().skip(1).map(|word| match word {
            "psql" => psql.to_str().unwrap(),
            other => other,
        });
        Running::start(command, arguments.chain(["--no-psqlrc", database.url()]))
    };
    let await_sessions = |condition: &str, count: &str| {
        let ours = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()";
        let query = format!("{ours} AND {condition}");
        assert!(eventually(WAIT_LIMIT, || sql(&query).trim() == count));
    };

    let first = start();
    await_sessions("wait_event = 'PgSleep'", "1");
    first.signal(Signal::TERM);
    first.end().expect(143);

    // The first statement still runs, and both have seen no bill.
    let successor = start();
    await_sessions("wait_event = 'PgSleep'", "2");
    sql("INSERT INTO proceed DEFAULT VALUES");
    successor.end().expect(0);

    await_sessions("query LIKE 'DO %'", "0");
    assert_eq!(sql("SELECT count(*) FROM bills").trim(), "1");

    // By default, psql exits with 0 after an error has rolled everything back.
    sql("DROP TABLE bills");
    start().end().expect(3);
}
