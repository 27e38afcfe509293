//! Helpers shared by the library's integration tests.
#![allow(dead_code, reason = "each test binary uses a subset")]

use std::process::Command;
use std::time::Duration;

pub(crate) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(crate) const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// Runs the calling test in a child process, for tests that fork or count threads.
///
/// Returns `true` in the parent once the child has passed, and `false` in the child.
pub(crate) fn passed_in_subprocess() -> bool {
    const CHILD: &str = "QUORUMLOCK_TEST_CHILD";
    if std::env::var_os(CHILD).is_some() {
        return false;
    }
    let output = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            std::thread::current().name().unwrap(),
            "--nocapture",
        ])
        .env(CHILD, "1")
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && stdout.contains("1 passed"),
        "{stdout}\n{stderr}"
    );
    true
}
