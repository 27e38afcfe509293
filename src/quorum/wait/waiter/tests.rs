//! The head start of a contested turn. The other rules are in the submodules.

mod outages;
mod slow_votes;

use super::*;

const HEAD_START: Duration = head_start::SHORTEST;

fn first_step(position: Position, policy: WaitPolicy) -> (Waiter, Step) {
    let retry = Retry::new(HEAD_START, HEAD_START);
    let mut waiter = Waiter::begin(retry, policy, 3, Moment::ZERO);
    waiter.handle_position(position, Moment::ZERO);
    let step = waiter.poll(Moment::ZERO);
    (waiter, step)
}

#[test]
fn a_contested_turn_gives_a_rival_a_head_start() {
    let later = Moment::ZERO.plus(HEAD_START);
    let (mut waiter, step) = first_step(Position::Contested, WaitPolicy::Forever);
    assert_eq!(step, Step::SleepUntil(later));
    assert_eq!(waiter.poll(later), Step::Attempt(Fanout::All));
}

#[test]
fn a_stream_of_releases_postpones_a_contested_attempt_once() {
    let at = |millis| Moment::ZERO.plus(Duration::from_millis(millis));
    let (mut waiter, _) = first_step(Position::Contested, WaitPolicy::Forever);
    for (release, millis) in [(1, 320), (2, 330), (3, 340)] {
        for master in 0..3 {
            waiter.handle_event(WaiterEvent::Released(master, release), || false, at(millis));
        }
    }
    assert_eq!(waiter.poll(at(339)), Step::SleepUntil(at(340)));
    assert_eq!(waiter.poll(at(340)), Step::Attempt(Fanout::All));
}

#[test]
fn a_clear_turn_and_a_wait_that_is_ending_give_none() {
    let attempt = Step::Attempt(Fanout::All);
    assert_eq!(first_step(Position::First, WaitPolicy::Forever).1, attempt);

    let brief = WaitPolicy::AtMost(HEAD_START);
    assert_eq!(first_step(Position::Contested, brief).1, attempt);
}
