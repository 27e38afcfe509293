//! Processor time.

use procfs_core::FromRead;
use procfs_core::process::Stat;

/// Microseconds of processor time of this process, user and system.
pub fn cpu_micros() -> u64 {
    cpu_micros_of(std::process::id())
}

/// The same for any process.
pub fn cpu_micros_of(pid: u32) -> u64 {
    let stat = Stat::from_file(format!("/proc/{pid}/stat")).unwrap();
    // These are in ticks of 10 ms.
    (stat.utime + stat.stime) * 10_000
}
