//! Quotes another client's text for a message.

use std::fmt::{self, Write};
use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory};

/// Displays text like `{:?}`, but keeps the combining marks and joiners that scripts such as
/// Devanagari, Thai and Persian are written with.
pub(crate) struct Quoted<'a>(pub(crate) &'a str);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for (index, c) in self.0.char_indices() {
            match c {
                '\'' => f.write_char(c)?,
                // A mark in the first place would merge with the quote.
                _ if index == 0 => c.escape_debug().fmt(f)?,
                '\u{200c}' | '\u{200d}' => f.write_char(c)?,
                _ if c.general_category_group() == GeneralCategoryGroup::Mark => f.write_char(c)?,
                _ => c.escape_debug().fmt(f)?,
            }
        }
        f.write_char('"')
    }
}

/// Debugs a resource name or prefix as a string, or as escaped bytes if it is not UTF-8.
pub struct Text<'a>(pub &'a [u8]);

impl fmt::Debug for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match str::from_utf8(self.0) {
            Ok(text) => write!(f, "{}", Quoted(text)),
            Err(_) => write!(f, "b\"{}\"", self.0.escape_ascii()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_stay_readable_and_controls_do_not() {
        for text in ["रात का बैकअप", "สำรองข้อมูล", "می\u{200c}خواهم", "it's"]
        {
            assert_eq!(Quoted(text).to_string(), format!("\"{text}\""));
        }
        assert_eq!(
            Quoted("\u{301}a\"\\\n\x1b\u{202e}\u{2028}").to_string(),
            r#""\u{301}a\"\\\n\u{1b}\u{202e}\u{2028}""#
        );
    }
}
