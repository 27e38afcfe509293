//! Describes a plan: one line for the settings, and one per client and fault.
//!
//! Defaults are omitted, except for the basics such as the number of masters and the TTL.

use super::fault;
use super::sentence::{
    Name, Sentence, Who, capital_number, client, list, master, masters_among, number, span,
    uncapitalize,
};
use crate::history::RequestKind;
use crate::plan::{
    ClientPlan, Expiry, Fault, FaultKind, Jobs, List, LockStrategy, Persistence, Plan, Setting,
    Trigger,
};
use crate::time::Time;
use quorumlock::quorum::{RestartPolicy, quorum_of};
use std::time::Duration;

/// Masters, network and resource in a line, as `5 masters, TTL 1 s, …`.
pub fn setting(plan: &Plan) -> String {
    let (setting, default) = (&plan.setting, Setting::default());
    let mut parts = match expiry_modes(plan).is_empty() {
        true => vec!["no lock".to_owned()],
        false => masters(plan),
    };
    let mut push_if = |condition: bool, words: String| parts.extend(condition.then_some(words));
    let (least, most) = (setting.least_delay, setting.most_delay);
    let delay = match least == most {
        true => millis(least),
        false => format!("{}–{}", millis(least), millis(most)),
    };
    push_if(true, format!("one-way latency {delay} ms"));
    let barrier = setting.resource;
    let (fences, deduplicates) = (barrier.fence, barrier.idempotency_key);
    push_if(fences, "the account checks fencing tokens".to_owned());
    push_if(barrier.token, "the account checks owner tokens".to_owned());
    push_if(
        deduplicates,
        "the account checks idempotency keys".to_owned(),
    );
    let ends = setting.ends;
    let latest = span(ends.since(Time::ZERO));
    push_if(ends != default.ends, format!("time limit {latest}"));
    parts.join(", ")
}

/// Describes the masters' settings.
fn masters(plan: &Plan) -> Vec<String> {
    let (setting, default) = (&plan.setting, Setting::default());
    let s = if setting.masters == 1 { "" } else { "s" };
    let ttl = match *expiry_modes(plan) {
        [Expiry::Never] => "no TTL".to_owned(),
        _ => format!("TTL {}", span(setting.ttl)),
    };
    let mut parts = vec![format!("{} master{s}", setting.masters), ttl];
    let mut push_if = |condition: bool, words: String| parts.extend(condition.then_some(words));
    let longest = setting.max_ttl;
    push_if(longest != setting.ttl, format!("max TTL {}", span(longest)));
    if let Some(extension) = setting.extension {
        push_if(true, format!("extension TTL {}", span(extension)));
    }
    let persistence = match setting.persistence {
        Persistence::None => "no persistence",
        Persistence::EverySecond => "appendfsync everysec",
        Persistence::Always => "appendfsync always",
    };
    push_if(true, persistence.to_owned());
    let mut recipes = plan.clients.iter().map(|client| client.recipe);
    let has_policy = recipes.any(|recipe| recipe == LockStrategy::Quorumlock);
    let restarts = match setting.restarts {
        RestartPolicy::Usual => "",
        RestartPolicy::Strict | RestartPolicy::ReadOnly if !has_policy => "",
        RestartPolicy::Strict => "strict restart policy",
        RestartPolicy::ReadOnly => "read-only restart policy",
        RestartPolicy::Off => "no restart quarantine",
    };
    push_if(!restarts.is_empty(), restarts.to_owned());
    push_if(setting.is_new, "new deployment".to_owned());
    let age = setting.age;
    let uptime = match age.is_zero() {
        true => "masters have just started".to_owned(),
        false => format!("master uptime {}", span(age)),
    };
    push_if(age != default.age, uptime);
    let clocks = &setting.clocks_ppm[..setting.masters];
    let rates = match clocks.windows(2).all(|two| two[0] == two[1]) {
        true => clocks.first().map_or_else(String::new, |ppm| rate(*ppm)),
        false => {
            let each: Vec<String> = clocks.iter().map(|ppm| percent(*ppm)).collect();
            format!("{} % fast", each.join("/"))
        }
    };
    let drifts = clocks.iter().any(|ppm| *ppm != 0);
    push_if(drifts, format!("masters' clocks {rates}"));
    let ahead = &setting.clocks_ahead[..setting.masters];
    let hours: Vec<String> = ahead.iter().map(ToString::to_string).collect();
    let has_offsets = ahead.iter().any(|hours| *hours != 0);
    push_if(
        has_offsets,
        format!("masters' clocks {} h ahead", hours.join("/")),
    );
    for (index, by) in (1..).zip(&setting.slow_by[..setting.masters]) {
        let late = format!("M{index} replies {} late", span(*by));
        push_if(!by.is_zero(), late);
    }
    let counters = &setting.counters[..setting.masters];
    let values: Vec<String> = counters.iter().map(ToString::to_string).collect();
    let is_used = counters.iter().any(|counter| *counter != 0);
    push_if(is_used, format!("fencing counters at {}", values.join("/")));
    parts
}

/// One line per client and per group of simultaneous faults of the same kind.
pub fn details(plan: &Plan) -> Vec<Sentence> {
    let clients = (0_u8..).zip(&plan.clients);
    let clients = clients.map(|(me, of)| format!("{} {}", client(me), one_client(plan, of)));
    let mut faults: Vec<(Trigger, Vec<FaultKind>)> = Vec::new();
    for Fault {
        when,
        kind: fault_kind,
    } in &plan.faults
    {
        let is_same = |(other, kinds): &&mut (Trigger, Vec<FaultKind>)| {
            other == when && fault::is_alike(kinds[0], *fault_kind)
        };
        match faults.iter_mut().find(is_same) {
            Some((_, kinds)) => kinds.push(*fault_kind),
            None => faults.push((*when, vec![*fault_kind])),
        }
    }
    let faults = faults
        .iter()
        .map(|(when, kinds)| format!("fault: {}", fault_clause(plan, kinds, *when)));
    let lines: Vec<String> = clients.chain(faults).collect();
    lines.iter().map(|line| Sentence::read(line)).collect()
}

/// Simultaneous faults of one kind and their trigger.
pub(crate) fn describe_fault(plan: &Plan, kinds: &[FaultKind], when: Trigger) -> Sentence {
    Sentence::read(&fault_clause(plan, kinds, when))
}

fn fault_clause(plan: &Plan, kinds: &[FaultKind], when: Trigger) -> String {
    let injected = fault::injection(plan, kinds);
    format!("{}, {}", uncapitalize(&injected), trigger(when))
}

/// Describes a client's plan, without the client's name.
fn one_client(plan: &Plan, of: &ClientPlan) -> String {
    let default = ClientPlan::default();
    let at = |from: Duration| match from.is_zero() {
        true => "immediately".to_owned(),
        false => format!("at {}", span(from)),
    };
    let mut parts = vec![format!("starts {}", at(of.starts))];
    let mut push_if = |condition: bool, words: String| parts.extend(condition.then_some(words));
    let connects = of.connects;
    push_if(!connects.is_zero(), format!("connects {}", at(connects)));
    let lists = list((0..of.list.len()).map(|index| master(of.list.master(index))));
    push_if(!is_whole(&of.list, plan), format!("uses {lists}"));
    let locks = match of.recipe {
        LockStrategy::Quorumlock => "",
        LockStrategy::None => "does not lock",
        LockStrategy::ByHand { expiry, .. } => match expiry {
            Expiry::Never => "locks with SETNX",
            Expiry::Afterwards => "locks with SETNX and EXPIRE",
            Expiry::AtOnce => "locks with SET NX PX",
        },
    };
    push_if(!locks.is_empty(), locks.to_owned());
    let is_blind = matches!(
        of.recipe,
        LockStrategy::ByHand {
            compares: false,
            ..
        }
    );
    push_if(is_blind, "releases with a plain DEL".to_owned());
    let jobs = match of.jobs {
        Jobs::Own(1) => "a payment of its own".to_owned(),
        Jobs::Own(count) => format!("{} payments of its own", number(count.into())),
        Jobs::Shared(1) => "the same payment as others".to_owned(),
        Jobs::Shared(count) => format!("the same {} payments as others", number(count.into())),
    };
    let work = match of.more_work.is_zero() {
        true => span(of.work),
        false => format!("{} to {}", span(of.work), span(of.work + of.more_work)),
    };
    push_if(true, format!("works for {work} on {jobs}"));
    let gap = span(of.gap);
    push_if(
        of.gap != default.gap,
        format!("writes {gap} after checking the lock"),
    );
    push_if(of.once, "takes the lock at most once".to_owned());
    let has_ttl = expiry_of(of).is_some_and(|expiry| expiry != Expiry::Never);
    push_if(of.watchdog && has_ttl, "has a watchdog".to_owned());
    let is_fenced = of.fenced && of.recipe == LockStrategy::Quorumlock;
    push_if(is_fenced, "uses fencing tokens".to_owned());
    let rate = rate(of.clock_ppm);
    push_if(of.clock_ppm != 0, format!("has a clock {rate}"));
    parts.join(", ")
}

/// Describes a fault's trigger as a trailing clause.
fn trigger(when: Trigger) -> String {
    let after = |span: Duration, what: String| match span.is_zero() {
        true => format!("when {what}"),
        false => format!("{} after {what}", super::span(span)),
    };
    match when {
        Trigger::At(time) => format!("at {}", super::moment(time)),
        Trigger::Chance(per_mille) => format!("at the start, in {per_mille} of 1000 runs"),
        Trigger::Holds(of, span) => after(span, format!("{} acquires the lock", client(of))),
        Trigger::Tries(of, span) => after(span, format!("{} starts its first attempt", client(of))),
        Trigger::Checks(of) => format!("when {} has checked its lock", client(of)),
        Trigger::Wins(of) => format!("when {} is granted the lock", client(of)),
        Trigger::Loses(of) => format!("when {} detects the loss of its lock", client(of)),
        Trigger::Granted(of, count) => {
            let have = if count == 1 {
                "master has"
            } else {
                "masters have"
            };
            let count = number(count.into());
            format!("when {count} {have} granted the lock to {}", client(of))
        }
        Trigger::Sends(of, kind) => format!("when {} first {}", client(of), sends(kind)),
    }
}

/// The verb phrase for sending a request of this kind.
fn sends(kind: RequestKind) -> &'static str {
    match kind {
        RequestKind::Set => "asks for the lock",
        RequestKind::Heal => "recreates a key",
        RequestKind::Extend | RequestKind::Expire => "extends the lock",
        RequestKind::Release => "releases the lock",
        RequestKind::Undo => "rolls back",
        RequestKind::Raise | RequestKind::Spread => "stores a fencing token",
        RequestKind::Count => "reads fencing counters",
        RequestKind::Admit => "checks which masters may vote",
        RequestKind::Inspect => "looks for its key",
        RequestKind::Listen => "waits for a release",
    }
}

/// Describes the quorum and TTL, or returns `None` if no client locks.
///
/// `lockers` has each client that locks, with the masters that it asks.
pub(super) fn describe_quorum(plan: &Plan, lockers: &[(u8, List)]) -> Option<String> {
    if lockers.is_empty() {
        return None;
    }

    let ttl = span(plan.setting.ttl);
    let lasts = expiry_modes(plan).into_iter().map(|expiry| match expiry {
        Expiry::Never => "with no TTL".to_owned(),
        Expiry::Afterwards => format!("with a TTL of {ttl} set by a second command"),
        Expiry::AtOnce => format!("with a TTL of {ttl}"),
    });
    let lasts = lasts.collect::<Vec<_>>().join(" or ");

    let votes = |count: usize| number(quorum_of(count));
    if lockers.iter().all(|(_, asked)| is_whole(asked, plan)) {
        return Some(match plan.setting.masters {
            1 => format!("One master grants it {lasts}"),
            all => {
                let (all, quorum) = (capital_number(all), votes(all));
                format!("{all} masters grant it {lasts}; the quorum is {quorum}")
            }
        });
    }
    let mut lists: Vec<(List, Vec<u8>)> = Vec::new();
    for &(me, asked) in lockers {
        match lists.iter_mut().find(|(list, _)| *list == asked) {
            Some((_, clients)) => clients.push(me),
            None => lists.push((asked, vec![me])),
        }
    }
    let needs = lists.iter().map(|(masters, clients)| {
        let s = if clients.len() == 1 { "s" } else { "" };
        let clients = list(clients.iter().copied().map(client));
        let votes = votes(masters.len());
        let noun = if masters.len() == 1 { "vote" } else { "votes" };
        let masters = list((0..masters.len()).map(|index| master(masters.master(index))));
        format!("{clients} need{s} {votes} {noun} from {masters}")
    });
    let needs: Vec<String> = needs.collect();
    Some(format!("It is granted {lasts}: {}", needs.join("; ")))
}

/// The different ways in which the clients' keys expire; none if no client locks.
fn expiry_modes(plan: &Plan) -> Vec<Expiry> {
    let is_used = |mode: &Expiry| {
        let mut used = plan.clients.iter().filter_map(expiry_of);
        used.any(|expiry| expiry == *mode)
    };

    let modes = [Expiry::AtOnce, Expiry::Afterwards, Expiry::Never];
    modes.into_iter().filter(is_used).collect()
}

/// How a client's keys expire, or `None` if it takes no lock.
fn expiry_of(client: &ClientPlan) -> Option<Expiry> {
    match client.recipe {
        LockStrategy::None => None,
        LockStrategy::Quorumlock => Some(Expiry::AtOnce),
        LockStrategy::ByHand { expiry, .. } => Some(expiry),
    }
}

/// Whether a client's list has every master once, in their order.
fn is_whole(list: &List, plan: &Plan) -> bool {
    let masters = (0..list.len()).map(|index| usize::from(list.master(index)));
    masters.eq(0..plan.setting.masters)
}

/// Every participant whose clock does not run at the true rate, with its drift in parts per million.
pub(crate) fn drifting_clocks(plan: &Plan) -> impl Iterator<Item = (Who, i32)> {
    let clients = (0..).zip(&plan.clients);
    let clients = clients.map(|(me, client)| (Who::Client(me), client.clock_ppm));

    let masters = (0..)
        .zip(plan.setting.clocks_ppm)
        .take(plan.setting.masters);
    let masters = masters.map(|(index, ppm)| (Who::Master(index), ppm));

    clients.chain(masters).filter(|(_, ppm)| *ppm != 0)
}

/// The faults that are settings, and so last throughout a run, each with its first participant.
pub(super) fn standing_faults(plan: &Plan) -> Vec<(Who, String)> {
    let setting = &plan.setting;
    let drifting = drifting_clocks(plan).next().map(|(who, _)| who);
    let mut faults = Vec::from_iter(drifting.zip(describe_drift(plan)));

    let ahead = &setting.clocks_ahead[..setting.masters];
    if let Some((first, _)) = (0..).zip(ahead).find(|(_, hours)| **hours != 0) {
        let text = format!("The masters' clocks are {} hours ahead", list(ahead));
        faults.push((Who::Master(first), text));
    }

    for (index, by) in (0..).zip(&setting.slow_by[..setting.masters]) {
        let text = || format!("{} replies {} late", master(index), span(*by));
        faults.extend((!by.is_zero()).then(|| (Who::Master(index), text())));
    }

    // Only a periodic job reads its client's wall clock.
    let offsets = (0..).zip(plan.model.clocks_ahead).take(plan.clients.len());
    for (index, by_ms) in offsets.filter(|(_, by_ms)| *by_ms != 0 && plan.model.period.is_some()) {
        let by = span(Duration::from_millis(by_ms.unsigned_abs()));
        let way = if by_ms < 0 { "behind" } else { "ahead" };
        faults.push((
            Who::Client(index),
            format!("The clock of {} is {by} {way}", client(index)),
        ));
    }
    faults
}

/// Describes the clocks that drift, or returns `None` if all are exact.
pub(super) fn describe_drift(plan: &Plan) -> Option<String> {
    let (owners, rates): (Vec<Who>, Vec<i32>) = drifting_clocks(plan).unzip();
    let (slowest, fastest) = (*rates.iter().min()?, *rates.iter().max()?);
    if slowest != fastest {
        let (slowest, fastest) = (rate(slowest), rate(fastest));
        return Some(format!("Clocks run between {slowest} and {fastest}"));
    }

    let masters = owners.iter().filter_map(|who| match who {
        Who::Master(index) => Some(*index),
        Who::Client(_) | Who::Account => None,
    });
    let masters: Vec<u8> = masters.collect();
    let names = match masters.len() == owners.len() {
        true => masters_among(masters, plan.setting.masters),
        false => list(owners.iter().copied().map(Name)),
    };

    Some(match owners.len() {
        1 => format!("The clock of {names} runs {}", rate(fastest)),
        _ => format!("The clocks of {names} run {}", rate(fastest)),
    })
}

/// Formats a clock's drift.
pub(crate) fn rate(ppm: i32) -> String {
    match ppm < 0 {
        true => format!("{} % slow", percent(ppm.saturating_neg())),
        false => format!("{} % fast", percent(ppm)),
    }
}

/// Formats parts per million as a percentage, without the unit.
fn percent(ppm: i32) -> String {
    let sign = if ppm < 0 { "−" } else { "" };
    let ppm = ppm.unsigned_abs();
    let text = format!("{sign}{}.{:04}", ppm / 10_000, ppm % 10_000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Milliseconds without their unit, as `0.1`.
fn millis(span: Duration) -> String {
    let micros = span.as_micros();
    let text = format!("{}.{:03}", micros / 1_000, micros % 1_000);
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}
