//! The clocks of the models of a sole master. Times are ticks since the start.

use quorumlock::quorum::{
    AdmissionConfig, Drift, MarkerEditor, Moment, RestartPolicy, Rules, ServerTime,
};
use std::time::Duration;

/// With the drift allowance, a roll call is one tick and a quarantine is the lifetime of a lock.
pub(super) const TICK: Duration = Duration::from_millis(1_002);

pub(super) fn server_time(tick: u8) -> ServerTime {
    ServerTime::from_millis(1_000_000).plus(TICK * u32::from(tick))
}

pub(super) fn moment(tick: u8) -> Moment {
    Moment::ZERO.plus(TICK * u32::from(tick))
}

/// The editor for locks that last `lifetime` ticks.
pub(super) fn editor<R: Rules>(lifetime: u8) -> MarkerEditor<R> {
    let config = AdmissionConfig {
        masters: 1,
        max_ttl: Duration::from_secs(lifetime.into()),
        drift: Drift::from_ppm(0),
        policy: RestartPolicy::Usual,
        roll_call: Duration::from_secs(1),
    };
    MarkerEditor::new(config, None)
}
