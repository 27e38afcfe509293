//! The manual's examples against a rival, when a timeout, a hang-up or TERM interrupts them.
//!
//! The lock must last until the work has ended, and no longer.
#![cfg(feature = "calendar")]

#[path = "../../examples/tutorial/nightly.rs"]
mod nightly;

use crate::examples::example;
use crate::fixture::{GENEROUS, connect, paused};
use crate::support::{PATIENCE, eventually};
use nightly::nightly;
use quorumlock::{Guard, Redlock};
use quorumlock_masters::Fleet;
use std::io::{self, Write};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::oneshot;

/// A running example. It prints to a file, so a test can tell what it has done by a given moment.
struct Program {
    child: Child,
    output: NamedTempFile,
}

impl Program {
    fn start(fleet: &Fleet, name: &str, arguments: &[&str]) -> Self {
        let output = NamedTempFile::new().unwrap();
        let child = Command::new(example(name))
            .args(arguments)
            .env("QUORUMLOCK_MASTERS", fleet.urls().join(","))
            .stdin(Stdio::piped())
            .stdout(output.reopen().unwrap())
            .spawn()
            .unwrap();
        Self { child, output }
    }

    fn output(&self) -> String {
        std::fs::read_to_string(&self.output).unwrap()
    }

    async fn prints(&self, text: &str) {
        let printed = eventually(PATIENCE, || self.output().contains(text)).await;
        assert!(printed, "no {text:?} in {:?}", self.output());
    }

    fn enter(&mut self, line: &str) {
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }

    fn terminate(&self) {
        let mut kill = Command::new("sh");
        kill.args(["-c", "kill $0", &self.child.id().to_string()]);
        assert!(kill.status().unwrap().success());
    }

    /// Ends its input, and waits for its exit.
    async fn exits_with(&mut self, code: i32) {
        drop(self.child.stdin.take());
        assert!(eventually(PATIENCE, || self.child.try_wait().unwrap().is_some()).await);
        assert_eq!(self.child.wait().unwrap().code(), Some(code));
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        drop((self.child.kill(), self.child.wait()));
    }
}

/// Waits for much less than the examples' TTL, so only a release lets the rival in.
async fn take_over(rival: &Redlock, name: &str) -> Guard {
    rival.lock(name).wait(GENEROUS).acquire().await.unwrap()
}

async fn assert_thread_keeps_its_lock(timeout: &str, interrupt: fn(&Program)) {
    let fleet = Fleet::start(1);
    let rival = connect(fleet.urls()).await;
    let mut import = Program::start(&fleet, "spawn_blocking", &[timeout]);
    import.enter("first");
    import.prints("importing first").await;

    // By this line, `close` has delivered any release.
    interrupt(&import);
    import.prints("shutting down").await;
    let refusal = rival.lock("import").try_acquire().await.unwrap_err();
    assert!(refusal.is_held(), "{refusal}");

    import.enter("second");
    import.prints("importing second").await;
    import.exits_with(0).await;
}

#[tokio::test]
async fn a_thread_keeps_its_lock_after_a_timeout() {
    assert_thread_keeps_its_lock("5s", |_| {}).await;
}

#[tokio::test]
async fn a_thread_keeps_its_lock_after_term() {
    assert_thread_keeps_its_lock("1h", Program::terminate).await;
}

#[tokio::test]
async fn a_loss_during_the_last_step_of_a_thread_is_reported() {
    let fleet = Fleet::start(1);
    let rival = connect(fleet.urls()).await;
    let mut import = Program::start(&fleet, "spawn_blocking", &["1h"]);
    import.enter("last");
    import.prints("importing last").await;

    rival.force_release("import").await.unwrap();

    import.exits_with(1).await;
}

#[tokio::test]
async fn a_spawned_leader_with_a_static_handle_releases_at_term() {
    let fleet = Fleet::start(1);
    let rival = connect(fleet.urls()).await;

    // A release after `close` would race with the exit, and often win.
    for _ in 0..30 {
        let mut leader = Program::start(&fleet, "shutdown", &[]);
        fleet.assert_key_on_all("leader:mailer", PATIENCE);
        leader.terminate();
        leader.exits_with(0).await;

        let successor = take_over(&rival, "leader:mailer").await;
        successor.release().await.unwrap();
    }
}

#[tokio::test]
async fn a_charge_finishes_under_its_lock_after_a_hang_up_and_term() {
    let fleet = Fleet::start(1);
    let rival = connect(fleet.urls()).await;
    let mut service = Program::start(&fleet, "web", &["127.0.0.1:0"]);
    service.prints("\n").await;
    let greeting = service.output();
    let address = greeting.trim().strip_prefix("listening on ").unwrap();

    let mut client = TcpStream::connect(address).unwrap();
    write!(client, "POST /orders/7/pay HTTP/1.0\r\n\r\n").unwrap();
    service.prints("charging order 7").await;
    drop(client);
    service.terminate();

    let _successor = take_over(&rival, "order:7").await;
    let output = service.output();
    assert!(output.contains("charged order 7"), "{output}");
    service.exits_with(0).await;
}

#[tokio::test]
async fn a_job_that_fails_within_its_timeout_stays_due() {
    let fleet = Fleet::start(1);
    let (ours, rival) = (connect(fleet.urls()).await, connect(fleet.urls()).await);

    let failed = nightly(&ours, async || Err(io::Error::other("disk full"))).await;

    assert!(nightly(&rival, async || Ok(())).await.unwrap());
    assert_eq!(failed.unwrap_err().to_string(), "disk full");
}

#[tokio::test(start_paused = true)]
async fn a_job_that_times_out_stays_due() {
    let masters = paused().await;
    let rival = masters.another().await.unwrap();

    let hung = nightly(&masters.handle(), std::future::pending).await;

    assert!(nightly(&rival, async || Ok(())).await.unwrap());
    assert_eq!(hung.unwrap_err().to_string(), "timed out");
}

/// Cancels work that awaits `cat`, and returns what that child still echoes for the next holder.
async fn echo_after_a_cancellation(kill_on_drop: bool) -> String {
    let fleet = Fleet::start(1);
    let (ours, rival) = (connect(fleet.urls()).await, connect(fleet.urls()).await);

    let (send_pipes, pipes) = oneshot::channel();
    let work = ours.lock("convert").while_held(async move |_held| {
        let mut child = tokio::process::Command::new("cat")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(kill_on_drop)
            .spawn()
            .unwrap();
        let ends = (child.stdin.take().unwrap(), child.stdout.take().unwrap());
        send_pipes.send(ends).unwrap();
        child.wait().await
    });
    let (mut input, mut output) = tokio::select! {
        ends = pipes => ends.unwrap(),
        ended = work => panic!("the work ended by itself: {ended:?}"),
    };

    let _guard = take_over(&rival, "convert").await;
    drop(input.write_all(b"still working").await); // A dead child's pipe is broken.
    drop(input);

    let mut echo = String::new();
    output.read_to_string(&mut echo).await.unwrap();
    echo
}

#[tokio::test]
async fn a_child_process_outlives_its_lock_unless_it_is_killed_on_drop() {
    assert_eq!(echo_after_a_cancellation(false).await, "still working");
    assert_eq!(echo_after_a_cancellation(true).await, "");
}
