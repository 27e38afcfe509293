//! The random value that proves ownership (R4).
//!
//! A token is text, because redis-rs 1.x passes compare values through a lossy conversion to
//! UTF-8: a binary token would be mangled and never match again.

use std::fmt;
use std::sync::Arc;

/// An owner token: the random value that proves who holds a lock.
///
/// Generated tokens are version 4 UUIDs (122 random bits) as 32 hexadecimal digits. Each attempt
/// gets a new one, so a delayed rollback cannot delete a later attempt's key. An adopted token can
/// be any non-empty text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(Arc<str>);

impl Token {
    /// A token out of 16 random bytes, stamped as a version 4 UUID.
    pub fn from_random_bytes(mut bytes: [u8; 16]) -> Self {
        bytes[6] = (bytes[6] & 0x0f) | 0x40;
        bytes[8] = (bytes[8] & 0x3f) | 0x80;
        let mut text = [0_u8; 32];
        for (index, byte) in bytes.into_iter().enumerate() {
            text[index * 2] = HEX[usize::from(byte >> 4)];
            text[index * 2 + 1] = HEX[usize::from(byte & 0x0f)];
        }
        Self(Arc::from(str::from_utf8(&text).unwrap_or_default()))
    }

    /// Whether a stored value has the format of a [generated](Self::from_random_bytes) token.
    pub fn is_generated(value: &[u8]) -> bool {
        value.len() == 32
            && value.iter().all(|digit| HEX.contains(digit))
            && value[12] == b'4'
            && b"89ab".contains(&value[16])
    }

    /// Makes a generated token a reader's. The prefix lets any process extend or release a shared lock
    /// by its token alone.
    #[must_use]
    pub fn shared(&self) -> Self {
        Self(format!("{SHARED_PREFIX}{self}").into())
    }

    /// Whether this is a [reader's](Self::shared) token.
    pub fn is_shared(&self) -> bool {
        let digits = self.0.strip_prefix(SHARED_PREFIX).unwrap_or_default();
        digits.len() == 32 && digits.bytes().all(|digit| HEX.contains(&digit))
    }

    /// Wraps an existing token.
    pub fn from_text(text: &str) -> Self {
        Self(Arc::from(text))
    }

    /// The token as stored on the masters.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

const SHARED_PREFIX: &str = "shared-";
const HEX: &[u8; 16] = b"0123456789abcdef";

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token({})", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_a_version_4_uuid_in_hexadecimal() {
        assert_eq!(
            Token::from_random_bytes([0xff; 16]).as_str(),
            "ffffffffffff4fffbfffffffffffffff"
        );
        assert_eq!(
            Token::from_random_bytes([0; 16]).as_str(),
            "00000000000040008000000000000000"
        );
    }

    #[test]
    fn every_byte_keeps_its_place() {
        let bytes = std::array::from_fn(|index| u8::try_from(index * 0x11).unwrap());
        assert_eq!(
            Token::from_random_bytes(bytes).as_str(),
            "00112233445546778899aabbccddeeff"
        );
    }

    #[test]
    fn differs_where_the_bytes_differ() {
        let mut bytes = [7; 16];
        let one = Token::from_random_bytes(bytes);
        bytes[0] = 8;
        assert_ne!(one, Token::from_random_bytes(bytes));
    }
}
