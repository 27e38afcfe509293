//! Makes text safe to print: no passwords, no terminal escapes, nothing that a shell would expand.

use std::io::{self, Write};

use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde_json::ser::{CharEscape, CompactFormatter, Formatter};
use serde_json::{Serializer, Value};

const MASK: &str = "***";

/// Whether a terminal obeys a character instead of showing it. Bidi controls count, because they let one name pass for
/// another.
pub(crate) fn is_terminal_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Escapes terminal controls other than line feeds.
pub(crate) fn escape_controls(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if c != '\n' && is_terminal_control(c) {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    escaped
}

/// Serializes JSON whose strings stay inert in a terminal, and in a shell that evaluates them by mistake.
///
/// Between double quotes a shell interprets only the characters that become `\uXXXX` here. `\"` and `\\` would not do: in
/// locales such as GBK a backslash can be taken for the second byte of a character.
pub(crate) fn write_json(stream: impl Write, value: &Value) -> io::Result<()> {
    let mut serializer = Serializer::with_formatter(stream, InertStrings);
    Ok(value.serialize(&mut serializer)?)
}

/// As [`write_json`], into a string.
pub(crate) fn json(value: &Value) -> String {
    let mut text = Vec::new();
    // A `Value` always serializes, and a `Vec` accepts every write.
    drop(write_json(&mut text, value));
    String::from_utf8_lossy(&text).into_owned()
}

struct InertStrings;

impl Formatter for InertStrings {
    fn write_string_fragment<W>(&mut self, stream: &mut W, fragment: &str) -> io::Result<()>
    where
        W: ?Sized + Write,
    {
        let mut written = 0;
        for (at, c) in fragment.char_indices() {
            if matches!(c, '$' | '`') || is_terminal_control(c) {
                write!(stream, "{}\\u{:04x}", &fragment[written..at], u32::from(c))?;
                written = at + c.len_utf8();
            }
        }
        stream.write_all(&fragment.as_bytes()[written..])
    }

    fn write_char_escape<W>(&mut self, stream: &mut W, escape: CharEscape) -> io::Result<()>
    where
        W: ?Sized + Write,
    {
        match escape {
            CharEscape::Quote => stream.write_all(br"\u0022"),
            CharEscape::ReverseSolidus => stream.write_all(br"\u005c"),
            other => CompactFormatter.write_char_escape(stream, other),
        }
    }
}

/// Splits after the first `scheme://` that a master can have.
fn split_master_url(value: &str) -> Option<(&str, &str)> {
    const SCHEMES: [&str; 9] = [
        "redis",
        "rediss",
        "valkey",
        "valkeys",
        "unix",
        "+sentinel",
        "+cluster",
        "postgres",
        "postgresql",
    ];
    let lowercase = value.to_ascii_lowercase();
    let (at, separator) = lowercase.match_indices("://").find(|(at, _)| {
        SCHEMES
            .iter()
            .any(|scheme| lowercase[..*at].ends_with(scheme))
    })?;
    Some(value.split_at(at + separator.len()))
}

/// Whether the value contains a master's URL with credentials.
pub(crate) fn has_master_credentials(value: &str) -> bool {
    split_master_url(value).is_some_and(|(_, rest)| mask_credentials(rest) != rest)
}

/// Masks the credentials in one value, if it is a URL.
///
/// A URL that cannot be a master's is masked only in its authority: `https://host/@bob` is an ordinary resource name.
pub(crate) fn mask_url(value: &str) -> String {
    let (other, master) = split_master_url(value).unwrap_or((value, ""));
    let mut parts = other.split_inclusive("://");
    let mut masked = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let authority = part.split(['/', '?', '#']).next().unwrap_or_default();
        match authority.rfind('@') {
            Some(at) => masked.extend([MASK, &part[at..]]),
            None => masked.push_str(part),
        }
    }
    masked + &mask_credentials(master)
}

/// Masks a value that was refused, and so may be a mistyped URL, `user:password@host` or libpq's `password=word`.
pub(crate) fn mask_refused(value: &str) -> String {
    match value.split_once(':') {
        Some((scheme, rest)) if rest.starts_with("//") && password_start(scheme).is_none() => {
            format!("{scheme}://{}", mask_credentials(&rest[2..]))
        }
        None if password_start(value).is_none() => value.to_owned(),
        _ => mask_credentials(value),
    }
}

/// Where the value of the first `pass=` or `password=` begins. libpq allows spaces before the `=`, and a
/// URL can percent-encode the name.
fn password_start(text: &str) -> Option<usize> {
    text.match_indices('=').find_map(|(at, _)| {
        let name = text[..at].rsplit('=').next()?.trim_end();
        let name = percent_decode_str(name)
            .decode_utf8_lossy()
            .to_ascii_lowercase();
        (name.ends_with("pass") || name.ends_with("password")).then_some(at + 1)
    })
}

/// Keeps only what lies between the last `@` and a password parameter: a password may contain any delimiter.
fn mask_credentials(text: &str) -> String {
    let end = password_start(text);
    let start = text.rfind('@');
    let kept = text.get(start.unwrap_or(0)..end.unwrap_or(text.len()));
    let mask = |cut: Option<usize>| cut.map_or("", |_| MASK);
    kept.map_or(MASK.to_owned(), |kept| {
        [mask(start), kept, mask(end)].concat()
    })
}

/// Masks URLs in a finished message. This is a safety net: values are masked whole before they are quoted.
///
/// Every message of the library passes through here, so this also gives its hints the names of flags.
pub(crate) fn redact(text: &str) -> String {
    const OUR_HINTS: [&str; 3] = ["://[USER:PASSWORD@]", "://USER:PASSWORD@", "://:PASSWORD@"];
    let word = |word: &str| {
        let (word, space) = word.split_at(word.trim_end().len());
        if word.matches('@').count() == 1 && OUR_HINTS.iter().any(|hint| word.contains(hint)) {
            [word, space].concat()
        } else {
            mask_url(word) + space
        }
    };
    crate::output::hints::with_flags(text)
        .split_inclusive(char::is_whitespace)
        .map(word)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_keep_everything_but_credentials() {
        for text in [
            "redis://[USER:PASSWORD@]HOST",
            "write rediss://:PASSWORD@host:6380, with",
            "redis://host:1 is down",
            "the name user:bob@example",
            "https://x/@bob",
        ] {
            assert_eq!(redact(text), text);
        }
        for (text, expected) in [
            ("'redis://u:s3'cret@host:1' and", "'redis://***@host:1' and"),
            ("redis://:s3cret@a,redis://:s3cret@b", "redis://***@b"),
            ("redis://u:p@ss/w?rd@host", "redis://***@host"),
            ("unix:///a?pass=s3&cret and", "unix:///a?pass=*** and"),
            (
                "redis+sentinel://a,b/m?replicas=2&sentinel_password=s3cret and",
                "redis+sentinel://a,b/m?replicas=2&sentinel_password=*** and",
            ),
            ("rediss+cluster://:s3/cret@a,b", "rediss+cluster://***@a,b"),
            ("postgres://a?password=s3@cret", "postgres://***"),
            ("https://u:s3cret@x/@bob", "https://***@x/@bob"),
            ("https://x,REDISS://:s3/cret@a", "https://x,REDISS://***@a"),
        ] {
            assert_eq!(redact(text), expected);
        }
        assert_eq!(mask_refused("u:s3 cret@host"), "***@host");
    }
}
