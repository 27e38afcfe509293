//! Input validation, done before any request is sent.

use super::MAX_PERMITS;
use std::fmt;
use std::time::Duration;

/// Prefix of quorumlock's internal keys; resources may not use it.
pub const RESERVED_PREFIX: &[u8] = b"quorumlock:";

/// Maximum length in bytes of a key that is locked, including the prefix (64 KiB).
///
/// A wait can take 200 times its key in memory. Keys of up to 4 MiB can still be inspected and released.
pub const MAX_KEY_BYTES: usize = 64 << 10;

/// Maximum length of a key that is only inspected or released. Version 0.2.0 stored such keys.
#[cfg(feature = "client")]
pub(crate) const MAX_STORED_KEY_BYTES: usize = 4 << 20;

/// Maximum number of resources in one lock. A master blocks other clients while it locks a set.
pub const MAX_SET_SIZE: usize = 20_000;

/// Maximum total length of one lock's keys (16 MiB).
pub const MAX_SET_BYTES: usize = 16 << 20;

/// Maximum length of a holder's label in bytes.
pub const MAX_LABEL_BYTES: usize = 512;

/// How many bytes of a key an error shows.
const SHOWN_KEY: usize = 80;

/// An invalid argument.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BadInput {
    /// The resource's name is empty.
    EmptyResource,
    /// The set of resources is empty.
    EmptySet,
    /// The set contains a duplicate.
    SameResourceTwice {
        /// The key of that resource.
        key: Vec<u8>,
    },
    /// The key begins with `quorumlock:`, which is reserved for counters, markers and channels.
    ReservedResource,
    /// The key is longer than [`MAX_KEY_BYTES`].
    ResourceTooLong {
        /// The key has at least this many bytes; an oversized name is not read to its end.
        bytes: usize,
    },
    /// The TTL is below the servers' resolution of one millisecond.
    TtlBelowMillisecond {
        /// The requested TTL.
        ttl: Duration,
    },
    /// The drift allowance leaves nothing of the TTL.
    TtlWithinDrift {
        /// The requested TTL.
        ttl: Duration,
        /// The clock drift allowance for this TTL.
        drift: Duration,
    },
    /// The TTL exceeds the configured maximum, or what a server can store.
    TtlTooLong {
        /// The requested TTL.
        ttl: Duration,
        /// The maximum TTL.
        longest: Duration,
    },
    /// The requested minimum validity is impossible with this TTL.
    ValidityOutOfReach {
        /// The requested minimum validity.
        least: Duration,
        /// The TTL minus the drift allowance.
        most: Duration,
    },
    /// A token is empty.
    EmptyToken,
    /// There is not exactly one fencing token per resource, or one is out of range.
    FencesMismatch,
    /// The maximum hold time has passed, so the lock cannot be extended.
    PastLongestHold,
    /// A shared lock cannot be fenced: its token would fence out the other holders.
    SharedFence,
    /// A nested request needs a fencing token, but the outer lock is not fenced.
    NestedFence,
    /// A nested request asks for a longer TTL than the owner's lock has.
    NestedTtl {
        /// The requested TTL.
        ttl: Duration,
        /// The TTL that the owner's lock was acquired with.
        outer: Duration,
    },
    /// The owner holds some of the set already, but not all of it as one lock.
    NestedInPart {
        /// The key of a resource that it holds.
        key: Vec<u8>,
    },
    /// A set exceeds [`MAX_SET_SIZE`] or [`MAX_SET_BYTES`].
    SetTooLarge,
    /// The label is longer than [`MAX_LABEL_BYTES`].
    LabelTooLong,
    /// A semaphore has no permits, or more than [`MAX_PERMITS`].
    PermitsOutOfRange {
        /// The requested number.
        permits: usize,
    },
    /// A period is zero, or shorter than a millisecond.
    PeriodTooShort,
    /// A period's offset is not below its length.
    OffsetBeyondPeriod {
        /// The requested offset.
        offset: Duration,
        /// The period's length.
        length: Duration,
    },
    /// Two options, or an option and the backend, cannot be combined.
    Incompatible {
        /// A description of the first.
        one: &'static str,
        /// A description of the second.
        other: &'static str,
    },
    /// A nested request is exclusive, but the outer lock is shared.
    NestedUpgrade,
    /// The time zone database has no zone of this name.
    UnknownTimeZone {
        /// The requested name.
        name: String,
    },
    /// A time lies outside the calendar, which ends with the year 9999.
    TimeOutOfRange,
    /// An idempotency key is empty.
    EmptyIdempotencyKey,
    /// An idempotency key is longer than [`MAX_KEY_BYTES`].
    IdempotencyKeyTooLong,
}

impl fmt::Display for BadInput {
    #[expect(clippy::too_many_lines, reason = "one message per variant")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::EmptyResource => write!(f, "the resource's name is empty"),
            Self::EmptyIdempotencyKey => write!(
                f,
                "the idempotency key is empty; give each operation its own key"
            ),
            Self::IdempotencyKeyTooLong => write!(
                f,
                "the idempotency key exceeds the limit of {} KiB; use a hash of it instead",
                MAX_KEY_BYTES >> 10
            ),
            Self::EmptySet => write!(f, "the set of resources is empty"),
            Self::SameResourceTwice { key } => {
                let shown = &key[..key.len().min(SHOWN_KEY)];
                write!(
                    f,
                    "the set of resources contains the key \"{}\" twice",
                    shown.escape_ascii()
                )
            }
            Self::ReservedResource => write!(
                f,
                "the resource's key begins with 'quorumlock:', which is reserved for internal keys"
            ),
            Self::ResourceTooLong { .. } => write!(
                f,
                "the resource's name, with any prefix, exceeds the limit of {} KiB; lock a hash of \
                 the name instead",
                MAX_KEY_BYTES >> 10
            ),
            Self::SetTooLarge => write!(
                f,
                "the set exceeds the limit of {MAX_SET_SIZE} resources or {} MiB of keys; lock one \
                 resource that stands for all of them",
                MAX_SET_BYTES >> 20
            ),
            Self::TtlBelowMillisecond { ttl } if ttl.is_zero() => {
                write!(f, "the TTL must be greater than zero")
            }
            Self::TtlBelowMillisecond { ttl } => write!(
                f,
                "a TTL of {ttl:?} is below the minimum of one millisecond"
            ),
            Self::TtlWithinDrift { ttl, drift } => write!(
                f,
                "a TTL of {ttl:?} leaves no validity: the allowance for clock drift alone is {drift:?}"
            ),
            Self::TtlTooLong { ttl, longest } => write!(
                f,
                "a TTL of {ttl:?} exceeds the maximum TTL of {longest:?} (hint: omit the TTL, since \
                 the watchdog extends the lock; to bound the work, set `max_hold`, and for a long \
                 cooldown, use a `Period`. `Redlock::set_max_ttl` can raise the maximum, but after \
                 each restart a master then grants no lock for that long)"
            ),
            Self::ValidityOutOfReach { least, most } => write!(
                f,
                "a validity of at least {least:?} was requested, but this TTL gives at most {most:?}"
            ),
            Self::LabelTooLong => {
                write!(f, "the label exceeds the limit of {MAX_LABEL_BYTES} bytes")
            }
            Self::EmptyToken => write!(f, "the token is empty"),
            Self::FencesMismatch => {
                write!(f, "expected one valid fencing token per resource")
            }
            Self::PastLongestHold => write!(
                f,
                "the maximum hold time has passed, so the lock cannot be extended"
            ),
            Self::PermitsOutOfRange { permits } => write!(
                f,
                "a semaphore needs 1 to {MAX_PERMITS} permits, not {permits}"
            ),
            Self::PeriodTooShort => write!(f, "the period must be at least one millisecond"),
            Self::OffsetBeyondPeriod { offset, length } => write!(
                f,
                "the offset of {offset:?} must be less than the period of {length:?}"
            ),
            Self::UnknownTimeZone { name } => write!(
                f,
                "unknown time zone {name:?}; use an IANA name such as Europe/Berlin"
            ),
            Self::TimeOutOfRange => write!(f, "the time is outside the calendar's range"),
            Self::Incompatible { one, other } => write!(f, "{one} cannot be used with {other}"),
            Self::NestedUpgrade => write!(
                f,
                "a shared lock cannot be upgraded; release it before requesting the exclusive lock"
            ),
            Self::SharedFence => write!(f, "a shared lock cannot have a fencing token"),
            Self::NestedFence => write!(
                f,
                "a nested request needs a fencing token, but the outer lock is not fenced"
            ),
            Self::NestedTtl { ttl, outer } => write!(
                f,
                "a nested request needs a TTL of {ttl:?}, but the outer lock has only {outer:?}"
            ),
            Self::NestedInPart { key } => write!(
                f,
                "the owner already holds the key \"{}\", but not the whole set as one lock; lock the whole set first",
                key[..key.len().min(SHOWN_KEY)].escape_ascii()
            ),
        }
    }
}

impl std::error::Error for BadInput {}

/// Validates a resource's key, which may contain arbitrary bytes.
///
/// # Errors
/// - [`BadInput::EmptyResource`] for no bytes at all.
/// - [`BadInput::ReservedResource`] for a key that begins with `quorumlock:`.
/// - [`BadInput::ResourceTooLong`] for a key over [`MAX_KEY_BYTES`].
pub fn check_key(key: &[u8]) -> Result<(), BadInput> {
    check_key_up_to(key, MAX_KEY_BYTES)
}

/// As [`check_key`], with a `limit` in bytes.
pub(crate) fn check_key_up_to(key: &[u8], limit: usize) -> Result<(), BadInput> {
    if key.is_empty() {
        return Err(BadInput::EmptyResource);
    }
    if key.starts_with(RESERVED_PREFIX) {
        return Err(BadInput::ReservedResource);
    }
    if key.len() > limit {
        return Err(BadInput::ResourceTooLong { bytes: key.len() });
    }
    Ok(())
}

/// Validates and sorts a set's keys, so that the caller's order does not matter.
///
/// # Errors
/// - [`BadInput::EmptySet`] for no keys at all.
/// - [`BadInput::SameResourceTwice`] for a key that is there twice.
/// - [`BadInput::SetTooLarge`] for a set over the limits.
/// - Whatever [`check_key_up_to`] finds with one of them.
#[cfg(feature = "client")]
pub(crate) fn sort_keys<K: AsRef<[u8]> + Ord>(
    keys: &mut [K],
    limit: usize,
) -> Result<(), BadInput> {
    if keys.is_empty() {
        return Err(BadInput::EmptySet);
    }
    for key in keys.iter() {
        check_key_up_to(key.as_ref(), limit)?;
    }
    if exceeds_set_limits(keys.len(), keys.iter().map(|key| key.as_ref().len()).sum()) {
        return Err(BadInput::SetTooLarge);
    }

    keys.sort_unstable();
    match keys.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(BadInput::SameResourceTwice {
            key: pair[0].as_ref().to_vec(),
        }),
        None => Ok(()),
    }
}

#[cfg(feature = "client")]
fn exceeds_set_limits(keys: usize, bytes: usize) -> bool {
    keys > MAX_SET_SIZE || bytes > MAX_SET_BYTES
}

/// Cuts an oversized name just past the highest limit, so that it is cheap to copy and still refused.
#[cfg(feature = "client")]
pub(crate) fn bounded_name(name: &[u8]) -> &[u8] {
    &name[..name.len().min(MAX_STORED_KEY_BYTES + 1)]
}

/// Copies a set of names, but stops just past the limits, where [`sort_keys`] refuses it.
#[cfg(feature = "client")]
pub(crate) fn bounded_set<K: for<'a> From<&'a [u8]>>(
    names: impl IntoIterator<Item: AsRef<[u8]>>,
) -> Vec<K> {
    let mut set = Vec::new();
    let mut bytes = 0;
    for name in names {
        let name = bounded_name(name.as_ref());
        bytes += name.len();
        set.push(K::from(name));
        if exceeds_set_limits(set.len(), bytes) {
            break;
        }
    }
    set
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_empty_reserved_and_oversized_keys_are_rejected() {
        let check = |key: &[u8], expected| assert_eq!(check_key(key), expected, "{key:?}");
        check(b"", Err(BadInput::EmptyResource));
        check(b"quorumlock:", Err(BadInput::ReservedResource));
        check(b"quorumlock:fence:a", Err(BadInput::ReservedResource));
        check(b"quorumlock", Ok(()));
        check(b"\x00\xff\n\r ", Ok(()));
        check(b"{tag} with spaces", Ok(()));
        check(&vec![b'x'; 65_536], Ok(()));
        let bytes = 65_537;
        check(&vec![b'x'; bytes], Err(BadInput::ResourceTooLong { bytes }));
    }

    #[test]
    #[cfg(feature = "client")]
    fn a_set_is_sorted_and_has_no_key_twice() {
        let check = |keys: &[&str], expected: Result<&[&str], BadInput>| {
            let mut sorted = keys.to_vec();
            let outcome = sort_keys(&mut sorted, MAX_KEY_BYTES);
            assert_eq!(outcome.map(|()| &*sorted), expected, "{keys:?}");
        };
        check(&[], Err(BadInput::EmptySet));
        check(&["b", "a", "ab"], Ok(&["a", "ab", "b"]));
        let twice = BadInput::SameResourceTwice { key: b"b".to_vec() };
        check(&["b", "a", "b"], Err(twice));
        check(&["b", ""], Err(BadInput::EmptyResource));
        check(&["b", "quorumlock:x"], Err(BadInput::ReservedResource));
    }
}
