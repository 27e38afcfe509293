//! Runs the documented behaviour through `quorumlock::any` on three masters, one Redis and PostgreSQL.
//!
//! Backend-specific tests are in `tests/redlock/conformance` and `tests/postgres`.

mod backend;
mod loss;
mod operations;
mod waiting;

use backend::Backend;

/// Each step uses its own resources, so that one step cannot make another fail.
async fn lifecycle_steps(backend: &Backend) {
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
    loss::ends_work_at_the_maximum_hold(backend).await;
    loss::reports_both_ends_to_its_view(backend).await;
    loss::closes(backend).await;
}

/// The steps that mostly wait, as a test of their own so that both halves run in parallel.
async fn waiting_steps(backend: &Backend) {
    waiting::reports_the_refusal_of_a_single_try(backend).await;
    waiting::serves_its_tasks_in_order(backend).await;
    waiting::acquires_free_locks_with_short_waits(backend).await;
    waiting::tells_a_crowd_that_the_lock_is_held(backend).await;
    waiting::names_readers_and_its_own_holds(backend).await;
    waiting::serves_a_writer_before_later_readers(backend).await;
    waiting::ends_waits_when_closed(backend).await;
    waiting::tells_all_waiters_of_an_outage(backend).await;
}

#[tokio::test]
async fn conformance_of_redlock_masters() {
    lifecycle_steps(&Backend::masters(3)).await;
}

#[tokio::test]
async fn conformance_of_one_redis() {
    lifecycle_steps(&Backend::masters(1)).await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
#[ignore = "needs postgres"]
async fn conformance_of_postgres() {
    lifecycle_steps(&Backend::postgres()).await;
}

#[tokio::test]
async fn waiting_on_redlock_masters() {
    waiting_steps(&Backend::masters(3)).await;
}

#[cfg(feature = "postgres")]
#[tokio::test]
#[ignore = "needs postgres"]
async fn waiting_on_postgres() {
    waiting_steps(&Backend::postgres()).await;
}
