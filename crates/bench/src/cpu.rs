//! Processor time.

/// Microseconds of processor time of this process, user and system.
pub fn cpu_micros() -> u64 {
    cpu_micros_of(std::process::id())
}

/// The same for any process.
pub fn cpu_micros_of(pid: u32) -> u64 {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    let fields: Vec<&str> = stat
        .rsplit(')')
        .next()
        .unwrap()
        .split_whitespace()
        .collect();
    let ticks: u64 = fields[11].parse::<u64>().unwrap() + fields[12].parse::<u64>().unwrap();
    // `utime` and `stime` are in ticks of 10 ms.
    ticks * 10_000
}
