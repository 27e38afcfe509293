//! Each kind of failover, on Sentinel and on a cluster: one holder at a time, and progress afterwards.

use super::contention::Contention;
use super::short_timeouts::{admitted, builder};
use super::{KEY, SHORT_MAX_TTL, acquire, admit, has_key};
use crate::fixture::{GROUP_LIMIT, connect_with};
use crate::restarts::faults;
use crate::support::{block_on, eventually, secs};
use quorumlock::{FaultKind, Released};
use quorumlock_masters::{Cluster, Relay, Rule, SentinelGroup, Server, Stopwatch};

/// What the scenarios need of a group with two replicas.
trait Deployment {
    fn start() -> Self;
    fn url(&self) -> String;
    /// The first primary.
    fn first(&self) -> &Server {
        &self.nodes()[0]
    }
    /// The nodes of the group, the first primary first.
    fn nodes(&self) -> &[Server];
    /// A URL that leads to the first primary whatever the rest of the deployment says.
    fn pinned_url(&self) -> String;
    /// A URL for a client on the first primary's side, and the relays that a partition silences.
    fn near_url(&self) -> (String, Vec<Relay>);
    fn isolate_first(&self);
    fn heal_first(&self);
    fn await_failover(&self);
    fn force_failover(&self) -> &Server;
    fn await_replicas(&self);
}

impl Deployment for SentinelGroup {
    fn start() -> Self {
        Self::start(2)
    }
    fn url(&self) -> String {
        self.url()
    }
    fn nodes(&self) -> &[Server] {
        self
    }
    fn pinned_url(&self) -> String {
        (**self).url(0)
    }
    fn near_url(&self) -> (String, Vec<Relay>) {
        let relays = Vec::from_iter(self.sentinels().iter().map(|one| Relay::to(one.address())));
        let hosts = Vec::from_iter(relays.iter().map(|relay| relay.address().to_string()));
        let url = format!("redis+sentinel://{}/locks?replicas=2", hosts.join(","));
        (url, relays)
    }
    fn isolate_first(&self) {
        self.isolate(0);
    }
    fn heal_first(&self) {
        self.heal(0);
    }
    fn await_failover(&self) {
        self.await_failover();
    }
    fn force_failover(&self) -> &Server {
        &self[self.force_failover()]
    }
    fn await_replicas(&self) {
        self.await_replicas();
    }
}

/// The prefix's slot is in the first shard.
impl Deployment for Cluster {
    fn start() -> Self {
        let cluster = Self::start(2);
        assert_eq!(cluster.primary(KEY), 0);
        cluster
    }
    fn url(&self) -> String {
        self.url()
    }
    fn nodes(&self) -> &[Server] {
        &self[..3]
    }
    fn pinned_url(&self) -> String {
        format!("redis+cluster://{}?replicas=2", self[0].address())
    }
    fn near_url(&self) -> (String, Vec<Relay>) {
        (self.pinned_url(), Vec::new())
    }
    fn isolate_first(&self) {
        self.isolate(0);
    }
    fn heal_first(&self) {
        self.heal(0);
    }
    fn await_failover(&self) {
        self.await_failover(KEY);
    }
    fn force_failover(&self) -> &Server {
        &self[self.force_failover(KEY)]
    }
    fn await_replicas(&self) {
        self.await_replicas();
    }
}

async fn contended<D: Deployment>() -> (D, Contention) {
    let fixture = D::start();
    admit(builder(&fixture.url(), SHORT_MAX_TTL)).await;
    let contention = Contention::start(&fixture.url(), &fixture.pinned_url()).await;
    (fixture, contention)
}

async fn killed_primary<D: Deployment>() {
    let (fixture, mut contention) = contended::<D>().await;
    let guard = contention.hold(&fixture.url()).await;
    fixture.first().kill();
    fixture.await_failover();
    contention.outlast(&guard).await;
    fixture.first().restart();
    contention.verify().await;
}

async fn forced_failover<D: Deployment>() {
    let (fixture, mut contention) = contended::<D>().await;
    let guard = contention.hold(&fixture.pinned_url()).await;
    fixture.force_failover();
    contention.outlast(&guard).await;
    contention.verify().await;
}

async fn paused_primary<D: Deployment>() {
    let (fixture, mut contention) = contended::<D>().await;
    let guard = contention.hold(&fixture.url()).await;
    fixture.first().pause();
    fixture.await_failover();
    contention.outlast(&guard).await;
    // It wakes as a primary, with grants to make, while the new one is in use.
    fixture.first().resume();
    contention.verify().await;
}

async fn holder_left_with_the_old_primary<D: Deployment>() {
    let (fixture, mut contention) = contended::<D>().await;
    let (near, relays) = fixture.near_url();
    let guard = contention.hold(&near).await;
    relays.iter().for_each(|relay| relay.both(Rule::Hold));
    fixture.isolate_first();
    fixture.await_failover();
    let survived = contention.outlast(&guard).await;
    fixture
        .first()
        .command(&["SET", "{locks}:stale", "1"])
        .unwrap();
    fixture.heal_first();
    contention.verify().await;
    // A cluster client also asks the replicas that it has learned of, and may get away in time.
    assert!(!survived || relays.is_empty());
}

async fn failover_and_back<D: Deployment>() {
    let (fixture, mut contention) = contended::<D>().await;
    let guard = contention.hold(&fixture.pinned_url()).await;
    fixture.force_failover();
    fixture.await_replicas();
    assert_eq!(fixture.force_failover().port(), fixture.first().port());
    contention.outlast(&guard).await;
    contention.verify().await;
}

async fn holder_survives_a_short_failover<D: Deployment>() {
    let (fixture, ttl) = (D::start(), secs(15));
    let guard = acquire(&admitted(&fixture.url(), ttl).await, "a").await;
    let watch = Stopwatch::start();
    let everywhere = || fixture.nodes().iter().all(|node| has_key(node, KEY));
    assert!(eventually(GROUP_LIMIT, everywhere).await);
    fixture.first().kill();
    fixture.await_failover();

    let extended = || watch.elapsed() + guard.remaining() > ttl + secs(1);
    assert!(
        eventually(ttl, extended).await && guard.is_held(),
        "{guard:?}"
    );
    let other = connect_with(builder(&fixture.url(), ttl)).await;
    let refused = other.lock("b").try_acquire().await.unwrap_err();
    assert_eq!(faults(&refused), [Some(FaultKind::Quarantined)]);
    assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
}

macro_rules! on_both {
    ($($(#[$mark:meta])? $scenario:ident),*) => {$(
        mod $scenario {
            #[test]
            $(#[$mark])?
            fn sentinel() {
                super::block_on(super::$scenario::<super::SentinelGroup>());
            }

            #[test]
            $(#[$mark])?
            fn cluster() {
                super::block_on(super::$scenario::<super::Cluster>());
            }
        }
    )*};
}

on_both!(
    killed_primary,
    #[ignore = "slow"]
    forced_failover,
    #[ignore = "slow"]
    paused_primary,
    #[ignore = "slow"]
    holder_left_with_the_old_primary,
    #[ignore = "slow"]
    failover_and_back,
    holder_survives_a_short_failover
);

#[test]
#[ignore = "slow"]
fn slot_migration() {
    block_on(async {
        let (cluster, mut contention) = contended::<Cluster>().await;
        for marker_first in [false, true] {
            let guard = contention.hold(&cluster.url()).await;
            let migration = cluster.migrate(KEY);
            if marker_first {
                let keys = cluster[cluster.primary(KEY)].keys();
                let is_marker = |key: &&Vec<u8>| String::from_utf8_lossy(key).contains(":member");
                migration.move_key(keys.iter().find(is_marker).unwrap());
            } else {
                migration.move_key(KEY);
            }
            // Every handle retries several times while the keys are on two nodes.
            tokio::time::sleep(SHORT_MAX_TTL / 2).await;
            migration.finish();
            contention.outlast(&guard).await;
        }
        contention.verify().await;
    });
}
