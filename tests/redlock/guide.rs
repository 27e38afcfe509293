//! The Rust of `docs/basics.md`. Its first program is `examples/first_lock.rs`.

use crate::examples::example;
use crate::fixture::connect;
use quorumlock::{Error, Redlock, Verdict};
use quorumlock_masters::Fleet;
use std::assert_matches;
use std::process::{Command, Output};
use std::time::Duration;

fn first_lock(fleet: &Fleet, restarts: &str) -> Output {
    Command::new(example("first_lock"))
        .env("QUORUMLOCK_MASTERS", fleet.urls().join(","))
        .env("QUORUMLOCK_RESTARTS", restarts)
        .output()
        .unwrap()
}

#[test]
fn the_first_program_names_a_restart_and_locks_with_the_setting_for_development() {
    let fleet = Fleet::start(1);
    assert_eq!(first_lock(&fleet, "").stdout, b"sending\n");

    // Like a development server, it comes back from a snapshot.
    fleet[0].command(&["SAVE"]).unwrap();
    fleet[0].restart();
    let refused = first_lock(&fleet, "");
    let error = String::from_utf8(refused.stderr).unwrap();
    assert_eq!(refused.status.code(), Some(1), "{error}");
    assert!(error.contains("quarantined after a restart"), "{error}");

    assert_eq!(first_lock(&fleet, "off").stdout, b"sending\n");
}

async fn report() {}

async fn report_unless_busy(redlock: &Redlock) -> Result<&'static str, Error> {
    let lock = redlock.lock("report").wait(Duration::ZERO);
    let outcome = match lock.while_held(|_held| report()).await {
        Ok(()) => "reported",
        Err(error) if error.is_held() => "skipped",
        Err(error) => return Err(error),
    };
    Ok(outcome)
}

#[tokio::test]
async fn only_a_busy_lock_is_skipped() {
    let fleet = Fleet::start(1);
    let (ours, theirs) = (connect(fleet.urls()).await, connect(fleet.urls()).await);
    assert_eq!(report_unless_busy(&ours).await.unwrap(), "reported");

    let _guard = theirs.lock("report").acquire().await.unwrap();
    assert_eq!(report_unless_busy(&ours).await.unwrap(), "skipped");

    fleet[0].kill();
    let error = report_unless_busy(&ours).await.unwrap_err();
    assert!(error.is_unreachable(), "{error}");
}

#[tokio::test]
async fn another_handle_sees_the_lock_and_releases_it_by_its_token() -> Result<(), Error> {
    let fleet = Fleet::start(1);
    let (ours, theirs) = (connect(fleet.urls()).await, connect(fleet.urls()).await);

    let parts = ours.lock("deploy").acquire().await?.into_parts();
    let verdict = theirs.status("deploy").await?.verdict();
    assert_matches!(verdict, Verdict::Held { .. });

    theirs.release("deploy", parts.token()).await?;
    assert_eq!(theirs.status("deploy").await?.verdict(), Verdict::Free);
    Ok(())
}
