//! Serves Python's `compat`, which sets and deletes its keys through redis-py.

use super::builder::Builder;
use super::handle::Redlock;
use super::maintenance::Restarts;
use crate::engine::{Clearance, RelayedReading, Sighting};
use crate::error::Error;
use crate::quorum::{Marker, Process};
use crate::sys::clock;
use std::time::Duration;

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

impl Builder {
    /// As [`Redlock::clearance`], for a caller whose handle cannot judge its server.
    ///
    /// The `replies`, at most `age` old, are `INFO all`, the two parts of `TIME`, and the values of
    /// `quorumlock:member`, `:lineage`, `:cause` and `:flushed`. A missing key is an empty text, and a
    /// forbidden one is `None`.
    ///
    /// Also returns keys, each with a value and any TTL in milliseconds. The caller must set them
    /// atomically, or read again if the marker has changed. If the server refuses the new marker, the
    /// caller asks again without `may_write`.
    ///
    /// # Errors
    /// If the replies do not show the server's process and its time.
    #[doc(hidden)]
    pub fn clearance(
        &self,
        replies: [Option<&str>; 7],
        age: Duration,
        may_write: bool,
        earlier: Option<&Clearance>,
    ) -> Result<(Clearance, Vec<[String; 3]>), Error> {
        let mut reading = RelayedReading::parse(replies, clock::now().minus(age))
            .map_err(|fault| Error::configuration(fault.to_string()))?;
        reading.recognize(earlier);
        let editor = self.sole_editor(reading.max_ttl(earlier));
        Ok(reading.judge(
            editor,
            self.restarts == Restarts::Guarded,
            may_write,
            earlier,
        ))
    }
}
