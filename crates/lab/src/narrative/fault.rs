//! Describes the start and end of injected faults.

use super::sentence::{Sentence, Who, client, list, master, masters_among, span};
use crate::plan::{Direction, FOREVER, FaultKind, Persistence, Plan};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Whether two faults differ only in their targets.
pub(crate) fn is_alike(one: FaultKind, other: FaultKind) -> bool {
    without_targets(one) == without_targets(other)
}

/// Zeroes a fault's targets, for comparison.
fn without_targets(kind: FaultKind) -> FaultKind {
    match kind {
        FaultKind::Pause(_, span) => FaultKind::Pause(0, span),
        FaultKind::Suspend(_, span) => FaultKind::Suspend(0, span),
        FaultKind::Freeze(_, span) => FaultKind::Freeze(0, span),
        FaultKind::Block(_, span) => FaultKind::Block(0, span),
        FaultKind::Crash(_) => FaultKind::Crash(0),
        FaultKind::Restart(_, span) => FaultKind::Restart(0, span),
        FaultKind::Failover(_, lag) => FaultKind::Failover(0, lag),
        FaultKind::ReplicaReturns(_) => FaultKind::ReplicaReturns(0),
        FaultKind::Flush(_) => FaultKind::Flush(0),
        FaultKind::Evict(_) => FaultKind::Evict(0),
        FaultKind::SetClock(_, by) => FaultKind::SetClock(0, by),
        FaultKind::Full(_, span) => FaultKind::Full(0, span),
        FaultKind::Cut { way, span, .. } => FaultKind::Cut {
            client: 0,
            master: 0,
            way,
            span,
        },
        // Different partitions are never merged.
        FaultKind::Part { .. } => kind,
        FaultKind::Break(..) => FaultKind::Break(0, 0),
        FaultKind::Strand(_, _, by) => FaultKind::Strand(0, 0, by),
        FaultKind::DelayWrites(_, by) => FaultKind::DelayWrites(0, by),
    }
}

/// The clients and masters that a fault affects.
pub fn targets_of(kind: FaultKind) -> (Vec<u8>, Vec<u8>) {
    match kind {
        FaultKind::Pause(client, _)
        | FaultKind::Suspend(client, _)
        | FaultKind::Freeze(client, _)
        | FaultKind::Block(client, _)
        | FaultKind::Crash(client)
        | FaultKind::DelayWrites(client, _) => (vec![client], Vec::new()),
        FaultKind::Restart(master, _)
        | FaultKind::Failover(master, _)
        | FaultKind::ReplicaReturns(master)
        | FaultKind::Flush(master)
        | FaultKind::Evict(master)
        | FaultKind::SetClock(master, _)
        | FaultKind::Full(master, _) => (Vec::new(), vec![master]),
        FaultKind::Cut { client, master, .. }
        | FaultKind::Break(client, master)
        | FaultKind::Strand(client, master, _) => (vec![client], vec![master]),
        FaultKind::Part {
            clients, masters, ..
        } => (members(clients), members(masters)),
    }
}

/// The indices of the set bits.
fn members(set: u8) -> Vec<u8> {
    (0..8).filter(|member| set >> member & 1 == 1).collect()
}

/// A partition as the links that it cuts, which is all that the clients notice of it.
///
/// Any other fault stays as it is, and so does a partition that cuts no link.
pub(crate) fn as_links(plan: &Plan, kind: FaultKind) -> Vec<FaultKind> {
    let FaultKind::Part { span, .. } = kind else {
        return vec![kind];
    };
    let (near_clients, near_masters) = targets_of(kind);

    let mut links = Vec::new();
    for (client, of) in (0_u8..).zip(&plan.clients) {
        let is_near = near_clients.contains(&client);
        let listed: BTreeSet<u8> = of.list.iter().collect();
        let across = listed
            .into_iter()
            .filter(|master| near_masters.contains(master) != is_near);

        links.extend(across.map(|master| FaultKind::Cut {
            client,
            master,
            way: Direction::Both,
            span,
        }));
    }

    if links.is_empty() { vec![kind] } else { links }
}

/// The combined targets of several faults.
struct Targets {
    clients: BTreeSet<u8>,
    masters: BTreeSet<u8>,
    /// The total number of masters.
    all: usize,
}

impl Targets {
    fn by(kinds: &[FaultKind], all: usize) -> Self {
        let whom = kinds.iter().map(|kind| targets_of(*kind));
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

    fn broken_connection(&self) -> String {
        let (clients, masters) = (self.clients(), self.masters());
        format!("The connection between {clients} and {masters} breaks")
    }

    /// Picks the singular or plural form.
    fn form<'a>(&self, one: &'a str, many: &'a str) -> &'a str {
        match self.clients.len() + self.masters.len() {
            1 => one,
            _ => many,
        }
    }
}

/// Describes simultaneous faults of one kind.
pub(crate) fn injection(plan: &Plan, kinds: &[FaultKind]) -> String {
    let kinds = kinds.iter().flat_map(|kind| as_links(plan, *kind));
    describe(&Vec::from_iter(kinds), plan.setting.masters)
}

/// `masters` is the total number of masters.
fn describe(kinds: &[FaultKind], masters: usize) -> String {
    let who = Targets::by(kinds, masters);
    let Some(first) = kinds.first() else {
        return "A key changes on a master".to_owned();
    };
    let (all, is, has) = (
        who.everybody(),
        who.form("is", "are"),
        who.form("has", "have"),
    );
    let (s, es) = (who.form("s", ""), who.form("es", ""));
    match *first {
        FaultKind::Pause(_, length) => format!("{all} {is} paused for {}", span(length)),
        FaultKind::Suspend(_, length) => {
            format!("The host of {all} is suspended for {}", span(length))
        }
        FaultKind::Freeze(_, length) => {
            let length = span(length);
            format!("The host of {all} is frozen for {length}, including its clock")
        }
        FaultKind::Block(_, length) => format!(
            "{all} {is} blocked in application code for {}",
            span(length)
        ),
        FaultKind::Crash(_) => format!("{all} crash{es} and stay{s} down"),
        FaultKind::Restart(_, length) => {
            format!("{all} crash{es} and {is} down for {}", span(length))
        }
        FaultKind::Failover(_, lag) => {
            let (lag, again) = (span(lag), kinds.len() > who.masters.len());
            let back = if again { ", and back" } else { "" };
            format!("{all} fail{s} over to a replica that lags by {lag}{back}")
        }
        FaultKind::ReplicaReturns(_) => {
            format!("The third node returns to {all}, and confirms its writes")
        }
        FaultKind::Flush(_) => format!("{all} {is} flushed (FLUSHALL)"),
        FaultKind::Evict(_) => format!("{all} evict{s} keys to free memory"),
        FaultKind::SetClock(_, by_ms) => {
            let clock = who.form("clock", "clocks");
            format!("The {clock} of {all} {is} stepped {}", step(by_ms))
        }
        FaultKind::Full(_, length) => format!("{all} {has} no free memory for {}", span(length)),
        FaultKind::Cut {
            way, span: length, ..
        } => {
            format!("For {} {}", span(length), cuts(kinds, way, masters))
        }
        FaultKind::Part { span: length, .. } => {
            format!("{all} {is} partitioned from the rest for {}", span(length))
        }
        FaultKind::Strand(_, _, by) => {
            let then = match by < FOREVER {
                true => format!("are delayed by {}", span(by)),
                false => "are lost".to_owned(),
            };
            format!("{}, and in-flight requests {then}", who.broken_connection())
        }
        FaultKind::Break(..) => who.broken_connection(),
        FaultKind::DelayWrites(_, by) => {
            format!(
                "Writes from {all} to the account are delayed by {}",
                span(by)
            )
        }
    }
}

/// Describes link failures, grouping clients that lost the same masters.
fn cuts(kinds: &[FaultKind], way: Direction, all: usize) -> String {
    let mut from: BTreeMap<u8, Vec<u8>> = BTreeMap::new();
    for (clients, masters) in kinds.iter().map(|kind| targets_of(*kind)) {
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
            Direction::Both => {
                let is = if is_one { "is" } else { "are" };
                format!("{clients} {is} cut off from {masters}")
            }
            Direction::Requests => format!("requests from {clients} to {masters} are delayed"),
            Direction::Answers => format!("replies from {masters} to {clients} are delayed"),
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
pub(super) fn recovery(plan: &Plan, kinds: &[FaultKind]) -> String {
    let who = Targets::by(kinds, plan.setting.masters);
    let (all, is, has) = (
        who.everybody(),
        who.form("is", "are"),
        who.form("has", "have"),
    );
    let s = who.form("s", "");
    let Some(first) = kinds.first() else {
        return "A fault ends".to_owned();
    };
    match *first {
        FaultKind::Pause(..)
        | FaultKind::Block(..)
        | FaultKind::Crash(_)
        | FaultKind::DelayWrites(..) => {
            format!("{all} resume{s}")
        }
        FaultKind::Suspend(..) | FaultKind::Freeze(..) => format!("The host of {all} resumes"),
        FaultKind::Restart(..) => {
            let memory = match plan.setting.persistence {
                Persistence::None => format!("{has} lost all data"),
                Persistence::EverySecond => {
                    format!("{has} the data of the last once-a-second fsync")
                }
                Persistence::Always => format!("{has} lost no data"),
            };
            format!("{all} {is} back up and {memory}")
        }
        FaultKind::Full(..) => format!("{all} {has} free memory again"),
        FaultKind::Cut { .. } | FaultKind::Break(..) => {
            format!("{} can reach {} again", who.clients(), who.masters())
        }
        // The client reconnected long ago, so connectivity does not change here.
        FaultKind::Strand(..) => format!(
            "The old connection between {} and {} delivers any delayed requests",
            who.clients(),
            who.masters()
        ),
        FaultKind::Part { .. } => "The partition ends".to_owned(),
        FaultKind::Failover(..)
        | FaultKind::ReplicaReturns(_)
        | FaultKind::Flush(_)
        | FaultKind::Evict(_)
        | FaultKind::SetClock(..) => {
            format!("{all} {has} recovered")
        }
    }
}

/// A short timeline label for faults of one kind, from the perspective of `seen_by`.
pub fn label(kinds: &[FaultKind], seen_by: Who) -> String {
    // A total of zero forces a list of names instead of `all five masters`.
    let who = Targets::by(kinds, 0);
    let others = match seen_by {
        Who::Client(_) => who.masters(),
        Who::Master(_) | Who::Account => who.clients(),
    };
    let others = Sentence::read(&others);
    match kinds.first() {
        None => String::new(),
        Some(FaultKind::Pause(..)) => "paused".to_owned(),
        Some(FaultKind::Suspend(..)) => "suspended".to_owned(),
        Some(FaultKind::Freeze(..)) => "frozen".to_owned(),
        Some(FaultKind::Block(..)) => "blocked".to_owned(),
        Some(FaultKind::Crash(_)) => "crashed".to_owned(),
        Some(FaultKind::Restart(..)) => "down".to_owned(),
        Some(FaultKind::Failover(..)) if kinds.len() > who.masters.len() => {
            "failover and back".to_owned()
        }
        Some(FaultKind::Failover(..)) => "failover to a lagging replica".to_owned(),
        Some(FaultKind::ReplicaReturns(_)) => "replica returns".to_owned(),
        Some(FaultKind::Flush(_)) => "flushed".to_owned(),
        Some(FaultKind::Evict(_)) => "eviction".to_owned(),
        Some(FaultKind::SetClock(_, by_ms)) => format!("clock stepped {}", step(*by_ms)),
        Some(FaultKind::Full(..)) => "out of memory".to_owned(),
        Some(FaultKind::Cut { way, .. }) => match (way, matches!(seen_by, Who::Client(_))) {
            (Direction::Both, _) => format!("cut off from {others}"),
            (Direction::Requests, true) => format!("requests to {others} delayed"),
            (Direction::Requests, false) => format!("requests from {others} delayed"),
            (Direction::Answers, true) => format!("replies from {others} delayed"),
            (Direction::Answers, false) => format!("replies to {others} delayed"),
        },
        Some(FaultKind::Part { .. }) => "partitioned".to_owned(),
        Some(FaultKind::Break(..)) => format!("connection to {others} breaks"),
        Some(FaultKind::Strand(..)) => match seen_by {
            Who::Client(_) => format!("old requests to {others} delayed"),
            Who::Master(_) | Who::Account => format!("old requests from {others} delayed"),
        },
        Some(FaultKind::DelayWrites(..)) => "writes delayed".to_owned(),
    }
}
