//! Findings, their severity, and helpers for naming masters in them.

use super::readings::{Deployment, Info, Server};
use crate::client::direct::QueryError;

/// Follows every remedy that changes which servers clients use.
pub(super) const CHANGING_THE_LIST: &str = "Clients with different lists of masters may not exclude each other, so add or remove only one at a time, as 'Changing the list of masters' in docs/operating.md describes.";

/// The remedy for a server's certificate that is out of date. A pin would end with the renewal.
pub(super) const RENEW_CERTIFICATE: &str = "Renew the server's certificate, as 'Renewing certificates' in docs/configuration.md describes. If its dates are right, check this host's clock.";

/// Severity, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    /// The check passed.
    Ok,
    /// For information.
    Note,
    /// The check is unsupported or not permitted.
    Unknown,
    /// Locks can fail after one more fault.
    Warning,
    /// Mutual exclusion or availability can fail now.
    Danger,
}

impl Level {
    pub(super) fn word(self) -> &'static str {
        match self {
            Level::Ok => "ok",
            Level::Note => "note",
            Level::Unknown => "unknown",
            Level::Warning => "warning",
            Level::Danger => "danger",
        }
    }
}

/// The result of a check.
#[derive(Clone, Debug)]
pub(super) struct Finding {
    /// The check's stable identifier.
    pub(super) check: &'static str,
    pub(super) level: Level,
    /// Indices of the affected masters.
    pub(super) masters: Vec<usize>,
    pub(super) what: String,
    pub(super) why: String,
    pub(super) fix: String,
}

impl Finding {
    fn new(check: &'static str, level: Level, masters: &[usize], what: String) -> Self {
        Finding {
            check,
            level,
            masters: masters.to_vec(),
            what,
            why: String::new(),
            fix: String::new(),
        }
    }

    pub(super) fn ok(check: &'static str, what: impl Into<String>) -> Self {
        Self::new(check, Level::Ok, &[], what.into())
    }

    pub(super) fn warning(check: &'static str, masters: &[usize], what: String) -> Self {
        Self::new(check, Level::Warning, masters, what)
    }

    pub(super) fn danger(check: &'static str, masters: &[usize], what: String) -> Self {
        Self::new(check, Level::Danger, masters, what)
    }

    pub(super) fn note(check: &'static str, what: String) -> Self {
        Self::new(check, Level::Note, &[], what)
    }

    /// Adds the consequence and the suggested fix.
    pub(super) fn with_advice(mut self, why: &str, fix: &str) -> Self {
        (self.why, self.fix) = (why.to_owned(), fix.to_owned());
        self
    }
}

/// Returns one `Unknown` finding for all masters where a reading failed, if there are any.
pub(super) fn unknown(
    check: &'static str,
    deployment: &Deployment,
    what: &str,
    fix: &str,
    error: for<'a> fn(&'a Server) -> Option<&'a QueryError>,
) -> Vec<Finding> {
    let refused = deployment
        .reached()
        .filter_map(|(index, server)| Some((index, error(server)?)));
    let refused: Vec<(usize, &QueryError)> = refused.collect();
    let Some((_, first)) = refused.first() else {
        return Vec::new();
    };
    let masters: Vec<usize> = refused.iter().map(|(index, _)| *index).collect();
    vec![undetermined(
        check,
        deployment,
        &masters,
        what,
        &first.text,
        fix,
    )]
}

/// Returns an `Unknown` finding for each field of `INFO` that a check needs and some masters omit.
pub(super) fn unreported(
    check: &'static str,
    deployment: &Deployment,
    what: &str,
    fix: &str,
    missing: fn(&Info) -> Option<&'static str>,
) -> Vec<Finding> {
    let fields = deployment
        .with_info()
        .filter_map(|(index, _, info)| Some((index, missing(info)?.to_owned())));
    let finding = |(masters, field): (Vec<usize>, String)| {
        let cause = format!("INFO does not report {field}");
        undetermined(check, deployment, &masters, what, &cause, fix)
    };
    group_equal(fields).into_iter().map(finding).collect()
}

pub(super) fn undetermined(
    check: &'static str,
    deployment: &Deployment,
    masters: &[usize],
    what: &str,
    cause: &str,
    fix: &str,
) -> Finding {
    let text = format!(
        "Cannot determine {what} {}: {cause}.",
        on(deployment, masters)
    );
    Finding::new(check, Level::Unknown, masters, text)
        .with_advice("A problem could go undetected.", fix)
}

/// `on master 2 (10.0.0.2:6379)`, `on masters 1 (…) and 3 (…)`, `on all 5 masters`.
pub(super) fn on(deployment: &Deployment, masters: &[usize]) -> String {
    let all = deployment.masters.len();
    if masters.len() == all && all > 2 {
        return format!("on all {all} masters");
    }
    format!("on {}", named(deployment, masters))
}

/// `master 2 (10.0.0.2:6379)`, `masters 1 (…) and 3 (…)`; counted from 1.
pub(super) fn named(deployment: &Deployment, masters: &[usize]) -> String {
    let name = |index: &usize| {
        let address = deployment
            .masters
            .get(*index)
            .map(|master| &*master.address);
        format!("{} ({})", index + 1, address.unwrap_or_default())
    };
    let names: Vec<String> = masters.iter().map(name).collect();
    let plural = if names.len() == 1 { "" } else { "s" };
    format!("master{plural} {}", list(&names))
}

/// `a`, `a and b`, `a, b and c`.
pub(super) fn list(names: &[String]) -> String {
    match names {
        [] => String::new(),
        [one] => one.clone(),
        [most @ .., last] => format!("{} and {last}", most.join(", ")),
    }
}

/// Groups master indices by equal value, in order of first appearance.
pub(super) fn group_equal<T: PartialEq>(
    values: impl Iterator<Item = (usize, T)>,
) -> Vec<(Vec<usize>, T)> {
    let mut groups: Vec<(Vec<usize>, T)> = Vec::new();
    for (index, value) in values {
        match groups.iter_mut().find(|(_, of)| *of == value) {
            Some((indices, _)) => indices.push(index),
            None => groups.push((vec![index], value)),
        }
    }
    groups
}
