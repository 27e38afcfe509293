//! Checks the `--label` option of `run` and `acquire`.

use quorumlock::quorum::MAX_LABEL_BYTES;
use quorumlock::{BadInput, DisabledFeature, Redlock};

use crate::output::failure::Failure;
use crate::output::render;

/// Rejects an oversized label before connecting.
pub(crate) fn check(label: Option<&str>) -> Result<(), Failure> {
    if label.is_some_and(|label| label.len() > MAX_LABEL_BYTES) {
        return Err(Failure::bad_input(BadInput::LabelTooLong.to_string()));
    }
    Ok(())
}

/// Says why a `--label` was not recorded. Call it on a closed handle, which has all replies.
pub(crate) fn warn_if_unrecorded(redlock: &Redlock) {
    let feature = DisabledFeature::HolderIdentity;
    if redlock.disabled_features().contains(&feature) {
        render::complain(&feature.to_string());
    }
}
