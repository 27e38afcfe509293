//! Infers the owner of each master's key from the captured replies.
//!
//! Replies on different connections can be observed out of execution order. A key is therefore
//! attributed to another client only if that client certainly had it before the request was sent.

use crate::history::{Effect, Message, RequestKind, TokenId};
use crate::real::capture::Captured;
use crate::real::clock::Timestamp;

/// The lock's key on each master, if it exists.
pub(super) struct Keys(Vec<Option<Key>>);

#[derive(Clone, Copy)]
struct Key {
    holder: TokenId,
    /// The latest time at which the key can have been set.
    since: Timestamp,
    /// The expiry, if any.
    until: Option<Timestamp>,
}

/// A key's new owner and expiry.
type Change = (Option<TokenId>, Option<Timestamp>);

impl Keys {
    pub(super) fn new(masters: usize) -> Self {
        Self(vec![None; masters])
    }

    /// Records a direct lookup. Returns `false` if the key was and still is absent.
    pub(super) fn replace(
        &mut self,
        at: Timestamp,
        master: u8,
        key: Option<(TokenId, Option<Timestamp>)>,
    ) -> bool {
        let slot = &mut self.0[usize::from(master)];
        let has_changed = slot.is_some() || key.is_some();
        *slot = key.map(|(holder, until)| Key {
            holder,
            since: at,
            until,
        });
        has_changed
    }

    /// Applies an executed request. Returns its effect given the key's owner, and any key change.
    pub(super) fn apply(
        &mut self,
        at: Timestamp,
        message: Message,
        effect: Effect,
        captured: &Captured,
    ) -> (Effect, Option<Change>) {
        let slot = &mut self.0[usize::from(message.master)];
        let own = message.token;
        let lives = |key: &Key| key.until.is_none_or(|until| at < until);
        let foreign = slot.filter(|key| key.holder != own && lives(key));
        // A key that was set after the request was sent may also postdate its execution.
        let certainly_foreign = foreign.filter(|key| key.since < captured.sent);
        let until = captured.request.ttl.map(|ttl| at.plus(ttl));
        match (message.kind, effect) {
            (RequestKind::Set | RequestKind::Heal, Effect::Yes | Effect::Unmarked) => {
                *slot = Some(Key {
                    holder: own,
                    since: at,
                    until,
                });
                (effect, Some((Some(own), until)))
            }
            (RequestKind::Extend | RequestKind::Expire, Effect::Yes) => match slot {
                Some(key) if key.holder == own => {
                    // An extension never shortens the expiry.
                    let later = key.until.max(until);
                    key.until = if key.until.is_none() { until } else { later };
                    (effect, Some((Some(own), key.until)))
                }
                _ => (effect, None),
            },
            (RequestKind::Release | RequestKind::Undo, Effect::Yes) => {
                match (certainly_foreign, captured.request.token.is_none()) {
                    // Only an unconditional delete removes another client's key.
                    (Some(key), true) => {
                        *slot = None;
                        (Effect::ToAnother(key.holder), Some((None, Some(at))))
                    }
                    _ if foreign.is_some() => (effect, None),
                    _ => {
                        *slot = None;
                        (effect, Some((None, Some(at))))
                    }
                }
            }
            (RequestKind::Release | RequestKind::Undo, Effect::Missing)
                if certainly_foreign.is_some() =>
            {
                (Effect::Foreign, None)
            }
            _ => (effect, None),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::real::capture::LockRequest;
    use std::time::Duration;

    const A: TokenId = TokenId {
        client: 0,
        attempt: 1,
    };
    const B: TokenId = TokenId {
        client: 1,
        attempt: 1,
    };

    fn at(millis: u64) -> Timestamp {
        Timestamp::default().plus(Duration::from_millis(millis))
    }

    /// Applies a request with the given send and reply times.
    fn apply(
        keys: &mut Keys,
        (token, kind, is_unconditional): (TokenId, RequestKind, bool),
        effect: Effect,
        (sent, done): (u64, u64),
    ) -> (Effect, Option<Option<TokenId>>) {
        let message = Message {
            token,
            master: 0,
            kind,
        };
        let request = LockRequest {
            kind,
            token: (!is_unconditional).then(|| token.to_string()),
            ttl: Some(Duration::from_millis(1_000)),
        };
        let captured = Captured {
            client: token.client,
            master: 0,
            request,
            sent: at(sent),
            done: Some((at(done), effect)),
            heard: None,
        };
        let (effect, change) = keys.apply(at(done), message, effect, &captured);
        (effect, change.map(|(holder, _)| holder))
    }

    #[test]
    fn an_unconditional_delete_removes_another_clients_key() {
        let mut keys = Keys::new(1);
        let (set, delete) = (
            (B, RequestKind::Set, false),
            (A, RequestKind::Release, true),
        );
        assert_eq!(
            apply(&mut keys, set, Effect::Yes, (1, 2)),
            (Effect::Yes, Some(Some(B)))
        );
        assert_eq!(
            apply(&mut keys, delete, Effect::Yes, (5, 6)),
            (Effect::ToAnother(B), Some(None))
        );
    }

    /// The master deletes the key of `a` and then sets that of `b`, but the replies are observed in
    /// reverse.
    #[test]
    fn replies_observed_out_of_order_do_not_remove_the_new_key() {
        let mut keys = Keys::new(1);
        apply(&mut keys, (A, RequestKind::Set, false), Effect::Yes, (1, 2));
        apply(&mut keys, (B, RequestKind::Set, false), Effect::Yes, (5, 7));
        let delete = (A, RequestKind::Release, false);
        assert_eq!(
            apply(&mut keys, delete, Effect::Yes, (4, 8)),
            (Effect::Yes, None)
        );
        let delete = (B, RequestKind::Release, false);
        let deleted = apply(&mut keys, delete, Effect::Yes, (9, 10));
        assert_eq!(deleted, (Effect::Yes, Some(None)));
    }

    #[test]
    fn a_delete_without_effect_finds_a_foreign_or_missing_key() {
        let mut keys = Keys::new(1);
        let delete = (A, RequestKind::Release, false);
        let left = apply(&mut keys, delete, Effect::Missing, (1, 2));
        assert_eq!(left, (Effect::Missing, None));
        apply(&mut keys, (B, RequestKind::Set, false), Effect::Yes, (3, 4));
        let left = apply(&mut keys, delete, Effect::Missing, (5, 6));
        assert_eq!(left, (Effect::Foreign, None));
        // The key has expired by then.
        let late = apply(&mut keys, delete, Effect::Missing, (2_000, 2_001));
        assert_eq!(late, (Effect::Missing, None));
    }
}
