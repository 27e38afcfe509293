//! The warning about an erratic master, in virtual time.

use super::service::Load;
use crate::{SOON, Watch, ms, secs, watch};
use quorumlock::{InMemory, Redlock};
use quorumlock_masters::eventually;
use tokio::time::sleep;
use tracing::Level;

/// Returns half a second before a check of the markers.
async fn masters_with_leader(count: usize) -> InMemory {
    let masters = Redlock::builder().in_memory_paused(count).await.unwrap();
    tokio::spawn(Load::Leader.run(masters.handle()));
    sleep(ms(9_500)).await;
    masters
}

/// Stops the `stalling` masters for 1 s in every 3.
async fn stall(masters: &InMemory, stalling: &[usize], seconds: u64) {
    for _ in 0..seconds / 3 {
        stalling.iter().for_each(|master| masters.hang(*master));
        sleep(secs(1)).await;
        stalling.iter().for_each(|master| masters.recover(*master));
        sleep(secs(2)).await;
    }
}

fn erratic(masters: &InMemory) -> Vec<usize> {
    let all = 0..masters.memberships().len();
    all.filter(|master| masters.is_erratic(*master)).collect()
}

/// Waits for the events so far, and returns the levels of those about erratic masters.
async fn finish(watch: &Watch, masters: &InMemory) -> Vec<Level> {
    // Events are emitted in real time, which `close` does not wait for here.
    let last = masters.lock("last").acquire().await.unwrap();
    last.release().await.unwrap();
    let is_emitted = || {
        watch
            .captured
            .on("last")
            .iter()
            .any(|event| event.message == "released")
    };
    assert!(eventually(SOON, is_emitted));

    let mut events = watch.captured.events();
    events.retain(|event| event.message.contains("erratic"));
    events.iter().map(|event| event.level).collect()
}

#[tokio::test(start_paused = true)]
async fn a_leader_warns_once_of_a_stalling_master_and_says_when_that_has_ended() {
    let watch = watch().await;
    let masters = masters_with_leader(3).await;
    stall(&masters, &[1], 45).await;
    assert!(erratic(&masters).is_empty());
    stall(&masters, &[1], 30).await;
    assert_eq!(erratic(&masters), [1]);

    stall(&masters, &[1], 300).await;
    sleep(secs(280)).await;
    assert!(erratic(&masters).is_empty());
    assert_eq!(finish(&watch, &masters).await, [Level::WARN, Level::INFO]);

    // The command prints these.
    assert!(!masters.take_notices().concat().contains("erratic"));
}

#[tokio::test(start_paused = true)]
async fn two_of_five_masters_that_stall_together_are_both_named() {
    let watch = watch().await;
    let masters = masters_with_leader(5).await;
    stall(&masters, &[0, 3], 90).await;
    assert_eq!(erratic(&masters), [0, 3]);
    assert_eq!(finish(&watch, &masters).await, [Level::WARN; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_hung_master_does_not_hide_one_that_stalls() {
    let watch = watch().await;
    let masters = masters_with_leader(3).await;
    masters.hang(0);
    stall(&masters, &[1], 120).await;
    assert_eq!(erratic(&masters), [1]);
    assert_eq!(finish(&watch, &masters).await, [Level::WARN]);
}

#[tokio::test(start_paused = true)]
async fn no_master_is_named_if_all_are_late_together() {
    let watch = watch().await;
    let masters = masters_with_leader(3).await;
    stall(&masters, &[0, 1, 2], 300).await;
    assert!(finish(&watch, &masters).await.is_empty());
}
