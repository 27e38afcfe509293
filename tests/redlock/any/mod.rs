//! Runs one lifecycle suite through `quorumlock::any` on three masters, one Redis and PostgreSQL.
//!
//! Backend-specific tests are in `tests/redlock/conformance` and `tests/postgres`.

mod backend;
mod loss;
mod operations;

use backend::Backend;

/// Runs every step. Each uses its own resources, so that one step cannot make another fail.
async fn all_steps(backend: &Backend) {
    operations::excludes_others_and_says_so(backend).await;
    operations::waits_for_the_holder(backend).await;
    operations::releases_once(backend).await;
    operations::drops_in_the_background(backend).await;
    operations::runs_work(backend).await;
    operations::excludes_tasks_of_one_process(backend).await;
    operations::takes_any_bytes_as_a_name(backend).await;
    operations::gives_growing_fences(backend).await;
    operations::distinguishes_error_kinds(backend).await;
    loss::outlives_its_ttl(backend).await;
    loss::reports_a_loss_and_cancels_work(backend).await;
    loss::spares_the_successor(backend).await;
    loss::takes_nothing_after_a_wait_was_dropped(backend).await;
    loss::closes(backend).await;
}

#[tokio::test]
async fn conformance_of_redlock_masters() {
    all_steps(&Backend::masters(3)).await;
}

#[tokio::test]
async fn conformance_of_one_redis() {
    all_steps(&Backend::masters(1)).await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
async fn conformance_of_postgres() {
    all_steps(&Backend::postgres()).await;
}
