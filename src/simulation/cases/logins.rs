//! How many round trips a login takes, which decides how distant a master may be.

use super::races::{idle, passes_with};
use super::regressions::plan;
use crate::master::Front;
use crate::simulation::plan::{FOREVER, Fault, Kind::Delay, Link, Millis, Plan, TTL};
use crate::simulation::time::span;
use std::sync::Arc;

const ROUND_TRIP: Millis = 150;

/// Redis 7 under `-@dangerous`. Without its version, a client tries both native deletes.
struct WithoutInfo;

impl Front for WithoutInfo {
    fn answer(&self, _: u64, words: &[Vec<u8>], run: &dyn Fn() -> Vec<u8>) -> Option<Vec<u8>> {
        Some(match &*words[0] {
            b"INFO" => {
                b"-NOPERM this user has no permissions to run the 'info' command\r\n".to_vec()
            }
            b"DELIFEQ" | b"DELEX" => b"-ERR unknown command\r\n".to_vec(),
            _ => run(),
        })
    }
}

/// They include that of TCP, and just fit into the default connect timeout of a second.
#[test]
fn a_login_without_info_takes_six_round_trips() {
    let distance = Fault(Delay(Link(None, None), ROUND_TRIP / 2), 0, FOREVER);
    let plan = Plan {
        masters: 1,
        floors: true,
        ..plan(vec![idle()], vec![distance])
    };

    passes_with(&plan, async |world| {
        world.server_of(0).put_behind(Arc::new(WithoutInfo));
        let builder = world.builder(0, &world.current_settings());
        let builder = builder.connect_timeout(span(6 * ROUND_TRIP + ROUND_TRIP / 2));
        let redlock = builder.attempt_timeout(span(TTL / 2)).build().unwrap();

        let lock = redlock.lock("a").ttl(span(TTL)).wait(span(2 * TTL));
        lock.acquire().await.unwrap().release().await.unwrap();
    });
}
