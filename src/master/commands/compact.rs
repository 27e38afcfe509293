//! Removes a Lua script's comments and layout at compile time, since its text is sent with each call.
//!
//! Empty lines go too. The comment [`EACH_CALL`] becomes the one at which `merge.rs` divides a script.
//!
//! Invariant: tokens and the line breaks between them stay. Long strings and long comments, which
//! start with `[[` or `[=`, are not supported and fail the build.

/// What precedes this comment runs once per batch.
const EACH_CALL: &[u8] = b"-- Each call starts here.";

/// The compact text of a script whose source has `N` bytes.
pub(super) struct Compact<const N: usize> {
    bytes: [u8; N],
    len: usize,
}

#[expect(clippy::panic, reason = "it runs at compile time")]
impl<const N: usize> Compact<N> {
    pub(super) const fn new(source: &str) -> Self {
        let mut text = Self {
            bytes: [0; N],
            len: 0,
        };

        let mut rest = source.as_bytes();
        while let [byte, tail @ ..] = rest {
            let is_long = matches!(
                rest,
                [b'[', b'[' | b'=', ..] | [b'-', b'-', b'[', b'[' | b'=', ..]
            );
            assert!(!is_long, "a script has a long string or comment");

            rest = match byte {
                b'\'' | b'"' => text.push_string(*byte, tail),
                b'-' if starts_with(tail, b"-") => {
                    if starts_with(rest, EACH_CALL) {
                        text.push(b'\n');
                    }
                    end_of_line(rest)
                }
                // A checkout on Windows may have CRLF.
                b' ' | b'\r' => {
                    if matches!(tail, [next, ..] if would_join(text.last(), *next)) {
                        text.push(b' ');
                    }
                    tail
                }
                b'\n' if text.last() == b'\n' => tail,
                _ => {
                    text.push(*byte);
                    tail
                }
            };
        }
        text
    }

    pub(super) const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.len).0) {
            Ok(text) => text,
            Err(_) => panic!("only whole characters were removed"),
        }
    }

    /// The last byte. The start of the text counts as that of a line.
    const fn last(&self) -> u8 {
        match self.len {
            0 => b'\n',
            len => self.bytes[len - 1],
        }
    }

    const fn push(&mut self, byte: u8) {
        self.bytes[self.len] = byte;
        self.len += 1;
    }

    /// Copies a string, of which `rest` follows the opening `quote`. Returns what follows the string.
    const fn push_string<'a>(&mut self, quote: u8, mut rest: &'a [u8]) -> &'a [u8] {
        self.push(quote);
        let mut is_escaped = false;
        while let [byte, tail @ ..] = rest {
            self.push(*byte);
            if *byte == quote && !is_escaped {
                return tail;
            }
            is_escaped = *byte == b'\\' && !is_escaped;
            rest = tail;
        }
        panic!("a script has a string without an end");
    }
}

/// Whether two tokens that end and start with these bytes need the space between them.
const fn would_join(left: u8, right: u8) -> bool {
    is_word(left) && is_word(right)
        || matches!(
            (left, right),
            (b'-', b'-') | (b'[', b'[') | (b'0'..=b'9', b'.') | (b'.', b'.' | b'0'..=b'9')
        )
}

const fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

const fn starts_with(text: &[u8], prefix: &[u8]) -> bool {
    let mut at = 0;
    while at < prefix.len() && at < text.len() && text[at] == prefix[at] {
        at += 1;
    }
    at == prefix.len()
}

/// Skips to the next line break.
const fn end_of_line(mut rest: &[u8]) -> &[u8] {
    while let [byte, tail @ ..] = rest
        && *byte != b'\n'
    {
        rest = tail;
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::master::Script;

    fn compact(source: &str) -> String {
        Compact::<200>::new(source).as_str().to_owned()
    }

    #[test]
    fn comments_and_layout_are_removed() {
        let source = "-- It's a heading.\n\nif a  and b then -- Why.\n\n  f(a, #b + 1)\nend\n";
        for source in [source, &source.replace('\n', "\r\n")] {
            assert_eq!(compact(source), "if a and b then\nf(a,#b+1)\nend\n");
        }
    }

    #[test]
    fn strings_stay_and_tokens_do_not_join() {
        assert_eq!(
            compact(r#"f(' -- ', "' ", '\' ', '\\', 1 .. 2, a - -b)"#),
            r#"f(' -- ',"' ",'\' ','\\',1 .. 2,a- -b)"#
        );
    }

    #[test]
    fn only_the_marked_line_divides_a_script() {
        let source = "a()\n\nb()\n\n-- Each call starts here.\n\nc()\n\nd()\n";
        assert_eq!(compact(source), "a()\nb()\n\nc()\nd()\n");

        for text in [Script::Queue, Script::Readers].map(Script::text) {
            assert_eq!(text.matches("\n\n").count(), 1, "{text}");
            assert!(!text.contains("--"), "{text}");
        }
    }

    #[test]
    #[should_panic(expected = "a long string or comment")]
    fn a_long_comment_is_rejected() {
        compact("--[[ one\ntwo ]]");
    }
}
