//! Lock keys, and their mapping to advisory lock numbers.
//!
//! A name maps to the same number as in sqlx's `PgAdvisoryLock`: the first eight bytes, little-endian,
//! of unsalted HKDF-SHA256. The name also becomes the session's `application_name`, which makes
//! holders identifiable and collisions detectable.

use crate::error::names::Resources;
use crate::master::Keys;
use crate::quorum::{BadInput, MAX_KEY_BYTES, MAX_STORED_KEY_BYTES, bounded_name, check_key_up_to};
use hkdf::Hkdf;
use sha2::Sha256;
use std::fmt;
use std::sync::Arc;

/// sqlx's HKDF context string.
const INFO: &[u8] = b"SQLx (Rust) Postgres advisory lock";

/// Starts the `application_name` of a session that holds or awaits a lock.
pub(super) const LABEL_PREFIX: &str = "quorumlock ";
/// The server truncates a longer `application_name`.
const MAX_LABEL_LEN: usize = 63;

/// Identifies a PostgreSQL lock: a name (text or bytes), an `i64`, or a pair of `i32`.
///
/// Names are hashed into the `i64` key space. Pairs have a separate key space.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Repr);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Repr {
    Name(Arc<[u8]>),
    Number(i64),
    Pair(i32, i32),
}

/// The numeric key of an advisory lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LockId {
    One(i64),
    Pair(i32, i32),
}

/// A key as it is sent to the server.
#[derive(Clone, Debug)]
pub(super) struct ServerKey {
    pub(super) id: LockId,
    /// The session's `application_name`.
    pub(super) label: String,
}

impl Key {
    /// The number that other clients pass to `pg_advisory_lock`; `None` for a pair.
    ///
    /// A handle's [prefix](super::Builder::prefix) is not included.
    pub fn number(&self) -> Option<i64> {
        match self.on_server(&[]).id {
            LockId::One(number) => Some(number),
            LockId::Pair(..) => None,
        }
    }

    /// The key as errors and events have it.
    pub(super) fn resources(&self) -> Resources {
        match &self.0 {
            Repr::Name(name) => Keys::One(Arc::clone(name)).into(),
            Repr::Number(_) | Repr::Pair(..) => {
                Resources::AdvisoryKey(self.to_string().into_bytes().into())
            }
        }
    }

    /// Rejects empty, reserved and oversized names.
    pub(super) fn check(&self, prefix: &[u8]) -> Result<(), BadInput> {
        self.check_up_to(prefix, MAX_KEY_BYTES)
    }

    /// As [`check`](Self::check), for a call that only inspects.
    pub(super) fn check_stored(&self, prefix: &[u8]) -> Result<(), BadInput> {
        self.check_up_to(prefix, MAX_STORED_KEY_BYTES)
    }

    fn check_up_to(&self, prefix: &[u8], limit: usize) -> Result<(), BadInput> {
        match &self.0 {
            Repr::Name(name) if name.is_empty() || prefix.is_empty() => {
                check_key_up_to(name, limit)
            }
            Repr::Name(name) => check_key_up_to(&[prefix, bounded_name(name)].concat(), limit),
            Repr::Number(_) | Repr::Pair(..) => Ok(()),
        }
    }

    /// Computes the number and label. The prefix applies only to names.
    pub(super) fn on_server(&self, prefix: &[u8]) -> ServerKey {
        match &self.0 {
            Repr::Name(name) if prefix.is_empty() => ServerKey::of_name(name),
            Repr::Name(name) => ServerKey::of_name(&[prefix, name].concat()),
            Repr::Number(number) => ServerKey {
                id: LockId::One(*number),
                label: format!("{LABEL_PREFIX}{self}"),
            },
            Repr::Pair(first, second) => ServerKey {
                id: LockId::Pair(*first, *second),
                label: format!("{LABEL_PREFIX}{self}"),
            },
        }
    }
}

impl ServerKey {
    fn of_name(name: &[u8]) -> Self {
        let mut digest = [0_u8; 12];
        if Hkdf::<Sha256>::new(None, name)
            .expand(INFO, &mut digest)
            .is_err()
        {
            unreachable!("twelve bytes are less than one digest");
        }
        let [a, b, c, d, e, f, g, h, checksum @ ..] = digest;
        Self {
            id: LockId::One(i64::from_le_bytes([a, b, c, d, e, f, g, h])),
            label: label_of(name, u32::from_le_bytes(checksum)),
        }
    }
}

/// Quotes the name. A long one is truncated and followed by a checksum.
fn label_of(name: &[u8], checksum: u32) -> String {
    let whole = format!("{LABEL_PREFIX}\"{}\"", name.escape_ascii());
    if whole.len() <= MAX_LABEL_LEN {
        return whole;
    }
    let checksum = format!("\"~{checksum:08x}");
    format!("{}{checksum}", &whole[..MAX_LABEL_LEN - checksum.len()])
}

/// The name that `label` quotes in full, if that is the name of lock `id`. Any session can set any label.
pub(super) fn name_in_label(label: &str, id: LockId) -> Option<Vec<u8>> {
    let quoted = label.strip_prefix(LABEL_PREFIX)?;
    let name = unescape(quoted.strip_prefix('"')?.strip_suffix('"')?)?;
    (ServerKey::of_name(&name).id == id).then_some(name)
}

/// Reverses `escape_ascii`.
fn unescape(text: &str) -> Option<Vec<u8>> {
    let mut bytes = text.bytes();
    let mut plain = Vec::new();
    while let Some(byte) = bytes.next() {
        if byte != b'\\' {
            plain.push(byte);
            continue;
        }
        plain.push(match bytes.next()? {
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'x' => {
                let digits = [bytes.next()?, bytes.next()?];
                u8::from_str_radix(str::from_utf8(&digits).ok()?, 16).ok()?
            }
            other => other,
        });
    }
    Some(plain)
}

impl LockId {
    /// The SQL expression that calls an advisory lock function on this lock.
    pub(super) fn call(self, function: &str, shared: bool) -> String {
        let suffix = if shared { "_shared" } else { "" };
        match self {
            Self::One(number) => format!("{function}{suffix}('{number}'::int8)"),
            Self::Pair(a, b) => format!("{function}{suffix}('{a}'::int4, '{b}'::int4)"),
        }
    }

    /// `classid`, `objid` and `objsubid` in `pg_locks`.
    pub(super) fn in_pg_locks(self) -> (u32, u32, i16) {
        match self {
            Self::One(number) => {
                let [a, b, c, d, e, f, g, h] = number.to_be_bytes();
                let halves = (
                    u32::from_be_bytes([a, b, c, d]),
                    u32::from_be_bytes([e, f, g, h]),
                );
                (halves.0, halves.1, 1)
            }
            Self::Pair(first, second) => (first.cast_unsigned(), second.cast_unsigned(), 2),
        }
    }

    /// Reverses [`in_pg_locks`](Self::in_pg_locks).
    pub(super) fn from_pg_locks(classid: u32, objid: u32, objsubid: i16) -> Self {
        match objsubid {
            2 => Self::Pair(classid.cast_signed(), objid.cast_signed()),
            _ => Self::One(((u64::from(classid) << 32) | u64::from(objid)).cast_signed()),
        }
    }

    /// The key with these numbers.
    pub(super) fn key(self) -> Key {
        match self {
            Self::One(number) => number.into(),
            Self::Pair(first, second) => (first, second).into(),
        }
    }
}

impl From<&Self> for Key {
    fn from(key: &Self) -> Self {
        key.clone()
    }
}

impl From<&str> for Key {
    fn from(name: &str) -> Self {
        Self::from(name.as_bytes())
    }
}

impl From<&String> for Key {
    fn from(name: &String) -> Self {
        Self::from(name.as_bytes())
    }
}

impl From<String> for Key {
    fn from(name: String) -> Self {
        Self::from(name.as_bytes())
    }
}

impl From<&[u8]> for Key {
    fn from(name: &[u8]) -> Self {
        Self(Repr::Name(Arc::from(name)))
    }
}

impl From<i64> for Key {
    fn from(number: i64) -> Self {
        Self(Repr::Number(number))
    }
}

impl From<(i32, i32)> for Key {
    fn from((first, second): (i32, i32)) -> Self {
        Self(Repr::Pair(first, second))
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Repr::Name(name) => name.escape_ascii().fmt(f),
            Repr::Number(number) => number.fmt(f),
            Repr::Pair(first, second) => write!(f, "{first}, {second}"),
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Repr::Name(name) => write!(f, "Key({:?})", crate::master::Text(name)),
            Repr::Number(_) | Repr::Pair(..) => write!(f, "Key({self})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected number is from the documentation of sqlx's `PgAdvisoryLock::new`.
    #[test]
    fn names_have_the_numbers_that_sqlx_gives_them() {
        let check = |name: &str, number| assert_eq!(Key::from(name).number(), Some(number));
        check(
            "my first Postgres advisory lock!",
            -5_560_419_505_042_474_287,
        );
    }

    #[test]
    fn label_fits_and_distinguishes_names() {
        let label = |key: Key| key.on_server(b"").label;
        assert_eq!(label("payment:1".into()), "quorumlock \"payment:1\"");
        assert_eq!(label("a\"\n".into()), "quorumlock \"a\\\"\\n\"");
        assert_eq!(label(7.into()), "quorumlock 7");
        assert_eq!(label((1, -2).into()), "quorumlock 1, -2");
        let long = |end: &str| label(format!("{}{end}", "x".repeat(100)).into());
        assert_eq!(long("a").len(), MAX_LABEL_LEN);
        assert_ne!(long("a"), long("b"));
    }

    #[test]
    fn a_prefix_applies_only_to_names() {
        let (whole, part) = (Key::from("app:job"), Key::from("job"));
        assert_eq!(whole.on_server(b"").id, part.on_server(b"app:").id);
        assert_eq!(Key::from(7).on_server(b"app:").id, LockId::One(7));
        assert_eq!(Key::from("").check(b"app:"), Err(BadInput::EmptyResource));
        assert_eq!(
            Key::from("lock:x").check(b"quorum"),
            Err(BadInput::ReservedResource)
        );
    }

    #[test]
    fn pg_locks_shows_the_halves_of_a_number() {
        assert_eq!(LockId::One(-1).in_pg_locks(), (u32::MAX, u32::MAX, 1));
        assert_eq!(LockId::One((5 << 32) + 6).in_pg_locks(), (5, 6, 1));
        assert_eq!(LockId::Pair(5, -1).in_pg_locks(), (5, u32::MAX, 2));

        for id in [
            LockId::One(i64::MIN + 6),
            LockId::One(-1),
            LockId::Pair(-5, 1),
        ] {
            let (classid, objid, objsubid) = id.in_pg_locks();
            assert_eq!(LockId::from_pg_locks(classid, objid, objsubid), id);
        }
    }

    #[test]
    fn a_label_names_only_the_lock_with_its_hash() {
        for byte in 0..=u8::MAX {
            let name = [b'a', byte, b'x', b'4', b'1'];
            let key = ServerKey::of_name(&name);
            assert_eq!(name_in_label(&key.label, key.id), Some(name.to_vec()));
            assert_eq!(name_in_label(&key.label, LockId::One(7)), None);
        }

        let shortened = ServerKey::of_name(&[b'x'; 100]);
        for label in [
            &*shortened.label,
            "quorumlock \"",
            r#"quorumlock "\""#,
            r#"quorumlock "\x4""#,
            r#"quorumlock "\xé""#,
        ] {
            assert_eq!(name_in_label(label, shortened.id), None, "{label}");
        }
    }
}
