//! The kinds of client that can share the masters.

use super::world::{MAX_TTL, admission_config};
use quorumlock::quorum::{
    Admission, AdmissionConfig, Marker, MarkerEditor, Observation, Order, RestartPolicy, Rules,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Version {
    Current,
    /// The first release, which trusts the marker alone. Unlike that release, it leaves a master
    /// unmarked until it reaches a quorum, unless the rules disable `AGREED_TTL`.
    FirstRelease,
    /// A current client with half the deployment's maximum TTL.
    Misconfigured,
    /// A current client that is prepared for halving the maximum TTL.
    Changing,
}

impl Version {
    pub(super) fn editor<R: Rules>(self, policy: RestartPolicy) -> MarkerEditor<R> {
        let (config, half) = (admission_config(policy), MAX_TTL / 2);
        match self {
            Self::Current | Self::FirstRelease => MarkerEditor::new(config, None),
            Self::Misconfigured => MarkerEditor::new(
                AdmissionConfig {
                    max_ttl: half,
                    ..config
                },
                None,
            ),
            Self::Changing => MarkerEditor::new(config, Some(half)),
        }
    }

    pub(super) fn machine<R: Rules>(self, policy: RestartPolicy) -> Admission<R> {
        Admission::new(self.editor::<R>(policy).config())
    }

    /// Applies `order` to `seen`, and returns the marker to pass to the client's machine.
    pub(super) fn apply<R: Rules>(
        self,
        policy: RestartPolicy,
        master: usize,
        order: Order,
        seen: &mut Observation,
        witnessed: &mut [Option<Marker>],
    ) -> Option<Marker> {
        if self == Self::FirstRelease {
            seen.marker = order.result_under::<R>(seen.marker, &seen.server);
            return seen.marker;
        }
        let (editor, before) = (self.editor::<R>(policy), witnessed[master]);
        if let Some(marker) = editor.edit(master, order, seen, witnessed) {
            (seen.marker, seen.lineage_changed) = (Some(marker), false);
        }
        witnessed[master] = editor.membership(seen, before).or(before);
        editor.interpret(seen, before)
    }
}
