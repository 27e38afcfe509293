//! A roll call waits for the handles that may hold a lock, and for no others.

use super::{
    assert_only_a_is_taken, command, flush, hold_a, marker, ms, ordinary, quarantine_of, secs,
    settings, undeclared,
};
use crate::fixture::{GENEROUS, builder_for, connect_with};
use crate::support::{await_admission, calls, eventually};
use quorumlock::{Lock, QuarantineCause, Redlock};
use quorumlock_masters::{
    Fault, FaultRule, Fleet, Network, Relay, Reply, Rule, ScriptedMaster, Server, Stopwatch, Wire,
};

fn has_subscribers(server: &Server) -> bool {
    let reply = command(server, "PUBSUB CHANNELS quorumlock:roll:*");
    reply != Reply::Array(Vec::new())
}

/// Creates a user who lacks one permission, and returns its URL at `address`.
fn user_without(server: &Server, permission: &str, address: std::net::SocketAddr) -> String {
    command(
        server,
        &format!("ACL SETUSER app on >secret ~* +@all -{permission}"),
    );
    // Redis 6.0 has no rules for channels.
    drop(server.command(&["ACL", "SETUSER", "app", "allchannels"]));
    format!("redis://app:secret@{address}")
}

/// Asserts that a single try for `a` finds no quorum, and returns why.
async fn refusal_of(redlock: &Redlock) -> String {
    let error = redlock.lock("a").try_acquire().await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");
    format!("{error:#}")
}

/// A single try outlasts only a roll call that waits for nobody.
async fn assert_short_roll_call(server: &Server) {
    command(server, "FLUSHDB");
    let rival = ordinary([server.url()]).await;
    drop(rival.lock("a").try_acquire().await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_distant_holder_gets_no_rival() {
    let check = async |delay, has_info| {
        let fleet = Fleet::start(1);
        let relay = Relay::to(fleet[0].address());
        let url = match has_info {
            true => relay.url(),
            false => user_without(&fleet[0], "info", relay.address()),
        };
        let holder = ordinary([url]).await;
        let rival = ordinary(fleet.urls()).await;
        let guard = hold_a(&holder, |lock| lock).await;

        // The worst moment is just after a check has found the marker.
        relay.answers(Rule::Delay(delay));
        let checks = calls(&fleet[0], "get");
        assert!(eventually(GENEROUS, || calls(&fleet[0], "get") > checks).await);
        flush(&fleet);

        assert_only_a_is_taken(&rival).await;
        guard.extend(secs(30)).await.unwrap();
    };
    tokio::join!(check(ms(300), true), check(ms(150), false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stall_after_the_flush_gives_no_rival() {
    let fleet = Fleet::start(1);
    let holder = ordinary(fleet.urls()).await;
    let rival = ordinary(fleet.urls()).await;
    let guard = hold_a(&holder, |lock| lock).await;

    flush(&fleet);
    let stall = async {
        assert!(eventually(GENEROUS, || marker(&fleet[0])[0] == "fresh").await);
        fleet[0].pause();
        tokio::time::sleep(ms(2_200)).await;
        fleet[0].resume();
    };
    tokio::join!(stall, assert_only_a_is_taken(&rival));
    guard.extend(secs(30)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_roll_call_waits_until_a_frozen_holder_answers() {
    let network = Network::start(1);
    let holder = ordinary(network.relay_urls()).await;
    let guard = hold_a(&holder, |lock| lock).await;

    network.relays[0].both(Rule::Hold);
    flush(&network);
    let rival = ordinary(network.urls()).await;
    let refusal = refusal_of(&rival).await;
    assert!(
        refusal.contains("s more for 1 holder that has not answered"),
        "{refusal}"
    );

    // From now on the roll call counts against a request's wait.
    let watch = Stopwatch::start();
    refusal_of(&rival).await;
    assert!(watch.elapsed() < secs(2), "{:?}", watch.elapsed());

    let thaw = async {
        tokio::time::sleep(ms(500)).await;
        network.relays[0].heal();
    };
    tokio::join!(thaw, assert_only_a_is_taken(&rival));
    guard.extend(secs(30)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_holder_gets_no_rival_on_three_masters() {
    let network = Network::start(3);
    let holder = ordinary(network.relay_urls()).await;
    let guard = hold_a(&holder, |lock| lock).await;
    assert!(eventually(GENEROUS, || guard.grants() == 3).await);

    network.relays.iter().for_each(|it| it.both(Rule::Hold));
    flush(&network);
    let rival = ordinary(network.urls()).await;
    assert!(refusal_of(&rival).await.contains("1 holder"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_roll_call_outlasts_the_lock_of_a_frozen_or_detached_holder_and_no_more() {
    let check = async |is_detached| {
        let fleet = undeclared(1);
        let relay = Relay::to(fleet[0].address());
        let holder = connect_with(settings([relay.url()], secs(6))).await;
        let guard = hold_a(&holder, Lock::without_watchdog).await;
        let (watch, validity) = (Stopwatch::start(), guard.remaining());

        let _frozen = match is_detached {
            true => {
                drop(guard.into_parts());
                holder.close(GENEROUS).await;
                None
            }
            false => Some(guard),
        };
        relay.both(Rule::Hold);
        flush(&fleet);

        let rival = connect_with(settings(fleet.urls(), secs(6))).await;
        drop(rival.lock("a").wait(GENEROUS).acquire().await.unwrap());
        assert!(watch.elapsed() > validity, "{is_detached}");
    };
    tokio::join!(check(false), check(true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_can_end_the_wait_for_a_detached_lock() {
    let fleet = Fleet::start(1);
    let holder = ordinary(fleet.urls()).await;
    drop(hold_a(&holder, |lock| lock).await.into_parts());
    drop(holder);

    flush(&fleet);
    let rival = ordinary(fleet.urls()).await;
    let refusal = refusal_of(&rival).await;
    assert!(
        refusal.contains("another 5") && refusal.contains("detached lock"),
        "{refusal}"
    );

    ordinary(fleet.urls())
        .await
        .admit_masters(&[])
        .await
        .unwrap();
    drop(rival.lock("a").wait(GENEROUS).acquire().await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_roll_call_of_a_new_ledger_waits_for_a_frozen_holder() {
    let policy = ["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"];
    let fleet = Fleet::with(1, |_| Server::builder().args(policy)).unwrap();
    let relay = Relay::to(fleet[0].address());
    let holder = ordinary([relay.url()]).await;
    let _guard = hold_a(&holder, Lock::without_watchdog).await;

    relay.both(Rule::Hold);
    command(&fleet[0], "DEL a quorumlock:ledger");
    let rival = ordinary(fleet.urls()).await;
    let refusal = refusal_of(&rival).await;
    assert!(
        refusal.contains("ledger is new") && refusal.contains("1 holder"),
        "{refusal}"
    );

    relay.heal();
    assert_only_a_is_taken(&rival).await;

    // A later holder has nothing to answer for, so a new client does not wait for it.
    drop(rival.lock("b").acquire().await.unwrap().into_parts());
    let late = ordinary(fleet.urls()).await;
    drop(late.lock("c").try_acquire().await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_ledger_gets_an_answer_from_holders_that_cannot_see_its_policy_or_keep_it() {
    let check = async |also_without: &str| {
        let policy = ["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"];
        let fleet = Fleet::with(1, |_| Server::builder().args(policy)).unwrap();
        let url = user_without(&fleet[0], "info", fleet[0].address());
        command(&fleet[0], &format!("ACL SETUSER app -{also_without}"));
        let holder = ordinary([url]).await;
        let _guard = hold_a(&holder, |lock| lock).await;

        command(&fleet[0], "DEL quorumlock:ledger");
        assert_only_a_is_taken(&ordinary(fleet.urls()).await).await;
    };
    tokio::join!(check("info"), check("hset"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_roll_call_ignores_patterns_and_other_databases() {
    let network = Network::start(1);
    let mut listener = Wire::connect(network[0].address(), GENEROUS).unwrap();
    listener.call(&["PSUBSCRIBE", "*"]).unwrap();

    let other = ordinary([format!("{}/1", network.relays[0].url())]).await;
    drop(other.lock("b").acquire().await.unwrap().into_parts());
    let _frozen = hold_a(&other, |lock| lock).await;
    network.relays[0].both(Rule::Hold);

    assert_short_roll_call(&network[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_lock_unsubscribes_with_its_release() {
    let network = Network::start(1);
    let redlock = ordinary(network.relay_urls()).await;
    let guard = hold_a(&redlock, |lock| lock).await;
    assert!(has_subscribers(&network[0]));

    guard.release().await.unwrap();
    network.relays[0].both(Rule::Hold);
    assert!(!has_subscribers(&network[0]));
    assert_short_roll_call(&network[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_lock_that_has_waited_unsubscribes_with_its_release_too() {
    let fleet = Fleet::start(1);
    let builder = builder_for(fleet.urls())
        .without_wake_ups()
        .long_pause(ms(20));
    let redlock = connect_with(builder).await;
    command(&fleet[0], "SET a other PX 400");

    let guard = redlock.lock("a").acquire().await.unwrap();
    guard.release().await.unwrap();
    assert!(!has_subscribers(&fleet[0]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_socket_that_may_no_longer_unsubscribe_is_replaced() {
    let fleet = Fleet::start(1);
    let url = user_without(&fleet[0], "keys", fleet[0].address());
    let redlock = ordinary([url]).await;
    let guard = hold_a(&redlock, |lock| lock).await;

    command(&fleet[0], "ACL SETUSER app -unsubscribe");
    guard.release().await.unwrap();
    assert!(eventually(GENEROUS, || !has_subscribers(&fleet[0])).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_busy_handle_stays_subscribed_and_leaves_when_it_is_done() {
    let fleet = Fleet::start(1);
    let redlock = ordinary(fleet.urls()).await;
    for _ in 0..1_000 {
        let guard = redlock.lock("a").try_acquire().await.unwrap();
        guard.release().await.unwrap();
    }

    // Only a pause of this host makes it subscribe again.
    let subscriptions = calls(&fleet[0], "subscribe");
    assert!((1..50).contains(&subscriptions), "{subscriptions}");
    assert!(eventually(GENEROUS, || !has_subscribers(&fleet[0])).await);
    assert_short_roll_call(&fleet[0]).await;
}

/// It is subscribed all the time, and no grant shows it the new marker.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handle_that_is_denied_again_and_again_answers() {
    let fleet = Fleet::start(1);
    let poller = ordinary(fleet.urls()).await;
    let rival = ordinary(fleet.urls()).await;
    command(&fleet[0], "SET a other PX 60000");

    let poll = async {
        loop {
            poller.lock("a").try_acquire().await.unwrap_err();
        }
    };
    let lose_marker = async {
        assert!(eventually(GENEROUS, || calls(&fleet[0], "set") > 20).await);
        command(&fleet[0], "DEL quorumlock:member");
        assert_only_a_is_taken(&rival).await;
    };
    tokio::select! { () = poll => {}, () = lose_marker => {} }
}

/// Its own objection protects it only while it runs, so it must keep that of the others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn beside_a_holder_that_cannot_subscribe_the_others_still_object() {
    let check = async |permission| {
        let network = Network::start(1);
        let relay = &network.relays[0];
        let limited = ordinary([user_without(&network[0], permission, relay.address())]).await;
        let _frozen = limited.lock("b").acquire().await.unwrap();
        relay.both(Rule::Hold);

        let holder = ordinary(network.urls()).await;
        let _guard = hold_a(&holder, |lock| lock).await;
        flush(&network);
        let cause = quarantine_of(&ordinary(network.urls()).await).await;
        assert_eq!(cause, QuarantineCause::Flush, "{permission}");
    };
    tokio::join!(check("subscribe"), check("pubsub"), check("script"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_who_cannot_subscribe_waits_for_the_holders_that_can() {
    let network = Network::start(1);
    let holder = ordinary(network.relay_urls()).await;
    let _guard = hold_a(&holder, |lock| lock).await;

    network.relays[0].both(Rule::Hold);
    flush(&network);
    let url = user_without(&network[0], "subscribe", network[0].address());
    assert!(
        refusal_of(&ordinary([url]).await)
            .await
            .contains("1 holder")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_who_cannot_subscribe_prolongs_no_roll_call() {
    let fleet = Fleet::start(1);
    let url = user_without(&fleet[0], "subscribe", fleet[0].address());
    let limited = ordinary([url]).await;
    drop(hold_a(&limited, |lock| lock).await.into_parts());
    drop(limited);

    assert_short_roll_call(&fleet[0]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_that_refuses_scripts_on_a_subscribed_socket_is_not_subscribed_to() {
    let service = ScriptedMaster::start();
    let refusal = "ERR Can't execute 'eval': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / \
                   RESET are allowed in this context";
    let probe =
        FaultRule::on("EVAL", Fault::error(refusal)).containing("return redis.call('TIME')\n");
    service.rule(probe);

    let holder = ordinary([service.url()]).await;
    await_admission(&holder).await;
    let _guard = hold_a(&holder, |lock| lock).await;
    assert!(!has_subscribers(service.server()));

    command(service.server(), "FLUSHDB");
    quarantine_of(&ordinary([service.server().url()]).await).await;
}
