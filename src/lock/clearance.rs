//! Serves Python's `compat`, which sets and deletes its keys through redis-py.

use super::handle::Redlock;
use crate::engine::{Clearance, Sighting};
use crate::error::Error;
use crate::quorum::{Marker, Process};

impl Redlock {
    /// Says when the only master may grant a lock that the caller sets through another connection.
    ///
    /// The arguments are what the caller has read there; `lineage` is the replication ID of a server
    /// that had another before. The answer holds while they stay the same. `earlier` is the latest
    /// answer about this address, from any handle.
    ///
    /// # Errors
    /// If the handle has several masters, or was built before a fork.
    ///
    /// # Cancel safety
    /// Cancel safe.
    #[doc(hidden)]
    pub async fn clearance(
        &self,
        run_id: &str,
        lineage: Option<&str>,
        marker: &str,
        earlier: Option<Clearance>,
    ) -> Result<Clearance, Error> {
        if self.core().addresses.len() != 1 {
            return Err(Error::configuration("a clearance is about a single server"));
        }
        let sighting = Sighting {
            process: run_id.parse().ok().map(|id| Process::new(id, lineage)),
            marker: Marker::parse(marker.as_bytes()).ok(),
        };
        self.core().clearance(Box::new((sighting, earlier))).await
    }
}
