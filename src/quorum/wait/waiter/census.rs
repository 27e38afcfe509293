//! Reads as few masters as it takes to tell a holder from a split vote.

use crate::quorum::{Members, Occupancy};
use std::time::Duration;

/// What stands in a request's way on one master.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    Free,
    /// The hash of a lock's token, and its remaining TTL.
    Lock(u64, Duration),
    NotALock,
    Failed,
    /// It was not asked, or did not answer in time.
    Unread,
}

impl Found {
    /// The holder and the remaining TTL of each lock among `found`.
    pub(crate) fn locks(found: &[Self]) -> (Vec<u64>, Vec<Duration>) {
        let lock = |found: &Self| match *found {
            Self::Lock(holder, ttl) => Some((holder, ttl)),
            Self::Free | Self::NotALock | Self::Failed | Self::Unread => None,
        };
        found.iter().filter_map(lock).unzip()
    }
}

/// How long a read waits for its replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadTimeout {
    /// The usual duration of an attempt.
    Brief,
    /// The per-master timeout, in case the answer of a distant master decides.
    Full,
}

/// The readings of one key at a time, during one single try.
///
/// Calling order, per key: [`begin`](Self::begin), [`handle_found`](Self::handle_found) for the masters
/// that denied, and then for those that [`poll`](Self::poll) asks for until it returns `None`.
pub(crate) struct Census {
    found: Vec<Found>,
    /// The timeout of the latest read that `poll` asked for; `None` before the first.
    read: Option<ReadTimeout>,
    /// The masters that have used up a full timeout, and are not waited for again.
    silent: Members,
}

impl Census {
    pub(crate) fn new(masters: usize) -> Self {
        Self {
            found: vec![Found::Unread; masters],
            read: None,
            silent: Members::NONE,
        }
    }

    pub(crate) fn handle_timeout(&mut self, master: usize) {
        self.silent.insert(master);
    }

    pub(crate) fn begin(&mut self) {
        self.found.fill(Found::Unread);
        self.read = None;
    }

    pub(crate) fn handle_found(&mut self, master: usize, found: Found) {
        self.found[master] = found;
        if found == Found::Unread && self.read != Some(ReadTimeout::Brief) {
            self.handle_timeout(master);
        }
    }

    /// The masters to read next, unless the [`occupancy`](Self::occupancy) is final.
    pub(crate) fn poll(&mut self) -> Option<(Members, ReadTimeout)> {
        let unread = (0..self.found.len()).filter(|master| self.found[*master] == Found::Unread);
        let unread = Members::from_iter(unread).without(self.silent);

        // Further readings cannot change a token on a quorum, nor one that cannot reach it.
        let is_proven =
            Occupancy::of(&Found::locks(&self.found).0, 0, self.found.len()) == Occupancy::Held;
        let is_ruled_out = matches!(self.occupancy(), Occupancy::Free | Occupancy::Split(_));

        let timeout = match self.read {
            _ if unread.is_empty() || is_proven || is_ruled_out => return None,
            None => ReadTimeout::Brief,
            Some(ReadTimeout::Brief) => ReadTimeout::Full,
            Some(ReadTimeout::Full) => return None,
        };
        self.read = Some(timeout);
        Some((unread, timeout))
    }

    pub(crate) fn occupancy(&self) -> Occupancy {
        let unknown = self
            .found
            .iter()
            .filter(|found| matches!(found, Found::Failed | Found::Unread));
        Occupancy::of(
            &Found::locks(&self.found).0,
            unknown.count(),
            self.found.len(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOCK: Found = Found::Lock(7, Duration::ZERO);

    #[test]
    fn a_quorum_of_one_token_needs_no_further_read() {
        let mut census = Census::new(3);
        (0..2).for_each(|master| census.handle_found(master, LOCK));
        assert_eq!((census.poll(), census.occupancy()), (None, Occupancy::Held));
    }

    #[test]
    fn a_deciding_master_gets_the_full_timeout_once() {
        let mut census = Census::new(3);
        let mut reads = Vec::new();
        for _ in 0..2 {
            census.begin();
            census.handle_found(0, LOCK);
            census.handle_found(1, Found::Free);
            while let Some((masters, timeout)) = census.poll() {
                reads.push(timeout);
                masters
                    .iter()
                    .for_each(|master| census.handle_found(master, Found::Unread));
            }
            assert_eq!(census.occupancy(), Occupancy::Possible(7));
        }
        assert_eq!(reads, [ReadTimeout::Brief, ReadTimeout::Full]);
    }
}
