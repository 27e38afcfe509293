//! Replay commands, and the message for a misspelt name.

use std::borrow::Cow;

use quorumlock_lab::scenario::Override;

/// The overrides as arguments of a replay command.
pub(crate) fn as_arguments(changes: &[Override]) -> String {
    let argument = |change: &Override| format!(" --set {}", shell_word(&change.to_string()));
    changes.iter().map(argument).collect()
}

/// Quotes a word for a POSIX shell, if necessary.
pub(crate) fn shell_word(word: &str) -> Cow<'_, str> {
    if word
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "-_=./%,".contains(c))
    {
        return word.into();
    }
    format!(
        "'{}'",
        crate::output::sanitize::escape_controls(word).replace('\'', r"'\''")
    )
    .into()
}

/// The message for an unknown name, with the closest match and the valid names.
pub(crate) fn unknown<'a>(what: &str, name: &str, names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.collect();
    let meant = did_you_mean(name, names.iter().copied());

    // The scenarios are too many for a message.
    let choices = if what.ends_with("scenario") {
        "`quorumlock study list` prints the names".to_owned()
    } else {
        format!("possible values: {}", names.join(", "))
    };
    format!("unknown {what} '{name}'; {choices}.{meant}")
}

/// A sentence to append that suggests the closest of `names`; empty if none is close.
pub(crate) fn did_you_mean<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> String {
    let similarity = |other: &str| strsim::normalized_damerau_levenshtein(name, other);
    let closest = names.max_by(|one, other| similarity(one).total_cmp(&similarity(other)));

    let meant = closest.filter(|closest| similarity(closest) > 0.6);
    meant.map_or(String::new(), |meant| format!(" Did you mean '{meant}'?"))
}
