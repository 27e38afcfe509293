//! Connections that are dead, stale or misdirected are replaced, and a loss names its cause.

use crate::support::{calls, ms, secs};
use quorumlock::{Answer, FaultKind, Guard, Redlock, Released, Restarts};
use quorumlock_masters::{Fleet, Network, Rule, Server, eventually};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

/// A load balancer: new connections go to its current target, and existing ones stay where they are.
struct Balancer {
    url: String,
    target: Mutex<SocketAddr>,
    /// Makes the existing connections silent, without closing them.
    freeze: Notify,
    /// Delivers what they were sent meanwhile.
    thaw: Notify,
}

impl Balancer {
    async fn to(server: &Server) -> Arc<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let balancer = Arc::new(Self {
            url: format!("redis://{}", listener.local_addr().unwrap()),
            target: Mutex::new(server.address()),
            freeze: Notify::new(),
            thaw: Notify::new(),
        });
        let shared = Arc::clone(&balancer);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&shared).forward(client));
            }
        });
        balancer
    }

    async fn forward(self: Arc<Self>, mut client: TcpStream) {
        let target = *self.target.lock().unwrap();
        let mut server = TcpStream::connect(target).await.unwrap();
        tokio::select! {
            biased;
            () = self.freeze.notified() => self.thaw.notified().await,
            _ = tokio::io::copy_bidirectional(&mut client, &mut server) => return,
        }
        drop(tokio::io::copy_bidirectional(&mut client, &mut server).await);
    }

    async fn connect(&self) -> Redlock {
        let builder = Redlock::builder()
            .master(self.url.as_str())
            .restarts(Restarts::Off);
        builder.attempt_timeout(secs(10)).connect().await.unwrap()
    }

    /// Demotes `old`. It keeps its data, because `new` refuses to replicate.
    fn fail_over(&self, old: &Server, new: &Server) {
        demote(old, new);
        *self.target.lock().unwrap() = new.address();
    }
}

fn demote(old: &Server, new: &Server) {
    new.command(&["ACL", "SETUSER", "default", "-psync", "-sync"])
        .unwrap();
    old.command(&["REPLICAOF", "127.0.0.1", &new.port().to_string()])
        .unwrap();
}

#[tokio::test]
async fn an_acquisition_follows_a_failover() {
    let fleet = Fleet::start(2);
    let balancer = Balancer::to(&fleet[0]).await;
    let redlock = balancer.connect().await;
    balancer.fail_over(&fleet[0], &fleet[1]);
    let _guard = redlock.lock("a").try_acquire().await.unwrap();
    assert_eq!(fleet.holders("a"), [1]);
}

/// No key is set while replies are late, so no SET can be refused as read-only.
#[tokio::test]
async fn an_acquisition_follows_a_failover_from_a_slow_primary() {
    let network = Network::start(2);
    let balancer = Balancer::to(&network[0]).await;
    *balancer.target.lock().unwrap() = network.relays[0].address();
    network.answers(Rule::Delay(ms(300)));
    let builder = Redlock::builder()
        .master(balancer.url.as_str())
        .restarts(Restarts::Off);
    let builder = builder.attempt_timeout(ms(200)).connect_timeout(secs(10));
    let redlock = builder.connect().await.unwrap();
    redlock.lock("a").wait(secs(2)).acquire().await.unwrap_err();
    balancer.fail_over(&network[0], &network[1]);
    let _guard = redlock.lock("b").wait(secs(10)).acquire().await.unwrap();
    assert_eq!(network.holders("b"), [1]);
}

#[tokio::test]
async fn a_slow_demoted_primary_is_left_under_an_acl_of_exact_keys() {
    let run = async |is_held: bool| {
        let network = Network::start(2);
        let user = ["ACL", "SETUSER", "default", "resetkeys", "~a"];
        network[0].command(&user).unwrap();
        let balancer = Balancer::to(&network[0]).await;
        *balancer.target.lock().unwrap() = network.relays[0].address();
        let builder = Redlock::builder()
            .master(balancer.url.as_str())
            .restarts(Restarts::Off);
        let builder = builder.attempt_timeout(ms(200)).connect_timeout(secs(10));
        let redlock = builder.without_wake_ups().connect().await.unwrap();
        if is_held {
            crate::fixture::steal(&network[..1], "a");
        }
        network.answers(Rule::Delay(ms(300)));
        redlock.lock("a").wait(secs(2)).acquire().await.unwrap_err();
        let is_unchanged = || network[0].get("a") == is_held.then(|| b"thief".to_vec());
        assert!(crate::support::eventually(secs(10), is_unchanged).await);
        balancer.fail_over(&network[0], &network[1]);
        let _guard = redlock.lock("a").wait(secs(10)).acquire().await.unwrap();
        assert!(network[1].exists("a"));
    };
    tokio::join!(run(false), run(true));
}

#[tokio::test]
async fn an_extension_and_a_release_follow_a_failover() {
    for extend in [true, false] {
        let fleet = Fleet::start(2);
        let balancer = Balancer::to(&fleet[0]).await;
        let guard = balancer.connect().await.lock("a").acquire().await.unwrap();
        fleet[1]
            .command(&["SET", "a", guard.token(), "PX", "30000"])
            .unwrap();
        balancer.fail_over(&fleet[0], &fleet[1]);
        if extend {
            guard.extend(secs(50)).await.unwrap();
            assert!(fleet[1].pttl("a").unwrap() > secs(30));
        }
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
        assert!(!fleet[1].exists("a"));
    }
}

#[tokio::test]
async fn no_request_fails_on_a_connection_that_went_silent() {
    let server = Server::start();
    let balancer = Balancer::to(&server).await;
    let redlock = balancer.connect().await;
    balancer.freeze.notify_waiters();
    let guard = redlock.lock("a").try_acquire().await.unwrap();
    balancer.freeze.notify_waiters();
    guard.extend(secs(40)).await.unwrap();
    balancer.freeze.notify_waiters();
    assert_eq!(redlock.status("a").await.unwrap().answered(), 1);
    balancer.freeze.notify_waiters();
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

#[tokio::test]
async fn a_set_that_arrives_on_a_replaced_connection_is_deleted() {
    let server = Server::start();
    let balancer = Balancer::to(&server).await;
    let redlock = balancer.connect().await;
    let sets_before = calls(&server, "set");
    balancer.freeze.notify_waiters();
    redlock
        .lock("a")
        .acquire()
        .await
        .unwrap()
        .release()
        .await
        .unwrap();
    balancer.thaw.notify_waiters();
    let check = tokio::task::spawn_blocking(move || {
        eventually(secs(10), || {
            calls(&server, "set") == sets_before + 2 && !server.exists("a")
        })
    });
    assert!(check.await.unwrap());
}

#[tokio::test]
async fn a_holder_outlasts_dropped_packets() {
    let network = Network::start(3);
    let redlock = Redlock::connect(network.relay_urls()).await.unwrap();
    let guard = redlock.lock("a").ttl(secs(10)).acquire().await.unwrap();
    assert!(eventually(secs(10), || guard.grants() == 3));
    network.requests(Rule::Drop);
    assert!(guard.extend(secs(10)).await.unwrap_err().is_unreachable());
    // Only new connections work from here on.
    network.heal();
    let mut left = guard.remaining();
    while guard.remaining() <= left {
        left = guard.remaining();
        guard.held().changed().await;
        assert_eq!(guard.loss(), None);
    }
}

async fn cause_of_loss(guard: Guard) -> FaultKind {
    let loss = guard.lost().await;
    let error = guard.loss_error().unwrap();
    assert_eq!(error.loss(), Some(loss));
    assert_eq!(
        guard.extend(secs(1)).await.unwrap_err().to_string(),
        error.to_string()
    );
    match error.masters()[0].answer() {
        Answer::Failed(fault) => fault.kind(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_loss_carries_the_last_answer_of_each_master() {
    let fleet = Fleet::start(4);
    let mut guards = Vec::new();
    for server in &fleet[..3] {
        server
            .command(&["ACL", "SETUSER", "app", "on", ">first", "~*", "+@all"])
            .unwrap();
        let builder = Redlock::builder().master(format!("redis://app:first@{}", server.address()));
        let redlock = builder.attempt_timeout(secs(10)).connect().await.unwrap();
        guards.push(redlock.lock("a").ttl(secs(3)).acquire().await.unwrap());
    }
    assert!(guards[0].loss_error().is_none());
    fleet[0]
        .command(&["ACL", "SETUSER", "app", "-eval"])
        .unwrap();
    fleet[1]
        .command(&["ACL", "SETUSER", "app", "resetpass", ">second"])
        .unwrap();
    fleet[1]
        .command(&["CLIENT", "KILL", "USER", "app"])
        .unwrap();
    demote(&fleet[2], &fleet[3]);
    for (guard, cause) in
        guards
            .into_iter()
            .zip([FaultKind::NoPermission, FaultKind::Auth, FaultKind::Replica])
    {
        assert_eq!(cause_of_loss(guard).await, cause);
    }
}

/// The drop blocks the caller's only thread, so nothing there can write the deletes, and a new
/// connection would come too late for a process that exits.
#[test]
fn dropping_the_last_handle_sends_deletes_on_the_open_connections() {
    let network = Network::start(3);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(async {
        let redlock = Redlock::connect(network.relay_urls()).await.unwrap();
        for relay in &network.relays {
            relay.both(Rule::Delay(ms(10)));
            relay.refuse(true);
        }
        drop(redlock.lock("a").acquire().await.unwrap());
        drop(redlock);
        network.assert_no_key("a", secs(10));
    });
}

#[tokio::test]
async fn a_distant_master_gets_its_fencing_counter_restored() {
    let network = Network::start(3);
    let builder = Redlock::builder()
        .masters(network.relay_urls())
        .attempt_timeout(secs(10));
    let redlock = builder.connect().await.unwrap();
    network[2].command(&["FLUSHALL"]).unwrap();
    redlock.admit_masters(&[2]).await.unwrap();
    redlock.status("a").await.unwrap();
    network.relays[2].both(Rule::Delay(ms(50)));
    let _guard = redlock.lock("a").fenced().acquire().await.unwrap();
    assert!(eventually(secs(10), || network[2]
        .exists("quorumlock:fence:quorumlock:a")));
}

#[tokio::test]
async fn reconnects_after_noreplicas_reply() {
    let fleet = Fleet::start(2);
    let balancer = Balancer::to(&fleet[0]).await;
    let redlock = balancer.connect().await;
    fleet[0]
        .command(&["CONFIG", "SET", "min-replicas-to-write", "1"])
        .unwrap();
    *balancer.target.lock().unwrap() = fleet[1].address();
    let _guard = redlock.lock("a").try_acquire().await.unwrap();
    assert_eq!(fleet.holders("a"), [1]);
}

#[tokio::test]
async fn a_loss_names_why_a_silent_connection_could_not_be_replaced() {
    let server = Server::start();
    let balancer = Balancer::to(&server).await;
    let builder = Redlock::builder().master(balancer.url.as_str());
    let redlock = builder.attempt_timeout(secs(1)).connect().await.unwrap();
    let guard = redlock.lock("a").ttl(secs(5)).acquire().await.unwrap();
    balancer.freeze.notify_waiters();
    server
        .command(&["CONFIG", "SET", "requirepass", "new"])
        .unwrap();
    assert_eq!(cause_of_loss(guard).await, FaultKind::Auth);
}

#[tokio::test]
async fn an_extension_detects_a_loss_while_a_master_is_down() {
    let fleet = Fleet::start(3);
    let redlock = crate::support::connect_all(fleet.urls()).await;
    fleet[0].kill();
    let guard = redlock.lock("a").acquire().await.unwrap();
    for server in &fleet[1..] {
        server.command(&["SET", "a", "thief"]).unwrap();
    }
    let error = guard.extend(secs(30)).await.unwrap_err();
    assert!(error.is_lost(), "{error}");
}
