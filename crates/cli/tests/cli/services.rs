//! `run` as a wrapper: signals for a service, systemd's variables, flock's options and nesting.

use crate::support::{
    JobOutput, Running, WAIT_LIMIT, default_timeouts, on, output, run, steal, words,
};
use quorumlock_masters::Fleet;
use rustix::process::Signal;
use std::process::Command;
use std::time::Duration;

const BINARY: &str = env!("CARGO_BIN_EXE_quorumlock");

/// A service with one worker, which reports the signals that reach it.
const SERVICE: &str = r#"
    trap 'echo reloaded' HUP
    trap 'kill -USR1 $!; wait $!; exit 0' TERM
    sh -c 'trap "echo worker got HUP" HUP; trap "echo worker got TERM; exit" TERM
           trap "echo worker finished; exit" USR1; echo ready; while :; do sleep 0.05; done' &
    while :; do wait; done"#;

#[test]
fn signal_child_spares_the_workers_of_a_service() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "service");
    let service = Running::start(
        on(&fleet),
        run("w --signal-child", &job_output.script(SERVICE)),
    );
    job_output.expect("ready");
    service.signal(Signal::HUP);
    job_output.expect("reloaded");
    service.signal(Signal::TERM);
    assert_eq!(job_output.ended(WAIT_LIMIT), ["worker finished"]);
    service.end().expect(0);
}

#[test]
fn a_loss_ends_the_whole_tree_despite_signal_child() {
    let (fleet, folder) = (Fleet::start(1), tempfile::tempdir().unwrap());
    let job_output = JobOutput::new(folder.path(), "service");
    let worker = "trap 'echo worker got TERM' TERM; echo ready; while :; do sleep 0.05; done";
    let script = job_output.script(&format!("trap : TERM; ({worker}); sleep 600"));
    let service = Running::start(on(&fleet), run("w --signal-child --ttl 4s", &script));
    job_output.expect("ready");
    steal(&fleet, "w", Duration::from_secs(60));
    assert_eq!(job_output.ended(WAIT_LIMIT), ["worker got TERM"]);
    service.end().expect(76);
}

#[test]
fn sockets_and_the_watchdog_of_a_unit_pass_to_command() {
    let fleet = Fleet::start(1);
    let service =
        "echo $((LISTEN_PID == $$)) $((WATCHDOG_PID == $$)) ${LISTEN_PIDFDID:-none} $(cat <&3)";
    // The variables are rewritten only if they name the PID of `quorumlock`, which `exec` makes `$$`.
    for (pid, expected) in [("$$", "1 1 none socket\n"), ("1", "0 0 7 socket\n")] {
        let manager = format!(
            "export LISTEN_PID={pid} WATCHDOG_PID={pid} LISTEN_FDS=1 LISTEN_PIDFDID=7
             exec \"$0\" run w -- sh -c \"$1\" 3<<END\nsocket\nEND"
        );
        let mut shell = Command::new("sh");
        shell.env("QUORUMLOCK_MASTERS", fleet.urls().join(","));
        let said = output(shell, ["-c", &manager, BINARY, service]);
        assert_eq!(said.expect(0).out, expected);
    }
}

#[test]
fn the_options_of_flock_work_or_point_to_ours() {
    let fleet = Fleet::start(1);
    let status = |options: &str| output(default_timeouts::on(&fleet), run(options, &["true"]));
    assert!(status("k --timeout 1").expect(2).err.contains("--wait 1s"));
    output(
        default_timeouts::on(&fleet),
        words("acquire k --shared --ttl 1m"),
    )
    .expect(0);
    for (options, expected) in [("-xn", 75), ("-e --nb", 75), ("-nsx", 75), ("-nxs", 0)] {
        status(&format!("k {options}")).expect(expected);
    }
    for _ in 0..2 {
        assert_eq!(status("job -q --once-per 36500d").expect(0).err, "");
    }
    output(default_timeouts::on(&fleet), words("acquire -qh --ttl 1m")).expect(2);
}

#[test]
fn a_nested_run_says_that_it_waits_for_its_parent() {
    let fleet = Fleet::start(1);
    output(on(&fleet), words("acquire --prefix other: a --ttl 1m")).expect(0);
    for (outer, inner, warnings) in [
        ("a", "a", 1),
        ("a --shared", "a", 1),
        ("a", "a --prefix other:", 0),
    ] {
        let nested = format!("run b -- {BINARY} run {inner} -q --wait 1s -- true");
        let said = output(
            on(&fleet),
            run(outer, &[&[BINARY][..], &words(&nested)].concat()),
        );
        let warned = said.expect(75).err.matches("waiting for its own parent");
        assert_eq!(warned.count(), warnings, "{said:?}");
    }
}
