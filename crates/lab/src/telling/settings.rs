//! What a run is made from, in plain words: a line for the whole, and one for each client and fault.
//!
//! What is as usual is left out, but for the few things that everybody asks for first.

use super::fault;
use super::sentence::{Sentence, capital_number, client, list, master, number, span, within};
use crate::history::Kind;
use crate::plan::{
    ClientPlan, Expiry, Fault, Jobs, List, Persistence, Plan, Recipe, Setting, Strike, When,
};
use crate::time::Time;
use quorumlock::quorum::{RestartPolicy, quorum_of};
use std::time::Duration;

/// Masters, network and resource in a line, as `5 masters, TTL 1 s, …`.
pub fn setting(plan: &Plan) -> String {
    let (setting, usual) = (&plan.setting, Setting::default());
    let mut told = match lasting(plan) {
        None => vec!["no lock".to_owned()],
        Some(_) => masters(plan),
    };
    let mut tell = |is_told: bool, words: String| told.extend(is_told.then_some(words));
    let (least, most) = (setting.least_delay, setting.most_delay);
    let delay = match least == most {
        true => millis(least),
        false => format!("{}–{}", millis(least), millis(most)),
    };
    tell(true, format!("one-way latency {delay} ms"));
    let barrier = setting.resource;
    let (fences, remembers) = (barrier.fence, barrier.idempotency_key);
    tell(fences, "the account checks fencing tokens".to_owned());
    tell(barrier.token, "the account checks owner tokens".to_owned());
    tell(remembers, "the account checks idempotency keys".to_owned());
    let ends = setting.ends;
    let latest = span(ends.since(Time::ZERO));
    tell(ends != usual.ends, format!("time limit {latest}"));
    told.join(", ")
}

/// What there is to say of masters that are asked for a lock.
fn masters(plan: &Plan) -> Vec<String> {
    let (setting, usual) = (&plan.setting, Setting::default());
    let s = if setting.masters == 1 { "" } else { "s" };
    let ttl = match lasting(plan) {
        Some(Expiry::Never) => "no TTL".to_owned(),
        _ => format!("TTL {}", span(setting.ttl)),
    };
    let mut told = vec![format!("{} master{s}", setting.masters), ttl];
    let mut tell = |is_told: bool, words: String| told.extend(is_told.then_some(words));
    let longest = setting.longest_ttl;
    tell(longest != setting.ttl, format!("max TTL {}", span(longest)));
    if let Some(extension) = setting.extension {
        tell(true, format!("extension TTL {}", span(extension)));
    }
    let kept = match setting.persistence {
        Persistence::None => "no persistence",
        Persistence::EverySecond => "appendfsync everysec",
        Persistence::Always => "appendfsync always",
    };
    tell(true, kept.to_owned());
    let restarts = match setting.restarts {
        RestartPolicy::Usual => "",
        RestartPolicy::Strict => "strict restart policy",
        RestartPolicy::ReadOnly => "read-only restart policy",
        RestartPolicy::Off => "no restart quarantine",
    };
    tell(!restarts.is_empty(), restarts.to_owned());
    tell(setting.is_new, "new deployment".to_owned());
    let age = setting.age;
    let run = match age.is_zero() {
        true => "masters have just started".to_owned(),
        false => format!("master uptime {}", span(age)),
    };
    tell(age != usual.age, run);
    let clocks = &setting.clocks_ppm[..setting.masters];
    let rates = match clocks.windows(2).all(|two| two[0] == two[1]) {
        true => clocks.first().map_or_else(String::new, |ppm| rate(*ppm)),
        false => {
            let each: Vec<String> = clocks.iter().map(|ppm| percent(*ppm)).collect();
            format!("{} % fast", each.join("/"))
        }
    };
    let is_off = clocks.iter().any(|ppm| *ppm != 0);
    tell(is_off, format!("masters' clocks {rates}"));
    let ahead = &setting.clocks_ahead[..setting.masters];
    let hours: Vec<String> = ahead.iter().map(ToString::to_string).collect();
    let is_apart = ahead.iter().any(|hours| *hours != 0);
    tell(
        is_apart,
        format!("masters' clocks {} h ahead", hours.join("/")),
    );
    for (place, by) in (1..).zip(&setting.slow_by[..setting.masters]) {
        let late = format!("M{place} replies {} late", span(*by));
        tell(!by.is_zero(), late);
    }
    let counters = &setting.counters[..setting.masters];
    let stand: Vec<String> = counters.iter().map(ToString::to_string).collect();
    let is_used = counters.iter().any(|counter| *counter != 0);
    tell(is_used, format!("fencing counters at {}", stand.join("/")));
    told
}

/// A line for each client, and for all faults that are alike and strike together.
pub fn details(plan: &Plan) -> Vec<Sentence> {
    let clients = (0_u8..).zip(&plan.clients);
    let clients = clients.map(|(me, of)| format!("{} {}", client(me), one_client(plan, of)));
    let mut faults: Vec<(When, Vec<Strike>)> = Vec::new();
    for Fault { when, strike } in &plan.faults {
        let is_same = |(other, strikes): &&mut (When, Vec<Strike>)| {
            other == when && fault::is_alike(strikes[0], *strike)
        };
        match faults.iter_mut().find(is_same) {
            Some((_, strikes)) => strikes.push(*strike),
            None => faults.push((*when, vec![*strike])),
        }
    }
    let faults = faults.iter().map(|(when, strikes)| {
        let strike = fault::strike(strikes, plan.setting.masters);
        format!("fault: {}, {}", within(&strike), moment_of(*when))
    });
    let lines: Vec<String> = clients.chain(faults).collect();
    lines.iter().map(|line| Sentence::read(line)).collect()
}

/// What a client does, as in "a …".
fn one_client(plan: &Plan, of: &ClientPlan) -> String {
    let usual = ClientPlan::default();
    let at = |from: Duration| match from.is_zero() {
        true => "immediately".to_owned(),
        false => format!("at {}", span(from)),
    };
    let mut told = vec![format!("starts {}", at(of.starts))];
    let mut tell = |is_told: bool, words: String| told.extend(is_told.then_some(words));
    let connects = of.connects;
    tell(!connects.is_zero(), format!("connects {}", at(connects)));
    let lists = list((0..of.list.len()).map(|place| master(of.list.master(place))));
    tell(!is_whole(&of.list, plan), format!("uses {lists}"));
    let locks = match of.recipe {
        Recipe::Quorumlock => "",
        Recipe::None => "does not lock",
        Recipe::ByHand { expiry, .. } => match expiry {
            Expiry::Never => "locks with SETNX",
            Expiry::Afterwards => "locks with SETNX and EXPIRE",
            Expiry::AtOnce => "locks with SET NX PX",
        },
    };
    tell(!locks.is_empty(), locks.to_owned());
    let is_blind = matches!(
        of.recipe,
        Recipe::ByHand {
            compares: false,
            ..
        }
    );
    tell(is_blind, "releases with a plain DEL".to_owned());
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
    tell(true, format!("works for {work} on {jobs}"));
    let gap = span(of.gap);
    tell(
        of.gap != usual.gap,
        format!("writes {gap} after checking the lock"),
    );
    tell(of.once, "takes the lock at most once".to_owned());
    tell(of.watchdog, "has a watchdog".to_owned());
    tell(of.fenced, "uses fencing tokens".to_owned());
    let rate = rate(of.clock_ppm);
    tell(of.clock_ppm != 0, format!("has a clock {rate}"));
    told.join(", ")
}

/// When a fault strikes, as it stands behind what it does.
fn moment_of(when: When) -> String {
    let after = |span: Duration, what: String| match span.is_zero() {
        true => format!("when {what}"),
        false => format!("{} after {what}", super::span(span)),
    };
    match when {
        When::At(time) => format!("at {}", super::moment(time)),
        When::Chance(often) => format!("at the start, in {often} of 1000 runs"),
        When::Holds(of, span) => after(span, format!("{} acquires the lock", client(of))),
        When::Tries(of, span) => after(span, format!("{} starts its first attempt", client(of))),
        When::Checks(of) => format!("when {} has checked its lock", client(of)),
        When::Wins(of) => format!("when {} is granted the lock", client(of)),
        When::Loses(of) => format!("when {} detects the loss of its lock", client(of)),
        When::Granted(of, count) => {
            let have = if count == 1 {
                "master has"
            } else {
                "masters have"
            };
            let count = number(count.into());
            format!("when {count} {have} granted the lock to {}", client(of))
        }
        When::Sends(of, kind) => format!("when {} first {}", client(of), sends(kind)),
    }
}

/// What a client does with such a request.
fn sends(kind: Kind) -> &'static str {
    match kind {
        Kind::Set => "asks for the lock",
        Kind::Heal => "recreates a key",
        Kind::Extend | Kind::Expire => "extends the lock",
        Kind::Release => "releases the lock",
        Kind::Undo => "rolls back",
        Kind::Raise | Kind::Spread => "stores a fencing token",
        Kind::Count => "reads fencing counters",
        Kind::Admit => "checks which masters may vote",
        Kind::Listen => "waits for a release",
    }
}

/// Who votes on the lock, and for how long it is given; `None` if nobody locks.
pub(super) fn masters_wanted(plan: &Plan) -> Option<String> {
    let ttl = span(plan.setting.ttl);
    let lasts = match lasting(plan)? {
        Expiry::Never => "with no TTL".to_owned(),
        Expiry::Afterwards => format!("with a TTL of {ttl} set by a second command"),
        Expiry::AtOnce => format!("with a TTL of {ttl}"),
    };
    let votes = |count: usize| number(quorum_of(count));
    if plan
        .clients
        .iter()
        .all(|client| is_whole(&client.list, plan))
    {
        return Some(match plan.setting.masters {
            1 => format!("One master grants it {lasts}"),
            all => {
                let (all, most) = (capital_number(all), votes(all));
                format!("{all} masters grant it {lasts}; the quorum is {most}")
            }
        });
    }
    let mut lists: Vec<(List, Vec<u8>)> = Vec::new();
    for (me, of) in (0_u8..).zip(&plan.clients) {
        match lists.iter_mut().find(|(list, _)| *list == of.list) {
            Some((_, clients)) => clients.push(me),
            None => lists.push((of.list, vec![me])),
        }
    }
    let needs = lists.iter().map(|(masters, clients)| {
        let s = if clients.len() == 1 { "s" } else { "" };
        let clients = list(clients.iter().copied().map(client));
        let votes = votes(masters.len());
        let masters = list((0..masters.len()).map(|place| master(masters.master(place))));
        format!("{clients} need{s} {votes} votes from {masters}")
    });
    let needs: Vec<String> = needs.collect();
    Some(format!("It is granted {lasts}: {}", needs.join("; ")))
}

/// How keys end in this run; `None` if nobody locks.
fn lasting(plan: &Plan) -> Option<Expiry> {
    let mut recipes = plan.clients.iter().map(|client| client.recipe);
    recipes.find_map(|recipe| match recipe {
        Recipe::None => None,
        Recipe::Quorumlock => Some(Expiry::AtOnce),
        Recipe::ByHand { expiry, .. } => Some(expiry),
    })
}

/// Whether a client's list has every master once, in their order.
fn is_whole(list: &List, plan: &Plan) -> bool {
    let masters = (0..list.len()).map(|place| usize::from(list.master(place)));
    masters.eq(0..plan.setting.masters)
}

/// How wrong a clock runs.
fn rate(ppm: i32) -> String {
    match ppm < 0 {
        true => format!("{} % slow", percent(ppm.saturating_neg())),
        false => format!("{} % fast", percent(ppm)),
    }
}

/// Millionths as per cent.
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
