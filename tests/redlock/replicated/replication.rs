//! Helpers that stage and observe a group's replication.

use super::{command, wipe};
use crate::fixture::GROUP_LIMIT;
use crate::restarts::{is_quarantined, until};
use crate::support::eventually;
use quorumlock::{Guard, Membership, Redlock};
use quorumlock_masters::{Server, Wire};

/// Runs each `async fn(ServerBuilder)` as a test on the default server, and on Redis 8.
macro_rules! on_redis_7_and_8 {
    ($($name:ident),* $(,)?) => {$(
        mod $name {
            use quorumlock_masters::{Flavour, Server};

            #[test]
            fn on_the_default_server() {
                crate::support::block_on(super::$name(Server::builder()));
            }

            #[test]
            #[ignore = "needs redis-8"]
            fn on_redis_8() {
                crate::support::block_on(super::$name(Server::builder().flavour(Flavour::Redis8)));
            }
        }
    )*};
}
pub(super) use on_redis_7_and_8;

/// Leaves clients only the count of synchronizations, as a service that hides `CLIENT LIST` does.
pub(super) fn forbid_listing(nodes: &[Server]) {
    for node in nodes {
        command(
            node,
            "ACL SETUSER default -client +client|setname +client|kill",
        );
    }
}

pub(super) fn info_has(server: &Server, section: &str, text: &str) -> bool {
    command(server, &format!("INFO {section}")).contains(text)
}

/// Waits until all `replicas` have acknowledged a new write.
pub(super) async fn await_acknowledgements(primary: &Server, replicas: usize) {
    let mut wire = Wire::connect(primary.address(), GROUP_LIMIT).unwrap();
    let acknowledged = || {
        wire.call(&["SET", "{locks}probe", "1"]).unwrap();
        let count = wire.call(&["WAIT", &replicas.to_string(), "100"]).unwrap();
        count.as_int() == replicas.try_into().ok()
    };
    assert!(eventually(GROUP_LIMIT, acknowledged).await);
}

pub(super) fn restart_empty(replica: &Server) {
    wipe(replica);
    replica.restart();
}

/// Attaches to `primary` in the name of `replica`, to hold a state that a real replica only passes.
pub(super) fn attach(primary: &Server, replica: &Server, position: &str) -> Wire {
    let mut wire = Wire::connect(primary.address(), GROUP_LIMIT).unwrap();
    let port = replica.address().port().to_string();
    let introduction = ["REPLCONF", "listening-port", &port, "capa", "eof"];
    wire.call(&introduction).unwrap();
    wire.send(format!("PSYNC {position}\r\n").as_bytes())
        .unwrap();
    wire
}

pub(super) fn replication_field(server: &Server, name: &str) -> String {
    let info = command(server, "INFO replication");
    let value = info.lines().find_map(|line| line.strip_prefix(name));
    value.unwrap().trim_start_matches(':').to_owned()
}

pub(super) async fn await_replication(primary: &Server, text: &str) {
    let is_listed = || info_has(primary, "replication", text);
    assert!(eventually(GROUP_LIMIT, is_listed).await, "{text}");
}

pub(super) async fn assert_locks(redlock: &Redlock) {
    let guard = redlock.lock("a").fenced().try_acquire().await.unwrap();
    assert!(!guard.fence_may_repeat());
    guard.release().await.unwrap();
}

/// The former primary must not grant the lock that its rival has granted.
pub(super) async fn assert_quarantined(redlock: &Redlock, rival: &Guard) {
    until(redlock, 0, |state| state != Membership::Unknown).await;
    let refused = redlock.lock("a").try_acquire().await.unwrap_err();
    assert!(rival.is_held() && !refused.is_held(), "{refused}");
    until(redlock, 0, is_quarantined).await;
}
