//! A SET that was not yet written when its attempt or hold ended is never written.

use super::ms;
use crate::support::calls;
use quorumlock::{Redlock, Released, Restarts};
use quorumlock_masters::{Fleet, Server};
use redis::{ConnectionInfo, IntoConnectionInfo};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(30);

/// Turns `TCP_USER_TIMEOUT` off. It ends a connection that has been full for 5 s and discards the
/// buffered requests, so what a paused master receives would depend on how long the test takes.
fn without_user_timeout(url: String) -> ConnectionInfo {
    let info = url.into_connection_info().unwrap();
    let tcp = info.tcp_settings().clone();
    #[cfg(target_os = "linux")]
    let tcp = tcp.set_user_timeout(Duration::ZERO);
    info.set_tcp_settings(tcp)
}

/// Requests queued for a hung master are withdrawn when their hold ends, and not sent when it
/// resumes.
#[tokio::test]
#[ignore = "slow"]
async fn case_21_what_a_hung_master_never_took_is_withdrawn() {
    let fleet = Fleet::with(3, |_| Server::builder().undeclared()).unwrap();
    // Restart markers would add SETs and scripts to the counts.
    let builder = Redlock::builder().masters(fleet.urls().into_iter().map(without_user_timeout));
    let client = builder.restarts(Restarts::Off).connect().await.unwrap();
    assert_eq!(client.status("k").await.unwrap().answered(), 3);
    // Long enough that some of the requests fill the socket buffers of the paused master.
    let name = vec![b'n'; 64 << 10];
    fleet[2].pause();
    for _ in 0..300 {
        let guard = client.lock(&name).ttl(TTL).acquire().await.unwrap();
        assert_eq!(guard.release().await.unwrap(), Released::WasOurs);
    }
    fleet[2].resume();
    let left = client.close(ms(10_000)).await;
    assert!(left.is_empty(), "{left:?}");
    let set = calls(&fleet[2], "set");
    // A script, or the server's own command for it.
    let deletes = ["eval", "delifeq", "delex"];
    let deleted: u64 = deletes.iter().map(|name| calls(&fleet[2], name)).sum();
    assert!(set > 0, "nothing was sent before the connection was full");
    assert!(set < 300, "nothing was withdrawn");
    assert!(deleted >= set, "{deleted} deletes for {set} SETs");
    assert_eq!(
        (calls(&fleet[0], "set"), calls(&fleet[1], "set")),
        (300, 300)
    );
    assert_eq!(fleet.total_keys(), 0);
}
