//! Properties of the connection string parser, for property tests and for the fuzzer in `fuzz/`.

use super::conninfo::{ALIASES, KEYS, parse};
use percent_encoding::percent_decode_str;

/// Parses `text` as a connection string, and as the password in one.
///
/// # Panics
/// If the password changes another parameter, or appears in an error.
pub(crate) fn connection_string(text: &str) {
    for prefix in ["", "postgres://", "postgres://host?"] {
        drop(parse(&format!("{prefix}{text}")));
    }
    // A password that spells out a parameter makes a different, valid URL.
    let decoded = percent_decode_str(text).decode_utf8_lossy();
    let mut keys = KEYS
        .iter()
        .map(|(key, _)| *key)
        .chain(ALIASES.map(|(alias, _)| alias));
    if keys.any(|key| decoded.contains(&format!("{key}="))) {
        return;
    }
    match parse(&format!("postgres://user:{text}zq@host:1/db")) {
        Ok(mut params) => {
            params.remove("password");
            assert_eq!(Ok(params), parse("postgres://user@host:1/db"));
        }
        Err(error) => assert!(!error.contains("zq"), "{error}"),
    }
}
