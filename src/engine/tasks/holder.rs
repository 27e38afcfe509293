//! Looks up holder records.

use super::Engine;
use super::inspect;
use crate::answer::Answer;
use crate::engine::shared::Lookup;
use crate::master::{Key, holder};
use crate::quorum::{Moment, Occupancy, stable_hash};
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use std::sync::Arc;
use std::time::Duration;

/// Reads `key` and its record on all masters, until the replies are conclusive.
pub(super) async fn find_holder(engine: &Engine, key: &Key, deadline: Moment) -> Lookup {
    let masters = engine.quorum_config.masters;
    let read = async |master| {
        let targets = [(master, Arc::clone(key)), (master, holder::record_of(key))];
        let entries = inspect::read(engine, &targets, Duration::MAX, deadline).await;
        (master, entries)
    };
    let mut reads: FuturesUnordered<_> = (0..masters).map(read).collect();
    let (mut tokens, mut holders) = (Vec::new(), Vec::new());
    let (mut unread, mut answers) = (masters, vec![Answer::Unanswered; masters]);
    while let Some((master, entries)) = reads.next().await {
        let holder = engine.core.advisory.holder_in(&entries[0], &entries[1]);
        match (&entries[0], &entries[1]) {
            (Err(fault), _) | (_, Err(fault)) => answers[master] = Answer::Failed(fault.clone()),
            (Ok(None), _) => unread -= 1,
            (Ok(Some((token, _))), _) => {
                let token = stable_hash(token);
                unread -= 1;
                tokens.push(token);
                holders.extend(holder.map(|holder| (token, holder)));
                if Occupancy::of(&tokens, 0, masters) == Occupancy::Held {
                    let own = holders.into_iter().find(|(other, _)| *other == token);
                    return Lookup::Held(token, own.map(|(_, holder)| holder));
                }
            }
        }
        if let Occupancy::Free | Occupancy::Split(_) = Occupancy::of(&tokens, unread, masters) {
            return Lookup::Vacant;
        }
    }
    Lookup::Unknown(answers)
}
