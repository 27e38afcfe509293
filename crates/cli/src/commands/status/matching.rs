//! Finds locks by glob pattern, with a bounded SCAN on every master.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use futures_util::future::join_all;
use quorumlock::__private::layout::{LEDGER_KEY, MARKER_KEY};
use quorumlock::quorum::{Certainty, quorum_of};
use quorumlock::{KeyState, MasterStatus, Membership, Redlock, Verdict};

use super::Snapshot;
use crate::client::direct::{self, Entry, KeyFilter, QueryResult, ScanEnd, escape_glob};
use crate::client::settings::Settings;
use crate::output::failure::Failure;
use crate::sys::exit::Exit;

/// How many locks are shown at most.
const MAX_LOCKS: usize = 1_000;
/// Resources per status request; small enough for a busy connection.
const BATCH_SIZE: usize = 32;
/// Other libraries' tokens encode at least this many random bytes.
const MIN_TOKEN_BYTES: usize = 16;
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct Found {
    pub(super) snapshots: Vec<Snapshot>,
    /// Whether the scan or the list was truncated, and why.
    pub(super) end: ScanEnd,
    /// Whether each master has answered the scan.
    pub(super) scanned: Vec<bool>,
}

/// Returns all locks, and leaves out other data with an expiry.
///
/// This library's locks are recognized by the format of their value, whatever their TTL, since
/// Python's `compat` may exceed the maximum. Another library's lock is
/// recognized by the same long value on a quorum of independent servers. With a single server, that
/// would match cache entries too, so such locks are left out.
pub(super) async fn all(redlock: &Redlock, settings: &Settings) -> Result<Found, Failure> {
    let mut found = find(redlock, settings, KeyFilter::OwnLocks, b"*").await?;
    if redlock.memberships().len() > 1 {
        let others = find(redlock, settings, KeyFilter::Expiring, b"*")
            .await?
            .snapshots;
        let max_ttl = settings.max_ttl().unwrap_or(super::LONGEST_TTL);
        let is_lock = |other: &Snapshot| may_be_held(other) && has_plausible_ttl(other, max_ttl);
        found.snapshots.extend(others.into_iter().filter(is_lock));
        found.snapshots.sort_by(|a, b| a.resource.cmp(&b.resource));
        found.snapshots.dedup_by(|a, b| a.resource == b.resource);
    }
    Ok(found)
}

/// Whether a quorum has the same long value, or may have had it.
fn may_be_held(snapshot: &Snapshot) -> bool {
    let status = &snapshot.status;
    let has_token = |master: &MasterStatus| matches!(master.state(), KeyState::Held { token, .. } if token.len() >= MIN_TOKEN_BYTES);
    (matches!(status.verdict(), Verdict::Held { .. }) || status.certainty() == Certainty::Unknown)
        && status.masters().iter().any(has_token)
}

/// Whether the key's TTL is possible for a lock. Any TTL is if some master has no usable restart
/// marker, since only the marker confirms that all clients keep to `max_ttl`.
fn has_plausible_ttl(snapshot: &Snapshot, max_ttl: Duration) -> bool {
    snapshot.status.masters().iter().any(|master| {
        matches!(
            master.membership(),
            Membership::Unwatched | Membership::BadMarker
        ) || matches!(master.state(), KeyState::Held { ttl_left, .. } if *ttl_left <= max_ttl)
    })
}

/// Returns the currently locked resources that match `pattern`.
pub(super) async fn query(
    redlock: &Redlock,
    settings: &Settings,
    pattern: &OsStr,
) -> Result<Found, Failure> {
    find(redlock, settings, KeyFilter::Expiring, pattern.as_bytes()).await
}

async fn find(
    redlock: &Redlock,
    settings: &Settings,
    filter: KeyFilter,
    pattern: &[u8],
) -> Result<Found, Failure> {
    let prefix = settings.prefix().unwrap_or_default();
    let (names, end, scanned) = names(settings, filter, prefix, pattern).await?;
    let mut snapshots = Vec::new();
    for batch in names.chunks(BATCH_SIZE) {
        let status = redlock.status_all(batch).await?;
        let status = batch.iter().cloned().zip(status);
        // Skip keys that were released since the scan, or are not locks.
        let taken = status.filter(|(name, status)| match status.verdict() {
            Verdict::Free | Verdict::NotALock => false,
            // `NAME#writers` lists waiting writers in the format of a read lock, but is no lock.
            Verdict::Shared { .. } | Verdict::Unknown => !name.ends_with(b"#writers"),
            _ => true,
        });
        snapshots.extend(taken.map(|(resource, status)| Snapshot::new(resource, status)));
    }
    Ok(Found {
        snapshots,
        end,
        scanned,
    })
}

/// Scans all masters. Returns the matching resource names, how the scans ended, and
/// whether each master has answered.
async fn names(
    settings: &Settings,
    filter: KeyFilter,
    prefix: &[u8],
    pattern: &[u8],
) -> Result<(Vec<Vec<u8>>, ScanEnd, Vec<bool>), Failure> {
    let entries = direct::entries(settings)?;
    let pattern = [&escape_glob(prefix), pattern].concat();
    let result = join_all(entries.iter().map(|entry| scan(entry, filter, &pattern))).await;
    let answered = result.iter().filter(|result| result.is_ok()).count();
    // This many masters intersect every quorum, so no held lock is missed.
    let needed = entries.len() - quorum_of(entries.len()) + 1;
    if answered < needed {
        let refusals = entries.iter().zip(&result);
        let refusal = refusals.filter_map(|(entry, result)| {
            Some(format!(
                "{}: {}",
                entry.address,
                result.as_ref().err()?.text
            ))
        });
        let why: Vec<String> = refusal.collect();
        let message = format!(
            "cannot list locks: SCAN succeeded on {answered} of {} masters, but needs {needed}\n  {}",
            entries.len(),
            why.join("\n  ")
        );
        return Err(Failure::new("unreachable", Exit::Unavailable, message));
    }
    let scanned = result.iter().map(Result::is_ok).collect();
    let mut names = BTreeSet::new();
    let mut end = ScanEnd::Complete;
    for (keys, master_end) in result.into_iter().flatten() {
        end = end.max(master_end);
        names.extend(
            keys.iter()
                .filter_map(|key| key.strip_prefix(prefix).map(<[u8]>::to_vec)),
        );
    }
    names.remove(&[][..]);
    if names.len() > MAX_LOCKS {
        end = end.max(ScanEnd::TooManyMatches);
    }
    Ok((names.into_iter().take(MAX_LOCKS).collect(), end, scanned))
}

async fn scan(
    entry: &Entry,
    filter: KeyFilter,
    pattern: &[u8],
) -> QueryResult<(Vec<Vec<u8>>, ScanEnd)> {
    let mut connection = entry.connect(REPLY_TIMEOUT).await?;
    let tag = &entry.master.marker_key()[MARKER_KEY.len()..];
    let ledger = [LEDGER_KEY.as_bytes(), tag].concat();

    // A semaphore matches by its name, to which all slots but the first add a suffix.
    let slots = [pattern, b"#slot:[1-9]*"].concat();
    let may_miss_slots = !pattern.ends_with(b"*") || pattern.ends_with(br"\*");

    let (mut keys, mut end) = (Vec::new(), ScanEnd::Complete);
    for pattern in [pattern]
        .into_iter()
        .chain(may_miss_slots.then_some(&*slots))
    {
        let (stored, stored_end) = connection.scan(filter, pattern, MAX_LOCKS, None).await?;
        keys.extend(stored);
        keys.extend(connection.scan_ledger(&ledger, pattern, MAX_LOCKS).await?);
        end = end.max(stored_end);
    }
    Ok((keys, end))
}
