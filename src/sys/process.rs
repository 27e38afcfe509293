//! The process ID, which every acquisition and release checks for a fork
//! (rule R30 in `docs/guarantees.md`).

use std::sync::LazyLock;

/// As [`std::process::id`], but without a system call until the process forks.
pub(crate) fn id() -> u32 {
    static FIRST: LazyLock<(forkguard::Guard, u32)> =
        LazyLock::new(|| (forkguard::Guard::default(), std::process::id()));
    match FIRST.0.clone().detected_fork() {
        true => std::process::id(),
        false => FIRST.1,
    }
}
