//! Maps random owner tokens to numbered attempts.

use crate::history::{Effect, RequestKind, TokenId};
use crate::real::capture::Captured;
use crate::real::clock::Timestamp;
use crate::real::coordinator::LogEntry;
use crate::real::protocol::ClientMessage;
use quorumlock::quorum::{AcquireOutcome, quorum_of};
use std::collections::BTreeMap;

/// All tokens that were seen.
pub(super) struct Tokens {
    by_text: BTreeMap<String, TokenId>,
    /// When each acquisition was reported.
    held: BTreeMap<TokenId, Timestamp>,
    extended: BTreeMap<TokenId, Timestamp>,
    /// When attempts began.
    began: BTreeMap<TokenId, Timestamp>,
}

/// An attempt to get the lock, as the relays saw it.
pub(super) struct Attempt {
    pub(super) token: TokenId,
    pub(super) began: Timestamp,
    /// How many masters were asked.
    asked: usize,
    denied: usize,
    granted: usize,
    /// When the last reply reached the client.
    heard: Option<Timestamp>,
    /// When the client first rolled back or retried.
    over: Option<Timestamp>,
    was_held: bool,
}

impl Tokens {
    /// Numbers each client's tokens in the order in which they were first sent.
    pub(super) fn new(seen: &[Captured], notes: &[LogEntry]) -> Self {
        let mut tokens = Self {
            by_text: BTreeMap::new(),
            held: BTreeMap::new(),
            extended: BTreeMap::new(),
            began: BTreeMap::new(),
        };
        let mut attempts: BTreeMap<u8, u16> = BTreeMap::new();
        for one in seen {
            let Some(text) = &one.asked.token else {
                continue;
            };
            if one.asked.kind == RequestKind::Set && !tokens.by_text.contains_key(text) {
                let attempt = attempts.entry(one.client).or_default();
                *attempt += 1;
                let token = TokenId {
                    client: one.client,
                    attempt: *attempt,
                };
                tokens.by_text.insert(text.clone(), token);
                tokens.began.insert(token, one.sent);
            }
            if let (RequestKind::Extend, Some(token)) = (one.asked.kind, tokens.id(text)) {
                tokens.extended.entry(token).or_insert(one.sent);
            }
        }
        for note in notes {
            if let ClientMessage::Holds { token, .. } = &note.said
                && let Some(token) = tokens.id(token)
            {
                tokens.held.insert(token, note.at);
            }
        }
        tokens
    }

    pub(super) fn id(&self, text: &str) -> Option<TokenId> {
        self.by_text.get(text).copied()
    }

    /// The latest attempt of a client that had begun by then.
    pub(super) fn latest(&self, client: u8, by: Timestamp) -> Option<TokenId> {
        let own = self.began.iter().rev();
        let mut own = own.filter(|(token, _)| token.client == client);
        own.find(|(_, began)| **began <= by)
            .map(|(token, _)| *token)
    }

    pub(super) fn was_held(&self, token: TokenId, by: Timestamp) -> bool {
        self.held.get(&token).is_some_and(|held| *held <= by)
    }

    pub(super) fn was_extended(&self, token: TokenId, by: Timestamp) -> bool {
        self.extended.get(&token).is_some_and(|first| *first <= by)
    }

    /// All attempts with their vote counts.
    pub(super) fn attempts(&self, seen: &[Captured]) -> Vec<Attempt> {
        let attempt = |(token, began): (&TokenId, &Timestamp)| {
            let next = TokenId {
                attempt: token.attempt + 1,
                ..*token
            };
            Attempt {
                token: *token,
                began: *began,
                asked: 0,
                denied: 0,
                granted: 0,
                heard: None,
                over: self.began.get(&next).copied(),
                was_held: self.held.contains_key(token),
            }
        };
        let mut attempts: BTreeMap<TokenId, Attempt> = self
            .began
            .iter()
            .map(|entry| (*entry.0, attempt(entry)))
            .collect();
        for one in seen {
            let token = one.asked.token.as_ref().and_then(|text| self.id(text));
            let Some(attempt) = token.and_then(|token| attempts.get_mut(&token)) else {
                continue;
            };
            match one.asked.kind {
                RequestKind::Set => attempt.count(one),
                RequestKind::Release => {
                    let over = attempt.over.unwrap_or(one.sent);
                    attempt.over = Some(over.min(one.sent));
                }
                _ => {}
            }
        }
        attempts.into_values().collect()
    }
}

impl Attempt {
    fn count(&mut self, set: &Captured) {
        self.asked += 1;
        let (Some((_, effect)), Some(heard)) = (set.done, set.heard) else {
            return;
        };
        // Replies after the end of the attempt do not count.
        if self.over.is_some_and(|over| over < heard) {
            return;
        }
        self.denied += usize::from(effect == Effect::Foreign);
        self.granted += usize::from(effect == Effect::Yes);
        self.heard = self.heard.max(Some(heard));
    }

    /// When and how the attempt failed, or `None` if no failure was observed.
    pub(super) fn refused(&self, masters: usize) -> Option<(Timestamp, AcquireOutcome)> {
        let quorum = quorum_of(masters);
        // A master that got no request was down, which counts as an immediate failure.
        let against = self.denied + masters.saturating_sub(self.asked);
        let out_of_reach = self.denied > 0 && against > masters - quorum;
        let outcome = match (out_of_reach, self.granted >= quorum) {
            (true, _) => AcquireOutcome::Refused,
            (false, true) => AcquireOutcome::TooSlow,
            (false, false) => AcquireOutcome::TimedOut,
        };
        let decided = self.heard.filter(|_| out_of_reach);
        let at = match (decided, self.over) {
            (Some(decided), Some(over)) => Some(decided.min(over)),
            (decided, over) => over.or(decided),
        };
        let at = at.filter(|_| !self.was_held)?;
        Some((at, outcome))
    }
}
