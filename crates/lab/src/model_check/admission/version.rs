//! The kinds of client that can share the masters, and their common settings.

use super::world::{MASTERS, MAX_TTL};
use quorumlock::quorum::{Admission, AdmissionConfig, Drift, MarkerEditor, RestartPolicy, Rules};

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
    /// It does not read the marker after its grants.
    Unchecked,
    /// It has half the deployment's maximum TTL.
    Misconfigured,
    /// It is prepared for halving the maximum TTL.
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
            Self::Current | Self::Unchecked => {}
            Self::Misconfigured => config.max_ttl = MAX_TTL / 2,
            Self::Changing => next_max_ttl = Some(MAX_TTL / 2),
        }
        MarkerEditor::new(config, next_max_ttl)
    }

    pub(super) fn machine<R: Rules>(self, settings: Settings) -> Admission<R> {
        Admission::new(self.editor::<R>(settings).config())
    }
}
