//! Refuses a set that a proxy has stored where no rival looks for it.
//!
//! A sharding proxy runs a whole script on the shard of its first key, while a rival asks for each
//! name on that name's own shard.

use crate::engine::shared::LockState;
use crate::error::Error;
use crate::master::Text;
use std::sync::Arc;

impl LockState {
    /// Whether a master that may be a proxy was sent these keys without a common hash tag.
    pub(crate) fn may_span_shards(&self) -> bool {
        !self.claim.maybe_sharded.get().is_empty()
    }

    /// Fails if a master has shown that the keys of this lock belong to different shards.
    pub(crate) async fn check_shards(&self) -> Result<(), Error> {
        let misplaced = self.core.find_misplaced(Arc::clone(&self.claim)).await?;
        let Some((master, key)) = misplaced else {
            return Ok(());
        };

        Err(Error::configuration(format!(
            "master {} ({}) is a proxy that keeps {:?} and {:?} on different shards, so a lock on \
             both would not exclude other clients. All clients need a prefix with a hash tag, such \
             as '{{locks}}:'. That renames every lock, so first read 'A proxy spreads the keys over \
             shards' in docs/operating.md",
            master + 1,
            self.core.addresses[master],
            Text(self.claim.keys.first()),
            Text(&key),
        )))
    }
}
