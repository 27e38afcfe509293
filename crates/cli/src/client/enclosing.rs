//! Tells the commands under a `run` which locks it holds, so that they notice waiting for one.
//!
//! The variable lists one hash per enclosing `run`, of its masters, prefix and resource.

use quorumlock::quorum::stable_hash;

use crate::client::settings::Settings;
use crate::output::sanitize::mask_url;

pub(crate) const VARIABLE: &str = "QUORUMLOCK_ENCLOSING";

/// The variable's value for a COMMAND that runs under the lock on `resource`.
pub(crate) fn with(settings: &Settings, resource: &[u8]) -> String {
    let outer = std::env::var(VARIABLE).unwrap_or_default();
    let all = format!("{outer} {}", hash(settings, resource));
    all.trim_start().to_owned()
}

/// Whether an enclosing `run` holds the lock on `resource`.
pub(crate) fn holds(settings: &Settings, resource: &[u8]) -> bool {
    std::env::var(VARIABLE).is_ok_and(|outer| {
        let own = hash(settings, resource);
        outer.split(' ').any(|other| other == own)
    })
}

fn hash(settings: &Settings, resource: &[u8]) -> String {
    let urls = settings.masters().unwrap_or_default();
    let mut urls: Vec<String> = urls.iter().map(|url| mask_url(url)).collect();
    urls.sort();
    let prefix = settings.prefix().unwrap_or_default();
    let lock = [urls.join(" ").as_bytes(), b" ", prefix, resource].concat();
    format!("{:x}", stable_hash(&lock))
}
