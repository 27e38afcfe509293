//! Describes the start and end of injected faults.

use super::sentence::{Sentence, Who, client, list, master, masters_among, span};
use crate::plan::{FOR_GOOD, Persistence, Plan, Strike, Way};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Whether two faults differ only in their targets.
pub fn is_alike(one: Strike, other: Strike) -> bool {
    without_targets(one) == without_targets(other)
}

/// Zeroes a fault's targets, for comparison.
fn without_targets(strike: Strike) -> Strike {
    match strike {
        Strike::Pause(_, span) => Strike::Pause(0, span),
        Strike::Suspend(_, span) => Strike::Suspend(0, span),
        Strike::Freeze(_, span) => Strike::Freeze(0, span),
        Strike::Block(_, span) => Strike::Block(0, span),
        Strike::Crash(_) => Strike::Crash(0),
        Strike::Restart(_, span) => Strike::Restart(0, span),
        Strike::Failover(_, lag) => Strike::Failover(0, lag),
        Strike::SetClock(_, by) => Strike::SetClock(0, by),
        Strike::Full(_, span) => Strike::Full(0, span),
        Strike::Cut { way, span, .. } => Strike::Cut {
            client: 0,
            master: 0,
            way,
            span,
        },
        // Different partitions are never merged.
        Strike::Part { .. } => strike,
        Strike::Break(..) => Strike::Break(0, 0),
        Strike::Strand(_, _, by) => Strike::Strand(0, 0, by),
        Strike::DelayWrites(_, by) => Strike::DelayWrites(0, by),
    }
}

/// The clients and masters that a fault affects.
pub fn struck(strike: Strike) -> (Vec<u8>, Vec<u8>) {
    match strike {
        Strike::Pause(client, _)
        | Strike::Suspend(client, _)
        | Strike::Freeze(client, _)
        | Strike::Block(client, _)
        | Strike::Crash(client)
        | Strike::DelayWrites(client, _) => (vec![client], Vec::new()),
        Strike::Restart(master, _)
        | Strike::Failover(master, _)
        | Strike::SetClock(master, _)
        | Strike::Full(master, _) => (Vec::new(), vec![master]),
        Strike::Cut { client, master, .. }
        | Strike::Break(client, master)
        | Strike::Strand(client, master, _) => (vec![client], vec![master]),
        Strike::Part {
            clients, masters, ..
        } => (members(clients), members(masters)),
    }
}

/// The indices of the set bits.
fn members(set: u8) -> Vec<u8> {
    (0..8).filter(|member| set >> member & 1 == 1).collect()
}

/// The combined targets of several faults.
struct Targets {
    clients: BTreeSet<u8>,
    masters: BTreeSet<u8>,
    /// The total number of masters.
    all: usize,
}

impl Targets {
    fn by(strikes: &[Strike], all: usize) -> Self {
        let whom = strikes.iter().map(|strike| struck(*strike));
        let (clients, masters): (Vec<_>, Vec<_>) = whom.unzip();
        Self {
            clients: clients.into_iter().flatten().collect(),
            masters: masters.into_iter().flatten().collect(),
            all,
        }
    }

    fn clients(&self) -> String {
        list(self.clients.iter().copied().map(client))
    }

    fn masters(&self) -> String {
        masters_among(self.masters.iter().copied().collect(), self.all)
    }

    fn everybody(&self) -> String {
        if self.clients.is_empty() {
            return self.masters();
        }
        let clients = self.clients.iter().copied().map(client);
        list(clients.chain(self.masters.iter().copied().map(master)))
    }

    /// Picks the singular or plural form.
    fn form<'a>(&self, one: &'a str, many: &'a str) -> &'a str {
        match self.clients.len() + self.masters.len() {
            1 => one,
            _ => many,
        }
    }
}

/// Describes simultaneous faults of one kind. `masters` is the total number of masters.
pub(crate) fn strike(strikes: &[Strike], masters: usize) -> String {
    let who = Targets::by(strikes, masters);
    let Some(first) = strikes.first() else {
        return "A key changes on a master".to_owned();
    };
    let (all, is, has) = (
        who.everybody(),
        who.form("is", "are"),
        who.form("has", "have"),
    );
    let (s, es) = (who.form("s", ""), who.form("es", ""));
    match *first {
        Strike::Pause(_, length) => format!("{all} {is} paused for {}", span(length)),
        Strike::Suspend(_, length) => {
            format!("The host of {all} is suspended for {}", span(length))
        }
        Strike::Freeze(_, length) => {
            let length = span(length);
            format!("The host of {all} is frozen for {length}, including its clock")
        }
        Strike::Block(_, length) => format!(
            "{all} {is} blocked in application code for {}",
            span(length)
        ),
        Strike::Crash(_) => format!("{all} crash{es} and stay{s} down"),
        Strike::Restart(_, length) => {
            format!("{all} crash{es} and {is} down for {}", span(length))
        }
        Strike::Failover(_, lag) => {
            let (lag, again) = (span(lag), strikes.len() > who.masters.len());
            let back = if again { ", and back" } else { "" };
            format!("{all} fail{s} over to a replica that lags by {lag}{back}")
        }
        Strike::SetClock(_, by_ms) => {
            let clock = who.form("clock", "clocks");
            format!("The {clock} of {all} {is} stepped {}", step(by_ms))
        }
        Strike::Full(_, length) => format!("{all} {has} no free memory for {}", span(length)),
        Strike::Cut {
            way, span: length, ..
        } => {
            format!("For {} {}", span(length), cuts(strikes, way, masters))
        }
        Strike::Part { span: length, .. } => {
            format!("{all} {is} partitioned from the rest for {}", span(length))
        }
        Strike::Strand(_, _, by) => {
            let (clients, masters) = (who.clients(), who.masters());
            let then = match by < FOR_GOOD {
                true => format!("are delayed by {}", span(by)),
                false => "are lost".to_owned(),
            };
            format!(
                "The connection between {clients} and {masters} breaks, and in-flight requests {then}"
            )
        }
        Strike::Break(..) => {
            format!(
                "The connection between {} and {} breaks",
                who.clients(),
                who.masters()
            )
        }
        Strike::DelayWrites(_, by) => {
            format!(
                "Writes from {all} to the account are delayed by {}",
                span(by)
            )
        }
    }
}

/// Describes link failures, grouping clients that lost the same masters.
fn cuts(strikes: &[Strike], way: Way, all: usize) -> String {
    let mut from: BTreeMap<u8, Vec<u8>> = BTreeMap::new();
    for (clients, masters) in strikes.iter().map(|strike| struck(*strike)) {
        for client in clients {
            from.entry(client).or_default().extend(&masters);
        }
    }
    let mut groups: Vec<(Vec<u8>, Vec<u8>)> = Vec::new();
    for (client, masters) in from {
        match groups.iter_mut().find(|(_, others)| *others == masters) {
            Some((clients, _)) => clients.push(client),
            None => groups.push((vec![client], masters)),
        }
    }
    let text = groups.into_iter().map(|(clients, masters)| {
        let is_one = clients.len() == 1;
        let clients = list(clients.into_iter().map(client));
        let masters = masters_among(masters, all);
        match way {
            Way::Both => {
                let is = if is_one { "is" } else { "are" };
                format!("{clients} {is} cut off from {masters}")
            }
            Way::Requests => format!("requests from {clients} to {masters} are delayed"),
            Way::Answers => format!("replies from {masters} to {clients} are delayed"),
        }
    });
    let mut text: Vec<String> = text.collect();
    let last = text.pop().unwrap_or_default();
    match text.is_empty() {
        true => last,
        false => format!("{}, and {last}", text.join(", ")),
    }
}

fn step(by_ms: i64) -> String {
    let by = span(Duration::from_millis(by_ms.unsigned_abs()));
    let way = if by_ms < 0 { "back" } else { "forward" };
    format!("{way} by {by}")
}

/// Describes the simultaneous end of faults of one kind.
pub(super) fn recovery(plan: &Plan, strikes: &[Strike]) -> String {
    let who = Targets::by(strikes, plan.setting.masters);
    let (all, is, has) = (
        who.everybody(),
        who.form("is", "are"),
        who.form("has", "have"),
    );
    let (s, es) = (who.form("s", ""), who.form("es", ""));
    let Some(first) = strikes.first() else {
        return "A fault ends".to_owned();
    };
    match *first {
        Strike::Pause(..) | Strike::Block(..) | Strike::Crash(_) | Strike::DelayWrites(..) => {
            format!("{all} resume{s}")
        }
        Strike::Suspend(..) | Strike::Freeze(..) => format!("The host of {all} resumes"),
        Strike::Restart(..) => {
            let memory = match plan.setting.persistence {
                Persistence::None => format!("{has} lost all data"),
                Persistence::EverySecond => {
                    format!("{has} the data of the last once-a-second fsync")
                }
                Persistence::Always => format!("{has} lost no data"),
            };
            format!("{all} {is} back up and {memory}")
        }
        Strike::Full(..) => format!("{all} {has} free memory again"),
        Strike::Cut { .. } | Strike::Break(..) => {
            format!("{} can reach {} again", who.clients(), who.masters())
        }
        // The client reconnected long ago, so connectivity does not change here.
        Strike::Strand(..) => format!(
            "The old connection between {} and {} delivers any delayed requests",
            who.clients(),
            who.masters()
        ),
        Strike::Part { .. } => format!("{all} reach{es} the others again"),
        Strike::Failover(..) | Strike::SetClock(..) => format!("{all} {has} recovered"),
    }
}

/// A short timeline label for faults of one kind, from the perspective of `seen_by`.
pub fn label(strikes: &[Strike], seen_by: Who) -> String {
    // A total of zero forces a list of names instead of `all five masters`.
    let who = Targets::by(strikes, 0);
    let others = match seen_by {
        Who::Client(_) => who.masters(),
        Who::Master(_) | Who::Account => who.clients(),
    };
    let others = Sentence::read(&others);
    match strikes.first() {
        None => String::new(),
        Some(Strike::Pause(..)) => "paused".to_owned(),
        Some(Strike::Suspend(..)) => "suspended".to_owned(),
        Some(Strike::Freeze(..)) => "frozen".to_owned(),
        Some(Strike::Block(..)) => "blocked".to_owned(),
        Some(Strike::Crash(_)) => "crashed".to_owned(),
        Some(Strike::Restart(..)) => "down".to_owned(),
        Some(Strike::Failover(..)) if strikes.len() > who.masters.len() => {
            "failover and back".to_owned()
        }
        Some(Strike::Failover(..)) => "failover to a lagging replica".to_owned(),
        Some(Strike::SetClock(_, by_ms)) => format!("clock stepped {}", step(*by_ms)),
        Some(Strike::Full(..)) => "out of memory".to_owned(),
        Some(Strike::Cut { .. }) => format!("cut off from {others}"),
        Some(Strike::Part { .. }) => "partitioned".to_owned(),
        Some(Strike::Break(..)) => format!("connection to {others} breaks"),
        Some(Strike::Strand(..)) => match seen_by {
            Who::Client(_) => format!("old requests to {others} delayed"),
            Who::Master(_) | Who::Account => format!("old requests from {others} delayed"),
        },
        Some(Strike::DelayWrites(..)) => "writes delayed".to_owned(),
    }
}
