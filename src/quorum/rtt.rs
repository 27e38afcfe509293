//! Estimates the round-trip time, for the probe timeout and for timing the last attempt (R13, R14).

use std::time::Duration;

/// The minimum probe timeout, well above a local network's latency.
const MIN_PROBE_TIMEOUT: Duration = Duration::from_millis(10);
/// The probe timeout, in average rounds.
const ROUNDS: u32 = 3;
/// A sample has a weight of 1/8, which damps outliers but follows a lasting change quickly.
const WEIGHT: u32 = 8;

/// An exponential moving average of the time that a round takes.
#[derive(Clone, Copy, Debug, Default)]
pub struct RttEstimator {
    average: Option<Duration>,
}

impl RttEstimator {
    /// Records how long a round sent to all masters took to decide.
    pub fn handle_round(&mut self, took: Duration) {
        self.average = Some(match self.average {
            None => took,
            Some(average) => (average / WEIGHT * (WEIGHT - 1)).saturating_add(took / WEIGHT),
        });
    }

    /// How long to wait for a probed master: at most half of the round's `timeout`.
    pub fn probe_timeout(&self, timeout: Duration) -> Duration {
        let average = self.average.unwrap_or_default();
        average
            .saturating_mul(ROUNDS)
            .max(MIN_PROBE_TIMEOUT)
            .min(timeout / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn the_probe_timeout_follows_the_round_trip_time() {
        let mut rtt = RttEstimator::default();
        assert_eq!(
            rtt.probe_timeout(TIMEOUT),
            MIN_PROBE_TIMEOUT,
            "nothing is known yet"
        );
        rtt.handle_round(ms(40));
        assert_eq!(rtt.probe_timeout(TIMEOUT), ms(120));
        rtt.handle_round(ms(400));
        assert!(rtt.probe_timeout(TIMEOUT) < ms(300), "one slow round");
        for _ in 0..60 {
            rtt.handle_round(Duration::from_micros(200));
        }
        assert_eq!(rtt.probe_timeout(TIMEOUT), MIN_PROBE_TIMEOUT, "near again");
        rtt.handle_round(Duration::MAX);
        assert_eq!(rtt.probe_timeout(TIMEOUT), ms(500), "never more than half");
    }
}
