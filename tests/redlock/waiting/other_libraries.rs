//! Contention with another library, whose clients publish no release notifications.

use super::{block_on, eventually, ms};
use crate::support::connect_all;
use quorumlock_masters::{Fleet, pause};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

/// Against holders that do not publish, a waiter polls as often as they do.
#[test]
fn polls_often_when_other_clients_release_without_notifying() {
    block_on(async {
        // On several masters, a sample could fall into a hand-over and find no single holder.
        let fleet = Arc::new(Fleet::start(1));
        let redlock = connect_all(fleet.urls()).await;
        let stop = Arc::new(AtomicBool::new(false));
        let (masters, ended) = (Arc::clone(&fleet), Arc::clone(&stop));
        let hands_over = move |number: u32| {
            for server in masters.iter() {
                let holder = format!("stranger-{number}");
                server
                    .command(&["SET", "a", &holder, "PX", "60000"])
                    .unwrap();
            }
            pause(ms(20));
        };
        hands_over(0);
        let other_clients = thread::spawn(move || {
            (1..)
                .take_while(|_| !ended.load(Ordering::SeqCst))
                .for_each(hands_over);
        });
        let waiter = tokio::spawn(redlock.lock("a").acquire());
        // With the usual backoff, which grows to 5 s, 40 attempts would take over a minute.
        let often = eventually(ms(20_000), || redlock.attempts().made >= 40).await;
        stop.store(true, Ordering::SeqCst);
        other_clients.join().unwrap();
        waiter.abort();
        assert!(often, "{:?}", redlock.attempts());
    });
}
