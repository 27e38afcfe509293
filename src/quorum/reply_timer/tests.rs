use super::Timing::{Delayed, Overdue, Prompt};
use super::*;

/// The timing of each round trip but the first. A paused process runs no timers.
fn timings(millis: &[u64], backlog: usize, is_paused: bool) -> Vec<Timing> {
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
    Vec::from_iter(timings).split_off(1)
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
