//! Decides what a reading of one key on all masters proves, for `status` and `leader`.
//!
//! Invariant: a master that is silent, or may have lost locks, counts as if it had voted for any
//! holder. Nothing is concluded that such a vote would contradict.

use super::{
    AdmissionConfig, Known, MarkerEditor, Moment, Observation, Order, Remembered, RestartPolicy,
    View, Write, quorum_of,
};
use std::collections::BTreeMap;
use std::time::Duration;

/// Whether an answer accounts for every lock that is still valid, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Certainty {
    /// It does.
    Certain,
    /// It does if the young masters without a restart marker are new, and were not emptied.
    IfNew,
    /// A silent, quarantined or undecided master may have voted for another lock.
    Unknown,
}

impl Certainty {
    /// How certain it is that a lock which none of these `masters` shows is not held.
    pub(crate) fn of_absence(mut masters: Vec<Self>) -> Self {
        masters.sort_unstable();
        // This master and the better ones intersect every quorum.
        masters[masters.len() - quorum_of(masters.len())]
    }

    /// Judges an answer that a master gave up to `age` before its marker was `seen`, as a client
    /// that acquires would. `is_in_use` says that some master has been admitted before.
    pub(crate) fn of_marker(
        seen: Observation,
        others: &[Observation],
        is_in_use: bool,
        age: Duration,
        mut config: AdmissionConfig,
    ) -> Self {
        // A client that only reads need not know the maximum TTL. But a misconfigured one may have
        // marked the emptied masters, so its own value stands in for those of unread masters.
        let own_ttl = (others.len() + 1 < config.masters).then_some(config.max_ttl);
        let markers = [&seen].into_iter().chain(others).filter_map(|it| it.marker);
        let max_ttl = markers.map(|marker| marker.max_ttl).chain(own_ttl).max();
        config.max_ttl = max_ttl.unwrap_or(config.max_ttl);
        config.policy = RestartPolicy::Usual;
        let editor: MarkerEditor = MarkerEditor::new(config, None);

        // The copies have that maximum TTL, and the times of the answer.
        let copy = |mut seen: Observation| {
            seen.marker
                .iter_mut()
                .for_each(|it| it.max_ttl = config.max_ttl);
            seen.server.time = seen.server.time.minus(age);
            seen.server.uptime = seen.server.uptime.saturating_sub(age);
            seen.ledger_age = seen.ledger_age.map(|it| it.saturating_sub(age));
            seen
        };
        let view = |seen: Observation| {
            let reading = editor.read(&seen, &mut Remembered::default(), Moment::ZERO);
            View::of(&reading, &config)
        };
        let mut seen = editor.corroborate(copy(seen), others.iter().copied());

        // Unlike admission, a read does not wait for the other masters.
        let mut all = others.iter().map(|other| copy(*other)).chain([seen]);
        let write = match is_in_use || all.any(|seen| view(seen).shows_a_member()) {
            true => Write::Quarantine,
            // A client has found that it may not take this master for a new one.
            false if seen.live_marker().is_some() => Write::Look,
            false => Write::Claim,
        };
        let order = Order::new(write, None, &config);
        if let Some(marker) = editor.edit(0, order, &seen, &[], Moment::ZERO) {
            (seen.marker, seen.lineage_changed) = (Some(marker), false);
        }

        // A *fresh* marker only assumes that the master is new, so its uptime decides.
        let view = view(seen);
        match view.known {
            _ if view.ledger_complete_at > Moment::ZERO => Self::Unknown,
            Known::Member(Moment::ZERO) | Known::Seen(Moment::ZERO) => Self::Certain,
            Known::Fresh(_) if seen.server.uptime >= config.quarantine() => Self::Certain,
            Known::Fresh(_) => Self::IfNew,
            _ => Self::Unknown,
        }
    }
}

/// What one master shows under a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content<T> {
    Unread,
    Free,
    NotALock,
    Exclusive(T),
    Readers(Vec<T>),
}

/// What the masters show together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Conclusion<T> {
    Free,
    /// With the number of masters that have the token.
    Held(T, usize),
    Shared(Vec<T>),
    NotALock,
    Split,
    /// Nobody holds the lock. Whether it can be acquired depends on the unread masters.
    Vacant,
}

/// Returns what the masters show, and how certain that is. An unread one is [`Certainty::Unknown`].
pub(crate) fn conclude<T: Copy + Ord>(
    masters: &[(Content<T>, Certainty)],
) -> (Conclusion<T>, Certainty) {
    let quorum = quorum_of(masters.len());
    let count = |wanted: Content<T>| {
        masters
            .iter()
            .filter(|(content, _)| *content == wanted)
            .count()
    };
    let is_exclusive = |token: &T| count(Content::Exclusive(*token)) > 0;

    let mut votes = BTreeMap::<T, usize>::new();
    for token in masters.iter().flat_map(|(content, _)| content.tokens()) {
        *votes.entry(*token).or_default() += 1;
    }
    let holders = Vec::from_iter(votes.keys().copied().filter(|token| votes[token] >= quorum));

    // A further reader does not contradict the others.
    let is_rival = |token: &&T| {
        let excludes = |holder| holder != *token && (is_exclusive(holder) || is_exclusive(token));
        holders.first().is_none_or(excludes)
    };
    let rivals = votes.keys().filter(is_rival);

    // The conclusion is as certain as the absence of each rival, and of one that no master shows.
    let certainty = rivals
        .map(|rival| absence_of(Some(rival), masters))
        .fold(absence_of(None, masters), Ord::max);
    // An emptied master has lost keys, but shows no outdated ones.
    let of_keys = match certainty {
        Certainty::Certain | Certainty::IfNew => Certainty::Certain,
        Certainty::Unknown => Certainty::Unknown,
    };

    let [unread, free, not_locks] = [Content::Unread, Content::Free, Content::NotALock].map(count);
    let spare = masters.len() - quorum;
    match holders.first() {
        Some(token) if is_exclusive(token) => (Conclusion::Held(*token, votes[token]), of_keys),
        Some(_) => (Conclusion::Shared(holders), of_keys),
        None if not_locks > spare => (Conclusion::NotALock, of_keys),
        None if free >= quorum => (Conclusion::Free, certainty),
        None if free + unread >= quorum || not_locks + unread > spare => {
            (Conclusion::Vacant, certainty)
        }
        None => (Conclusion::Split, certainty),
    }
}

/// How certain it is that `token` does not hold the lock. `None` stands for a token that no master
/// shows.
fn absence_of<T: PartialEq>(token: Option<&T>, masters: &[(Content<T>, Certainty)]) -> Certainty {
    // A master that shows the token is no evidence of its absence.
    let evidence = masters.iter().map(|(content, certainty)| {
        match token.is_some_and(|token| content.tokens().contains(token)) {
            true => Certainty::Unknown,
            false => *certainty,
        }
    });
    Certainty::of_absence(evidence.collect())
}

impl<T> Content<T> {
    fn tokens(&self) -> &[T] {
        match self {
            Self::Exclusive(token) => std::slice::from_ref(token),
            Self::Readers(tokens) => tokens,
            Self::Unread | Self::Free | Self::NotALock => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Certainty::{Certain, IfNew, Unknown};
    use super::Conclusion::{Free, Held, NotALock, Shared, Split, Vacant};
    use super::*;
    use crate::quorum::{Drift, Marker, MarkerState, ServerFacts, ServerTime};

    /// A letter is a token, and digits are readers. `!` marks a quarantine, and `+` a young master.
    fn master(word: &str) -> (Content<char>, Certainty) {
        let text = word.trim_end_matches(['!', '+']);
        let content = match text.chars().next().unwrap() {
            '?' => Content::Unread,
            '-' => Content::Free,
            '#' => Content::NotALock,
            '0'..='9' => Content::Readers(text.chars().collect()),
            token => Content::Exclusive(token),
        };
        match word.chars().last() {
            Some('!' | '?') => (content, Unknown),
            Some('+') => (content, IfNew),
            _ => (content, Certain),
        }
    }

    #[test]
    fn a_conclusion_is_certain_unless_doubtful_masters_could_change_it() {
        for (masters, conclusion, certainty) in [
            ("- - ?", Free, Certain),
            ("- - a!", Free, Certain),
            ("a - -!", Free, Unknown),
            ("- -! ?", Free, Unknown),
            ("-+ -+ ?", Free, IfNew),
            ("a - ?", Vacant, Unknown),
            ("1 - ?", Vacant, Unknown),
            ("- - ? ?", Vacant, Certain),
            ("a b c d ?", Split, Certain),
            ("a b ?", Split, Unknown),
            ("a a ?", Held('a', 2), Certain),
            ("a a! -", Held('a', 2), Certain),
            ("a a! b", Held('a', 2), Unknown),
            ("a!", Held('a', 1), Unknown),
            ("a+", Held('a', 1), Certain),
            ("12 1 ?", Shared(vec!['1']), Certain),
            ("1 1! a", Shared(vec!['1']), Unknown),
            ("# # ?", NotALock, Certain),
        ] {
            let found = conclude(&Vec::from_iter(masters.split(' ').map(master)));
            assert_eq!(found, (conclusion, certainty), "{masters}");
        }
    }

    /// A master that was emptied ten seconds ago, and then marked with this maximum TTL.
    fn emptied(max_ttl: u64) -> Observation {
        let server = ServerFacts {
            run_id: "now".parse().unwrap(),
            time: ServerTime::from_millis(1_000_000_000),
            uptime: Duration::from_secs(10),
            promoted: false,
        };
        let marker = Marker {
            state: MarkerState::Member,
            run_id: server.run_id,
            since: server.time.minus(server.uptime),
            max_ttl: Duration::from_secs(max_ttl),
            by_roll_call: false,
        };
        Observation::new(server, Some(marker))
    }

    /// A misconfigured client may have written the short one, while a lock is valid for a minute.
    #[test]
    fn a_short_max_ttl_ends_a_quarantine_only_if_all_masters_show_it() {
        let config = AdmissionConfig {
            masters: 3,
            max_ttl: Duration::from_secs(60),
            drift: Drift::default(),
            policy: RestartPolicy::Usual,
            roll_call: crate::quorum::ROLL_CALL,
        };
        for (others, expected) in [
            (vec![emptied(1)], Unknown),
            (vec![emptied(1), emptied(60)], Unknown),
            (vec![emptied(1), emptied(1)], Certain),
        ] {
            let found = Certainty::of_marker(emptied(1), &others, true, Duration::ZERO, config);
            assert_eq!(found, expected, "{others:?}");
        }
    }
}
