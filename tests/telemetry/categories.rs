//! The warning about a mistyped list of categories. It comes once in a process, so each test has its own.

use crate::support::passed_in_subprocess_with;
use crate::{connect, flush_events, watch};
use quorumlock_masters::Fleet;
use std::assert_matches;
use std::process::Command;
use tracing::Level;

const VARIABLE: &str = "QUORUMLOCK_CATEGORIES";
const MISTYPED: &str = "invoice:;cron:";

async fn lock_through_two_handles() {
    let fleet = Fleet::start(1);
    for name in ["invoice:1", "invoice:2"] {
        let redlock = connect(&fleet).await;
        redlock.lock(name).while_held(async |_| ()).await.unwrap();
        flush_events(&redlock).await;
    }
}

#[tokio::test]
async fn a_subscriber_gets_one_warning() {
    if passed_in_subprocess_with(&[(VARIABLE, MISTYPED.as_ref())]) {
        return;
    }
    let watch = watch().await;
    lock_through_two_handles().await;

    let mut events = watch.captured.events();
    events.retain(|event| event.message.contains(MISTYPED));
    assert_matches!(&*events, [event] if event.level == Level::WARN, "{events:?}");
}

#[tokio::test]
async fn without_a_subscriber_it_goes_to_standard_error() {
    if std::env::var(VARIABLE).is_ok_and(|list| list == MISTYPED) {
        return lock_through_two_handles().await;
    }
    let child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap()])
        .env(VARIABLE, MISTYPED)
        .output()
        .unwrap();

    assert!(child.status.success(), "{child:?}");
    let text = String::from_utf8(child.stderr).unwrap();
    assert_eq!(text.matches(MISTYPED).count(), 1, "{text}");
    assert!(text.contains(&format!("{VARIABLE}=leader:,")), "{text}");
}
