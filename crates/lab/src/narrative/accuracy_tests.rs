//! Where a sentence gives a cause or a count, the messages and events bear it out.
//!
//! These tests read the printed text, as a student does, and use none of the narrator's reasoning.

use super::sentence::{moment, number};
use super::{Exchange, Narrative, Step, Who, narrate};
use crate::ablation;
use crate::claims::Judge;
use crate::history::{Effect, Event, EventKind, History, Message, RequestKind, TokenId};
use crate::plan::{FaultKind, Flaw, LockStrategy, Plan};
use crate::scenario::{self, Outcome, Override};
use crate::search::{Plans, World, draw_with};
use crate::time::Time;
use quorumlock::quorum::{QuorumConfig, quorum_of};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// One clause of a step's sentence, with the run that it describes.
struct Clause<'a> {
    text: &'a str,
    step: &'a Step,
    narrative: &'a Narrative,
    plan: &'a Plan,
    history: &'a History,
    /// Each holder's reads and writes: the event's index, the attempt and its fencing token.
    accesses: &'a [(usize, TokenId, u64)],
}

/// Words of a clause, and what must be true if it has them.
type Rule = (&'static str, fn(&Clause<'_>) -> bool);

const RULES: &[Rule] = &[
    ("grant it", grants_were_given),
    ("grants it", grants_were_given),
    ("granted it to", denials_name_the_owner),
    ("held by", |clause| {
        clause.text.starts_with("It is also") || denials_name_the_owner(clause)
    }),
    ("key still exists", |clause| keys_met_are(clause, Age::Old)),
    ("still holds the lock", |clause| {
        keys_met_are(clause, Age::Old)
    }),
    ("a new attempt by", |clause| keys_met_are(clause, Age::New)),
    ("holds the lock with a newer key", |clause| {
        keys_met_are(clause, Age::New)
    }),
    ("crashes before the reply", |clause| {
        let crash = FaultKind::Crash(clause.token().client);
        clause.plan.faults.iter().any(|fault| fault.kind == crash)
            && clause.subjects_satisfy(RequestKind::Set, |request| request.heard.is_none())
    }),
    ("it expired", |clause| {
        clause.text.contains("although it expired at") || clause.validity() <= clause.step.at
    }),
    ("is about to end", |clause| {
        clause.step.at < clause.validity()
    }),
    ("has recorded the period", |clause| {
        clause.plan.model.flaw != Some(Flaw::NoRecord)
    }),
    ("keep no record", |clause| {
        clause.plan.model.flaw == Some(Flaw::NoRecord)
    }),
    ("from the readers", |clause| {
        clause.subjects_satisfy(RequestKind::Release, succeeded) && removes_one_reader(clause)
    }),
    ("cut off from", cut_links_carry_nothing),
    (" sent at ", delayed_requests_are_dated),
    (" sent from ", delayed_requests_are_dated),
    ("The rollback deletes", |clause| {
        clause.subjects_satisfy(RequestKind::Undo, |request| {
            matches!(request.done, Some((_, Effect::ToAnother(_))))
        })
    }),
    ("The rollback does not match", |clause| {
        clause.subjects_satisfy(RequestKind::Undo, |request| {
            matches!(request.done, Some((_, Effect::Foreign)))
        })
    }),
    ("no master has the key", |clause| {
        let is_missing = |delete: &Exchange| matches!(delete.done, Some((_, Effect::Missing)));
        let deletes = clause
            .requests(RequestKind::Release)
            .filter(|one| is_missing(one));
        let masters: BTreeSet<u8> = deletes.map(|one| one.message.master).collect();
        masters.len() == clause.plan.setting.masters
    }),
    (" probes ", |clause| {
        let plan = &clause.plan.clients[usize::from(clause.token().client)];
        plan.recipe == LockStrategy::Quorumlock && clause.requests(RequestKind::Set).count() == 1
    }),
    ("not reply", nothing_was_heard),
    ("No quorum", too_few_grants_are_listed),
    ("The attempt times out", |clause| {
        too_few_grants_are_listed(clause) || clause.sentence().contains("confirm the raise")
    }),
    ("too few masters can vote", |clause| {
        clause.requests(RequestKind::Set).next().is_none()
    }),
    ("rolls back", |clause| {
        clause.requests(RequestKind::Undo).next().is_some()
    }),
    (" takes ", token_is_the_highest_count),
    ("confirm the raise", |clause| {
        clause.requests(RequestKind::Raise).next().is_some()
            && !clause.has_event(|what| matches!(what, EventKind::Wins(_)))
    }),
    ("The token needs a quorum", |clause| {
        clause.sentence().contains("the raise")
    }),
    ("extends the lock, valid", |clause| {
        let confirmed = clause.extended().filter(|one| one.heard.is_some());
        confirmed.count() >= clause.quorum()
    }),
    ("no quorum", |clause| {
        let unconfirmed = usize::from(clause.sentence().contains("no replica confirms"));
        clause.extended().count() < clause.quorum() + unconfirmed
    }),
    ("too few replies arrive in time", |clause| {
        clause.extended().count() >= clause.quorum() && clause.timely_extensions() < clause.quorum()
    }),
    ("already lasts longer", |clause| {
        clause.timely_extensions() >= clause.quorum()
    }),
    ("releases it before", |clause| {
        let mut later = clause.history.events[clause.step.events[0]..].iter();
        let next = later.find_map(|event| match event.what {
            EventKind::Releases(token) if token == clause.token() => Some(true),
            EventKind::Lost(token, _) if token == clause.token() => Some(false),
            _ => None,
        });
        next == Some(true)
    }),
    ("By its own clock", |clause| {
        let before = clause.history.events[clause.step.events[0] - 1];
        matches!(before.what, EventKind::FaultBegins(_))
    }),
    ("too few masters have its key", key_was_missed),
    ("no longer ha", |clause| {
        clause.subjects_satisfy(RequestKind::Release, |delete| clause.had_key(delete))
    }),
    ("never had it", |clause| {
        clause.subjects_satisfy(RequestKind::Release, |delete| !clause.had_key(delete))
    }),
    ("The rollback of", |clause| {
        clause.subjects_satisfy(RequestKind::Undo, |undo| {
            matches!(undo.done, Some((_, Effect::NoScript))) && clause.had_key(undo)
        })
    }),
    ("delete the key", deletes_took_effect),
    ("deletes the key", deletes_took_effect),
    ("retries deleting", |clause| {
        let is_delete = |kind| matches!(kind, RequestKind::Undo | RequestKind::Release);
        clause.masters().iter().all(|master| {
            let mut requests = clause.exchanges().map(|one| one.message);
            requests.any(|request| request.master == *master && is_delete(request.kind))
        })
    }),
    (" late, leaving", |clause| {
        clause.masters().iter().all(|master| {
            clause.has_event(|what| matches!(what, EventKind::Done(of, _) if of.master == *master))
        })
    }),
    (" restores ", |clause| {
        let mut raises = clause.requests(RequestKind::Spread);
        raises.any(|raise| raise.done.is_some())
    }),
    ("more times until", repeats_are_counted),
    ("most recently at", |clause| {
        let often = match clause.extension_rounds() {
            2 => "twice".to_owned(),
            count => format!("{} times", number(count)),
        };
        clause.text.contains(&format!("the lock {often},"))
    }),
    ("seen a higher fencing token", |clause| {
        clause.highest_presented() > clause.fence_of(clause.token())
    }),
    ("seen the same fencing token", |clause| {
        clause.highest_presented() == clause.fence_of(clause.token())
    }),
];

fn grants_were_given(clause: &Clause<'_>) -> bool {
    let token = clause.token();
    let holds = clause.fence_of(token).is_some();
    let before_winning = || {
        let events = clause.history.events[clause.step.events[0]..].iter();
        events.take_while(|event| event.what != EventKind::Wins(token))
    };

    clause.subjects_satisfy(RequestKind::Set, |request| {
        let was_counted = holds
            && before_winning()
                .any(|event| event.what == EventKind::Heard(request.message, Effect::Yes));
        let is_told_right = match clause.text.contains(", but") {
            true => !was_counted || clause.text.contains("cannot vote"),
            false => request.heard.is_some(),
        };
        succeeded(request) && is_told_right
    })
}

fn denials_name_the_owner(clause: &Clause<'_>) -> bool {
    clause.subjects_satisfy(RequestKind::Set, |request| {
        let Some((at, Effect::Foreign)) = request.done else {
            return false;
        };
        clause.narrative.keys.iter().any(|key| {
            key.master == request.message.master
                && (key.from..=key.until).contains(&at)
                && clause
                    .text
                    .ends_with(&Who::Client(key.holder.client).to_string())
        })
    })
}

/// Whether a key is newer than any that a contender met in its last attempt before the step.
#[derive(Clone, Copy, PartialEq)]
enum Age {
    Old,
    New,
}

/// Every attempt was denied by the named holder, and the oldest key that it met has this age.
fn keys_met_are(clause: &Clause<'_>, age: Age) -> bool {
    let keys_met = |attempt: TokenId| {
        let exchanges = clause.narrative.exchanges.iter();
        exchanges
            .filter(move |one| (one.message.token, one.message.kind) == (attempt, RequestKind::Set))
            .filter_map(|one| one.holder.filter(|key| clause.is_about(*key)))
    };
    let mut known = BTreeMap::new();

    clause.events().all(|event| {
        let EventKind::Tries(token) = event.what else {
            return true;
        };
        let known = known.entry(token.client).or_insert_with(|| {
            let attempt = token.attempt - 1;
            keys_met(TokenId { attempt, ..token }).max()
        });

        let oldest = keys_met(token).min();
        oldest.is_some() && (oldest <= *known) == (age == Age::Old)
    })
}

/// While a step's faults last, nothing that a named client sends reaches a named master.
fn cut_links_carry_nothing(clause: &Clause<'_>) -> bool {
    let faults = clause.narrative.troubles.iter();
    let own =
        faults.filter(|fault| clause.has_event(|what| what == EventKind::FaultBegins(fault.fault)));
    let until = own.map(|fault| fault.until).min().unwrap();

    // "a and b are cut off from M1, and c is cut off from M2": each subject ends the part before.
    let parts: Vec<&str> = clause.text.split("cut off from").collect();
    parts.windows(2).all(|pair| {
        let subject = clients_in(pair[0]);
        let masters = masters_in(pair[1]);

        !subject.is_empty()
            && !clause.narrative.exchanges.iter().any(|request| {
                subject.contains(&request.message.token.client)
                    && (masters.is_empty() || masters.contains(&request.message.master))
                    && request.sent > Some(clause.step.at)
                    && request.done.is_some_and(|(done, _)| done < until)
            })
    })
}

/// Every request that arrives late was sent within the times that the clause gives.
fn delayed_requests_are_dated(clause: &Clause<'_>) -> bool {
    let sent = clause.exchanges().filter_map(|request| request.sent);
    let sent: BTreeSet<Time> = sent.filter(|sent| *sent < clause.step.at).collect();

    [sent.first(), sent.last()]
        .into_iter()
        .all(|time| time.is_some_and(|time| clause.text.contains(&format!(" {} ", moment(*time)))))
}

fn removes_one_reader(clause: &Clause<'_>) -> bool {
    let client = clause.token().client;
    clause.plan.model.is_reader(client) && clause.plan.model.flaw != Some(Flaw::ReaderDeletesKey)
}

fn nothing_was_heard(clause: &Clause<'_>) -> bool {
    let is_silent = |request: &Exchange| request.heard.is_none_or(|at| at > clause.step.until);

    clause.subjects_satisfy(RequestKind::Set, is_silent)
        || clause.subjects_satisfy(RequestKind::Release, is_silent)
}

/// The sentence itself must not list a quorum of timely grants.
fn too_few_grants_are_listed(clause: &Clause<'_>) -> bool {
    let sentence = clause.sentence();
    let grants = clauses(&sentence)
        .filter(|text| text.ends_with("grant it") || text.ends_with("grants it"))
        .map(|text| match masters_in(text).len() {
            0 => clause.requests(RequestKind::Set).count(),
            named => named,
        });

    grants.sum::<usize>() < clause.quorum()
}

fn token_is_the_highest_count(clause: &Clause<'_>) -> bool {
    let (counts, taken) = clause.text.split_once(", so ").unwrap();
    let (counts, taken) = (numbers_in(counts), numbers_in(taken)[0]);

    counts.len() == clause.quorum()
        && counts.iter().max() == Some(&taken)
        && clause
            .fence_of(clause.token())
            .is_none_or(|fence| fence == taken)
}

fn key_was_missed(clause: &Clause<'_>) -> bool {
    let mut denials = BTreeMap::new();
    for request in &clause.narrative.exchanges {
        let message = request.message;
        let is_own = (message.token, message.kind) == (clause.token(), RequestKind::Extend);
        if is_own && request.heard.is_some() && !succeeded(request) {
            *denials.entry(request.sent).or_insert(0) += 1;
        }
    }

    denials
        .values()
        .any(|count| clause.votes() - count < clause.quorum())
}

fn deletes_took_effect(clause: &Clause<'_>) -> bool {
    clause.subjects_satisfy(RequestKind::Release, succeeded) && !removes_one_reader(clause)
}

fn repeats_are_counted(clause: &Clause<'_>) -> bool {
    if clause.text.contains("to extend") {
        let count = number(clause.extension_rounds());
        return clause.text.contains(&format!(" {count} more"));
    }

    let attempts = clause.events();
    let attempts = attempts.filter(|event| matches!(event.what, EventKind::Tries(_)));
    let times: Vec<Time> = attempts.map(|event| event.at).collect();
    let (count, last) = (number(times.len()), moment(*times.iter().max().unwrap()));

    clause
        .text
        .contains(&format!(" {count} more times until {last}"))
}

fn had_key(history: &History, request: &Exchange) -> bool {
    let Message { token, master, .. } = request.message;
    let before = |event: &&Event| request.done.is_some_and(|(done, _)| event.at <= done);

    let mut earlier = history.events.iter().take_while(before);
    earlier.any(|event| match event.what {
        EventKind::Done(set, Effect::Yes | Effect::Unmarked) => {
            (set.token, set.master) == (token, master)
                && matches!(set.kind, RequestKind::Set | RequestKind::Heal)
        }
        EventKind::Key {
            master: on, holder, ..
        } => (holder, on) == (Some(token), master),
        _ => false,
    })
}

fn succeeded(request: &Exchange) -> bool {
    matches!(
        request.done,
        Some((_, Effect::Yes | Effect::Unmarked | Effect::ToAnother(_)))
    )
}

/// The words that are plain numbers, which excludes the names of masters.
pub(crate) fn numbers_in(text: &str) -> Vec<u64> {
    words(text).filter_map(|word| word.parse().ok()).collect()
}

/// The masters that a text names.
pub(crate) fn masters_in(text: &str) -> Vec<u8> {
    let names = words(text).filter_map(|word| word.strip_prefix('M')?.parse::<u8>().ok());
    names.map(|name| name - 1).collect()
}

/// The clients that a text names. It must not have the article "a".
fn clients_in(text: &str) -> Vec<u8> {
    let names = words(text).filter_map(|word| match word.as_bytes() {
        [letter @ b'a'..=b'h'] => Some(letter - b'a'),
        _ => None,
    });
    names.collect()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_alphanumeric())
}

pub(crate) fn clauses(sentence: &str) -> impl Iterator<Item = &str> {
    let parts = sentence.split(". ").flat_map(|part| part.split(": "));
    parts.flat_map(|part| part.split("; "))
}

impl Clause<'_> {
    fn sentence(&self) -> String {
        self.step.text.to_string()
    }

    fn events(&self) -> impl Iterator<Item = &Event> {
        let indices = self.step.events.iter();
        indices.map(|index| &self.history.events[*index])
    }

    fn has_event(&self, is_meant: impl Fn(EventKind) -> bool) -> bool {
        self.events().any(|event| is_meant(event.what))
    }

    fn exchanges(&self) -> impl Iterator<Item = &Exchange> {
        let indices = self.step.exchanges.iter();
        indices.map(|index| &self.narrative.exchanges[*index])
    }

    fn requests(&self, kind: RequestKind) -> impl Iterator<Item = &Exchange> {
        self.exchanges().filter(move |one| one.message.kind == kind)
    }

    /// The attempt that the step is about.
    fn token(&self) -> TokenId {
        let token = self.events().find_map(|event| match event.what {
            EventKind::Tries(token)
            | EventKind::Lost(token, _)
            | EventKind::Looked { token, .. }
            | EventKind::Charged { token, .. } => Some(token),
            EventKind::Sent(message) => Some(message.token),
            _ => None,
        });
        token.unwrap()
    }

    /// Whether this key belongs to the holder that the clause begins with.
    fn is_about(&self, key: TokenId) -> bool {
        let text = self.text.trim_start_matches("a new attempt by ");
        text.starts_with(&Who::Client(key.client).to_string())
    }

    /// The end of the validity that the step's attempt had before the step.
    fn validity(&self) -> Time {
        let mut before = self.history.events[..self.step.events[0]].iter().rev();
        let until = before.find_map(|event| match event.what {
            EventKind::Holds { token, until, .. } | EventKind::Extended(token, until) => {
                (token == self.token()).then_some(until)
            }
            _ => None,
        });
        until.unwrap()
    }

    /// The number of votes that the step's client can get. A naive one asks a single master.
    fn votes(&self) -> usize {
        let client = self.token().client;
        let plan = &self.plan.clients[usize::from(client)];

        match plan.recipe == LockStrategy::Quorumlock || self.plan.model.is_plain(client) {
            true => plan.list.len(),
            false => 1,
        }
    }

    fn quorum(&self) -> usize {
        quorum_of(self.votes())
    }

    /// The masters that the clause names. "All" and "it" stand for those that were asked.
    fn masters(&self) -> BTreeSet<u8> {
        match masters_in(self.text) {
            named if named.is_empty() || self.text.contains("all ") => {
                let asked = self.exchanges().map(|one| one.message.master);
                asked.collect()
            }
            named => named.into_iter().collect(),
        }
    }

    /// Whether each of the clause's masters got a request of this kind for which `is_true` holds.
    fn subjects_satisfy(&self, kind: RequestKind, is_true: impl Fn(&Exchange) -> bool) -> bool {
        let named = masters_in(self.text);
        let asked = self.requests(kind).map(|one| one.message.master);
        let subjects: Vec<u8> = match named.is_empty() {
            true => asked.collect(),
            false => named,
        };

        !subjects.is_empty()
            && subjects.iter().all(|master| {
                let mut requests = self.requests(kind);
                requests.any(|one| one.message.master == *master && is_true(one))
            })
    }

    /// Whether the master had stored the key of this request's attempt before the request arrived.
    fn had_key(&self, request: &Exchange) -> bool {
        had_key(self.history, request)
    }

    fn extended(&self) -> impl Iterator<Item = &Exchange> {
        self.requests(RequestKind::Extend)
            .filter(|one| succeeded(one))
    }

    fn timely_extensions(&self) -> usize {
        let setting = &self.plan.setting;
        let config = QuorumConfig {
            masters: self.votes(),
            timeout: None,
        };
        let timeout = config.timeout_for(setting.extension.unwrap_or(setting.ttl));

        let heard = self.extended().filter_map(|one| one.heard);
        heard.filter(|at| *at < self.step.at.plus(timeout)).count()
    }

    fn extension_rounds(&self) -> usize {
        let requests = self.requests(RequestKind::Extend);
        let rounds: BTreeSet<_> = requests.map(|one| (one.message.token, one.sent)).collect();
        rounds.len()
    }

    /// The fencing token of an attempt that acquired the lock; zero without fencing.
    fn fence_of(&self, token: TokenId) -> Option<u64> {
        let mut holds = self.narrative.beliefs.iter();
        Some(holds.find(|hold| hold.token == token)?.fence)
    }

    /// The highest fencing token of the other holders that had reached the account by this step.
    fn highest_presented(&self) -> Option<u64> {
        let last = *self.step.events.last()?;
        let token = self.token();
        let earlier = self.accesses.iter().take_while(|(event, ..)| *event < last);
        let others = earlier.filter(|(_, other, _)| *other != token);
        others.map(|(.., fence)| *fence).max()
    }
}

/// The rules that some clause has put to the test, and the first false clause for each rule.
#[derive(Default)]
struct Audit {
    tested: BTreeSet<&'static str>,
    wrong: BTreeMap<&'static str, String>,
}

impl Audit {
    fn check(&mut self, name: &str, outcome: &Outcome) {
        let (plan, history) = (&outcome.plan, &outcome.history);
        let narrative = &narrate(plan, history, &outcome.findings);

        let accesses = &accesses(narrative, history);

        for step in &narrative.steps {
            let sentence = step.text.to_string();
            for text in clauses(&sentence) {
                let clause = Clause {
                    text,
                    step,
                    narrative,
                    plan,
                    history,
                    accesses,
                };
                for (words, is_true) in RULES.iter().filter(|(words, _)| text.contains(words)) {
                    self.tested.insert(words);
                    if !is_true(&clause) {
                        self.report(words, format!("{name} at {:?}: {sentence}", step.at));
                    }
                }
            }
        }

        for exchange in &narrative.exchanges {
            if !has_plausible_delay(plan, narrative, exchange) {
                self.report("delay", format!("{name}: {}", exchange.sentence()));
            }

            let is_missing = matches!(exchange.done, Some((_, Effect::Missing)));
            if is_missing
                && exchange.sentence().to_string().contains("no longer has")
                && !had_key(history, exchange)
            {
                self.report("message", format!("{name}: {}", exchange.sentence()));
            }
        }

        for (index, event) in history.events.iter().enumerate() {
            let is_told = |step: &Step| step.events.contains(&index) && step.at == event.at;
            if matches!(event.what, EventKind::FaultBegins(_))
                && !narrative.steps.iter().any(is_told)
            {
                self.report("fault", format!("{name}: no step for {event:?}"));
            }
        }
    }

    fn check_scenarios(&mut self) {
        // In no scenario as written is a short extension confirmed.
        let confirmed = ["fault.2=none", "fault.1=none", "a.work=998500us"];
        self.check(
            "a short extension",
            &changed("short-extension-kept", &confirmed),
        );

        for (name, _, file) in scenario::files() {
            self.check(name, &file.run());
            if file.supports_fencing() {
                self.check(&format!("{name}, fenced"), &changed(name, &["fencing=on"]));
            }
        }
    }

    fn check_random(&mut self, seeds: Range<u64>) {
        let plain = ["lock=redlock".parse().unwrap()];
        let plain = Plans::new(World::Careless, 12, &plain).unwrap();

        for seed in seeds {
            for world in World::ALL {
                self.check(&format!("{world:?} {seed}"), &random(world, seed));
            }
            self.check(&format!("plain {seed}"), &simulated(plain.draw(seed)));
        }
    }

    fn report(&mut self, rule: &'static str, example: String) {
        self.wrong.entry(rule).or_insert(example);
    }

    #[track_caller]
    fn assert_all_true(&self) {
        assert!(self.wrong.is_empty(), "{:#?}", self.wrong);
    }
}

fn accesses(narrative: &Narrative, history: &History) -> Vec<(usize, TokenId, u64)> {
    let holds = narrative.beliefs.iter();
    let fences: BTreeMap<TokenId, u64> = holds.map(|hold| (hold.token, hold.fence)).collect();

    let events = history.events.iter().enumerate();
    let accesses = events.filter_map(|(index, event)| match event.what {
        EventKind::Looked { token, .. } | EventKind::Charged { token, .. } => {
            Some((index, token, *fences.get(&token)?))
        }
        _ => None,
    });
    accesses.collect()
}

/// Only a fault of the network delays a request. Otherwise it was paired with another's execution.
fn has_plausible_delay(plan: &Plan, narrative: &Narrative, exchange: &Exchange) -> bool {
    let (Some(sent), Some((done, _))) = (exchange.sent, exchange.done) else {
        return true;
    };

    done.since(sent) <= plan.setting.most_delay
        || narrative.troubles.iter().any(|interval| {
            let delays = matches!(
                plan.faults[usize::from(interval.fault)].kind,
                FaultKind::Cut { .. } | FaultKind::Part { .. } | FaultKind::Strand(..)
            );
            delays && interval.from <= done && sent <= interval.until
        })
}

pub(crate) fn changed(name: &str, changes: &[&str]) -> Outcome {
    let changes: Vec<Override> = changes.iter().map(|one| one.parse().unwrap()).collect();
    let mut file = scenario::file(name).unwrap().clone();

    file.apply(&changes).unwrap();
    file.run()
}

fn simulated(plan: Plan) -> Outcome {
    let history = crate::simulator::run(&plan);
    let findings = Judge::default().judge(&plan, &history);

    Outcome {
        plan,
        history,
        findings,
    }
}

/// A random history with many faults. Half of the seeds also disable a rule.
fn random(world: World, seed: u64) -> Outcome {
    let rules: Vec<_> = ablation::all().collect();
    let rule = rules.get(usize::try_from(seed).unwrap() % (rules.len() * 2));

    simulated(draw_with(world, 12, seed).without(rule.copied()))
}

pub(crate) fn trace_of(name: &str, changes: &[&str]) -> String {
    let run = changed(name, changes);
    narrate(&run.plan, &run.history, &run.findings).to_string()
}

#[test]
fn an_extension_that_a_release_overtakes_has_not_failed() {
    let majority_gone = [
        "a.work=333ms",
        r#"fault={kind="partition",client="b",master=["M1","M2","M3"],for="120s",at="330ms"}"#,
    ];

    for trace in [
        trace_of("split-votes", &[]),
        trace_of("basics-healthy", &majority_gone),
    ] {
        assert!(!trace.contains("fails to extend"), "{trace}");
        assert!(trace.contains("but releases it before"), "{trace}");
    }
}

#[test]
fn no_master_is_blamed_for_a_raise_that_a_paused_client_never_sent() {
    let pause = r#"fault={kind="pause",client="a",for="1500ms",when="a granted 2"}"#;
    let trace = trace_of("split-votes", &["seed=11", "fencing=on", pause]);

    assert!(trace.contains("does not arrive in time"), "{trace}");
    assert!(!trace.contains("confirm the raise"), "{trace}");
}

#[test]
fn only_a_jump_of_the_counters_is_put_down_to_the_clock() {
    let jumped = trace_of("restart-of-all", &["fencing=on"]);
    assert!(jumped.contains("the time in microseconds"), "{jumped}");

    let copied = trace_of("fencing-counter-lost", &["restarts=default"]);
    assert!(copied.contains("restores the fencing counter"), "{copied}");
    assert!(!copied.contains("the time in microseconds"), "{copied}");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn causes_and_counts_match_the_messages_in_every_scenario() {
    let mut audit = Audit::default();
    audit.check_scenarios();

    audit.assert_all_true();
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn causes_and_counts_match_the_messages_in_random_histories() {
    let mut audit = Audit::default();
    audit.check_random(0..14);

    audit.assert_all_true();
}

#[test]
#[cfg_attr(debug_assertions, ignore = "long: simulations")]
fn every_kind_of_cause_and_count_occurs_and_is_true() {
    let mut audit = Audit::default();
    audit.check_scenarios();
    audit.check_random(0..130);

    audit.assert_all_true();
    let untested = RULES.iter().map(|(words, _)| *words);
    let untested = untested.filter(|words| !audit.tested.contains(words));
    assert_eq!(Vec::from_iter(untested), [""; 0]);
}
