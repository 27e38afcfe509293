//! Checks clock skew and drift, server stalls, and timeouts against measured latency.

use std::time::Duration;

use crate::commands::doctor::advice;
use crate::commands::doctor::findings::{Finding, named, on, unknown, unreported};
use crate::commands::doctor::readings::{ClockReading, Deployment};
use crate::output::durations::{show, show_finely, show_roughly};

/// Tolerated skew; far more than NTP leaves.
const MAX_SKEW: Duration = Duration::from_millis(500);
/// Resolution of `TIME`: servers cache the clock across commands.
const CLOCK_RESOLUTION: Duration = Duration::from_millis(5);

/// How far a master's clock is from this host's: ahead (positive) or behind, in microseconds.
fn offset(reading: &ClockReading) -> i128 {
    let half = reading.answered.since(reading.sent) / 2;
    micros(reading.server_time) - micros(reading.here.saturating_sub(half))
}

fn micros(span: Duration) -> i128 {
    i128::try_from(span.as_micros()).unwrap_or(i128::MAX)
}

/// Converts the absolute value to a duration.
fn span(micros: i128) -> Duration {
    Duration::from_micros(u64::try_from(micros.unsigned_abs()).unwrap_or(u64::MAX))
}

pub(super) fn clocks(deployment: &Deployment) -> Vec<Finding> {
    let read = || {
        deployment
            .reached()
            .filter_map(|(index, server)| Some((index, server.clock.as_ref().ok()?)))
    };
    let mut offsets: Vec<i128> = read().map(|(_, readings)| offset(&readings[1])).collect();
    offsets.sort_unstable();
    let (what, fix) = (
        "the clock's offset and rate",
        "Allow TIME (+time). Behind a proxy that answers it itself, check the servers' clocks directly.",
    );
    let mut findings = unknown("clocks", deployment, what, fix, |server| {
        server.clock.as_ref().err()
    });
    let Some(&middle) = offsets.get(offsets.len().saturating_sub(1) / 2) else {
        return findings;
    };
    findings.extend(read().filter_map(|(index, readings)| rate(deployment, index, readings)));
    // One clock alone can only be compared with ours.
    let median = if offsets.len() > 1 { middle } else { 0 };
    for (index, readings) in read() {
        let apart = offset(&readings[1]) - median;
        let by = span(apart);
        let round_trip = readings[1].answered.since(readings[1].sent);
        if by <= MAX_SKEW.saturating_add(round_trip) {
            continue;
        }
        let way = if apart > 0 { "ahead of" } else { "behind" };
        let others = if offsets.len() > 1 {
            "the others"
        } else {
            "this host's"
        };
        let what = format!(
            "The clock is {} {way} {others} {}.",
            show(by),
            on(deployment, &[index])
        );
        let fix = "Run a time service that slews instead of stepping, such as chrony. Set its `maxslewrate 1000` on masters and clients, since the default of 8.3% exceeds the drift allowance. Do not set the clock manually while locks are held.";
        findings.push(if by >= deployment.max_ttl {
            let why = "If the clock is stepped to the correct time, every lock there expires immediately, or that much too late.";
            Finding::danger("clocks", &[index], what).with_advice(why, fix)
        } else {
            let why = "Key expiry uses this clock: if it is stepped to the correct time, locks there expire early or late.";
            Finding::warning("clocks", &[index], what).with_advice(why, fix)
        });
    }
    if findings.is_empty() && deployment.covers_all_reached(offsets.len()) {
        let apart = offsets
            .last()
            .zip(offsets.first())
            .map_or(0, |(last, first)| last - first);
        // The local wall clock does not affect locks, but its offset can help with debugging.
        let own = show_finely(span(middle));
        let text = if offsets.len() == 1 {
            format!("The master's clock and this host's agree within {own}.")
        } else {
            let apart = show_finely(span(apart));
            format!("The masters' clocks agree within {apart}; this host's is {own} off.")
        };
        findings.push(Finding::ok("clocks", text));
    }
    findings
}

/// Reports a clock whose rate provably differs from the local one by more than the drift allowance.
fn rate(
    deployment: &Deployment,
    index: usize,
    [first, last]: &[ClockReading; 2],
) -> Option<Finding> {
    // The shortest and the longest time that can have passed between the two readings.
    let least = last
        .sent
        .since(first.answered)
        .saturating_sub(CLOCK_RESOLUTION);
    let most = last
        .answered
        .since(first.sent)
        .saturating_add(CLOCK_RESOLUTION);
    let server_time = last.server_time.saturating_sub(first.server_time);
    let allowance = |span: Duration| span / 100;
    let slow = server_time.saturating_add(allowance(server_time)) < least;
    let fast = server_time > most.saturating_add(allowance(most));
    if !slow && !fast {
        return None;
    }
    let how = if slow { "slow" } else { "fast" };
    let what = format!(
        "The clock runs too {how} {}: it counted {} in {}.",
        on(deployment, &[index]),
        show(server_time),
        show(last.answered.since(first.sent))
    );
    Some(Finding::danger("clocks", &[index], what).with_advice(
        "Locks expire earlier or later than their holders expect; the drift allowance covers only 1%.",
        "Run doctor again in case the clock was being adjusted. With chrony, set `maxslewrate 1000` on that master and this host. Otherwise check the clock source or hypervisor.",
    ))
}

/// Older stalls are ignored.
const STALL_WINDOW: Duration = Duration::from_hours(24);

pub(super) fn stalls(deployment: &Deployment) -> Vec<Finding> {
    let what = "whether the server has stalled";
    let fix =
        "Check SLOWLOG and LATENCY LATEST manually, or allow them (+slowlog|get +latency|latest).";
    let mut findings = unknown("stalls", deployment, what, fix, |server| {
        server.stalls.as_ref().err()
    });
    let (what, fix) = (
        "whether a fork has stalled the server",
        "Watch its latency.",
    );
    findings.extend(unreported("stalls", deployment, what, fix, |info| {
        info.lacks_number("latest_fork_usec")
    }));
    for (index, server) in deployment.reached() {
        let reported = server.stalls.iter().flatten();
        let lately = reported.filter(|stall| stall.ago.is_none_or(|ago| ago < STALL_WINDOW));
        let Some(worst) = lately.max() else {
            continue;
        };
        let ago = worst.ago.map(|ago| format!(", {} ago", show_roughly(ago)));
        let who = named(deployment, &[index]);
        let what = format!(
            "A stall of {} on {who} was caused by {}{}.",
            show(worst.took),
            worst.by,
            ago.unwrap_or_default()
        );
        findings.push(Finding::warning("stalls", &[index], what).with_advice(
            "Votes and extensions fail if they take longer than the per-master timeout.",
            "Keep slow commands and large data off the masters. Then wait a day, or clear this finding with SLOWLOG RESET and LATENCY RESET; for a fork, use CONFIG RESETSTAT. These commands need an administrator.",
        ));
    }
    if findings.is_empty() && deployment.covers_all_reached(deployment.with_info().count()) {
        findings.push(Finding::ok(
            "stalls",
            "No long stalls in the last 24 hours.",
        ));
    }
    findings
}

/// Reports a timeout or maximum TTL that is too short for the measured latency.
pub(super) fn limits(deployment: &Deployment) -> Vec<Finding> {
    let Some(advice) = advice::advise(deployment) else {
        return Vec::new();
    };
    let all: Vec<usize> = (0..deployment.masters.len()).collect();
    let mut findings = Vec::new();
    if let Some(timeout) = deployment
        .timeout
        .filter(|timeout| *timeout < advice.slowest)
    {
        let what = format!(
            "The per-master timeout of {} is below the slowest measured reply, {}.",
            show(timeout),
            show_finely(advice.slowest)
        );
        let fix = format!(
            "Use --timeout {}, or omit it to derive the timeout from the TTL.",
            show(advice.timeout)
        );
        findings.push(
            Finding::warning("limits", &all, what)
                .with_advice("Slow replies count as failed votes.", &fix),
        );
    }
    if deployment.max_ttl < advice.min_ttl {
        let what = format!(
            "The maximum TTL of {} is below the recommended minimum for this network, {}.",
            show(deployment.max_ttl),
            show(advice.min_ttl)
        );
        findings.push(Finding::warning("limits", &all, what).with_advice(
            "A failed extension cannot be retried in time.",
            "Raise --max-ttl on all clients. After each restart, a master then grants no lock for that long.",
        ));
    }
    findings
}
