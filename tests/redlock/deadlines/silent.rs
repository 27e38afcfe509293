//! One master that is silent or dead costs the others nothing, and is not flooded (case 21).

use crate::fixture::{PROMPTLY, SOON};
use crate::support::{block_on, ms};
use quorumlock::{Redlock, Released, Restarts};
use quorumlock_masters::{Fleet, Relay, Stopwatch, eventually};

async fn cycles(redlock: &Redlock, count: usize) {
    for number in 0..count {
        let guard = redlock.lock(format!("a{number}")).acquire().await.unwrap();
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    }
}

/// Waits until the third master grants locks again. A client that has written it off never asks it.
async fn serves_again(redlock: &Redlock) {
    let watch = Stopwatch::start();
    loop {
        let guard = redlock.lock("back").acquire().await.unwrap();
        if eventually(ms(30), || guard.grants() == 3) {
            return;
        }
        assert!(watch.elapsed() < SOON, "it does not serve again");
    }
}

struct Fixture {
    relay: Relay,
    fleet: Fleet,
    redlock: Redlock,
}

/// Three masters, the third behind a relay that counts what it is sent.
async fn start() -> Fixture {
    let fleet = Fleet::start(3);
    let relay = Relay::to(fleet[2].address());
    let urls = [fleet[0].url(), fleet[1].url(), relay.url()];
    // Without the quarantine, a restarted master votes again at once.
    let builder = Redlock::builder().masters(urls).restarts(Restarts::Off);
    let redlock = builder.connect().await.unwrap();
    cycles(&redlock, 20).await;
    Fixture {
        relay,
        fleet,
        redlock,
    }
}

#[test]
fn case_21_a_stopped_master_slows_nothing() {
    block_on(async {
        let fixture = start().await;
        fixture.relay.clear_log();
        fixture.fleet[2].pause();
        let watch = Stopwatch::start();
        // Waiting for the 1 s timeout in each call would take 100 s.
        crate::support::completes(cycles(&fixture.redlock, 50)).await;
        while watch.elapsed() < ms(1_500) {
            cycles(&fixture.redlock, 10).await;
        }
        let tries = fixture.relay.log_of("SET").len();
        while watch.elapsed() < ms(2_500) {
            cycles(&fixture.redlock, 10).await;
        }
        let more = fixture.relay.log_of("SET").len() - tries;
        assert_eq!(more, 0, "tried again after a second and a half of silence");
        // Each SET has a delete, which may be resent after a reconnect.
        let all = fixture.relay.log().len();
        // The client stops sending to a master at 4,096 unanswered requests.
        assert!(tries <= 4_096 && all <= 3 * tries + 20, "{all} for {tries}");
        assert!(fixture.relay.connections().open <= 2);

        fixture.fleet[2].resume();
        serves_again(&fixture.redlock).await;
        assert!(eventually(PROMPTLY, || fixture.fleet.total_keys() == 0));
    });
}

#[test]
fn case_21_a_dead_master_slows_nothing() {
    block_on(async {
        let fixture = start().await;
        fixture.fleet[2].kill();
        fixture.relay.refuse(true);
        // Waiting for the 1 s timeout in each call would take 100 s.
        crate::support::completes(cycles(&fixture.redlock, 50)).await;
        fixture.fleet[2].restart();
        fixture.relay.refuse(false);
        serves_again(&fixture.redlock).await;
        assert!(eventually(PROMPTLY, || fixture.fleet.total_keys() == 0));
    });
}
