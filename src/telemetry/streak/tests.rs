use super::*;

fn at(seconds: u64) -> Moment {
    Moment::ZERO.plus(Duration::from_secs(seconds))
}

/// The seconds of an hour in which the judgement changes, with a request every `interval` seconds.
fn changes(interval: usize, is_overdue: impl Fn(u64) -> bool) -> Vec<u64> {
    let mut master = Streak::default();
    let changes = (0..3_600).step_by(interval).filter(|second| {
        let now = at(*second);
        let was_erratic = master.is_erratic();
        match is_overdue(*second) {
            true => master.handle_overdue(true, now),
            false => master.handle_prompt(now),
        }
        master.is_erratic() != was_erratic
    });
    changes.collect()
}

#[test]
fn lasting_stalls_are_reported_once_at_any_request_rate() {
    let stalls = |second| second <= 600 && second % 3 == 0;
    assert_eq!(changes(1, stalls), [57, 696]);
    assert_eq!(changes(5, stalls), [60, 720]);
    assert_eq!(changes(10, stalls), [60, 840]);
    assert_eq!(changes(20, stalls), [120, 1_080]);
}

#[test]
fn stalls_for_less_than_a_minute_are_not_reported() {
    assert!(changes(1, |second| second % 100 < 45).is_empty());
}

#[test]
fn a_fork_each_minute_is_not_reported_even_if_each_delays_a_request() {
    for interval in [1, 5, 10] {
        assert!(changes(interval, |second| second % 60 == 0).is_empty());
    }
}

#[test]
fn forks_do_not_prevent_a_busy_clients_report_of_the_recovery() {
    let is_overdue = |second| second <= 120 || second % 60 == 0;
    assert_eq!(changes(1, is_overdue), [55, 228]);
}

#[test]
fn a_fork_that_delays_two_replies_does_not_cancel_the_lull_before_it() {
    let is_overdue = |second| second <= 60 || second == 116 || second == 117;
    assert_eq!(changes(1, is_overdue), [55, 165]);
}

#[test]
fn delays_of_all_masters_do_not_join_forks_into_a_streak() {
    let mut master = Streak::default();
    for second in 0..600 {
        match second % 30 {
            0 => master.handle_overdue(true, at(second)),
            15 => master.handle_overdue(false, at(second)),
            _ => master.handle_prompt(at(second)),
        }
        assert!(!master.is_erratic());
    }
}

#[test]
fn overdue_replies_after_long_idle_times_are_unrelated() {
    assert!(changes(120, |_| true).is_empty());
}

#[test]
fn a_lucky_run_of_extensions_does_not_repeat_the_report() {
    assert_eq!(changes(10, |second| !(100..210).contains(&second)), [60]);
}

#[test]
fn a_lull_in_random_loss_does_not_repeat_the_report() {
    let is_overdue = |second| second % 5 == 0 && second % 300 <= 210;
    assert_eq!(changes(1, is_overdue), [55]);
}

#[test]
fn the_gaps_between_a_busy_clients_retransmission_timeouts_are_bridged() {
    assert_eq!(changes(1, |second| second % 15 == 0), [60]);
    assert!(changes(1, |second| second % 30 == 0).is_empty());
}

#[test]
fn a_master_stays_erratic_when_the_others_become_late_too() {
    let mut master = Streak::default();
    (0..60).for_each(|second| master.handle_overdue(true, at(second)));
    for second in 60..600 {
        match second % 3 {
            0 => master.handle_overdue(false, at(second)),
            _ => master.handle_prompt(at(second)),
        }
    }
    assert!(master.is_erratic());
}
