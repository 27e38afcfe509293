//! Sorts resources into the few categories that metrics have as a label.
//!
//! Invariant: a label is one of the listed prefixes, or `other`. It is never a resource's name.

use crate::config::unquote;
use std::sync::Arc;

/// Every handle reads it, since the alerts compare the categories of all services.
const VARIABLE: &str = "QUORUMLOCK_CATEGORIES";

/// What a lock is for. A leader's long hold and its standbys' long waits are no sign of a stuck lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    Lock,
    Election,
}

impl Purpose {
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Lock => "lock",
            Self::Election => "election",
        }
    }
}

pub(super) struct Categories {
    prefixes: Vec<Arc<str>>,
    other: Arc<str>,
}

/// A warning if the list of categories in the environment seems to be mistyped.
pub fn categories_warning() -> Option<String> {
    Categories::from_environment().warning()
}

impl Categories {
    pub(super) fn from_environment() -> Self {
        let list = std::env::var_os(VARIABLE).unwrap_or_default();
        Self::parse(&list.to_string_lossy())
    }

    /// Accepts any text, because a slip in a setting for metrics must not stop the locks.
    fn parse(list: &str) -> Self {
        let entries = list.split([',', '\n']);
        let prefixes = entries
            .map(|entry| unquote(entry).trim_matches(['"', '\'', ' ']))
            // A pattern such as `invoice:*` means its prefix.
            .map(|entry| entry.trim_end_matches('*'))
            .filter(|prefix| !prefix.is_empty());
        Self {
            prefixes: prefixes.map(Arc::from).collect(),
            other: "other".into(),
        }
    }

    /// The longest listed prefix of `name`.
    pub(super) fn of(&self, name: &[u8]) -> Arc<str> {
        let matches = |prefix: &&Arc<str>| name.starts_with(prefix.as_bytes());
        let matching = self.prefixes.iter().filter(matches);
        let longest = matching.max_by_key(|prefix| prefix.len());
        Arc::clone(longest.unwrap_or(&self.other))
    }

    /// Names can contain any text, so a suspicious entry keeps its meaning, and only gets this warning.
    pub(super) fn warning(&self) -> Option<String> {
        let entry = self.prefixes.iter().find(|entry| {
            self.is_json(entry) || self.has_separator(entry) || has_placeholder(entry)
        })?;
        Some(format!(
            "{VARIABLE} has the entry {entry:?}, which matches only names that start with exactly that \
             text. List plain prefixes with commas between them, as in {VARIABLE}=leader:,invoice:,cron:report"
        ))
    }

    /// Whether `entry` opens an array or object, which the commas may have split.
    fn is_json(&self, entry: &str) -> bool {
        let closes_array = self.prefixes.last().is_some_and(|last| last.ends_with(']'));
        (entry.starts_with('[') && closes_array) || entry.starts_with("{\"")
    }

    /// In a list that has commas, a space between two words is taken for a part of the name.
    fn has_separator(&self, entry: &str) -> bool {
        let is_alone = self.prefixes.len() == 1;
        entry.contains(';')
            || entry.contains(": ")
            || (is_alone && entry.contains(char::is_whitespace))
    }
}

/// Whether `entry` looks like the template of a name, such as `invoice:{id}`.
fn has_placeholder(entry: &str) -> bool {
    // Braces at the start or before more text may be a hash tag: `{locks}`, `app:{locks}:invoice:`.
    let ends_in_braces = entry.ends_with('}') && entry.rfind('{').is_some_and(|at| at > 0);
    ends_in_braces
        || ["{}", "<", "*", "%s", "%d"]
            .iter()
            .any(|mark| entry.contains(mark))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_prefix_wins_however_the_list_is_typed() {
        for list in [
            "cron:,cron:report",
            "cron:report, cron:,",
            "\"cron:,cron:report\"\r",
            "'cron:*', 'cron:report'",
            "cron:\ncron:report\n",
        ] {
            let categories = Categories::parse(list);
            let names = ["cron:report:eu", "cron:backup", "cron", ""];
            let found = names.map(|name| categories.of(name.as_bytes()).to_string());
            assert_eq!(found, ["cron:report", "cron:", "other", "other"], "{list}");
            assert_eq!(categories.warning(), None, "{list}");
        }
    }

    #[test]
    fn a_mistyped_list_gets_a_warning_and_keeps_its_meaning() {
        for (list, entry) in [
            ("invoice:;cron:", "invoice:;cron:"),
            ("invoice cron", "invoice cron"),
            ("leader:,invoice: cron:", "invoice: cron:"),
            (r#"["invoice:", "cron:"]"#, r#"["invoice:"#),
            (r#"'["invoice:"]'"#, r#"["invoice:"]"#),
            (r#"{"invoice:":1}"#, r#"{"invoice:":1}"#),
            ("cron:,invoice:{id}", "invoice:{id}"),
            ("user:{}:cart", "user:{}:cart"),
            ("{locks}:invoice:{id}", "{locks}:invoice:{id}"),
            ("invoice:<id>", "invoice:<id>"),
            ("invoice:%s", "invoice:%s"),
            ("user:*:cart", "user:*:cart"),
        ] {
            let categories = Categories::parse(list);
            let warning = categories.warning().expect(list);
            assert!(warning.contains(&format!("{entry:?}")), "{warning}");
            assert_eq!(&*categories.of(entry.as_bytes()), entry);
        }
    }

    #[test]
    fn hash_tags_and_other_plausible_prefixes_get_no_warning() {
        for list in [
            "",
            "{locks}:",
            "{locks}",
            "{locks}:invoice:,{locks}:cron:",
            "app:{locks}:",
            "app:{locks}:invoice:",
            "auth0|",
            "[eu]:,invoice:",
            "daily report,invoice:",
            "leader:,invoice:,cron:report",
        ] {
            assert_eq!(Categories::parse(list).warning(), None, "{list}");
        }
    }
}
