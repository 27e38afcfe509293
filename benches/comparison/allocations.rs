//! Heap allocations per cycle of quorumlock and rslock, on five local masters.
//!
//! A program of its own, because counting would slow down the client that allocates more.

mod clients;

use clients::{Client, NAMES};
use quorumlock_bench::Report;
use quorumlock_masters::Fleet;
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use std::alloc::System;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Allocations and reallocations of the whole process, redis-rs and Tokio included.
async fn per_cycle(fleet: &Fleet, client: &Client, tasks: usize) -> f64 {
    let region = Region::new(ALLOCATOR);
    let cycles = client.run(fleet, tasks).await.len();
    let counted = region.change();
    (counted.allocations + counted.reallocations) as f64 / cycles as f64
}

#[tokio::main]
async fn main() -> ExitCode {
    let fleet = Fleet::start(5);
    let clients = Client::both(&fleet).await;
    let mut counts = [0.0; 2];
    for tasks in [1, 64, 512] {
        for (side, name) in NAMES.into_iter().enumerate() {
            counts[side] = per_cycle(&fleet, &clients[side], tasks).await;
            let count = counts[side];
            println!("{name:<10} {tasks:>3} tasks: {count:>5.1} allocations per cycle");
        }
    }
    let mut report = Report::default();
    let ratio = counts[0] / counts[1];
    report.at_most("allocations, 512 tasks, ratio to rslock", ratio, 0.15);
    report.finish()
}
