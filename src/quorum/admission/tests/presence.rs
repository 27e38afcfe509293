//! What a socket subscribes to, and when its handle stays subscribed without a lock.

use super::*;
use Channel::{Ledger, Roll};

const FIRST: Channel = Channel::Marker(ServerTime::from_millis(1));
const SECOND: Channel = Channel::Marker(ServerTime::from_millis(2));

#[derive(Clone, Copy, Debug)]
enum Event {
    Ahead,
    Late,
    Answer(Channel),
    Leave,
    Gap,
    KeysSeen,
}
use Event::*;

fn after(events: &[Event]) -> Presence {
    let mut presence = Presence::default();
    for event in events {
        match *event {
            Ahead => presence.attend(true),
            Late => presence.attend(false),
            Answer(channel) => presence.answer(channel),
            Leave => presence.leave(),
            Gap => presence.handle_gap(),
            KeysSeen => presence.handle_keys_seen(),
        }
    }
    presence
}

#[test]
fn a_socket_answers_only_while_it_is_present() {
    #[rustfmt::skip]
    let cases: [(&[Event], &[Channel]); 7] = [
        (&[Answer(FIRST), Answer(Ledger(7))],           &[]),
        (&[Answer(FIRST), Ahead],                       &[Roll]),
        (&[Ahead, Answer(FIRST), Ahead],                &[Roll, FIRST]),
        (&[Ahead, Answer(FIRST), Answer(SECOND)],       &[Roll, SECOND]),
        (&[Ahead, Answer(Ledger(7)), Answer(FIRST)],    &[Roll, FIRST, Ledger(7)]),
        (&[Ahead, Answer(FIRST), Leave],                &[]),
        (&[Ahead, Answer(Ledger(7)), Leave, Ahead],     &[Roll]),
    ];
    for (events, channels) in cases {
        let presence = after(events);
        assert_eq!(Vec::from_iter(presence.channels()), channels, "{events:?}");
        assert_eq!(presence.is_present(), !channels.is_empty(), "{events:?}");
    }
}

#[test]
fn a_gap_lasts_until_the_keys_are_seen_or_all_locks_have_ended() {
    #[rustfmt::skip]
    let cases: [(&[Event], bool); 8] = [
        (&[Ahead],                true),
        (&[Late],                 false),
        (&[Ahead, Late],          false),
        (&[Late, Ahead],          false),
        (&[Ahead, Gap, Ahead],    false),
        (&[Late, KeysSeen],       true),
        // The release of the last lock is judged after the socket has left.
        (&[Late, Leave],          false),
        (&[Late, Leave, Ahead],   true),
    ];
    for (events, is_unbroken) in cases {
        assert_eq!(
            after(events).is_unbroken::<Full>(),
            is_unbroken,
            "{events:?}"
        );
    }
}

#[test]
fn only_a_busy_handle_lingers() {
    let at = |millis| NOW.plus(Duration::from_millis(millis));

    #[rustfmt::skip]
    let cases: [(&str, &[u64], u64, Option<u64>); 7] = [
        ("a single lock",       &[0],                0,   None),
        ("three in a row",      &[0, 1, 2],          2,   None),
        ("four in a row",       &[0, 1, 2, 3],       3,   Some(253)),
        ("long after those",    &[0, 1, 2, 3],       253, None),
        ("short pauses",        &[0, 249, 498, 747], 747, Some(997)),
        ("a long pause",        &[0, 1, 2, 3, 253],  253, None),
        ("one reported late",   &[0, 1, 100, 2],     100, Some(350)),
    ];
    for (case, requests, now, until) in cases {
        let mut linger = Linger::default();
        for request in requests {
            linger.handle_request(at(*request));
        }
        assert_eq!(linger.until(at(now)), until.map(at), "{case}");
    }

    let mut busy = Linger::default();
    (0..1_000).for_each(|_| busy.handle_request(NOW));
    assert_eq!(busy.until(NOW), Some(at(250)));
}
