//! Describes acquire attempts and releases.

use super::exchange::Exchange;
use super::grouping::{Bundle, late_threshold};
use super::narrator::Narrator;
use super::sentence::client;
use super::spans::FaultInterval;
use crate::history::{Effect, Event, EventKind, RequestKind, TokenId};
use crate::plan::FaultKind;
use crate::time::Time;
use quorumlock::quorum::{AcquireOutcome, quorum_of};

/// A master's response to an attempt, in display order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Vote {
    Granted,
    /// Granted, but the reply did not arrive in time.
    GrantedLate,
    /// Granted to a client that crashed before it had the reply.
    GrantedToCrashed(u8),
    /// Granted by a master whose fencing counter has not been restored.
    Uncounted,
    /// Granted by a master that has lost the marker by which it was admitted.
    Unmarked,
    /// Denied, with the key's owner if known.
    Denied(Option<u8>),
    /// Denied, because the master's ledger lists this client.
    Listed(u8),
    Full,
    Silent,
}

/// The result of a delete on one master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Deletion {
    Deleted,
    /// The client is taken off the list of readers, and any others stay.
    RemovedReader,
    DeletedAnothers(u8),
    Missing,
    NeverSet,
    /// The key stays, because it has another owner.
    Kept(Option<u8>),
    Silent,
}

/// Masters grouped by result.
pub(super) type ByResult<T> = Vec<(T, Vec<u8>)>;

impl Narrator<'_> {
    pub(super) fn attempt(&self, bundle: &Bundle, token: TokenId) -> String {
        let votes = self.votes(bundle, token);
        let a = client(token.client);
        let asked = votes.iter().flat_map(|(_, masters)| masters);
        let asked: Vec<u8> = asked.copied().collect();
        if asked.is_empty() {
            return format!("{a} cannot request the lock: too few masters can vote");
        }

        let whom = self.masters(asked);
        let text = match (self.is_probe(bundle, token), &votes[..]) {
            // A probe of one master does not show how the others would vote.
            (true, [(Vote::Denied(Some(holder)), _)]) => {
                format!("{a} probes {whom} first: held by {}", client(*holder))
            }
            _ => format!("{a} asks {whom} for the lock: {}", result(self, &votes)),
        };
        let text = text
            + &self.unconfirmed(bundle, RequestKind::Set)
            + &self.choice_of_token(bundle, token);

        let has_grant = votes.iter().any(|(vote, _)| *vote <= Vote::Unmarked);
        let had_quorum = !self.deciding_grants(bundle, token).is_empty()
            || self.exchanges(bundle, RequestKind::Raise).next().is_some();
        let why = match self.outcome(bundle) {
            Some(AcquireOutcome::Refused) if had_quorum => "The token needs a quorum",
            Some(AcquireOutcome::Refused) if has_grant => "No quorum",
            Some(AcquireOutcome::TooSlow) => "Too little validity remains",
            Some(AcquireOutcome::TimedOut) => "The attempt times out",
            Some(AcquireOutcome::CutShort) => "The wait deadline passes",
            Some(AcquireOutcome::Refused | AcquireOutcome::Granted { .. }) | None => return text,
        };
        match has_grant && self.rolls_back(bundle) {
            true => format!("{text}. {why}: {a} rolls back"),
            false => format!("{text}. {why}"),
        }
    }

    /// Describes an attempt that was decided long after it began.
    pub(super) fn decision(&self, bundle: &Bundle, token: TokenId) -> String {
        let a = client(token.client);
        match self.outcome(bundle) {
            Some(AcquireOutcome::TooSlow) => {
                let then = if self.rolls_back(bundle) {
                    " and rolls back"
                } else {
                    ""
                };
                format!("{a} finds that acquiring took too long{then}")
            }
            Some(AcquireOutcome::Granted { .. }) | None => format!("{a} is granted the lock"),
            Some(_) => format!("{a} finds that its attempt failed"),
        }
    }

    pub(super) fn failed_rollback(&self, bundle: &Bundle, token: TokenId) -> String {
        let failed = self.exchanges(bundle, RequestKind::Undo);
        let masters = self.masters(failed.map(|undo| undo.message.master).collect());
        let a = client(token.client);

        format!(
            "The rollback of {a} fails on {masters}: its script is not cached (NOSCRIPT), so the key stays"
        )
    }

    /// Whether an attempt ended without a lock.
    pub(super) fn has_failed(&self, bundle: &Bundle) -> bool {
        self.outcome(bundle).is_some()
    }

    /// Whether an attempt asks one master on purpose, which only quorumlock's client does.
    fn is_probe(&self, bundle: &Bundle, token: TokenId) -> bool {
        self.exchanges(bundle, RequestKind::Set).count() == 1
            && self.quorum(token.client) > 1
            && !self.plan.model.is_plain(token.client)
    }

    fn rolls_back(&self, bundle: &Bundle) -> bool {
        self.exchanges(bundle, RequestKind::Undo).next().is_some()
    }

    fn outcome(&self, bundle: &Bundle) -> Option<AcquireOutcome> {
        self.events(bundle).find_map(|event| match event.what {
            EventKind::Refused(_, outcome) => Some(outcome),
            _ => None,
        })
    }

    fn votes(&self, bundle: &Bundle, token: TokenId) -> ByResult<Vote> {
        let is_heard_by = |exchange: &Exchange, time: Time| {
            let late = time.plus(late_threshold(self.plan));
            exchange.heard.is_some_and(|heard| heard <= late)
        };
        let is_heard = |exchange: &Exchange| is_heard_by(exchange, bundle.until);

        // A winner has used its grants, however slow they were. After a timeout, no reply is in time.
        let decided = self.milestones(token).decided;
        let is_timely = |grant: &Exchange| match decided.map(|event| self.history.events[event]) {
            Some(Event {
                at,
                what: EventKind::Wins(_),
            }) => is_heard_by(grant, at.max(bundle.until)),
            Some(Event {
                what: EventKind::Refused(_, AcquireOutcome::TimedOut),
                ..
            }) => is_heard(grant) && grant.heard_before(decided).is_some(),
            _ => is_heard(grant),
        };

        let is_crash = |interval: &FaultInterval| {
            self.fault_kind(interval.fault) == Some(FaultKind::Crash(token.client))
        };
        let has_crashed = decided.is_none() && self.fault_intervals.iter().any(is_crash);

        let vote = |exchange: &Exchange| {
            let heard = is_heard(exchange);
            match exchange.done {
                Some((at, _)) if at > bundle.until => Vote::Silent,
                Some((_, Effect::Yes)) if self.is_unrestored(exchange) => Vote::Uncounted,
                Some((_, Effect::Yes)) if is_timely(exchange) => Vote::Granted,
                Some((_, Effect::Yes)) if has_crashed && exchange.heard.is_none() => {
                    Vote::GrantedToCrashed(token.client)
                }
                Some((_, Effect::Unmarked)) if heard => Vote::Unmarked,
                Some((_, Effect::Yes | Effect::Unmarked)) => Vote::GrantedLate,
                Some((_, Effect::Full)) if heard => Vote::Full,
                Some(_) if heard => match exchange.listed {
                    Some(listed) => Vote::Listed(listed.client),
                    None => Vote::Denied(exchange.holder.map(|holder| holder.client)),
                },
                Some(_) | None => Vote::Silent,
            }
        };
        let sets = self.exchanges(bundle, RequestKind::Set);
        group_by_result(sets.map(|exchange| (vote(exchange), exchange.message.master)))
    }

    /// The holder that blocked a refused attempt, if a quorum or every master asked had its key.
    pub(super) fn refused_because_of(&self, bundle: &Bundle, token: TokenId) -> Option<u8> {
        if self.outcome(bundle) != Some(AcquireOutcome::Refused) {
            return None;
        }
        let votes = self.votes(bundle, token);
        let quorum = quorum_of(self.plan.setting.masters);
        votes.iter().find_map(|(vote, masters)| match vote {
            Vote::Denied(holder) if votes.len() == 1 || masters.len() >= quorum => *holder,
            _ => None,
        })
    }

    /// Whether a client relies on the lock at this time.
    pub(super) fn holds_at(&self, client: u8, at: Time) -> bool {
        let mut own = self
            .hold_intervals
            .iter()
            .filter(|hold| hold.token.client == client);
        own.any(|hold| hold.from <= at && at < hold.until)
    }

    pub(super) fn release(&self, bundle: &Bundle, token: TokenId) -> String {
        let a = client(token.client);
        let (mut releases, mut finished) = (false, "");
        for event in self.events(bundle) {
            match event.what {
                EventKind::Releases(_) => releases = true,
                EventKind::Finished(_) => finished = " and finishes",
                EventKind::GivesUp(_) => finished = " and gives up on the payment",
                _ => {}
            }
        }
        let deletion = |exchange: &Exchange| match exchange.done {
            Some((at, _)) if at > bundle.until => Deletion::Silent,
            Some((_, Effect::Yes)) if exchange.removes_reader => Deletion::RemovedReader,
            Some((_, Effect::Yes)) => Deletion::Deleted,
            Some((_, Effect::ToAnother(other))) => Deletion::DeletedAnothers(other.client),
            Some((_, Effect::Missing)) if exchange.had_key => Deletion::Missing,
            Some((_, Effect::Missing)) => Deletion::NeverSet,
            Some(_) => Deletion::Kept(exchange.holder.map(|holder| holder.client)),
            None => Deletion::Silent,
        };
        let deletes = self.exchanges(bundle, RequestKind::Release);
        let deletes =
            group_by_result(deletes.map(|delete| (deletion(delete), delete.message.master)));
        let text = match releases {
            true => format!("{a} releases the lock{finished}"),
            false => format!("{a} deletes its remaining keys{finished}"),
        };
        let done = deletes
            .iter()
            .map(|(deletion, masters)| self.deletion(*deletion, masters));
        let done: Vec<String> = done.collect();
        match done.is_empty() {
            true => text,
            false => format!("{text}: {}", done.join("; ")),
        }
    }

    fn deletion(&self, deletion: Deletion, masters: &[u8]) -> String {
        let s = if masters.len() == 1 { "s" } else { "" };
        let (has, does) = if s == "s" {
            ("has", "does")
        } else {
            ("have", "do")
        };
        let who = self.masters(masters.to_vec());
        let is_all = masters.len() > 1 && masters.len() == self.plan.setting.masters;
        match deletion {
            Deletion::Deleted => format!("{who} delete{s} the key"),
            Deletion::RemovedReader => format!("{who} remove{s} it from the readers"),
            Deletion::DeletedAnothers(other) => {
                format!("{who} delete{s} {}'s key", client(other))
            }
            Deletion::Missing if is_all => "no master has the key".to_owned(),
            Deletion::Missing => format!("{who} no longer {has} it"),
            Deletion::NeverSet => format!("{who} never had it"),
            Deletion::Kept(Some(other)) => format!("{who} keep{s} {}'s key", client(other)),
            Deletion::Kept(None) => format!("{who} keep{s} another client's key"),
            Deletion::Silent if is_all => "no master replies".to_owned(),
            Deletion::Silent => format!("{who} {does} not reply"),
        }
    }
}

/// Formats the votes that follow "a asks all masters for the lock: ".
fn result(narrator: &Narrator<'_>, votes: &ByResult<Vote>) -> String {
    let is_all = votes.len() == 1;
    let said = votes.iter().map(|(vote, masters)| {
        let one = masters.len() == 1;
        let s = if one { "s" } else { "" };
        let (has, does) = if one { ("has", "does") } else { ("have", "do") };
        let who = match (is_all, one) {
            (true, true) => "it".to_owned(),
            (true, false) => "all".to_owned(),
            _ => narrator.masters(masters.clone()),
        };
        match vote {
            Vote::Granted => format!("{who} grant{s} it"),
            Vote::GrantedLate => {
                format!("{who} grant{s} it, but the reply does not arrive in time")
            }
            Vote::GrantedToCrashed(of) => {
                let a = client(*of);
                format!("{who} grant{s} it, but {a} crashes before the reply arrives")
            }
            Vote::Uncounted => {
                format!("{who} grant{s} it, but cannot vote until the fencing counter is restored")
            }
            Vote::Unmarked => {
                let marker = if one {
                    "its marker has"
                } else {
                    "their markers have"
                };
                format!("{who} grant{s} it, but cannot vote, since {marker} changed")
            }
            Vote::Listed(holder) => {
                let lists = if one {
                    "its ledger lists"
                } else {
                    "their ledgers list"
                };
                format!("{who} refuse{s}, since {lists} {}", client(*holder))
            }
            Vote::Denied(Some(holder)) if is_all => format!("held by {}", client(*holder)),
            Vote::Denied(Some(holder)) => format!("{who} {has} granted it to {}", client(*holder)),
            Vote::Denied(None) => format!("{who} refuse{s}"),
            Vote::Full => format!("{who} {has} run out of memory"),
            Vote::Silent if is_all => "no reply".to_owned(),
            Vote::Silent => format!("{who} {does} not reply"),
        }
    });
    said.collect::<Vec<_>>().join("; ")
}

/// Groups masters by result, in display order.
pub(super) fn group_by_result<T: Ord + Copy>(
    results: impl Iterator<Item = (T, u8)>,
) -> ByResult<T> {
    let mut groups: ByResult<T> = Vec::new();
    for (effect, master) in results {
        match groups.iter_mut().find(|(other, _)| *other == effect) {
            // A client may list a master twice.
            Some((_, masters)) if masters.contains(&master) => {}
            Some((_, masters)) => masters.push(master),
            None => groups.push((effect, vec![master])),
        }
    }
    groups.sort_by_key(|(effect, _)| *effect);
    groups
}
