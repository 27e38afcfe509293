//! Describes requests that are sent, or that arrive, long after their operation has ended.

use super::exchange::Exchange;
use super::grouping::Bundle;
use super::narrator::Narrator;
use super::requests::group_by_result;
use super::sentence::{client, moment};
use super::spans::KeyInterval;
use crate::history::{Effect, Message, RequestKind, TokenId};

impl Narrator<'_> {
    pub(super) fn late(&self, bundle: &Bundle, who: u8) -> String {
        let requests = bundle.exchanges.iter().map(|index| &self.exchanges[*index]);
        let requests: Vec<&Exchange> = requests.collect();

        let text = self.arrival(bundle, &requests, who);
        let effects = self.effects_on_other_keys(&requests, who);
        let left = self.keys_left(bundle, &requests);

        if !left.is_empty() {
            format!("{text}, leaving a key on {}{effects}", self.masters(left))
        } else if effects.is_empty() {
            format!("{text}, leaving no key")
        } else {
            text + &effects
        }
    }

    /// Says which requests reach which masters.
    fn arrival(&self, bundle: &Bundle, requests: &[&Exchange], who: u8) -> String {
        let a = client(who);
        let masters_of = |is_meant: &dyn Fn(&Exchange) -> bool| {
            let meant = requests.iter().filter(|request| is_meant(request));
            self.masters(meant.map(|request| request.message.master).collect())
        };

        let sent = requests.iter().filter_map(|request| request.sent);
        let sent = sent.filter(|sent| *sent < bundle.at);
        if let Some((first, last)) = sent.clone().min().zip(sent.max()) {
            let (first, last) = (moment(first), moment(last));
            let masters = masters_of(&|request| request.sent.is_some_and(|sent| sent < bundle.at));
            return match first == last {
                true => format!("A request that {a} sent at {first} reaches {masters} late"),
                false => {
                    format!("Requests that {a} sent from {first} to {last} reach {masters} late")
                }
            };
        }

        match requests.iter().any(|request| is_delete(request)) {
            true => format!(
                "{a} retries deleting its old key on {}",
                masters_of(&is_delete)
            ),
            false => format!("{a} sends a further request to {}", masters_of(&|_| true)),
        }
    }

    /// Sentences on the requests that change another attempt's key, or that spare the client's own.
    fn effects_on_other_keys(&self, requests: &[&Exchange], who: u8) -> String {
        let effect = |request: &&Exchange| {
            let is_own = |holder: &TokenId| holder.client == who;
            let (verb, owner) = match (request.done?.1, is_delete(request)) {
                (Effect::ToAnother(owner), true) => ("deletes", owner),
                (Effect::ToAnother(owner), false) => ("extends", owner),
                (Effect::Foreign, true) => ("does not match", request.holder.filter(is_own)?),
                _ => return None,
            };
            let noun = match request.message.kind {
                RequestKind::Undo => "rollback",
                RequestKind::Release => "release",
                _ => "extension",
            };
            let is_newer = is_own(&owner) && owner.attempt > request.message.token.attempt;

            Some(((noun, verb, owner.client, is_newer), request.message.master))
        };

        let effects = group_by_result(requests.iter().filter_map(effect)).into_iter();
        let sentences = effects.map(|((noun, verb, owner, is_newer), masters)| {
            let (owner, masters) = (client(owner), self.masters(masters));
            let newer = if is_newer { "newer " } else { "" };
            format!(". The {noun} {verb} {owner}'s {newer}key on {masters}")
        });
        sentences.collect()
    }

    /// The masters on which these requests have set a key that outlasts the bundle.
    fn keys_left(&self, bundle: &Bundle, requests: &[&Exchange]) -> Vec<u8> {
        let is_stored = |key: &&KeyInterval| key.from <= bundle.until && bundle.until < key.until;
        let stored: Vec<&KeyInterval> = self.keys.iter().filter(is_stored).collect();

        let leaves_key = |request: &&&Exchange| {
            let Message { token, master, .. } = request.message;
            let mut keys = stored.iter();
            request.until.is_some() && keys.any(|key| (key.holder, key.master) == (token, master))
        };
        let left = requests.iter().filter(leaves_key);
        left.map(|request| request.message.master).collect()
    }
}

fn is_delete(request: &Exchange) -> bool {
    matches!(
        request.message.kind,
        RequestKind::Undo | RequestKind::Release
    )
}
