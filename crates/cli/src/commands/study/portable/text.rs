//! Replay commands, and the message for a misspelt name.

use quorumlock_lab::scenario::Override;

use crate::output::sanitize::escape_controls;

/// The overrides as arguments of a replay command.
pub(crate) fn as_arguments(changes: &[Override]) -> String {
    let argument = |change: &Override| format!(" --set {}", shell_assignment(&change.to_string()));
    changes.iter().map(argument).collect()
}

/// Quotes `KEY=VALUE` in two parts, since its `=` alone needs no quotes in an argument.
pub(crate) fn shell_assignment(assignment: &str) -> String {
    Vec::from_iter(assignment.splitn(2, '=').map(shell_word)).join("=")
}

/// Quotes a word for a POSIX shell, if necessary.
pub(crate) fn shell_word(word: &str) -> String {
    // Only a NUL cannot be quoted, and none is left.
    let word = escape_controls(word);
    shlex::try_quote(&word).unwrap_or_default().into_owned()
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_overrides_have_no_quotes() {
        let changes = ["ttl=5s", "fault.1=none"].map(|change| change.parse().unwrap());
        assert_eq!(as_arguments(&changes), " --set ttl=5s --set fault.1=none");
    }

    #[test]
    fn a_shell_reads_back_what_was_quoted() {
        for word in [
            "",
            "my file.toml",
            "a=1s,2s",
            "title=it's \"$HOME\" = \\ ~ *",
            "a=",
            "鍵",
        ] {
            let script = format!(
                "printf '<%s>' {} {}",
                shell_word(word),
                shell_assignment(word)
            );
            let shell = std::process::Command::new("sh")
                .args(["-c", &script])
                .output();

            let printed = String::from_utf8(shell.unwrap().stdout).unwrap();
            assert_eq!(printed, format!("<{word}><{word}>"));
        }
    }

    #[test]
    fn terminal_controls_are_escaped() {
        assert_eq!(shell_word("a\0\x1b"), r#""a\\u{0}\\u{1b}""#);
    }
}
