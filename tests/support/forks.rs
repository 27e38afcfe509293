//! Forks a test's process while another thread uses the handle.

use fork::Fork;
use quorumlock_masters::eventually;
use std::pin::Pin;
use std::process::{Command, exit};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Waker};
use std::thread;
use std::time::Duration;
use tokio::runtime::Runtime;

/// Starts a `request` for a lock that is taken, drops it in many children, and returns it.
///
/// Another thread keeps starting and dropping the same request. A mutex that it has locked at the
/// time of a fork stays locked in that child.
pub(crate) fn drop_in_children<F: Future>(
    runtime: &Runtime,
    request: impl Fn() -> F + Sync,
) -> Pin<Box<F>> {
    let start = || {
        let _runtime = runtime.enter();
        let mut pending = Box::pin(request());
        let polled = pending
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        assert!(polled.is_pending());
        pending
    };

    let (pending, is_over) = (start(), AtomicBool::new(false));
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Relaxed) {
                drop(start());
            }
        });

        let mut all_succeed = true;
        for _ in 0..300 {
            match fork::fork().unwrap() {
                Fork::Child => {
                    drop(pending);
                    exit(0);
                }
                Fork::Parent(child) if succeeds(child) => {}
                Fork::Parent(_) => {
                    all_succeed = false;
                    break;
                }
            }
        }

        is_over.store(true, Relaxed);
        assert!(all_succeed, "a child hangs or has failed");
        pending
    })
}

/// Waits for the child, and kills it if it hangs.
pub(crate) fn succeeds(child: i32) -> bool {
    let mut status = None;
    let has_ended = eventually(Duration::from_secs(10), || {
        status = fork::waitpid_nohang(child).unwrap();
        status.is_some()
    });
    if !has_ended {
        let kill = format!("kill -KILL {child}");
        Command::new("sh").args(["-c", &kill]).status().unwrap();
    }
    status == Some(0)
}
