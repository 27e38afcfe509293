//! The Sentinel configuration that `masters start --sentinel` and the tests share.

/// The name under which the Sentinels monitor their group.
pub(crate) const NAME: &str = "locks";

/// A Sentinel's configuration file. Listing the replicas saves the 10 s that discovery can take.
pub(crate) fn configuration(primary: u16, replicas: &[u16], down_after_ms: u32) -> String {
    let known = |port| format!("sentinel known-replica {NAME} 127.0.0.1 {port}\n");
    format!(
        "sentinel monitor {NAME} 127.0.0.1 {primary} 2\n\
         sentinel down-after-milliseconds {NAME} {down_after_ms}\n\
         sentinel failover-timeout {NAME} 5000\n\
         sentinel parallel-syncs {NAME} 9\n{}",
        replicas.iter().map(known).collect::<String>()
    )
}
