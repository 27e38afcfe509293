//! Servers and managed services that report less than a current Redis, or report it differently.

use super::{assert_held, command, evicting_server, overflow};
use crate::fixture::connect;
use quorumlock_masters::{Fault, FaultRule, Flavour, Fleet, ScriptedMaster};

/// The built-in role of some managed services hides the policy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs redis-6"]
async fn redis_6_0_keeps_the_ledger_for_a_user_without_info() {
    let settings = |_| evicting_server("volatile-lru").flavour(Flavour::redis_6());
    let fleet = Fleet::with(1, settings).unwrap();
    command(&fleet[0], "ACL SETUSER app on >secret ~* +@all -@dangerous");
    let url = [format!("redis://app:secret@{}", fleet[0].address())];
    let (holder, rival) = tokio::join!(connect(&url), connect(&url));

    let _guard = holder.lock("a").acquire().await.unwrap();
    overflow(&fleet);
    assert_held(rival.lock("a"), "after the eviction").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sharded_service_locks_without_the_ledger_however_it_refuses_two_slots() {
    for refusal in [
        "CROSSSLOT Keys in request don't hash to the same slot",
        "ERR command keys must in same slot",
        "XSHARD keys are on several shards",
    ] {
        let master = ScriptedMaster::start();
        master.set_info("maxmemory", "1000000000");
        master.set_info("maxmemory_policy", "volatile-lru");

        // Only the ledger's own script has no other key.
        for other_key in ["quorumlock:member", "name"] {
            let rule = FaultRule::on("EVAL", Fault::error(refusal));
            master.rule(rule.containing("quorumlock:ledger").containing(other_key));
        }

        let redlock = connect([master.url()]).await;
        let guard = redlock.lock("name").try_acquire().await.expect(refusal);
        guard.release().await.unwrap();
        let notices = redlock.take_notices().join("\n");
        assert!(notices.contains("cannot keep a ledger"), "{notices}");
    }
}
