//! Redacts secrets from error replies; servers echo the arguments of unknown commands
//! (rule R29 in `VERIFICATION.md`).

/// A quoted prefix of at least this many characters is redacted too.
const MIN_PREFIX: usize = 8;

/// Redacts `secret` and quoted prefixes of it, since servers truncate the arguments that they echo.
/// Returns `None` if nothing changed.
pub(crate) fn without_secret(text: &str, secret: &str) -> Option<String> {
    const MASK: &str = "***";
    if secret.is_empty() {
        return None;
    }

    let mut redacted = text.replace(secret, MASK);
    let prefix: String = secret.chars().take(MIN_PREFIX).collect();
    // The search only moves forward: a secret may itself look like the mask.
    let mut from = 0;
    while let Some(at) = redacted[from..].find(&prefix).map(|at| from + at) {
        if redacted[..at].ends_with(['\'', '`', '"']) {
            let same = redacted[at..].chars().zip(secret.chars());
            let same = same.take_while(|(one, other)| one == other);
            let length: usize = same.map(|(one, _)| one.len_utf8()).sum();
            redacted.replace_range(at..at + length, MASK);
            from = at + MASK.len();
        } else {
            from = at + prefix.chars().next().map_or(1, char::len_utf8);
        }
    }

    (redacted != text).then_some(redacted)
}

/// Collapses whitespace and control characters, so that a server's text stays on one line.
pub(crate) fn one_line(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    words
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masking_ends_for_a_secret_of_asterisks() {
        assert_eq!(without_secret("unknown word '***'", "***"), None);
    }

    #[test]
    fn a_secret_is_masked_whole_and_cut() {
        let check = |redacted: &str, expected: Option<&str>| {
            let masked = without_secret(redacted, "correct horse battery staple");
            assert_eq!(masked.as_deref(), expected, "{redacted}");
        };
        let whole = "unknown word correct horse battery staple";
        check(whole, Some("unknown word ***"));
        let cut = "beginning with: 'AUTH' 'correct horse b' ";
        check(cut, Some("beginning with: 'AUTH' '***' "));
        let older = "beginning with: `AUTH`, `correct horse b`, ";
        check(older, Some("beginning with: `AUTH`, `***`, "));
        // Unquoted or short prefixes are kept.
        check("this is not correct horse-play", None);
        check("unknown word 'correct'", None);
    }
}
