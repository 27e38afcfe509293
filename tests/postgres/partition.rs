//! A silent network partition: no data, no ACKs and no connection reset.
#![cfg(target_os = "linux")]

use crate::support::completes;
use crate::{RESPONSE_TIMEOUT, ms};
use quorumlock::postgres::Locks;
use quorumlock::redis::io::tcp::socket2::SockRef;
use quorumlock::{Loss, Released};
use quorumlock_masters::{Postgres, Stopwatch};
use std::io::copy;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

/// A TCP proxy that can be cut silently, like an unplugged cable.
struct Cable {
    address: SocketAddr,
    ends: Arc<Mutex<Vec<TcpStream>>>,
}

impl Cable {
    fn to(server: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let ends = Arc::new(Mutex::new(Vec::new()));
        let plugged = Arc::clone(&ends);
        thread::spawn(move || {
            for client in listener.incoming() {
                let client = client.unwrap();
                let server = TcpStream::connect(server).unwrap();
                let copies = [&client, &server].map(|end| end.try_clone().unwrap());
                plugged.lock().unwrap().extend(copies);
                forward(&client, &server);
                forward(&server, &client);
            }
        });
        Self { address, ends }
    }

    /// Makes the kernel drop all packets on the existing connections, without acknowledging them.
    fn cut(&self) {
        // No packet has so long a time to live. Unlike a socket filter, this needs no privilege.
        for end in &*self.ends.lock().unwrap() {
            SockRef::from(end).set_min_ttl_v4(255).unwrap();
        }
    }
}

fn forward(from: &TcpStream, to: &TcpStream) {
    let (mut from, mut to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
    for end in [&from, &to] {
        end.set_nodelay(true).unwrap();
    }
    thread::spawn(move || {
        copy(&mut from, &mut to).unwrap_or(0);
        to.shutdown(std::net::Shutdown::Write).unwrap_or(());
    });
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn a_holder_that_is_cut_off_knows_before_the_next_one_begins() {
    let server = Postgres::start();
    let cable = Cable::to(server.address());
    let (url, other) = (server.url(), server.address().to_string());
    let cut_off = Locks::connect(url.replace(&other, &cable.address.to_string()));
    let (cut_off, near) = (cut_off.await.unwrap(), Locks::connect(&url).await.unwrap());

    let ttl = ms(3_000);
    let guard = cut_off.lock("job").ttl(ttl).acquire().await.unwrap();
    // The server's peer is the proxy, which could keep a dead holder's connection open.
    assert!(guard.loss_may_be_late());
    let waiter = tokio::spawn(async move {
        let next = near.lock("job").acquire().await.unwrap();
        (next, Stopwatch::start())
    });
    // Heartbeats keep the lock for longer than a TTL.
    tokio::time::sleep(ttl + ms(500)).await;
    assert!(guard.is_held() && !waiter.is_finished());

    cable.cut();
    let watch = Stopwatch::start();
    assert!(guard.remaining() < ttl);
    assert_eq!(completes(guard.lost()).await, Loss::Expired);
    let lost_after = watch.elapsed();
    assert!(
        !waiter.is_finished(),
        "the next holder started before the loss"
    );
    let (next, since) = waiter.await.unwrap();
    let begun = watch.elapsed().saturating_sub(since.elapsed());
    assert!(
        begun > lost_after,
        "lost after {lost_after:?}, the next began at {begun:?}"
    );
    assert_eq!(guard.release().await.unwrap(), Released::NoLongerOurs);
    assert_eq!(next.release().await.unwrap(), Released::WasOurs);
}

/// After a failover, idle connections are dead without having been closed.
#[tokio::test]
#[ignore = "needs postgres"]
async fn connections_that_died_while_idle_cost_one_attempt_a_moment() {
    let database = Postgres::shared().database();
    let server = Postgres::shared().address();
    let cable = Cable::to(server);
    let url = database.url();
    let url = url.replace(&server.to_string(), &cable.address.to_string());
    let locks = Locks::connect(url).await.unwrap();
    let mut guards = Vec::new();
    for key in 0..4 {
        guards.push(locks.lock(key).acquire().await.unwrap());
    }
    for guard in guards {
        guard.release().await.unwrap();
    }
    cable.cut();
    let watch = Stopwatch::start();
    let guard = locks.lock("job").try_acquire().await.unwrap();
    let took = watch.elapsed();
    // One timeout discards all four connections.
    assert!(took < RESPONSE_TIMEOUT * 2, "{took:?}");
    guard.release().await.unwrap();
}
