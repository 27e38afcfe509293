//! Recipes with the scripts and options that their pages show: the Node and Go helper, and the crontab.
//!
//! The helper is a `quorumlock run --until-eof` child process. It holds the lock for a program in
//! another language, until that program closes its standard input.

use super::page::pages;
use crate::support::{on, run, steal};
use quorumlock::Schedule;
use quorumlock::config::parse_duration;
use quorumlock_masters::Fleet;
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Write};
use std::process::{Child, Stdio};
use std::time::{Duration, UNIX_EPOCH};

/// Starts a recipe's helper, sends TERM to all its processes, and checks that its child still runs.
fn helper_after_term(fleet: &Fleet, language: &str) -> Child {
    let mut blocks = pages().into_iter().flat_map(|page| page.blocks);
    let recipe =
        blocks.find(|block| block.language == language && block.text.contains("echo held"));
    let recipe = recipe.unwrap().text;
    let script = recipe.split('"').find(|text| text.contains("echo held"));
    let script = format!("echo $$ $PPID; {}", script.unwrap());
    assert!(recipe.contains(r#""--until-eof", "--grace=0""#));
    let options = format!("{language} --ttl 3s --until-eof --grace=0");
    let mut command = on(fleet);
    command.args(run(&options, &["sh", "-c", &script]));
    let mut helper = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();

    let mut lines = BufReader::new(helper.stdout.take().unwrap()).lines();
    let mut next_line = || lines.next().unwrap().unwrap();
    let processes = format!("{} {}", next_line(), helper.id());
    assert_eq!(next_line(), "held");
    for pid in processes.split(' ') {
        kill_process(Pid::from_raw(pid.parse().unwrap()).unwrap(), Signal::TERM).unwrap();
    }
    writeln!(helper.stdin.as_ref().unwrap(), "still working").unwrap();
    assert_eq!(next_line(), "still working");
    helper
}

#[test]
fn a_graceful_stop_keeps_the_lock_until_the_caller_finishes() {
    let fleet = Fleet::start(1);
    for language in ["js", "go"] {
        let contend = || {
            let arguments = run(&format!("{language} --no-wait"), &["true"]);
            on(&fleet).args(arguments).status().unwrap().code()
        };
        let mut helper = helper_after_term(&fleet, language);
        assert_eq!(contend(), Some(75));
        drop(helper.stdin.take());
        assert!(helper.wait().unwrap().success());
        assert_eq!(contend(), Some(0));
    }
}

#[test]
fn a_loss_ends_the_helper_although_its_child_ignores_term() {
    let fleet = Fleet::start(1);
    let mut helper = helper_after_term(&fleet, "js");
    let _open_input = helper.stdin.take();
    steal(&fleet, "js", Duration::from_secs(60));
    assert_eq!(helper.wait().unwrap().code(), Some(76));
}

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
