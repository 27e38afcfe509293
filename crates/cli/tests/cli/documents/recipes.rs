//! The crontab recipe, with the options that its page shows.

use super::page::pages;
use quorumlock::Schedule;
use quorumlock::config::parse_duration;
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
