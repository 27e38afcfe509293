//! What processes use, by Linux's `/proc`, and what this one may use.

use procfs_core::FromRead;
use procfs_core::process::{Stat, Status};
use rustix::process::{Resource, getrlimit, setrlimit};

/// Microseconds of processor time, user and system.
pub(crate) fn cpu_micros(pid: u32) -> f64 {
    let stat = Stat::from_file(format!("/proc/{pid}/stat")).unwrap();
    // These are in ticks of 10 ms.
    (stat.utime + stat.stime) as f64 * 1e4
}

pub(crate) fn resident_bytes() -> f64 {
    let status = Status::from_file("/proc/self/status").unwrap();
    status.vmrss.unwrap() as f64 * 1024.0
}

/// Servers that start afterwards inherit the limit.
pub(crate) fn raise_descriptor_limit() {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit).unwrap();
}
