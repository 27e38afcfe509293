//! Runs the library against the masters, so that `doctor` reports what clients do.

use std::time::Duration;

use quorumlock::{Answer, Diagnosis, Error, MasterAddress, Redlock, Restarts};

use crate::client::session;
use crate::client::settings::Settings;
use crate::output::failure::Failure;
use crate::output::sanitize::redact;

/// The TTL of the trial lock.
const TTL: Duration = Duration::from_secs(10);

/// Returns how a client would treat each master, without changing any.
pub(super) async fn diagnose(settings: &Settings) -> Result<Vec<Diagnosis>, Failure> {
    let redlock = session::connect(settings, session::read_only(settings), None).await?;
    Ok(redlock.diagnose(settings.restarts()).await?)
}

/// Acquires, extends and releases `key`, which starts with `prefix`, on one master.
///
/// The error is the master's fault if it has one, without credentials.
pub(super) async fn try_lock(
    master: &MasterAddress,
    prefix: &[u8],
    key: &[u8],
    timeout: Duration,
) -> Result<(), String> {
    let cycle = async {
        let builder = Redlock::builder()
            .master(master.clone())
            .prefix(prefix)
            .restarts(Restarts::Off);
        let redlock = builder.attempt_timeout(timeout).connect().await?;
        let resource = key.strip_prefix(prefix).unwrap_or(key);
        let guard = redlock.lock(resource).ttl(TTL).try_acquire().await?;
        guard.extend(TTL).await?;
        guard.release().await
    };

    cycle.await.map(drop).map_err(|error: Error| {
        let cause = match error.masters().first().map(|master| master.answer()) {
            Some(Answer::Failed(fault)) => fault.to_string(),
            _ => error.to_string(),
        };
        redact(&cause)
    })
}
