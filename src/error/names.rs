//! Formats resource names for errors and logs: quoted, escaped and truncated.

use crate::master::{Keys, Quoted};
use std::fmt;

/// How many characters, or bytes if it is not text, of a resource's name an error shows.
const SHOWN_NAME: usize = 80;

/// Displays one resource name.
pub(super) struct Name<'a>(pub(super) &'a [u8]);

/// What an error or an event is about.
#[derive(Clone, Debug)]
pub(crate) enum Resources {
    Named(Keys),
    /// PostgreSQL's `7` or `7, 42`, which is another lock than the name with that text.
    #[cfg(feature = "postgres")]
    AdvisoryKey(crate::master::Key),
}

impl Resources {
    pub(super) fn len(&self) -> usize {
        match self {
            Self::Named(names) => names.len(),
            #[cfg(feature = "postgres")]
            Self::AdvisoryKey(_) => 1,
        }
    }

    /// The first name, or the numbers as text.
    pub(crate) fn first(&self) -> &[u8] {
        match self {
            Self::Named(names) => names.first(),
            #[cfg(feature = "postgres")]
            Self::AdvisoryKey(numbers) => numbers,
        }
    }
}

impl From<Keys> for Resources {
    fn from(names: Keys) -> Self {
        Self::Named(names)
    }
}

impl From<&Keys> for Resources {
    fn from(names: &Keys) -> Self {
        Self::Named(names.clone())
    }
}

/// Displays a lock's resource, or a summary of its set.
pub(crate) struct Names<'a>(pub(crate) Option<&'a Resources>);

impl fmt::Display for Names<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            None => f.write_str("the resource"),
            Some(Resources::Named(Keys::One(name))) => Name(name).fmt(f),
            Some(Resources::Named(all @ Keys::Set(_))) => {
                let more = all.len().saturating_sub(1);
                write!(f, "the set of {} and {more} more", Name(all.first()))
            }
            #[cfg(feature = "postgres")]
            Some(Resources::AdvisoryKey(numbers)) => match numbers.contains(&b',') {
                true => write!(f, "advisory key ({})", numbers.escape_ascii()),
                false => write!(f, "advisory key {}", numbers.escape_ascii()),
            },
        }
    }
}

impl fmt::Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = self.0;
        match str::from_utf8(bytes) {
            Ok(text) => match text.char_indices().nth(SHOWN_NAME) {
                None => Quoted(text).fmt(f),
                Some((end, _)) => {
                    let cut = format!("{}…", &text[..end]);
                    write!(f, "{} ({} bytes)", Quoted(&cut), bytes.len())
                }
            },
            _ if bytes.len() <= SHOWN_NAME => write!(f, "\"{}\"", bytes.escape_ascii()),
            _ => write!(
                f,
                "\"{}…\" ({} bytes)",
                bytes[..SHOWN_NAME].escape_ascii(),
                bytes.len()
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::master::Key;

    #[test]
    fn names_are_quoted_escaped_and_cut() {
        let key = |bytes: &[u8]| Key::from(bytes);
        let check = |keys: Vec<Key>, expected: &str| {
            assert_eq!(Names(Some(&Keys::of(keys).into())).to_string(), expected);
        };
        check(vec![key(b"a b")], "\"a b\"");
        check(vec![key(b"\xff\n")], "\"\\xff\\n\"");
        let long = vec![b'x'; 100];
        let cut = format!("\"{}\u{2026}\" (100 bytes)", "x".repeat(80));
        check(vec![key(&long)], &cut);
        check(vec![key(b"b"), key(b"a")], "the set of \"b\" and 1 more");
        assert_eq!(Names(None).to_string(), "the resource");
    }
}
