//! Tells whether a thread sleeps inside `fork`, from Linux's `/proc/TID/syscall`.
//!
//! A fork locks each file that the process has mapped, such as the C library. On a busy host it can
//! wait long for those locks, in the same uninterruptible state as a thread that waits for a disk.

#[cfg(target_os = "linux")]
use nix::libc;

/// Whether a thread that was just seen asleep may be about to gain a child.
///
/// Returns false if the kernel does not say, as for a process that this one may not trace.
#[cfg(target_os = "linux")]
pub(super) fn may_be_in_fork(thread: i32) -> bool {
    let call = std::fs::read_to_string(format!("/proc/{thread}/syscall"));
    call.is_ok_and(|call| may_be_fork(&call))
}

#[cfg(not(target_os = "linux"))]
pub(super) fn may_be_in_fork(_thread: i32) -> bool {
    false
}

/// Reads a line as `proc_pid_syscall(5)` describes it: the call's number, then its arguments in hexadecimal.
#[cfg(target_os = "linux")]
fn may_be_fork(call: &str) -> bool {
    let Some((number, arguments)) = call.split_once(" 0x") else {
        // The thread has woken, so its state must be read again.
        return call.trim() == "running";
    };

    match number.parse() {
        // musl uses this call where it exists. glibc always uses `clone`.
        #[cfg(any(target_arch = "x86_64", target_arch = "x86", target_arch = "arm"))]
        Ok(libc::SYS_fork) => true,
        // With `CLONE_VFORK`, the parent sleeps on after its child exists, until that executes a program.
        Ok(libc::SYS_clone) => {
            let flags = arguments.split(' ').next().unwrap_or_default();
            i64::from_str_radix(flags, 16)
                .is_ok_and(|flags| flags & i64::from(libc::CLONE_VFORK) == 0)
        }
        _ => false,
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_fork_is_told_from_other_sleeps() {
        let call = |number, first: &str| {
            format!("{number} {first} 0x0 0x0 0x7f9f53877a10 0x0 0x1 0x7ffd1c08 0x7f9f5394\n")
        };
        let (fork_flags, spawn_flags) = ("0x1200011", "0x4111");
        let page_fault = "-1 0x7ffd1c08 0x7f9f5394\n";

        assert!(may_be_fork(&call(libc::SYS_clone, fork_flags)));
        #[cfg(target_arch = "x86_64")]
        assert!(may_be_fork(&call(libc::SYS_fork, "0x0")));
        assert!(may_be_fork("running\n"));

        assert!(!may_be_fork(&call(libc::SYS_clone, spawn_flags)));
        assert!(!may_be_fork(&call(libc::SYS_fsync, "0x3")));
        assert!(!may_be_fork(page_fault));
        assert!(!may_be_fork(""));
    }
}
