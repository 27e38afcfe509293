//! Tells how a fencing token comes from the masters' counters, and how counters are lost and restored.

use super::exchange::Exchange;
use super::grouping::Bundle;
use super::narrator::Narrator;
use super::sentence::{client, list, master};
use crate::history::{Effect, EventKind, RequestKind, TokenId};
use crate::simulator::CounterChange;

impl Narrator<'_> {
    /// The grants that formed a fenced attempt's quorum, by master. Empty if there was none.
    pub(super) fn deciding_grants<'b>(
        &'b self,
        bundle: &'b Bundle,
        token: TokenId,
    ) -> Vec<&'b Exchange> {
        let decided = self.milestones(token).decided;
        let grants = self.exchanges(bundle, RequestKind::Set);
        let mut grants: Vec<&Exchange> = grants
            .filter(|grant| count_of(grant).is_some() && !self.is_unrestored(grant))
            .filter(|grant| grant.heard_before(decided).is_some())
            .collect();

        let quorum = self.quorum(token.client);
        grants.sort_by_key(|grant| grant.heard_before(None));
        grants.truncate(if grants.len() < quorum { 0 } else { quorum });
        grants.sort_by_key(|grant| grant.message.master);
        grants
    }

    /// Whether a grant cannot count, because its master's counter has not been restored.
    pub(super) fn is_unrestored(&self, grant: &Exchange) -> bool {
        let message = grant.message;
        self.annotations
            .unrestored
            .contains(&(message.token, message.master))
    }

    /// A sentence on how an attempt chose its token, or nothing if all its grants had the same count.
    pub(super) fn choice_of_token(&self, bundle: &Bundle, token: TokenId) -> String {
        let quorum = self.deciding_grants(bundle, token);
        let counts = || quorum.iter().copied().filter_map(count_of);
        let Some(highest) = counts().max() else {
            return String::new();
        };
        let all_counts = || {
            self.exchanges(bundle, RequestKind::Set)
                .filter_map(count_of)
        };
        if all_counts().all(|count| count == highest) {
            return String::new();
        }

        let masters = list(quorum.iter().map(|grant| master(grant.message.master)));
        let verb = match (all_counts().count() > quorum.len(), quorum.len()) {
            (true, 1) => "replies first and counts",
            (true, _) => "reply first and count",
            (false, _) => "count",
        };
        let low = quorum
            .iter()
            .filter(|grant| count_of(grant) < Some(highest));
        let low: Vec<u8> = low.map(|grant| grant.message.master).collect();

        // An attempt that was over when these grants arrived has raised nothing, and chosen no token.
        let has_raised = self.exchanges(bundle, RequestKind::Raise).next().is_some();
        if !low.is_empty() && !has_raised && !self.has_won(token) {
            return String::new();
        }

        let (a, counts) = (client(token.client), list(counts()));
        let second_round = self.second_round(bundle, token, &low);
        format!(". {masters} {verb} {counts}, so {a} takes {highest}{second_round}")
    }

    fn has_won(&self, token: TokenId) -> bool {
        let decided = self.milestones(token).decided;
        decided.is_some_and(|event| matches!(self.history.events[event].what, EventKind::Wins(_)))
    }

    /// A clause on the raises of the masters whose counters were `low`.
    fn second_round(&self, bundle: &Bundle, token: TokenId, low: &[u8]) -> String {
        let decided = self.milestones(token).decided;
        let having = |is_meant: &dyn Fn(&Exchange) -> bool| -> Vec<u8> {
            let raises = self.exchanges(bundle, RequestKind::Raise);
            let raises = raises.filter(|raise| is_meant(raise));
            raises.map(|raise| raise.message.master).collect()
        };
        let confirmed = having(&|raise| raise.succeeded() && raise.heard_before(decided).is_some());
        let refused = having(&|raise| !raise.succeeded() && raise.heard_before(decided).is_some());

        let unconfirmed = low.iter().filter(|master| !confirmed.contains(master));
        let unconfirmed: Vec<u8> = unconfirmed.copied().collect();

        if low.is_empty() {
            String::new()
        } else if self.has_won(token) || unconfirmed.is_empty() {
            format!(" and raises {}", self.masters(confirmed))
        } else if refused.is_empty() {
            let does = if unconfirmed.len() == 1 { "does" } else { "do" };
            format!(
                ", but {} {does} not confirm the raise in time",
                self.masters(unconfirmed)
            )
        } else {
            let s = if refused.len() == 1 { "s" } else { "" };
            format!(", but {} reject{s} the raise", self.masters(refused))
        }
    }

    /// The verb phrase for a client that looks after lost counters.
    pub(super) fn restoration(&self, bundle: &Bundle) -> String {
        let raises = self.exchanges(bundle, RequestKind::Spread);
        let restored = raises.filter(|raise| raise.succeeded()).map(|raise| {
            let m = master(raise.message.master);
            raise
                .counter
                .map_or(format!("{m}"), |(_, to)| format!("{m} to {to}"))
        });

        match list(restored) {
            none if none.is_empty() => {
                "reads the fencing counters, since a master may have lost its own".to_owned()
            }
            restored if self.jumps_to_clock(bundle) => format!(
                "restores the fencing counter of {restored}. That is the time in microseconds, \
                 since too few masters have kept their counters"
            ),
            restored => format!("restores the fencing counter of {restored}"),
        }
    }

    /// Whether a restoration stores more than any counter has ever had, which only the clock gives.
    fn jumps_to_clock(&self, bundle: &Bundle) -> bool {
        let raises = self.exchanges(bundle, RequestKind::Spread);
        let stored = raises.filter_map(|raise| raise.counter);
        let stored = stored.filter(|(from, to)| from != to).map(|(_, to)| to);

        let changes = self.annotations.counter_changes.iter();
        let others = changes.filter(|change| !bundle.events.contains(&change.event));
        let earlier = others.filter(|change| Some(&change.event) < bundle.events.last());
        let initial = self.annotations.initial_counters.iter().copied();
        stored.max() > earlier.map(|change| change.to).chain(initial).max()
    }

    /// Sentences on the counters that a crash or a failover sets back, or nothing.
    pub(super) fn counters_lost(&self, bundle: &Bundle) -> String {
        let changes = bundle.events.iter();
        let changes = changes.filter_map(|event| self.annotations.counter_change(*event));
        let (lost, replaced): (Vec<CounterChange>, Vec<_>) =
            changes.partition(|change| change.to == 0);

        let masters = list(lost.iter().map(|change| master(change.master)));
        let values = list(lost.iter().map(|change| change.from));
        let mut text = match lost.len() {
            0 => String::new(),
            1 => format!(". {masters} loses its fencing counter, which was {values}"),
            _ => format!(". {masters} lose their fencing counters, which were {values}"),
        };
        for CounterChange {
            master: of,
            from,
            to,
            ..
        } in replaced
        {
            text += &format!(
                ". The fencing counter of {} goes from {from} to {to}",
                master(of)
            );
        }
        text
    }
}

/// The counter that a fenced grant returned.
fn count_of(grant: &Exchange) -> Option<u64> {
    let (from, to) = grant.counter?;
    (matches!(grant.done, Some((_, Effect::Yes))) && from != to).then_some(to)
}
