//! Runs one lifecycle suite through `quorumlock::any` on three masters, one Redis and PostgreSQL.
//!
//! Backend-specific tests are in `tests/redlock/conformance` and `tests/postgres`.

mod losing;
mod site;
mod verbs;

use site::Site;

/// Each on a resource of its own, so that one that fails is the one to blame.
async fn all_steps(site: &Site) {
    verbs::excludes_others_and_says_so(site).await;
    verbs::waits_for_the_holder(site).await;
    verbs::releases_once(site).await;
    verbs::drops_in_the_background(site).await;
    verbs::runs_work(site).await;
    verbs::excludes_tasks_of_one_process(site).await;
    verbs::takes_any_bytes_as_a_name(site).await;
    verbs::gives_growing_fences(site).await;
    verbs::tells_errors_apart(site).await;
    losing::outlives_its_ttl(site).await;
    losing::tells_a_loss_and_cancels_work(site).await;
    losing::spares_the_successor(site).await;
    losing::takes_nothing_after_a_wait_was_dropped(site).await;
    losing::closes(site).await;
}

#[tokio::test]
async fn conformance_of_redlock_masters() {
    all_steps(&Site::masters(3)).await;
}

#[tokio::test]
async fn conformance_of_one_redis() {
    all_steps(&Site::masters(1)).await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
async fn conformance_of_postgres() {
    all_steps(&Site::postgres()).await;
}
