use super::*;

const NOBODY: [usize; 0] = [];
/// Two lost packets, on a path that usually takes a millisecond.
const LOSSY: [(u64, u64); 3] = [(0, 1), (100, 301), (1_000, 1_201)];

fn at(millis: u64) -> Moment {
    Moment::ZERO.plus(Duration::from_millis(millis))
}

/// Each pair says when a batch was sent, and when it was answered.
pub(super) fn after(replies: &[(u64, u64)]) -> Latency {
    let mut latency = Latency::default();
    for (sent, answered) in replies {
        wait(&mut latency, *sent, *answered);
        latency.handle_reply(at(*sent), false, at(*answered));
    }
    latency
}

/// Waits for a reply in a process whose timers fire on time.
fn wait(latency: &mut Latency, sent: u64, until: u64) {
    latency.begin_wait(at(sent), 1);
    run_timers(latency, until);
}

fn run_timers(latency: &mut Latency, until: u64) {
    while latency.poll_timeout() < at(until) {
        latency.handle_time(latency.poll_timeout());
    }
}

fn near() -> Latency {
    after(&[(0, 1)])
}

fn slow_among(usable: &[usize], latencies: &[Latency], now: u64) -> Vec<usize> {
    let usable = usable.iter().copied().collect();
    let slowness = Slowness::judge(usable, &Vec::from_iter(latencies), at(now));
    slowness.slow.iter().collect()
}

/// Whether this master is slow beside two near ones.
fn is_slow(latency: Latency, now: u64) -> bool {
    slow_among(&[0, 1, 2], &[latency, near(), near()], now) == [0]
}

#[test]
fn a_master_is_slow_if_it_is_much_farther_than_a_quorum() {
    let slow = |millis| Vec::from_iter(Slowness::of_round_trips(millis).slow.iter());
    assert_eq!(slow(&[1, 7, 1]), NOBODY);
    assert_eq!(slow(&[1, 8, 1]), [1]);
    assert_eq!(slow(&[1, 80, 80]), NOBODY);
    assert_eq!(slow(&[80]), NOBODY);
}

#[test]
fn repeated_overdue_replies_make_a_master_slow_for_a_while() {
    assert!(is_slow(after(&LOSSY), 1_201));
    assert!(is_slow(after(&LOSSY), 11_200));
    assert!(!is_slow(after(&LOSSY), 11_201));
}

#[test]
fn one_stall_makes_no_master_slow() {
    let stall = [(0, 1), (100, 3_000), (500, 3_000), (2_000, 3_001)];
    assert!(!is_slow(after(&stall), 3_001));

    let rare_stalls = [(0, 1), (100, 400), (20_000, 20_300)];
    assert!(!is_slow(after(&rare_stalls), 20_300));
}

#[test]
fn pauses_of_this_process_make_no_master_slow() {
    for is_written_late in [false, true] {
        let mut latency = near();
        for sent in [100, 1_000, 2_000] {
            latency.begin_wait(at(sent), 1);
            if is_written_late {
                latency.handle_time(at(sent + 300));
            }
            latency.handle_reply(at(sent), false, at(sent + 301));
        }
        assert!(!is_slow(latency, 2_301));
    }
}

#[test]
fn a_socket_that_is_given_up_counts_as_an_overdue_reply() {
    let mut latency = after(&LOSSY[..2]);
    wait(&mut latency, 1_000, 1_400);
    latency.handle_end_of_wait(at(1_000), at(1_400));
    assert!(is_slow(latency, 1_400));
}

#[test]
fn the_usual_round_trip_of_a_distant_master_is_not_overdue() {
    let distant = after(&[(0, 150), (200, 400), (500, 800)]);
    assert!(!distant.is_erratic(at(800)));
}

#[test]
fn erratic_masters_are_awaited_if_a_quorum_needs_them() {
    let lossy = after(&LOSSY);
    assert_eq!(
        slow_among(&[0, 1, 2], &[lossy, lossy, near()], 2_000),
        NOBODY
    );
    assert_eq!(slow_among(&[0], &[lossy], 2_000), NOBODY);

    // The second master has died.
    assert_eq!(slow_among(&[0, 2], &[lossy, near(), near()], 2_000), [1]);
}

#[test]
fn a_distant_master_is_awaited_if_it_stands_in_for_an_erratic_one() {
    let latencies = [after(&LOSSY), near(), after(&[(0, 80)])];
    assert_eq!(slow_among(&[0, 1, 2], &latencies, 2_000), [0]);
}

#[test]
fn a_stalled_master_is_awaited_only_if_a_quorum_needs_it() {
    assert_eq!(slow_among(&[1, 2], &[near(); 3], 0), [0]);
    assert_eq!(slow_among(&[2], &[near(); 3], 0), NOBODY);
}

/// Whether a reply that takes `millis` is unexplained, after these `replies`.
fn is_unexplained(replies: &[(u64, u64)], backlog: usize, millis: u64) -> bool {
    let mut latency = after(replies);
    latency.begin_wait(at(10_000), backlog);
    run_timers(&mut latency, 10_000 + millis);
    latency.is_unexplained()
}

#[test]
fn a_distance_is_unexplained_only_when_it_changes() {
    assert!(!is_unexplained(&[], 1, 900));
    assert!(!is_unexplained(&[(0, 300)], 1, 400));

    assert!(is_unexplained(&[(0, 1)], 1, 300));
    assert!(!is_unexplained(&[(0, 1), (100, 400)], 1, 320));
    assert!(is_unexplained(&[(0, 1), (100, 400)], 1, 800));
}

#[test]
fn a_large_transfer_may_take_several_round_trips() {
    assert!(!is_unexplained(&[(0, 150)], 100, 600));
    assert!(is_unexplained(&[(0, 150)], 1, 600));
    assert!(is_unexplained(&[(0, 1)], 4_000, 200));
}

#[test]
fn a_pause_of_this_process_during_a_wait_for_distant_replicas_is_no_fault() {
    let mut latency = after(&[(0, 150)]);
    latency.handle_reply(at(200), true, at(201));

    // The process stops here. When it resumes, it takes the reply before it runs any timer.
    wait(&mut latency, 1_000, 1_140);
    assert!(latency.is_overdue() && !latency.is_unexplained());

    // One that keeps running sees the reply missing for too long.
    run_timers(&mut latency, 1_401);
    assert!(latency.is_unexplained());
}

#[test]
fn a_master_is_blamed_only_if_more_of_the_others_were_prompt_than_delayed() {
    let after_near = |replies: &[(u64, u64)]| after(&[&[(0, 1)], replies].concat());
    let prompt = after_near(&[(100, 900), (1_000, 1_001)]);
    let briefly_delayed = after_near(&[(1_000, 1_100), (1_800, 1_900)]);
    let delayed = after_near(&[(1_000, 1_400), (1_300, 1_600), (1_700, 1_701)]);
    let mut still_overdue = prompt;
    wait(&mut still_overdue, 1_800, 2_000);
    let not_asked = near();
    let is_blamed = |others: &[Latency]| Latency::were_prompt(others.iter(), at(1_000), at(2_000));

    assert!(is_blamed(&[prompt, prompt]));
    assert!(is_blamed(&[prompt, not_asked]));
    assert!(is_blamed(&[briefly_delayed, briefly_delayed]));
    assert!(is_blamed(&[prompt, prompt, prompt, delayed]));

    assert!(!is_blamed(&[]));
    assert!(!is_blamed(&[not_asked, not_asked]));
    assert!(!is_blamed(&[prompt, delayed]));
    assert!(!is_blamed(&[prompt, still_overdue]));
}
