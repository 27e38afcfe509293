//! What editors, shells and environment files do to text: encodings, quotes and stray whitespace.

use super::ConfigError;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The largest master list or PEM file, in bytes (4 MiB).
pub const MAX_FILE_BYTES: usize = 4 << 20;

/// Opening and closing quotes, including those that word processors substitute.
pub(super) const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];

/// Whitespace, a byte order mark or a zero-width space.
pub(super) fn is_blank(c: char) -> bool {
    c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}')
}

/// Removes surrounding whitespace and one pair of quotes, which `docker --env-file` leaves in place.
pub fn unquote(text: &str) -> &str {
    let text = text.trim_matches(is_blank);
    QUOTES
        .iter()
        .find_map(|(open, close)| text.strip_prefix(*open)?.strip_suffix(*close))
        .map_or(text, |inner| inner.trim_matches(is_blank))
}

/// Checks a key prefix that comes from an environment variable or a configuration file.
///
/// A prefix is never cleaned up: other clients may be using the same bytes as they are, and clients
/// with different prefixes do not exclude each other.
///
/// # Errors
/// The prefix has a control character, or whitespace or quotes around it.
pub fn check_prefix(prefix: &[u8]) -> Result<(), ConfigError> {
    let text = String::from_utf8_lossy(prefix);
    let found = if text.contains('\r') {
        "a carriage return (from a file with Windows line ends?)"
    } else if text.contains(char::is_control) {
        "a line break or another control character"
    } else if unquote(&text) != text {
        "whitespace or quotes around it"
    } else {
        return Ok(());
    };
    Err(ConfigError::new(format!(
        "the prefix has {found}, which would become part of every key, so clients with the clean \
         prefix would not be excluded; remove that"
    )))
}

/// Reads a configuration file in UTF-8, or in UTF-16 with a byte order mark.
///
/// Invalid sequences become U+FFFD, so a comment in another encoding does no harm.
///
/// # Errors
/// The file cannot be read, or is larger than [`MAX_FILE_BYTES`].
pub(crate) fn read_file(path: impl AsRef<Path>) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?
        .take(MAX_FILE_BYTES as u64 + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() > MAX_FILE_BYTES {
        let message = format!("the file exceeds the limit of {} MiB", MAX_FILE_BYTES >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }

    // A byte order mark overrides the encoding.
    let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
    Ok(text.into_owned())
}
