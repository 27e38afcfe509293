//! The state of the fencing model: stored data, in-flight messages and data for the properties.
//!
//! Each successful SET on a master is a *placement*. Placements are numbered in order, and a
//! fencing token relies on one placement on each master that contributed to it.

use super::super::machines::StateId;
use super::super::symmetry::MASTERS;
use super::attempt::narrow;
use quorumlock::quorum::{Fence, Stored};

/// Everything that can affect later transitions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct State<const N: usize> {
    pub(super) masters: [Master<N>; MASTERS],
    pub(super) attempts: [StateId; N],
    /// Per attempt, a bit set of the attempts whose tokens were valid before it began.
    pub(super) earlier: [u8; N],
    /// By attempt: a master lost its data before the token was durable enough to survive that.
    pub(super) exposed: [bool; N],
    /// The remaining budget of late SETs; `losses` is that of data losses.
    pub(super) late: u8,
    pub(super) losses: u8,
}

/// One master and its in-flight messages.
#[derive(Clone, Copy, Debug)]
pub(super) struct Master<const N: usize> {
    pub(super) holder: Option<u8>,
    pub(super) counter: Option<Fence>,
    /// The messages between this master and each attempt.
    pub(super) links: [InFlight; N],
}

/// The messages in flight between an attempt and a master.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct InFlight {
    pub(super) set: Set,
    /// The counter value in an undelivered grant.
    pub(super) granted: Option<Fence>,
    pub(super) raise: Raise,
    /// The background raise.
    pub(super) spread: Raise,
    /// The attempt's latest placement; zero once nothing can come to rely on it.
    pub(super) latest: u8,
    /// The placement that its token relies on.
    pub(super) relies: u8,
}

/// The progress of a SET to one master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Set {
    #[default]
    None,
    Sent,
    Granted,
    /// Executed, with no reply pending.
    Done,
    /// Denied, and the reply never arrives.
    Denied,
}

/// A request to raise the fencing counter, or its reply, in flight. The replies are those of
/// [`Raised`](quorumlock::quorum::Raised).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Raise {
    #[default]
    None,
    Sent,
    Raised,
    NotOurs,
    Passed,
}

impl<const N: usize> State<N> {
    pub(super) fn master(&mut self, master: u8) -> &mut Master<N> {
        &mut self.masters[usize::from(master)]
    }

    pub(super) fn link(&mut self, attempt: u8, master: u8) -> &mut InFlight {
        &mut self.masters[usize::from(master)].links[usize::from(attempt)]
    }
}

impl<const N: usize> Master<N> {
    pub(super) fn stored(&self) -> [Stored<u8>; 1] {
        [Stored {
            holder: self.holder,
            counter: self.counter,
        }]
    }

    pub(super) fn store(&mut self, [stored]: [Stored<u8>; 1]) {
        (self.holder, self.counter) = (stored.holder, stored.counter);
    }

    /// Renumbers the remaining placements from one, so that equivalent states compare equal.
    pub(super) fn renumber_placements(&mut self) {
        let mut next = 1;
        for old in 1..=u8::MAX {
            let all = self.links.iter_mut();
            let all = all.flat_map(|link| [&mut link.latest, &mut link.relies]);
            let (mut is_there, mut is_last) = (false, true);
            for placement in all {
                is_last &= *placement <= old;
                if *placement == old {
                    *placement = next;
                    is_there = true;
                }
            }
            next += u8::from(is_there);
            if is_last {
                return;
            }
        }
    }

    /// The highest placement that is still referenced.
    pub(super) fn placements(&self) -> u8 {
        let latest = self.links.iter().map(|link| link.latest.max(link.relies));
        latest.max().unwrap_or(0)
    }

    /// Packs the master into an integer, with the attempts in the given order.
    ///
    /// The holder and the 4-bit counter come first. Each attempt then has 19 bits: 3 for the SET, 4
    /// for the granted counter, and 3 each for the raise, the background raise and the two
    /// placements.
    pub(super) fn packed(&self, order: &[usize; N]) -> u64 {
        let counter = |fence: Option<Fence>| u64::from(fence.map_or(0, narrow));
        let place = |holder| {
            order
                .iter()
                .position(|attempt| *attempt == usize::from(holder))
        };
        let holder = self
            .holder
            .and_then(place)
            .map_or(0, |place| place as u64 + 1);
        order
            .iter()
            .fold(holder << 4 | counter(self.counter), |all, attempt| {
                let link = &self.links[*attempt];
                let messages = (link.set as u64) << 4 | counter(link.granted);
                let messages = messages << 6 | (link.raise as u64) << 3 | link.spread as u64;
                all << 19 | messages << 6 | u64::from(link.latest << 3 | link.relies)
            })
    }
}
