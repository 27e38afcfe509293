//! The process ID, which every acquisition and release checks for a fork
//! (rule R30 in `VERIFICATION.md`).

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// As [`std::process::id`], but without a system call until the process forks.
///
/// No caller waits for the first one. In a child that was forked meanwhile, that would never finish.
pub(crate) fn id() -> u32 {
    static IS_CLAIMED: AtomicBool = AtomicBool::new(false);
    static FIRST: OnceLock<(forkguard::Guard, u32)> = OnceLock::new();

    if let Some((guard, id)) = FIRST.get() {
        if !guard.clone().detected_fork() {
            return *id;
        }
    } else if !IS_CLAIMED.swap(true, Ordering::Relaxed) {
        FIRST.get_or_init(|| (forkguard::Guard::default(), std::process::id()));
    }
    std::process::id()
}
