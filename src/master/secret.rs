//! Takes secrets out of what servers say: some repeat the words that they do not know (R29).

/// What of a secret's beginning has to be kept as the secret itself.
const TELLING: usize = 8;

/// The text without a secret, if it has that, or the beginning of it as a quoted word: servers cut
/// long words that they repeat.
pub(super) fn without_secret(text: &str, secret: &str) -> Option<String> {
    const MASK: &str = "***";
    if secret.is_empty() {
        return None;
    }
    let mut told = text.replace(secret, MASK);
    let beginning: String = secret.chars().take(TELLING).collect();
    // The search only moves forward: a secret may itself look like the mask.
    let mut from = 0;
    while let Some(at) = told[from..].find(&beginning).map(|at| from + at) {
        if told[..at].ends_with(['\'', '`', '"']) {
            let same = told[at..].chars().zip(secret.chars());
            let same = same.take_while(|(one, other)| one == other);
            let length: usize = same.map(|(one, _)| one.len_utf8()).sum();
            told.replace_range(at..at + length, MASK);
            from = at + MASK.len();
        } else {
            from = at + beginning.chars().next().map_or(1, char::len_utf8);
        }
    }
    (told != text).then_some(told)
}

/// One line, whatever a server says: errors are read as one paragraph.
pub(super) fn one_line(text: &str) -> String {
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
        let check = |told: &str, expected: Option<&str>| {
            let masked = without_secret(told, "correct horse battery staple");
            assert_eq!(masked.as_deref(), expected, "{told}");
        };
        let whole = "unknown word correct horse battery staple";
        check(whole, Some("unknown word ***"));
        let cut = "beginning with: 'AUTH' 'correct horse b' ";
        check(cut, Some("beginning with: 'AUTH' '***' "));
        let older = "beginning with: `AUTH`, `correct horse b`, ";
        check(older, Some("beginning with: `AUTH`, `***`, "));
        // Words of its own tell nothing, and a few letters little.
        check("this is not correct horse-play", None);
        check("unknown word 'correct'", None);
    }
}
