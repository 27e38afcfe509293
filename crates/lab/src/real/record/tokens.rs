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
    pub(super) fn new(traffic: &[Captured], log: &[LogEntry]) -> Self {
        let mut tokens = Self {
            by_text: BTreeMap::new(),
            held: BTreeMap::new(),
            extended: BTreeMap::new(),
            began: BTreeMap::new(),
        };
        let mut attempts: BTreeMap<u8, u16> = BTreeMap::new();
        for captured in traffic {
            let Some(text) = &captured.request.token else {
                continue;
            };
            if captured.request.kind == RequestKind::Set && !tokens.by_text.contains_key(text) {
                let attempt = attempts.entry(captured.client).or_default();
                *attempt += 1;
                let token = TokenId {
                    client: captured.client,
                    attempt: *attempt,
                };
                tokens.by_text.insert(text.clone(), token);
                tokens.began.insert(token, captured.sent);
            }
            if let (RequestKind::Extend, Some(token)) = (captured.request.kind, tokens.id(text)) {
                tokens.extended.entry(token).or_insert(captured.sent);
            }
        }
        for entry in log {
            if let ClientMessage::Holds { token, .. } = &entry.message
                && let Some(token) = tokens.id(token)
            {
                tokens.held.insert(token, entry.at);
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
    pub(super) fn attempts(&self, traffic: &[Captured]) -> Vec<Attempt> {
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
        for captured in traffic {
            let token = captured
                .request
                .token
                .as_ref()
                .and_then(|text| self.id(text));
            let Some(attempt) = token.and_then(|token| attempts.get_mut(&token)) else {
                continue;
            };
            match captured.request.kind {
                RequestKind::Set => attempt.count(captured),
                RequestKind::Release => {
                    let over = attempt.over.unwrap_or(captured.sent);
                    attempt.over = Some(over.min(captured.sent));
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
        self.denied += usize::from(matches!(effect, Effect::Foreign | Effect::Unmarked));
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
