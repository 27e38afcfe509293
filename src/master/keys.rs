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
    /// A set, locked atomically by scripts (rule R20 in `docs/verification.md`).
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

    /// The approximate encoded size, for sizing buffers: 16 bytes per key are for RESP framing.
    pub(crate) fn bytes(&self) -> usize {
        self.iter().map(|key| key.len() + 16).sum()
    }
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
}
