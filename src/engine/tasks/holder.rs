//! Looks up holder records.

use super::admission::AdmissionDriver;
use super::{TaskContext, inspect, trust};
use crate::answer::Answer;
use crate::engine::shared::{Lookup, Trust};
use crate::master::{Holder, Key, holder_record_of};
use crate::quorum::status::{Conclusion, Content, conclude};
use crate::quorum::{Certainty, Members, Moment, Readers, stable_hash};
use crate::sys::clock;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::sync::Arc;
use std::time::Duration;

/// What one master says.
#[derive(Clone)]
struct Reply {
    /// With the token's hash.
    content: Content<u64>,
    holder: Option<Holder>,
    trust: Trust,
}

/// Finds out whose keys the masters have, which explains a denial. The `slow` ones are not asked.
pub(super) async fn find_holder(
    engine: &TaskContext,
    key: &Key,
    slow: Members,
    deadline: Moment,
) -> Lookup {
    let masters = engine.core.all_masters().without(slow);
    lookup(
        &read(engine, key, masters, deadline, async |_| {
            Some(Trust::INTACT)
        })
        .await,
    )
}

/// Finds out who holds the lock, also if masters have lost its keys.
pub(super) async fn find_leader(admission: &AdmissionDriver, key: &Key) -> Lookup {
    let engine = &admission.engine;
    let ask = async || {
        let began = clock::now();
        let known = async |master| trust::known(admission, master, began).await;
        let deadline = began.plus(engine.core.timeout());
        let replies = read(engine, key, engine.core.all_masters(), deadline, known).await;
        (began, replies)
    };

    let (mut began, mut replies) = ask().await;
    if replies.iter().any(|reply| reply.trust.is_outdated) {
        (began, replies) = ask().await;
    }

    // The handle's own admission may say nothing of a master, so let the markers decide.
    if let Lookup::Unknown(_) = lookup(&replies) {
        let answered =
            (0..replies.len()).filter(|master| replies[*master].content != Content::Unread);
        let answered = answered.collect();
        let trusts = trust::assess(admission, answered, began).await;
        answered
            .iter()
            .for_each(|master| replies[master].trust = trusts[master].clone());
    }
    lookup(&replies)
}

/// Reads `key` and its record on `masters`, until the replies are conclusive.
async fn read(
    engine: &TaskContext,
    key: &Key,
    masters: Members,
    deadline: Moment,
    trust: impl AsyncFn(usize) -> Option<Trust>,
) -> Vec<Reply> {
    let unread = |trust| Reply {
        content: Content::Unread,
        holder: None,
        trust,
    };

    let read = async |master| {
        let targets = [(master, Arc::clone(key)), (master, holder_record_of(key))];
        let entries = inspect::read(engine, &targets, Duration::MAX, deadline).await;
        let content = match (&entries[0], &entries[1]) {
            (Err(fault), _) | (_, Err(fault)) => {
                return (master, unread(Trust::failed(fault.clone())));
            }
            (Ok(None), _) => Content::Free,
            (Ok(Some((value, _))), _) => content_of(value),
        };
        let reply = Reply {
            content,
            holder: engine.core.advisory.holder_in(&entries[0], &entries[1]),
            trust: trust(master).await.unwrap_or(Trust::UNREAD),
        };
        (master, reply)
    };

    let mut replies = vec![unread(Trust::UNREAD); engine.quorum_config.masters];
    let mut reads: FuturesUnordered<_> = masters.iter().map(read).collect();
    while let Lookup::Unknown(_) = lookup(&replies)
        && let Some((master, reply)) = reads.next().await
    {
        replies[master] = reply;
    }
    replies
}

/// Readers are compared by their tokens, since their expiries differ between masters.
fn content_of(value: &[u8]) -> Content<u64> {
    match Readers::parse(value) {
        Some(readers) => Content::Readers(
            readers
                .tokens()
                .map(|token| stable_hash(token.as_bytes()))
                .collect(),
        ),
        None => Content::Exclusive(stable_hash(value)),
    }
}

fn lookup(replies: &[Reply]) -> Lookup {
    let masters = replies
        .iter()
        .map(|reply| (reply.content.clone(), reply.trust.certainty));
    match conclude(&Vec::from_iter(masters)) {
        (Conclusion::Held(token, _), Certainty::Certain) => {
            let mut own = replies
                .iter()
                .filter(|reply| reply.content == Content::Exclusive(token));
            Lookup::Held(token, own.find_map(|reply| reply.holder.clone()))
        }
        (_, Certainty::Certain) => Lookup::Vacant,
        (_, Certainty::IfNew | Certainty::Unknown) => {
            let answer = |reply: &Reply| {
                reply
                    .trust
                    .doubt
                    .clone()
                    .map_or(Answer::Unanswered, Answer::Failed)
            };
            Lookup::Unknown(replies.iter().map(answer).collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readers_with_differing_expiries_leave_no_doubt_about_the_leader() {
        let replies = [
            (content_of(b"quorumlock:shared a:1000"), Trust::INTACT),
            (content_of(b"quorumlock:shared a:1001"), Trust::INTACT),
            (Content::Unread, Trust::UNREAD),
        ];
        let replies = replies.map(|(content, trust)| Reply {
            content,
            holder: None,
            trust,
        });
        assert!(matches!(lookup(&replies), Lookup::Vacant));
    }
}
