//! The kinds of client that can share the masters, and their common settings.

use super::world::{MASTERS, MAX_TTL};
use quorumlock::quorum::{
    Admission, AdmissionConfig, Drift, Marker, MarkerEditor, Observation, Order, RestartPolicy,
    Rules, ServerTime,
};
use std::time::Duration;

/// What all clients of one search have in common.
#[derive(Clone, Copy, Debug)]
pub(super) struct Settings {
    pub(super) policy: RestartPolicy,
    /// The length of a roll call in ticks: one or zero.
    pub(super) roll_call: u8,
    pub(super) holders: Holders,
}

/// How soon a client that holds the lock checks the masters, and objects to a roll call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Holders {
    /// Never: it is frozen, cut off or detached.
    Silent,
    /// At any time, or never.
    Late,
    /// Within a tick, unless its lock ends by then: it is running and can reach the masters.
    Running,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Version {
    Current,
    /// The first release, which trusts the marker alone, reads it only on a connect, and holds no
    /// roll call. Unlike that release, it leaves a master unmarked until it reaches a quorum, unless
    /// the rules disable `AGREED_TTL`.
    FirstRelease,
    /// A current client with half the deployment's maximum TTL.
    Misconfigured,
    /// A current client that is prepared for halving the maximum TTL.
    Changing,
}

impl Version {
    pub(super) fn editor<R: Rules>(self, settings: Settings) -> MarkerEditor<R> {
        let mut config = AdmissionConfig {
            masters: MASTERS,
            max_ttl: MAX_TTL,
            drift: Drift::from_ppm(0),
            policy: settings.policy,
            // With the drift allowance, this is exactly a tick.
            roll_call: MAX_TTL / 2 * u32::from(settings.roll_call),
        };
        let mut next_max_ttl = None;

        match self {
            Self::Current => {}
            Self::FirstRelease => config.roll_call = Duration::ZERO,
            Self::Misconfigured => config.max_ttl = MAX_TTL / 2,
            Self::Changing => next_max_ttl = Some(MAX_TTL / 2),
        }
        MarkerEditor::new(config, next_max_ttl)
    }

    pub(super) fn machine<R: Rules>(self, settings: Settings) -> Admission<R> {
        Admission::new(self.editor::<R>(settings).config())
    }

    /// Applies `order` to `seen`, and returns the marker to pass to the client's machine.
    pub(super) fn apply<R: Rules>(
        self,
        settings: Settings,
        master: usize,
        order: Order,
        seen: &mut Observation,
        witnessed: &[Option<Marker>],
    ) -> Option<Marker> {
        if self == Self::FirstRelease {
            let stored = seen.marker;
            seen.marker = order.result_under::<R>(stored, &seen.server);

            // Its commit says that the master has never lost data.
            if seen.marker != stored
                && let Some(marker) = seen.marker.as_mut().filter(|marker| marker.by_roll_call)
            {
                (marker.since, marker.by_roll_call) = (ServerTime::ZERO, false);
            }
            return seen.marker;
        }

        let editor = self.editor::<R>(settings);
        if let Some(marker) = editor.edit(master, order, seen, witnessed) {
            (seen.marker, seen.lineage_changed) = (Some(marker), false);
        }
        editor.interpret(seen, witnessed[master])
    }
}
