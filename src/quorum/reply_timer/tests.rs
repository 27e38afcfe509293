use super::Timing::{Delayed, Overdue, Prompt};
use super::*;

/// The timing of each round trip. A paused process runs no timers.
fn all_timings(millis: &[u64], backlog: usize, is_paused: bool) -> Vec<Timing> {
    let mut timer = ReplyTimer::default();
    let timings = (0..).zip(millis).map(|(second, millis)| {
        let sent_at = Moment::ZERO.plus(Duration::from_secs(second));
        let now = sent_at.plus(Duration::from_millis(*millis));
        timer.begin_wait(sent_at, backlog);
        while !is_paused && timer.poll_timeout() < now {
            timer.handle_time(timer.poll_timeout());
        }

        timer.handle_reply(sent_at, false, now)
    });
    timings.collect()
}

/// Without the first round trip, which sets the distance.
fn timings(millis: &[u64], backlog: usize, is_paused: bool) -> Vec<Timing> {
    all_timings(millis, backlog, is_paused).split_off(1)
}

#[test]
fn distance_is_overdue_only_when_it_changes() {
    assert_eq!(timings(&[300, 320, 400], 1, false), [Prompt, Prompt]);
    assert_eq!(timings(&[1, 300, 320], 1, false), [Overdue, Delayed]);
    assert_eq!(timings(&[1, 300, 800], 1, false), [Overdue, Overdue]);
}

#[test]
fn a_pause_of_this_process_is_only_a_delay() {
    assert_eq!(timings(&[1, 900, 1], 1, true), [Delayed, Prompt]);
}

#[test]
fn a_large_transfer_may_take_several_round_trips() {
    assert_eq!(timings(&[150, 600], 100, false), [Prompt]);
    assert_eq!(timings(&[150, 600], 1, false), [Overdue]);
    assert_eq!(timings(&[1, 200], 4_000, false), [Overdue]);
}

#[test]
fn a_reply_is_not_overdue_while_its_transfer_may_last() {
    let at = |millis| Moment::ZERO.plus(Duration::from_millis(millis));
    for (backlog, expected) in [(100, false), (1, true)] {
        let mut timer = ReplyTimer::default();
        timer.begin_wait(at(0), 1);
        timer.handle_reply(at(0), false, at(150));

        timer.begin_wait(at(1_000), backlog);
        while timer.poll_timeout() < at(1_600) {
            timer.handle_time(timer.poll_timeout());
        }
        assert_eq!(timer.is_overdue(), expected, "{backlog}");
    }
}

#[test]
fn a_first_reply_is_not_overdue_since_the_distance_is_unknown() {
    assert_eq!(all_timings(&[900], 1, false), [Delayed]);
}
