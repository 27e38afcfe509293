//! Real packet loss, confined to a network namespace of the test's own.
#![expect(clippy::print_stdout, reason = "passes on what the test measured")]

use quorumlock_masters::Server;
use std::process::Command;

/// Runs the calling test again in a new network namespace, and returns `false` there.
///
/// Prints the lines of its output that contain `figure`.
pub(crate) fn passed_in_own_namespace(figure: &str) -> bool {
    const OUTER: &str = "QUORUMLOCK_TEST_OUTER_NAMESPACE";
    let namespace = std::fs::read_link("/proc/self/ns/net").unwrap();
    if let Some(outer) = std::env::var_os(OUTER) {
        assert_ne!(namespace, outer, "the rules would apply to the host");
        run("ip", &["link", "set", "lo", "up"]);
        return false;
    }

    let thread = std::thread::current();
    let output = Command::new("unshare")
        .args(["--map-root-user", "--net"])
        .arg(std::env::current_exe().unwrap())
        .args(["--include-ignored", "--nocapture", "--exact"])
        .arg(thread.name().unwrap())
        .env(OUTER, namespace)
        .output()
        .unwrap();

    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(stdout.contains("1 passed"), "{stdout}\n{stderr}");
    let figures = stdout.lines().filter(|line| line.contains(figure));
    figures.for_each(|line| println!("{line}"));
    true
}

fn run(program: &str, args: &[&str]) {
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap());
    let output = Command::new(program).args(args).env("PATH", path).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{program} {args:?}: {output:?}");
}

/// Drops this share of the packets to and from each of `servers`, and none of any other.
pub(crate) fn drop_packets(servers: &[Server], percent: u8) {
    // On input, the sender learns nothing of the loss.
    let mut script = "add table ip faults; \
        add chain ip faults input { type filter hook input priority 0; }; \
        flush chain ip faults input"
        .to_owned();
    for server in servers {
        for end in ["sport", "dport"] {
            let port = server.port();
            let chance = format!("numgen random mod 100 <= {}", percent - 1);
            script += &format!("; add rule ip faults input tcp {end} {port} {chance} drop");
        }
    }
    run("nft", &[&script]);
}
