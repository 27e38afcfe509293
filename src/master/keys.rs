//! A cheaply cloned list of a lock's keys.
//!
//! A single key needs no extra allocation. Prefixing, sorting and validation are up to the caller.

use super::Text;
use std::fmt;
use std::sync::Arc;

/// A key, shared by all commands for it.
pub(crate) type Key = Arc<[u8]>;

/// A lock's keys or resource names. Never empty after validation.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Keys {
    /// One resource, locked with the standard Redlock commands.
    One(Key),
    /// A set, locked atomically by scripts (rule R20 in `VERIFICATION.md`).
    Set(Arc<[Key]>),
}

impl Keys {
    /// Wraps `keys`, keeping their order.
    pub(crate) fn of(mut keys: Vec<Key>) -> Self {
        match keys.pop() {
            Some(key) if keys.is_empty() => Self::One(key),
            Some(key) => {
                keys.push(key);
                Self::Set(keys.into())
            }
            None => Self::Set(Arc::from([])),
        }
    }

    pub(crate) fn as_slice(&self) -> &[Key] {
        match self {
            Self::One(key) => std::slice::from_ref(key),
            Self::Set(keys) => keys,
        }
    }

    pub(crate) fn iter(&self) -> std::slice::Iter<'_, Key> {
        self.as_slice().iter()
    }

    pub(crate) fn len(&self) -> usize {
        self.as_slice().len()
    }

    /// The first key, which represents the set where only one can be shown.
    pub(crate) fn first(&self) -> &[u8] {
        self.as_slice().first().map_or(&[], |key| &**key)
    }

    /// Whether a proxy that honours hash tags could store these keys on different shards.
    pub(crate) fn may_span_shards(&self) -> bool {
        let Self::Set(keys) = self else {
            return false;
        };
        let tag = hash_tag(self.first());
        tag.is_none() || keys.iter().any(|key| hash_tag(key) != tag)
    }

    /// The approximate encoded size, for sizing buffers: 16 bytes per key are for RESP framing.
    pub(crate) fn bytes(&self) -> usize {
        self.iter().map(|key| key.len() + 16).sum()
    }
}

/// The part of a key that decides its shard: from its first `{` to the next `}`, unless that is empty.
pub(super) fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let tag = &key[key.iter().position(|byte| *byte == b'{')?..];
    let end = tag.iter().position(|byte| *byte == b'}')?;
    (end > 1).then_some(&tag[..=end])
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.iter().map(|key| Text(key)))
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_key_is_not_a_set_and_a_set_keeps_its_order() {
        let key = |text: &str| Key::from(text.as_bytes());
        assert_eq!(Keys::of(vec![key("a")]), Keys::One(key("a")));
        let set = Keys::of(vec![key("b"), key("a")]);
        assert_eq!(set.as_slice(), [key("b"), key("a")]);
        assert_eq!((set.len(), set.first()), (2, b"b".as_slice()));
        let none = Keys::of(Vec::new());
        assert_eq!((none.len(), none.first()), (0, b"".as_slice()));
    }

    #[test]
    fn only_the_first_braces_are_a_hash_tag() {
        assert_eq!(hash_tag(b"a}{b}{c}:"), Some(&b"{b}"[..]));
        assert_eq!(hash_tag(b"{{b}}"), Some(&b"{{b}"[..]));
        for untagged in ["", "locks:", "{}{b}", "{locks"] {
            assert_eq!(hash_tag(untagged.as_bytes()), None, "{untagged}");
        }
    }

    #[test]
    fn a_set_stays_on_one_shard_only_with_a_common_hash_tag() {
        let may_span = |names: &[&str]| {
            let keys = names.iter().map(|name| Key::from(name.as_bytes()));
            Keys::of(keys.collect()).may_span_shards()
        };
        assert!(!may_span(&["a"]));
        assert!(!may_span(&["{x}:a", "b:{x}"]));
        assert!(may_span(&["a", "b"]));
        assert!(may_span(&["{x}:a", "b"]));
        assert!(may_span(&["{x}:a", "{x}:b", "{y}:c"]));
    }
}
