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
        }
    }
}
