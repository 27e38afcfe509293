//! One master that is silent or dead costs the others nothing, and is not flooded (case 21).

use super::{SOON, block_on, late, ms};
use quorumlock::{Redlock, Released, Restarts};
use quorumlock_masters::{Fleet, Relay, Stopwatch, eventually};

async fn cycles(redlock: &Redlock, count: usize) {
    for number in 0..count {
        let guard = redlock.lock(format!("a{number}")).acquire().await.unwrap();
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    }
}

struct Third {
    relay: Relay,
    fleet: Fleet,
    redlock: Redlock,
}

/// Three masters, the third behind a relay that counts what it is sent.
async fn third() -> Third {
    let fleet = Fleet::start(3);
    let relay = Relay::to(fleet[2].address());
    let urls = [fleet[0].url(), fleet[1].url(), relay.url()];
    // A master that restarted is to serve again at once here, though it may have forgotten.
    let builder = Redlock::builder().masters(urls).restarts(Restarts::Off);
    let redlock = builder.connect().await.unwrap();
    cycles(&redlock, 20).await;
    Third {
        relay,
        fleet,
        redlock,
    }
}

#[test]
fn case_21_a_stopped_master_slows_nothing() {
    block_on(async {
        let third = third().await;
        third.relay.clear_log();
        third.fleet[2].pause();
        let watch = Stopwatch::start();
        // Waiting for the 1 s timeout in each call would take 100 s.
        crate::support::completes(cycles(&third.redlock, 50)).await;
        while watch.elapsed() < ms(1_500) {
            cycles(&third.redlock, 10).await;
        }
        let tries = third.relay.log_of("SET").len();
        while watch.elapsed() < ms(2_500) {
            cycles(&third.redlock, 10).await;
        }
        let more = third.relay.log_of("SET").len() - tries;
        assert_eq!(more, 0, "tried again after a second and a half of silence");
        // Each SET has a delete, which may be resent after a reconnect.
        let all = third.relay.log().len();
        assert!(tries <= 4_096 && all <= 3 * tries + 20, "{all} for {tries}");
        assert!(third.relay.connections().open <= 2);

        third.fleet[2].resume();
        let watch = Stopwatch::start();
        loop {
            let guard = third.redlock.lock("back").acquire().await.unwrap();
            let serves = eventually(ms(30), || guard.grants() == 3);
            drop(guard);
            if serves {
                break;
            }
            assert!(
                watch.elapsed() < ms(1_000) + late(),
                "it does not serve again"
            );
        }
        assert!(eventually(SOON, || third.fleet.total_keys() == 0));
    });
}

#[test]
fn case_21_a_dead_master_slows_nothing() {
    block_on(async {
        let third = third().await;
        third.fleet[2].kill();
        third.relay.refuse(true);
        // Waiting for the 1 s timeout in each call would take 100 s.
        crate::support::completes(cycles(&third.redlock, 50)).await;
        third.fleet[2].restart();
        third.relay.refuse(false);
        let watch = Stopwatch::start();
        loop {
            let guard = third.redlock.lock("back").acquire().await.unwrap();
            let serves = eventually(ms(30), || guard.grants() == 3);
            drop(guard);
            if serves {
                break;
            }
            assert!(
                watch.elapsed() < ms(1_500) + late(),
                "it does not serve again"
            );
        }
        assert!(eventually(SOON, || third.fleet.total_keys() == 0));
    });
}
