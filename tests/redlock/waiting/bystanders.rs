//! A slow master does not hold up waiters. `src/simulation/cases/regressions.rs` covers slow clients.

use super::{eventually, ms};
use crate::fixture::{GENEROUS, connect_all_with, default_timeouts, within};
use crate::support::await_admission;
use quorumlock::quorum::{Members, probe_master};
use quorumlock::{Error, Lock, Redlock};
use quorumlock_masters::{Network, Rule};
use std::sync::{Arc, Mutex};

#[tokio::test]
async fn waiters_also_queue_on_a_fast_master_if_the_home_is_slow() {
    let network = Network::start(3);
    // The key's home is the master that keeps its queue of waiters.
    let home = probe_master(b"a", Members::from_iter(0..3), 3).unwrap();
    network.relays[home].answers(Rule::Delay(ms(150)));
    let holder = default_timeouts::connect_all(network.urls())
        .await
        .lock("a")
        .acquire()
        .await
        .unwrap();
    let builder = Redlock::builder().masters(network.relay_urls());
    let redlock = builder.connect_timeout(GENEROUS).connect().await.unwrap();
    await_admission(&redlock).await;
    let waiter = tokio::spawn(redlock.lock("a").acquire());
    let queues = |master: usize| network[master % 3].exists("quorumlock:queue:a");
    assert!(eventually(GENEROUS, || queues(home) && queues(home + 1)).await);
    holder.release().await.unwrap();
    drop(waiter.await.unwrap().unwrap());
    assert!(eventually(GENEROUS, || !(0..3).any(queues)).await);
}

/// A handle for which the last of three masters is slow. It does not queue, so its retries probe.
async fn connect_beside_slow_master(network: &Network) -> Redlock {
    default_timeouts::connect_all(network.urls()).await;
    network.relays[2].answers(Rule::Delay(ms(150)));
    let builder = default_timeouts::builder_for(network.relay_urls()).without_fair_waiting();
    connect_all_with(builder.attempt_timeout(ms(5_000)).connect_timeout(GENEROUS)).await
}

/// Returns what was reported on the way.
async fn acquire_and_release(lock: Lock) -> Vec<Error> {
    let errors = Arc::new(Mutex::new(Vec::new()));
    let reported = Arc::clone(&errors);
    let lock = lock.on_refusal(move |error| reported.lock().unwrap().push(error.clone()));

    let guard = within(GENEROUS, "the wait", lock.acquire()).await;
    guard.unwrap().release().await.unwrap();
    std::mem::take(&mut errors.lock().unwrap())
}

#[tokio::test]
async fn a_slow_master_outvotes_a_stale_key_without_a_reported_holder() {
    let network = Network::start(3);
    let redlock = connect_beside_slow_master(&network).await;

    // One of the two is the probe master.
    let name = "a";
    for stale in [&network[0], &network[1]] {
        assert!(eventually(GENEROUS, || !stale.exists(name)).await);
        stale
            .command(&["SET", name, "stale", "PX", "600000"])
            .unwrap();

        let errors = acquire_and_release(redlock.lock(name)).await;
        assert!(errors.is_empty(), "{errors:?}");
        stale.command(&["DEL", name]).unwrap();
    }
}

#[tokio::test]
async fn a_slow_master_outvotes_a_stale_key_in_the_only_free_slot() {
    let network = Network::start(3);
    let redlock = connect_beside_slow_master(&network).await;
    let occupy = |master: usize, slot: &str| {
        let command = ["SET", slot, "other", "PX", "600000"];
        network[master].command(&command).unwrap();
    };

    // Slots that look alike are tried in any order. Only the first can be won.
    occupy(0, "a");
    for slot in 1..8 {
        let slot = format!("a#slot:{slot}");
        occupy(0, &slot);
        network[1]
            .command(&["SET", &slot, "third", "PX", "600000"])
            .unwrap();
    }

    let errors = acquire_and_release(redlock.lock("a").permits(8)).await;
    assert!(errors.is_empty(), "{errors:?}");
}

/// A retry's probe is denied in the free slot, and granted but then outvoted in each of the others.
#[tokio::test]
async fn outvoted_probes_in_other_slots_do_not_hide_the_only_free_one() {
    let network = Network::start(3);
    let redlock = connect_beside_slow_master(&network).await;
    let probed = |slot: &str| probe_master(slot.as_bytes(), Members::from_iter(0..2), 3).unwrap();
    let occupy = |master: usize, slot: &str| {
        let command = ["SET", slot, "other", "PX", "600000"];
        network[master].command(&command).unwrap();
    };

    // The slots are tried in a random order, and the free one must not always come last.
    for name in ["a", "b", "c"] {
        occupy(probed(name), name);
        for slot in 1..4 {
            let slot = format!("{name}#slot:{slot}");
            occupy(1 - probed(&slot), &slot);
            occupy(2, &slot);
        }

        let errors = acquire_and_release(redlock.lock(name).permits(4)).await;
        assert!(errors.is_empty(), "{errors:?}");
    }
}

/// The shortest waits leave no time for an attempt that awaits the silent master.
#[tokio::test(start_paused = true)]
async fn a_wait_that_ends_at_a_split_vote_reports_no_outage() {
    let memory = Redlock::builder().in_memory_paused(3).await.unwrap();
    let redlock = memory.handle();
    memory.hang(2);
    let noticed = redlock.lock("other").acquire().await.unwrap();
    tokio::time::sleep(ms(5_000)).await;
    drop(noticed);

    memory.command(0, &["SET", "a", "holder"]).unwrap();
    for wait in 2..40 {
        let crowd = [(); 3].map(|()| tokio::spawn(redlock.lock("a").wait(ms(wait)).acquire()));
        for waiter in crowd {
            let error = waiter.await.unwrap().unwrap_err();
            assert!(error.is_held(), "{wait} ms: {error}");
        }
    }
}
