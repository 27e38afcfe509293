//! An upheld claim is true as its sentence states it, and something in the run threatened it.
//!
//! The conditions here read the history alone, and use none of the judge's reasoning.

use super::{Claim, Verdict};
use crate::history::{Answer, Effect, Event, EventKind, RequestKind, TokenId, name};
use crate::narrative::accuracy_tests::changed;
use crate::narrative::{Narrative, narrate, targets_of};
use crate::plan::{FaultKind, LockStrategy};
use crate::rng::SeededRng;
use crate::scenario::{Outcome, ScenarioFile, files};
use crate::time::Time;
use quorumlock::quorum::{AcquireOutcome, RestartPolicy};
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

#[test]
fn verdicts_that_a_run_has_not_earned() {
    use Claim::{Alive, AtOnce, InOrder, Kept, NothingLeft, OneHolder, Progress};
    use Verdict::{Broken, Unknown};

    let late_fault = "fault={kind='pause',client='a',for='1s',at='5s'}";
    let crashes = "fault={kind='crash',client=['a','b'],at='20ms'}";
    let restart = "fault={kind='restart',master='M1',for='5ms',at='10ms'}";
    let freeze = "fault={kind='freeze',client='a',for='5ms',at='30ms'}";
    let slow_winner = "fault={kind='pause',client='a',for='600ms',when='a wins'}";
    let all_down = "fault={kind='restart',master=['M1','M2','M3'],for='100ms',at='20ms'}";

    #[rustfmt::skip]
    let cases: &[(&str, &[&str], Claim, Verdict)] = &[
        // A master that is down cannot be flushed.
        ("flush", &["persistence=always", all_down], OneHolder, Unknown),
        // Both clients give up, or one does.
        ("majority-cut", &["try-once=true"], Progress, Unknown),
        ("basics-healthy", &["try-once=true"], Progress, Unknown),
        // The fault comes after the work, or leaves nobody to finish.
        ("basics-healthy", &["b.start=1s", late_fault], Progress, Unknown),
        ("basics-healthy", &[crashes], Progress, Unknown),
        // Nobody is left to delete the keys, or they outlast their TTL.
        ("late-set", &["fault.1.for=3s"], NothingLeft, Broken),
        ("clock-back", &["try-once=true"], NothingLeft, Broken),
        ("payment-one-command", &["drift=-40%"], NothingLeft, Broken),
        // No watchdog runs, no quarantine could delay anybody, and no grant comes too late.
        ("basics-healthy", &["watchdog=off", restart, freeze], Kept, Unknown),
        ("basics-healthy", &["new-deployment=on", "lock=redlock"], AtOnce, Unknown),
        ("basics-healthy", &["new-deployment=on", "restarts=off"], AtOnce, Unknown),
        ("basics-healthy", &[slow_winner], Alive, Unknown),
        // The earlier holder has written, so nothing can arrive out of order.
        ("payment-paused-holder", &["write-gap=0s"], InOrder, Unknown),
    ];

    let wrong = cases.iter().filter_map(|(name, changes, claim, expected)| {
        let found = changed(name, changes).findings.verdict(*claim);
        (found != *expected).then(|| format!("{name} {changes:?}: {claim} is {found}"))
    });
    assert_eq!(Vec::from_iter(wrong), [""; 0]);
}

#[test]
fn upheld_claims_are_true_and_were_threatened() {
    check_variations(0..400);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn upheld_claims_are_true_and_were_threatened_in_many_variations() {
    check_variations(400..10_000);
}

fn check_variations(seeds: Range<u64>) {
    let (mut upheld, mut wrong) = (BTreeSet::new(), Vec::new());
    for seed in seeds {
        let (description, file) = variation(seed);
        let run = Run(file.run());

        for claim in Claim::ALL {
            if run.0.findings.verdict(claim) == Verdict::Upheld {
                upheld.insert(claim);
                let (is_true, is_threatened) = run.examine(claim);
                wrong.extend((!is_true).then(|| format!("{claim} is false: {description}")));
                wrong.extend((!is_threatened).then(|| format!("{claim} is idle: {description}")));
            }
        }
    }

    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(upheld, Claim::ALL.into(), "some claim was never upheld");
}

/// A built-in scenario with up to three random changes, and its description.
fn variation(seed: u64) -> (String, ScenarioFile) {
    let draws = &mut SeededRng::new(seed);
    let (name, _, original) = draws.one_of(&Vec::from_iter(files()));

    let (mut description, mut file) = (format!("{name} --seed {seed}"), original.clone());
    file.seed = seed;
    for _ in 0..=draws.below(3) {
        let change = random_change(draws, &file);
        // Not every change fits every scenario.
        if file.change(&change.parse().unwrap()).is_ok() {
            description += &format!(" --set \"{change}\"");
        }
    }

    match file.validate_changes() {
        Ok(()) => (description, file),
        Err(_) => (name.to_owned(), original.clone()),
    }
}

fn random_change(draws: &mut SeededRng, file: &ScenarioFile) -> String {
    let plan = file.plan();
    let client = name(draws.below(plan.clients.len() as u64).try_into().unwrap());
    let masters = Vec::from_iter((1..=plan.setting.masters).filter(|_| draws.happens(600)));
    let span = format!("{}ms", 1 + draws.below(3_000));

    let (client_key, master_key) = (format!("client='{client}'"), format!("master={masters:?}"));
    let fault = match draws.below(6) {
        0 => format!("kind='crash',{client_key}"),
        1 => {
            let kind = draws.one_of(&["pause", "freeze", "block", "delay-write"]);
            format!("kind='{kind}',{client_key},for='{span}'")
        }
        2 => {
            let kind = draws.one_of(&["cut", "strand"]);
            format!("kind='{kind}',{client_key},{master_key},for='{span}'")
        }
        3 => format!("kind='{}',{master_key}", draws.one_of(&["flush", "evict"])),
        4 => format!("kind='restart',{master_key},for='{span}'"),
        _ => format!(
            "kind='clock-jump',{master_key},by='{}{span}'",
            draws.one_of(&["", "-"])
        ),
    };
    let event = draws.one_of(&["tries", "wins", "holds", "checks"]);

    match draws.below(12) {
        0 => "try-once=on".to_owned(),
        1 => format!("{client}.try-once=on"),
        2 => format!("{client}.start={span}"),
        3 => format!("{client}.work={span}"),
        4 => format!("fault.1.for={span}"),
        5 => "fault.1=none".to_owned(),
        6 => format!(
            "{client}.lock={}",
            draws.one_of(&["redlock", "set-nx-px-token"])
        ),
        7 => draws.one_of(&["watchdog=off", "fencing=on"]).to_owned(),
        8 => "new-deployment=on".to_owned(),
        9 => format!("fault={{{fault},at='{}ms'}}", draws.below(3_000)),
        _ => format!("fault={{{fault},when='{client} {event}'}}"),
    }
}

/// A read of the account, or a write to it.
struct Request {
    token: TokenId,
    job: u8,
    answer: Answer,
    is_write: bool,
}

impl Request {
    fn does_job(&self) -> bool {
        self.is_write && self.answer == Answer::Accepted
    }
}

struct Run(Outcome);

impl Run {
    /// Whether the claim's sentence is true of this run, and whether anything threatened it.
    fn examine(&self, claim: Claim) -> (bool, bool) {
        match claim {
            Claim::OneHolder => self.one_holder(),
            Claim::Alive => self.alive(),
            Claim::InOrder => self.in_order(),
            Claim::Once => self.once(),
            Claim::FencesGrow => self.fences_grow(),
            Claim::OwnKeysOnly => self.own_keys_only(),
            Claim::NothingLeft => self.nothing_left(),
            Claim::Kept => self.kept(),
            Claim::AtOnce => self.at_once(),
            Claim::Progress => self.progress(),
        }
    }

    fn events(&self) -> impl DoubleEndedIterator<Item = Event> + Clone {
        self.0.history.events.iter().copied()
    }

    fn first(&self, is_meant: impl Fn(EventKind) -> bool) -> Option<Time> {
        Some(self.events().find(|event| is_meant(event.what))?.at)
    }

    fn faults(&self) -> impl Iterator<Item = (Time, FaultKind)> {
        self.events().filter_map(|event| match event.what {
            EventKind::FaultBegins(index) => {
                Some((event.at, self.0.plan.faults[usize::from(index)].kind))
            }
            _ => None,
        })
    }

    fn crash_of(&self, client: u8) -> Option<Time> {
        let mut faults = self.faults();
        Some(
            faults
                .find(|(_, kind)| *kind == FaultKind::Crash(client))?
                .0,
        )
    }

    fn narrative(&self) -> Narrative {
        narrate(&self.0.plan, &self.0.history, &self.0.findings)
    }

    /// Each acquisition: its time, attempt, end of validity and fencing token.
    fn holds(&self) -> Vec<(Time, TokenId, Time, u64)> {
        let holds = self.events().filter_map(|event| match event.what {
            EventKind::Holds {
                token,
                until,
                fence,
            } => Some((event.at, token, until, fence)),
            _ => None,
        });
        holds.collect()
    }

    fn requests(&self) -> Vec<Request> {
        let requests = self.events().filter_map(|event| match event.what {
            EventKind::Looked { token, job, answer }
            | EventKind::Charged { token, job, answer } => Some(Request {
                token,
                job,
                answer,
                is_write: matches!(event.what, EventKind::Charged { .. }),
            }),
            _ => None,
        });
        requests.collect()
    }

    fn one_holder(&self) -> (bool, bool) {
        let holds = self.narrative().beliefs;
        let is_alone = holds.iter().all(|hold| {
            let others = holds.iter().filter(|other| {
                other.token.client != hold.token.client
                    && (other.from..other.until).contains(&hold.from)
            });
            let others = others.map(|other| other.token.client);
            !self.0.plan.model.conflicts(hold.token.client, others)
        });

        // The rival has begun to try before the hold ends, and has not exited before it begins.
        let has_rival = holds.iter().any(|hold| {
            self.events().any(|event| {
                matches!(event.what, EventKind::Tries(rival) if rival.client != hold.token.client
                    && event.at <= hold.until
                    && self.end_of(rival.client).is_none_or(|end| hold.from <= end))
            })
        });
        (is_alone, has_rival)
    }

    fn end_of(&self, client: u8) -> Option<Time> {
        let ends = [EventKind::Finished(client), EventKind::GivesUp(client)];
        (self.first(|what| ends.contains(&what))).or(self.crash_of(client))
    }

    fn alive(&self) -> (bool, bool) {
        let too_slow = |what| matches!(what, EventKind::Refused(_, AcquireOutcome::TooSlow));
        let is_valid = self.holds().iter().all(|(at, _, until, _)| at < until);
        (is_valid, self.first(too_slow).is_some())
    }

    fn in_order(&self) -> (bool, bool) {
        let (holds, mut requests) = (self.holds(), self.requests());
        let rank = |token| holds.iter().position(|hold| hold.1 == token);
        // A periodic job reads from the masters.
        requests.retain(|one| {
            rank(one.token).is_some() && (one.is_write || self.0.plan.model.period.is_none())
        });

        let (mut is_ordered, mut is_overtaken) = (true, false);
        for (index, request) in requests.iter().enumerate() {
            let earlier = || requests[..index].iter();
            let mut accesses = earlier().filter(|one| one.answer != Answer::Stale);
            let is_late = accesses.any(|one| rank(one.token) > rank(request.token));
            is_ordered &= !(is_late && request.does_job());

            let has_written = |older| earlier().any(|one| one.token == older && one.is_write);
            let mut older = holds.iter().take_while(|hold| hold.1 != request.token);
            is_overtaken |= older.any(|hold| !has_written(hold.1));
        }
        (is_ordered, is_overtaken)
    }

    fn once(&self) -> (bool, bool) {
        let requests = self.requests();
        let done = requests.iter().filter(|one| one.does_job());
        let done = Vec::from_iter(done.map(|one| one.job));

        let is_repeated = |one: &Request| {
            let mut others = requests.iter().filter(|other| other.token != one.token);
            others.any(|other| other.job == one.job)
        };
        let is_unique = BTreeSet::from_iter(&done).len() == done.len();
        (is_unique, requests.iter().any(is_repeated))
    }

    fn fences_grow(&self) -> (bool, bool) {
        let mut holds = self.holds();
        holds.retain(|(.., fence)| *fence > 0);

        let grows = holds.iter().all(|(_, token, _, fence)| {
            let began = self.first(|what| what == EventKind::Tries(*token));
            let mut others = holds.iter().filter(|other| other.1 != *token);
            others.all(|other| other.3 < *fence || other.3 > *fence && Some(other.0) >= began)
        });
        (grows, holds.len() > 1)
    }

    fn own_keys_only(&self) -> (bool, bool) {
        let harms = |what| matches!(what, EventKind::Done(_, Effect::ToAnother(_)));
        let spares = |what| {
            let changes = [RequestKind::Extend, RequestKind::Release, RequestKind::Undo];
            matches!(what, EventKind::Done(request, Effect::Foreign) if changes.contains(&request.kind))
        };
        (self.first(harms).is_none(), self.first(spares).is_some())
    }

    fn nothing_left(&self) -> (bool, bool) {
        let setting = &self.0.plan.setting;
        let ttl = setting.ttl.max(setting.extension.unwrap_or_default());

        let (mut is_tidy, mut has_orphan) = (true, false);
        for key in self.narrative().keys {
            let (token, client) = (key.holder, key.holder.client);
            let given_up = self.first(|what| match what {
                EventKind::Refused(of, _) => of == token,
                EventKind::Sent(sent) => (sent.token, sent.kind) == (token, RequestKind::Release),
                _ => false,
            });
            let Some(orphaned) = given_up.or(self.crash_of(client)) else {
                continue;
            };
            let is_released = self.first(|what| what == EventKind::Releases(token));
            has_orphan |= key.until > orphaned && is_released.is_none();

            // A key that is there at the end of the run stays until it expires.
            let last_change = self.events().rev().find_map(|event| match event.what {
                EventKind::Key {
                    master,
                    holder,
                    until,
                } if master == key.master => Some((holder, until)),
                _ => None,
            });
            let gone = match last_change {
                Some((Some(holder), until)) if holder == token => until,
                _ => key.until,
            };

            let since = orphaned.max(key.from);
            let mut deadline = since;
            for (began, kind) in self.faults().filter(|(began, _)| *began <= gone) {
                deadline = deadline.max(match kind {
                    FaultKind::Strand(..) if !setting.late_sets => deadline,
                    FaultKind::Crash(of) if of != client => deadline,
                    FaultKind::SetClock(..) => deadline,
                    FaultKind::Crash(_)
                    | FaultKind::Break(..)
                    | FaultKind::Strand(..)
                    | FaultKind::Restart(..)
                    | FaultKind::Failover(..)
                    | FaultKind::Part { breaks: true, .. } => {
                        (began.plus(kind.lasts()).max(since)).plus(ttl * 102 / 100)
                    }
                    _ => began.plus(kind.lasts()),
                });
            }
            is_tidy &= gone <= deadline.plus(setting.soon + Duration::from_millis(5));
        }
        (is_tidy, has_orphan)
    }

    fn kept(&self) -> (bool, bool) {
        let has_watchdog = |token: TokenId| self.0.plan.clients[usize::from(token.client)].watchdog;
        let lost = self.first(|what| matches!(what, EventKind::Lost(of, _) if has_watchdog(of)));
        let is_explained = lost.is_none_or(|lost| self.faults().any(|(began, _)| began <= lost));

        let extends = |what| matches!(what, EventKind::Done(request, Effect::Yes) if request.kind == RequestKind::Extend);
        (is_explained, self.first(extends).is_some())
    }

    fn at_once(&self) -> (bool, bool) {
        let plan = &self.0.plan;
        let tried = self.first(|what| matches!(what, EventKind::Tries(_)));
        let Some(((held, token, ..), tried)) = self.holds().first().copied().zip(tried) else {
            return (false, false);
        };

        let checks_markers = plan.setting.restarts != RestartPolicy::Off
            && plan.clients[usize::from(token.client)].recipe == LockStrategy::Quorumlock;
        let is_prompt = held.since(tried) <= plan.setting.max_ttl / 2;
        (is_prompt, plan.setting.is_new && checks_markers)
    }

    fn progress(&self) -> (bool, bool) {
        let finish = |client| self.first(|what| what == EventKind::Finished(client));
        let clients = || (0..).take(self.0.plan.clients.len());
        let all_finish = clients().all(|client| finish(client).or(self.crash_of(client)).is_some());

        let has_overcome = |client| {
            let is_setback = |what| matches!(what, EventKind::Refused(of, _) | EventKind::Lost(of, _) if of.client == client);
            let is_hit = |finished| {
                self.faults().any(|(began, kind)| {
                    let (clients, masters) = targets_of(kind);
                    let is_partition = matches!(kind, FaultKind::Part { .. });
                    began <= finished
                        && (clients.contains(&client) || !masters.is_empty() || is_partition)
                })
            };
            finish(client).is_some_and(|at| self.first(is_setback).is_some() || is_hit(at))
        };
        (all_finish, clients().any(has_overcome))
    }
}
