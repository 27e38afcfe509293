//! Finds the signals that this process ignores. Asking `sigaction` would need unsafe code.

use std::process::{Command, Stdio};
use std::sync::LazyLock;

use rustix::process::Signal;

use super::ENDING;

/// The mask of ignored signals; empty if it cannot be found.
pub(super) fn ignored_at_start() -> u64 {
    static PROBED: LazyLock<Option<u64>> = LazyLock::new(|| from_shell(Command::new("/bin/sh")));
    let mask = if cfg!(target_os = "linux") {
        from_proc()
    } else {
        *PROBED
    };
    mask.unwrap_or(0)
}

fn from_proc() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    u64::from_str_radix(mask?.trim(), 16).ok()
}

/// Probes the ending signals and TSTP. A shell inherits ignored signals, and POSIX forbids it to trap them.
fn from_shell(mut shell: Command) -> Option<u64> {
    const SCRIPT: &str = r#"
        mask=0
        for number do
            ignored=1
            trap ignored=0 "$number"
            kill "-$number" $$
            mask=$((mask | ignored << (number - 1)))
        done
        echo "$mask"
    "#;
    let signals = ENDING.iter().chain([&Signal::TSTP]);
    let mut child = shell
        .args(["-c", SCRIPT, "sh"])
        .args(signals.map(|signal| signal.as_raw().to_string()))
        .env_clear()
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()
        .ok()?;
    let printed = child.stdout.take().map(std::io::read_to_string);
    // This fails if SIGCHLD is ignored, and `Command::output` would then discard the answer.
    drop(child.wait());
    printed?.ok()?.trim().parse().ok()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_shell_reports_the_ignored_signals() {
        for shell in ["/bin/sh", "/bin/bash"] {
            for (names, mask) in [
                ("PIPE", 0),
                ("HUP", 0b1),
                ("INT,QUIT", 0b110),
                ("TERM,TSTP", 1 << 14 | 1 << 19),
            ] {
                let mut command = Command::new("/usr/bin/env");
                command.args([
                    "--default-signal",
                    &format!("--ignore-signal={names}"),
                    shell,
                ]);
                assert_eq!(from_shell(command), Some(mask), "{shell}, {names}");
            }
        }
    }
}
