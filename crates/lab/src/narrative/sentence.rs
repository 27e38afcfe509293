//! Sentences with marked participant names, which the HTML page colours, and formatting helpers.
//!
//! A sentence is built as a string in which [`Name`] wraps each name in delimiters. It never
//! contains user input, so the delimiters need no escaping.

use crate::history;
use crate::time::{Time, nanos};
use std::fmt;
use std::time::Duration;

/// Delimiters: control characters that occur in no name or text.
const MARKS: [char; 2] = ['\u{2}', '\u{3}'];

/// A sentence whose names are marked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Sentence(Vec<Part>);

/// A piece of a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// Plain text.
    Words(String),
    /// A participant's name.
    Name(Who),
}

/// A participant in a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Who {
    /// A client, counted from zero.
    Client(u8),
    /// A master, counted from zero.
    Master(u8),
    /// The protected resource.
    Account,
}

/// Displays a participant's name between delimiters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name(pub(crate) Who);

pub(crate) fn client(client: u8) -> Name {
    Name(Who::Client(client))
}

pub(crate) fn master(master: u8) -> Name {
    Name(Who::Master(master))
}

impl Sentence {
    /// Parses a string with delimited names.
    pub(crate) fn read(marked: &str) -> Self {
        let mut parts = Vec::new();
        for (index, piece) in marked.split(MARKS).enumerate() {
            // Marks come in pairs: every second piece is a name.
            match (index % 2, who(piece)) {
                (1, Some(who)) => parts.push(Part::Name(who)),
                _ if piece.is_empty() => {}
                _ => parts.push(Part::Words(piece.to_owned())),
            }
        }
        Self(parts)
    }

    /// Its pieces, in order.
    pub(crate) fn parts(&self) -> &[Part] {
        &self.0
    }
}

fn who(name: &str) -> Option<Who> {
    if let Some(number) = name.strip_prefix('M') {
        let number: u8 = number.parse().ok()?;
        return Some(Who::Master(number.checked_sub(1)?));
    }
    let letter = *name.as_bytes().first()?;
    Some(Who::Client(letter.checked_sub(b'a')?))
}

impl fmt::Display for Sentence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let part = |part: &Part| match part {
            Part::Words(words) => words.clone(),
            Part::Name(who) => who.to_string(),
        };
        f.pad(&self.0.iter().map(part).collect::<String>())
    }
}

impl fmt::Display for Who {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(client) => write!(f, "{}", history::name(*client)),
            Self::Master(master) => write!(f, "M{}", u16::from(*master) + 1),
            Self::Account => f.write_str("account"),
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", MARKS[0], self.0, MARKS[1])
    }
}

/// A time in whole milliseconds, as `1,004 ms`.
pub(crate) fn moment(at: Time) -> String {
    format!("{} ms", grouped(at.as_nanos() / 1_000_000))
}

/// A time to the microsecond, as `1,004.250 ms`.
pub fn exact(at: Time) -> String {
    let micros = at.as_nanos() / 1_000;
    format!("{}.{:03} ms", grouped(micros / 1_000), micros % 1_000)
}

/// Formats a duration in a suitable unit, such as `1.5 s`.
pub fn span(span: Duration) -> String {
    let micros = nanos(span) / 1_000;
    let (unit, name) = match micros {
        0..1_000 => return format!("{micros} µs"),
        1_000..1_000_000 => (1_000, "ms"),
        _ => (1_000_000, "s"),
    };
    let hundredths = micros * 100 / unit;
    let decimals = format!("{:02}", hundredths % 100);
    let (whole, decimals) = (grouped(hundredths / 100), decimals.trim_end_matches('0'));
    match (decimals, hundredths) {
        // Omit the decimals from 100 upwards.
        ("", _) | (_, 10_000..) => format!("{whole} {name}"),
        _ => format!("{whole}.{decimals} {name}"),
    }
}

/// Adds thousands separators.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Spells out numbers up to twelve.
pub(crate) fn number(count: usize) -> String {
    const WORDS: [&str; 13] = [
        "no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten",
        "eleven", "twelve",
    ];
    let word = WORDS.get(count);
    word.map_or_else(|| count.to_string(), |word| (*word).to_owned())
}

/// Like [`number`], but capitalized.
pub(crate) fn capital_number(count: usize) -> String {
    let word = number(count);
    let first = word[..1].to_uppercase();
    format!("{first}{}", &word[1..])
}

/// Capitalizes a leading "all". Client names stay lowercase.
pub(crate) fn capitalize(sentence: &str) -> String {
    match sentence.strip_prefix("all ") {
        Some(rest) => format!("All {rest}"),
        None => sentence.to_owned(),
    }
}

/// Lowercases the first letter for use after a colon. Names are unaffected.
pub(crate) fn uncapitalize(sentence: &str) -> String {
    let mut letters = sentence.chars();
    let first = letters.next().map(|first| first.to_ascii_lowercase());
    first.into_iter().chain(letters).collect()
}

/// `M1, M2 and M4`.
pub(crate) fn list(items: impl IntoIterator<Item = impl fmt::Display>) -> String {
    let mut items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    let last = items.pop().unwrap_or_default();
    match items.is_empty() {
        true => last,
        false => format!("{} and {last}", items.join(", ")),
    }
}

/// `all five masters`, or their names.
pub(crate) fn masters_among(mut masters: Vec<u8>, all: usize) -> String {
    masters.sort_unstable();
    masters.dedup();
    match masters.len() {
        count if count == all && all > 2 => format!("all {} masters", number(all)),
        _ => list(masters.into_iter().map(master)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_use_a_suitable_unit() {
        let check = |micros, expected| {
            assert_eq!(span(Duration::from_micros(micros)), expected);
        };
        check(190, "190 µs");
        check(1_050, "1.05 ms");
        check(100_250, "100 ms");
        check(250_000, "250 ms");
        check(1_500_000, "1.5 s");
        check(3_000_000, "3 s");
        check(75_000_000, "75 s");
    }

    #[test]
    fn a_sentence_keeps_its_names_apart_and_prints_them_plainly() {
        let (a, masters) = (client(0), list([0, 1, 3].map(master)));
        let at = moment(Time::from_millis(1_004));
        let sentence = Sentence::read(&format!("{a} asks {masters} at {at}"));
        assert_eq!(sentence.to_string(), "a asks M1, M2 and M4 at 1,004 ms");
        let names = sentence.parts().iter().filter_map(|part| match part {
            Part::Name(who) => Some(*who),
            Part::Words(_) => None,
        });
        let masters = [0, 1, 3].map(Who::Master);
        assert!(names.eq([Who::Client(0)].into_iter().chain(masters)));
    }
}
