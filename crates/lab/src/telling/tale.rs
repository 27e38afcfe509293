//! All that is known of a history, and the sentence for each of its bundles.

use super::bundle::{Bundle, Topic, patience};
use super::exchange::Exchange;
use super::fault;
use super::sentence::{Sentence, Who, begun, client, list, master, masters_among, moment};
use super::spans::{Belief, Kept, Trouble, lasting};
use crate::claims::{Break, Claim};
use crate::history::{Deed, Event, History, Kind, TokenId, What};
use crate::plan::{Persistence, Plan, Recipe, Strike};
use crate::time::Time;
use quorumlock::quorum::Loss;
use std::collections::BTreeSet;

/// All that is known of a history.
pub(super) struct Tale<'a> {
    pub(super) plan: &'a Plan,
    pub(super) history: &'a History,
    pub(super) exchanges: &'a [Exchange],
    pub(super) beliefs: &'a [Belief],
    pub(super) keys: &'a [Kept],
    pub(super) troubles: &'a [Trouble],
}

impl Tale<'_> {
    /// What a bundle of events comes to, in a sentence or two.
    pub(super) fn sentence(&self, bundle: &Bundle) -> Sentence {
        Sentence::read(&match bundle.topic {
            Topic::Attempt(token) => self.attempt(bundle, token),
            Topic::Decision(token) => self.decision(bundle, token),
            Topic::Holds(token) => self.holds(bundle, token),
            Topic::Extension(token) => self.extension(bundle, token),
            Topic::Loss(token) => self.loss(bundle, token),
            Topic::Release(token) => self.release(bundle, token),
            Topic::Late(client) => self.late(bundle, client),
            Topic::Look(token) | Topic::Check(token) | Topic::Charge(token) => {
                self.work(bundle, token)
            }
            Topic::Admission(of) => self.admission(bundle, of),
            Topic::Restoring(of) => {
                let a = client(of);
                format!("{a} restores lost fencing counters")
            }
            Topic::Strike => {
                let strike = fault::strike(&self.strikes(bundle), self.plan.setting.masters);
                format!("{}{}", begun(&strike), self.keys_gone(bundle))
            }
            Topic::Mend => begun(&fault::mend(self.plan, &self.strikes(bundle))),
            Topic::Finish(of) => {
                let gives_up = |event: &Event| event.what == What::GivesUp(of);
                let does = match self.events(bundle).any(gives_up) {
                    true => "gives up",
                    false => "finishes",
                };
                format!("{} {does}", client(of))
            }
            Topic::RunsOut(belief) => self.runs_out(self.beliefs[belief]),
            Topic::Expiry(token) => self.expiry(bundle, token),
        })
    }

    pub(super) fn events<'b>(&'b self, bundle: &'b Bundle) -> impl Iterator<Item = &'b Event> {
        let places = bundle.events.iter();
        places.map(|place| &self.history.events[*place])
    }

    pub(super) fn exchanges<'b>(
        &'b self,
        bundle: &'b Bundle,
        kind: Kind,
    ) -> impl Iterator<Item = &'b Exchange> {
        let all = bundle.exchanges.iter().map(|place| &self.exchanges[*place]);
        all.filter(move |exchange| exchange.message.kind == kind)
    }

    /// `all five masters`, or their names.
    pub(super) fn masters(&self, masters: Vec<u8>) -> String {
        masters_among(masters, self.plan.setting.masters)
    }

    fn admission(&self, bundle: &Bundle, of: u8) -> String {
        let asked = self.exchanges(bundle, Kind::Admit);
        let masters = self.masters(asked.map(|exchange| exchange.message.master).collect());
        let a = client(of);
        format!("{a} checks whether {masters} may vote")
    }

    fn holds(&self, bundle: &Bundle, token: TokenId) -> String {
        let held = self.events(bundle).find_map(|event| match event.what {
            What::Holds { until, fence, .. } => Some((until, fence)),
            _ => None,
        });
        let (until, fence) = held.unwrap_or((bundle.until, 0));
        let numbered = match fence {
            0 => String::new(),
            fence => format!(" with fencing token {fence}"),
        };
        if until <= bundle.at {
            let (a, until) = (client(token.client), moment(until));
            return format!("{a} acquires the lock{numbered}, although it expired at {until}");
        }
        let (a, rely, rivals) = (
            client(token.client),
            rely(until),
            self.rivals(token, bundle.at),
        );
        format!("{a} acquires the lock{numbered}, {rely}{rivals}")
    }

    /// Who else relies on a lock at this time.
    fn rivals(&self, token: TokenId, at: Time) -> String {
        let rivals = self.beliefs.iter().filter(|belief| {
            belief.token.client != token.client && belief.from <= at && at < belief.until
        });
        let rivals = list(rivals.map(|belief| client(belief.token.client)));
        match rivals.is_empty() {
            true => rivals,
            false => format!(". It is also held by {rivals}"),
        }
    }

    pub(super) fn extension(&self, bundle: &Bundle, token: TokenId) -> String {
        let a = client(token.client);
        let until = self.events(bundle).filter_map(|event| match event.what {
            What::Extended(_, until) => Some(until),
            _ => None,
        });
        let asked = self.exchanges(bundle, Kind::Extend).next().is_some();
        let told = match (until.last(), asked) {
            (Some(until), true) => format!("{a} extends the lock, {}", rely(until)),
            // Its clock was changed, or it takes up again what it had lost.
            (Some(until), false) => {
                format!(
                    "By its own clock, {a} holds the lock until {}",
                    moment(until)
                )
            }
            (None, _) if self.has_extended(bundle) => format!("{a} extends the key"),
            (None, _) => format!("{a} fails to extend the lock: no quorum"),
        };
        let healed = self.exchanges(bundle, Kind::Heal);
        let healed = healed.filter(|exchange| exchange.until.is_some());
        let healed: Vec<u8> = healed.map(|exchange| exchange.message.master).collect();
        let gets = if healed.len() == 1 { "gets" } else { "get" };
        let healed = list(healed.into_iter().map(master));
        let mut beliefs = self.beliefs.iter();
        // Who relied on a lock all the while has been told of already.
        let is_new = beliefs.any(|belief| belief.token == token && belief.from == bundle.until);
        let rivals = match is_new {
            true => self.rivals(token, bundle.until),
            false => String::new(),
        };
        match healed.is_empty() {
            true => format!("{told}{rivals}"),
            false => format!("{told}; {healed} had lost the key and {gets} it back{rivals}"),
        }
    }

    /// Whether a lock lives longer by this extension, as far as its holder can tell.
    pub(super) fn has_extended(&self, bundle: &Bundle) -> bool {
        let mut events = self.events(bundle);
        let is_told = events.any(|event| matches!(event.what, What::Extended(..)));
        // Who locks by hand does not count: it sends, and believes.
        let Topic::Extension(token) = bundle.topic else {
            return is_told;
        };
        let plan = self.plan.clients.get(usize::from(token.client));
        let by_hand = plan.is_some_and(|client| client.recipe != Recipe::Quorumlock);
        let mut asked = self.exchanges(bundle, Kind::Extend);
        is_told || by_hand && asked.any(|exchange| exchange.until.is_some())
    }

    /// Whether an extension came to what it should, with nothing else to tell.
    pub(super) fn is_smooth_extension(&self, bundle: &Bundle) -> bool {
        let harms = |exchange: &Exchange| matches!(exchange.done, Some((_, Deed::ToAnother(_))));
        self.has_extended(bundle)
            && self.exchanges(bundle, Kind::Extend).next().is_some()
            && !self.exchanges(bundle, Kind::Extend).any(harms)
            && self.exchanges(bundle, Kind::Heal).next().is_none()
    }

    fn loss(&self, bundle: &Bundle, token: TokenId) -> String {
        let loss = self.events(bundle).find_map(|event| match event.what {
            What::Lost(_, loss) => Some(loss),
            _ => None,
        });
        let why = match loss {
            Some(Loss::Expired) | None => "it expired",
            Some(Loss::HeldTooLong) => "the maximum hold time was reached",
            Some(Loss::NotOurs { .. }) => "too many masters no longer have its key",
            Some(Loss::WatchdogDied) => "the watchdog stopped",
            Some(Loss::Forked) => "the process forked",
            Some(_) => "ownership cannot be confirmed",
        };
        let over = self
            .beliefs
            .iter()
            .rev()
            .find(|belief| belief.token == token);
        let late = patience(self.plan);
        let now = match over.is_some_and(|over| bundle.at > over.until.plus(late)) {
            true => " belatedly",
            false => "",
        };
        format!(
            "{}{now} detects that it has lost the lock: {why}",
            client(token.client)
        )
    }

    fn runs_out(&self, belief: Belief) -> String {
        let holder = belief.token.client;
        let stands_still = |trouble: &Trouble| {
            let strike = self.strike(trouble.fault)?;
            let stops = matches!(
                strike,
                Strike::Pause(..) | Strike::Suspend(..) | Strike::Freeze(..) | Strike::Block(..)
            );
            (stops && fault::struck(strike).0 == [holder])
                .then(|| fault::label(&[strike], Who::Client(holder)))
        };
        let asleep = lasting(self.troubles, belief.until).find_map(stands_still);
        let notices = match asleep {
            Some(asleep) => format!("is {asleep} and cannot notice"),
            None => "does not notice".to_owned(),
        };
        let a = client(holder);
        format!("{a}'s validity ends, but it {notices}")
    }

    fn expiry(&self, bundle: &Bundle, token: TokenId) -> String {
        let gone = self.keys.iter().filter(|key| {
            let together = bundle.at..=bundle.until;
            key.holder == token && key.expired && together.contains(&key.until)
        });
        let masters = self.masters(gone.map(|key| key.master).collect());
        let a = client(token.client);
        let relies = self.beliefs.iter().any(|belief| {
            belief.token == token && belief.from <= bundle.at && bundle.at < belief.until
        });
        match relies {
            true => format!("{a}'s key expires on {masters} while {a} still relies on it"),
            false => format!("{a}'s key expires on {masters}"),
        }
    }

    /// Whom the faults of a bundle strike first.
    pub(super) fn struck(&self, bundle: &Bundle) -> Who {
        let strikes = self.strikes(bundle);
        let Some((clients, masters)) = strikes.first().copied().map(fault::struck) else {
            return Who::Account;
        };
        let client = clients.first().copied().map(Who::Client);
        client
            .or(masters.first().copied().map(Who::Master))
            .unwrap_or(Who::Account)
    }

    pub(super) fn strike(&self, fault: u8) -> Option<Strike> {
        let fault = self.plan.faults.get(usize::from(fault))?;
        Some(fault.strike)
    }

    fn strikes(&self, bundle: &Bundle) -> Vec<Strike> {
        let faults = bundle.faults.iter();
        faults.filter_map(|fault| self.strike(*fault)).collect()
    }

    /// All faults that struck, those together that are alike and struck at once.
    pub(super) fn strikes_at_once(&self) -> Vec<(Time, Vec<Strike>)> {
        let mut groups: Vec<(Time, Vec<Strike>)> = Vec::new();
        for trouble in self.troubles {
            let Some(strike) = self.strike(trouble.fault) else {
                continue;
            };
            let same = groups
                .iter_mut()
                .find(|(at, others)| *at == trouble.from && fault::is_alike(others[0], strike));
            match same {
                Some((_, others)) => others.push(strike),
                None => groups.push((trouble.from, vec![strike])),
            }
        }
        groups
    }

    /// Whose keys a fault takes along.
    fn keys_gone(&self, bundle: &Bundle) -> String {
        let masters = self.events(bundle).filter_map(|event| match event.what {
            What::Key { master, .. } => Some(master),
            _ => None,
        });
        let masters: Vec<u8> = masters.collect();
        let gone = self.keys.iter().filter(|key| {
            masters.contains(&key.master)
                && key.until == bundle.at
                && key.from < bundle.at
                && !self.comes_back(bundle, key)
        });
        let whose: BTreeSet<_> = gone.map(|key| client(key.holder.client)).collect();
        match whose.is_empty() {
            true => String::new(),
            false => format!(", losing the key of {}", list(whose)),
        }
    }

    /// Whether a master that these faults struck has this key again when it is back.
    fn comes_back(&self, bundle: &Bundle, gone: &Kept) -> bool {
        let restarts = self.strikes(bundle).into_iter();
        let mut restarts = restarts.filter(|strike| matches!(strike, Strike::Restart(..)));
        restarts.any(|strike| match self.plan.setting.persistence {
            Persistence::None => false,
            Persistence::EverySecond => {
                let back = bundle.at.plus(strike.lasts());
                let is_same = |key: &Kept| (key.master, key.holder) == (gone.master, gone.holder);
                self.keys.iter().any(|key| is_same(key) && key.from == back)
            }
            Persistence::Always => true,
        })
    }

    /// The event at which a reader sees that a claim breaks.
    ///
    /// A key is left behind from when nobody needs it any more, and not from when it was set.
    pub(super) fn breaks_at(&self, claim: Claim, broken: Break) -> usize {
        let holder = match self.history.events[broken.at].what {
            What::Key { holder, .. } if claim == Claim::NothingLeft => holder,
            _ => None,
        };
        let is_over = |event: &Event| match event.what {
            What::Refused(token, _) | What::LetsGo(token) | What::Lost(token, _) => {
                Some(token) == holder
            }
            What::Struck(fault) => holder
                .is_some_and(|holder| self.strike(fault) == Some(Strike::Crash(holder.client))),
            _ => false,
        };
        let over = self.history.events.iter().position(is_over);
        over.map_or(broken.at, |over| over.max(broken.at))
    }
}

fn rely(until: Time) -> String {
    match until {
        // Who locks by hand looks at no clock.
        Time::NEVER => "without tracking its expiry".to_owned(),
        until => format!("valid until {}", moment(until)),
    }
}
