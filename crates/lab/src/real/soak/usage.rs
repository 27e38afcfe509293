//! Reads a process's resource usage from `/proc`.

use std::fs;
use std::path::PathBuf;

/// The resource usage of a process, for leak detection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Resident memory in KiB.
    pub resident_kib: u64,
    /// Open files and connections.
    pub descriptors: usize,
    /// Threads.
    pub threads: usize,
}

impl Usage {
    /// Returns `None` if `/proc` is unavailable or the process has exited.
    pub(super) fn of(process: u32) -> Option<Self> {
        let of = PathBuf::from(format!("/proc/{process}"));
        let status = fs::read_to_string(of.join("status")).ok()?;
        let resident = status
            .lines()
            .find_map(|line| line.strip_prefix("VmRSS:"))?;
        Some(Self {
            resident_kib: resident.trim().strip_suffix(" kB")?.trim().parse().ok()?,
            descriptors: fs::read_dir(of.join("fd")).ok()?.count(),
            threads: fs::read_dir(of.join("task")).ok()?.count(),
        })
    }

    /// Whether usage has not grown since `earlier`, apart from normal fluctuation.
    pub(crate) fn is_steady_since(&self, earlier: &Self) -> bool {
        /// Slack for memory that the allocator retains after a burst, on top of 25% growth.
        const MEMORY_SLACK_KIB: u64 = 16 * 1024;
        /// Slack for reconnects and pub/sub connections.
        const COUNT_SLACK: usize = 16;
        self.resident_kib <= earlier.resident_kib * 5 / 4 + MEMORY_SLACK_KIB
            && self.descriptors <= earlier.descriptors + COUNT_SLACK
            && self.threads <= earlier.threads + COUNT_SLACK
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_counted_and_growth_is_seen() {
        let usage = Usage::of(std::process::id()).expect("/proc is readable");
        assert!(usage.resident_kib > 100 && usage.descriptors > 2 && usage.threads > 0);
        assert!(usage.is_steady_since(&usage));
        let leaks = Usage {
            descriptors: usage.descriptors + 100,
            ..usage
        };
        assert!(!leaks.is_steady_since(&usage));
    }
}
