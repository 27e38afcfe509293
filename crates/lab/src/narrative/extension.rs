//! Describes extensions.
//!
//! A history records only those that lengthen a validity. Why another did not follows from its messages.

use super::exchange::Exchange;
use super::grouping::Bundle;
use super::narrator::{Narrator, validity};
use super::sentence::{client, list, master, moment};
use crate::history::{Effect, EventKind, RequestKind, TokenId};
use crate::time::Time;
use quorumlock::quorum::QuorumConfig;

/// How an extension ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    /// The validity now ends at this time.
    Extended(Time),
    /// A naive client, which has no validity, extended its key.
    KeyExtended,
    /// A quorum confirmed a TTL that ends before the present validity.
    Redundant,
    /// The hold, or the run, ended before the client had a result.
    Unfinished,
    /// Too few masters extended the key.
    NoQuorum,
    /// A quorum extended the key, but the client did not learn that in time.
    TooFewReplies,
}

impl Narrator<'_> {
    pub(super) fn extension(&self, bundle: &Bundle, token: TokenId) -> String {
        let text = match self.exchanges(bundle, RequestKind::Extend).next() {
            Some(_) => self.extension_round(bundle, token),
            None => self.validity_without_extension(bundle, token),
        };

        let recreated = self.exchanges(bundle, RequestKind::Heal);
        let recreated = recreated.filter(|exchange| exchange.until.is_some());
        let recreated: Vec<u8> = recreated.map(|exchange| exchange.message.master).collect();
        let has = if recreated.len() == 1 { "has" } else { "have" };
        let recreated = list(recreated.into_iter().map(master));

        // An overlap with an uninterrupted hold has already been reported.
        let mut holds = self.hold_intervals.iter();
        let rivals = match holds.any(|hold| hold.token == token && hold.from == bundle.until) {
            true => self.rivals(token, bundle.until),
            false => String::new(),
        };

        match recreated.is_empty() {
            true => format!("{text}{rivals}"),
            false => format!("{text}; {recreated} lacked the key and now {has} it{rivals}"),
        }
    }

    /// Whether the bundle is an extension that failed.
    pub(super) fn is_failed_extension(&self, bundle: &Bundle, token: TokenId) -> bool {
        self.exchanges(bundle, RequestKind::Extend).next().is_some()
            && matches!(
                self.extension_outcome(bundle, token),
                Outcome::NoQuorum | Outcome::TooFewReplies
            )
    }

    /// Whether an extension succeeded without recreating a key or touching another client's.
    pub(super) fn is_smooth_extension(&self, bundle: &Bundle, token: TokenId) -> bool {
        let harms = |exchange: &Exchange| matches!(exchange.done, Some((_, Effect::ToAnother(_))));

        self.exchanges(bundle, RequestKind::Extend).next().is_some()
            && matches!(
                self.extension_outcome(bundle, token),
                Outcome::Extended(_) | Outcome::KeyExtended | Outcome::Redundant
            )
            && !self.exchanges(bundle, RequestKind::Extend).any(harms)
            && self.exchanges(bundle, RequestKind::Heal).next().is_none()
    }

    fn extension_round(&self, bundle: &Bundle, token: TokenId) -> String {
        let does = match self.extension_outcome(bundle, token) {
            Outcome::Extended(until) => format!("extends the lock, {}", validity(until)),
            Outcome::KeyExtended => "extends the key".to_owned(),
            Outcome::Redundant => {
                "extends the lock, but its validity already lasts longer".to_owned()
            }
            Outcome::Unfinished => {
                let ended = self.milestones(token).ended;
                let ends = match ended.map(|event| self.history.events[event].what) {
                    Some(EventKind::Releases(_)) => "releases it",
                    Some(EventKind::Lost(..)) => "loses it",
                    Some(_) => "crashes",
                    None => "the run ends",
                };
                format!("begins to extend the lock, but {ends} before the replies are counted")
            }
            Outcome::NoQuorum if self.is_naive(token.client) => {
                "fails to extend the key".to_owned()
            }
            Outcome::NoQuorum => {
                let unconfirmed = self.unconfirmed(bundle, RequestKind::Extend);
                format!("fails to extend the lock: no quorum{unconfirmed}")
            }
            Outcome::TooFewReplies => {
                "fails to extend the lock: too few replies arrive in time".to_owned()
            }
        };
        format!("{} {does}", client(token.client))
    }

    /// The client's clock was stopped, or the client does not accept a loss as final.
    fn validity_without_extension(&self, bundle: &Bundle, token: TokenId) -> String {
        let a = client(token.client);
        let sets_keys = self.exchanges(bundle, RequestKind::Heal).next().is_some();

        match self.new_validity(bundle) {
            Some(until) if sets_keys => format!("{a} resumes its lost lock, {}", validity(until)),
            Some(until) => format!(
                "By its own clock, {a} holds the lock until {}",
                moment(until)
            ),
            None => format!("{a} tries to resume its lost lock"),
        }
    }

    fn new_validity(&self, bundle: &Bundle) -> Option<Time> {
        let ends = self.events(bundle).filter_map(|event| match event.what {
            EventKind::Extended(_, until) => Some(until),
            _ => None,
        });
        ends.last()
    }

    fn extension_outcome(&self, bundle: &Bundle, token: TokenId) -> Outcome {
        if let Some(until) = self.new_validity(bundle) {
            return Outcome::Extended(until);
        }

        let quorum = self.quorum(token.client);
        let extended = || {
            let requests = self.exchanges(bundle, RequestKind::Extend);
            requests.filter(|request| request.succeeded() && !self.is_unconfirmed(request))
        };
        let setting = &self.plan.setting;
        let ttl = setting.extension.unwrap_or(setting.ttl);
        let config = QuorumConfig {
            masters: setting.masters,
            timeout: None,
        };
        let deadline = bundle.at.plus(config.timeout_for(ttl));

        // Requests may still have been on their way when the run reached a limit.
        let ended = self.milestones(token).ended;
        if ended.is_none() && self.history.ended < deadline {
            return Outcome::Unfinished;
        }

        // A hold that ends while a quorum can still answer has seen no failure.
        let ends_early = ended.is_some_and(|event| self.history.events[event].at < deadline);
        if extended().count() < quorum {
            let requests = self.exchanges(bundle, RequestKind::Extend);
            let open = requests.filter(|request| request.heard_before(ended).is_none());
            let confirmed = extended().filter(|request| request.heard_before(ended).is_some());
            return match ends_early && open.count() + confirmed.count() >= quorum {
                true => Outcome::Unfinished,
                false => Outcome::NoQuorum,
            };
        }
        if self.is_naive(token.client) {
            return Outcome::KeyExtended;
        }

        let timely = || extended().filter(|request| request.heard.is_some_and(|at| at < deadline));
        let counted = timely().filter(|request| request.heard_before(ended).is_some());
        if ttl < setting.ttl && counted.count() >= quorum && !self.plan.model.is_plain(token.client)
        {
            return Outcome::Redundant;
        }

        match ends_early || timely().count() >= quorum {
            true => Outcome::Unfinished,
            false => Outcome::TooFewReplies,
        }
    }
}
