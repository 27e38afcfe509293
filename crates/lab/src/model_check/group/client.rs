//! The clients' steps: confirmed grants and extensions, and the admission of a primary.
//!
//! A write is *confirmed* once its `WAIT` succeeds. A primary is *admitted*, and may grant locks,
//! once it has its own marker key and its quarantine is over. T is the TTL in ticks.

use super::super::engine::Successor;
use super::super::report::{CoverageEvent, Property};
use super::super::symmetry::{has, only};
use super::state::{Evidence, History, Key, Marker, Phase, Round, State, T};
use super::{Groups, Server, Step, Variant};
use crate::claims::Claim;
use quorumlock::quorum::{ReplicaLine, Replication, RivalVerdict, quorum_of};

impl Server {
    fn voter(self) -> u8 {
        match self {
            Self::Node(_) => 0,
            Self::Independent(master) => master + 1,
        }
    }

    fn key(self, state: &State) -> Option<Key> {
        match self {
            Self::Node(node) => state.node(node).key,
            Self::Independent(master) => state.independent[usize::from(master)],
        }
    }

    /// Whether a SET NX succeeds. A migrating slot answers ASK for a missing key.
    fn is_free(self, state: &State) -> bool {
        let redirects = matches!(self, Self::Node(node) if state.migrating == Some(node));
        self.key(state).is_none() && !redirects
    }
}

/// Gives the client's key a whole TTL.
pub(super) fn write(state: &mut State, client: u8, on: Server) {
    let key = Some(Key { client, left: T });
    match on {
        Server::Node(node) => state.node_mut(node).key = key,
        Server::Independent(master) => state.independent[usize::from(master)] = key,
    }
}

impl Groups {
    pub(super) fn client_steps(&self, state: &State, found: &mut Vec<Step>) {
        let serves = |node: &u8| state.node(*node).is_primary && state.node(*node).has_slot;
        let primaries = self.nodes().filter(serves);
        let independent = (0..self.independent).map(Server::Independent);
        for to in primaries.clone().map(Server::Node).chain(independent) {
            for client in 0..2 {
                self.requests(state, client, to, found);
            }
        }
        let recordable = primaries
            .clone()
            .filter(|node| self.may_record(state, *node));
        found.extend(recordable.map(Step::Record));
        found.extend(
            primaries
                .filter(|node| self.may_admit(state, *node))
                .map(Step::Admit),
        );
    }

    fn requests(&self, state: &State, client: u8, to: Server, found: &mut Vec<Step>) {
        let succeeds = |is_extension| match to {
            _ if is_extension => to.key(state).is_some_and(|key| key.client == client),
            Server::Node(node) => to.is_free(state) && state.node(node).trusted,
            Server::Independent(_) => to.is_free(state),
        };
        let own = state.clients[usize::from(client)];
        let may_begin = match own.phase {
            Phase::Idle => succeeds(false),
            Phase::Holding(_) => succeeds(true),
            Phase::Acquiring | Phase::Expired | Phase::Done => false,
        };
        let mut push = |begins| found.push(Step::Request { client, to, begins });
        if may_begin {
            push(true);
        }
        let Some(round) = own.round.filter(|round| !has(round.votes, to.voter())) else {
            return;
        };
        // An extension moves to a new connection, but a SET is never sent twice.
        let is_sent = to.voter() == 0 && round.waits_on.is_some();
        if succeeds(round.is_extension) && (round.is_extension || !is_sent) {
            push(false);
        }
        if round.is_extension && round.left == T && self.is_won(round) && to.is_free(state) {
            found.push(Step::Recreate(to));
        }
    }

    pub(super) fn request(
        &self,
        after: &mut Successor<State>,
        client: u8,
        to: Server,
        begins: bool,
    ) {
        let state = &mut after.state;
        let wrote = to.key(state).is_none_or(|key| key.left < T);
        write(state, client, to);
        let own = &mut state.clients[usize::from(client)];
        if own.phase == Phase::Idle {
            own.phase = Phase::Acquiring;
        }
        let continued = own.round.filter(|_| !begins);
        let round = own.round.insert(continued.unwrap_or(Round {
            is_extension: own.phase != Phase::Acquiring,
            left: T,
            votes: 0,
            waits_on: None,
        }));
        if let Server::Node(node) = to {
            let skips_wait = match self.variant {
                Variant::UnconfirmedGrant => !round.is_extension,
                Variant::UnconfirmedExtension => round.is_extension,
                // A primary lists a replica that has left until its link times out.
                Variant::WaitWithoutWrite => !wrote && state.nodes[usize::from(node)].confirmed,
                _ => false,
            };
            round.waits_on = Some(node);
            if !skips_wait {
                return;
            }
        }
        self.vote(after, client, to);
    }

    /// Completes each `WAIT` on this primary.
    pub(super) fn confirm(&self, after: &mut Successor<State>, primary: u8) {
        for client in 0..2 {
            let round = after.state.clients[usize::from(client)].round;
            if round.is_some_and(|round| round.waits_on == Some(primary)) {
                self.vote(after, client, Server::Node(primary));
            }
        }
    }

    /// Counts a server's vote, and completes the round at a quorum. Client 0 is the holder; a
    /// violation is that client 1 wins while it holds.
    fn vote(&self, after: &mut Successor<State>, client: u8, from: Server) {
        let state = &mut after.state;
        let is_admitted = match from {
            Server::Node(node) => self.is_admitted(state, node),
            Server::Independent(_) => true,
        };
        let holder = state.clients[0].phase;
        let own = &mut state.clients[usize::from(client)];
        let Some(round) = &mut own.round else { return };
        round.waits_on.take_if(|_| from.voter() == 0);
        let needs_admission = match round.is_extension {
            true => self.independent > 0 && self.variant != Variant::QuarantinedExtension,
            false => self.variant != Variant::UncheckedLineage,
        };
        if is_admitted || !needs_admission {
            round.votes |= only(from.voter());
        }
        if !self.is_won(*round) {
            return;
        }
        after
            .happened
            .note_if(round.is_extension, CoverageEvent::Extended);
        if client == 0 {
            own.phase = Phase::Holding(round.left);
            if self.independent == 0 {
                own.round = None;
            }
        } else {
            own.phase = Phase::Done;
            after
                .happened
                .note_if(holder == Phase::Expired, CoverageEvent::Outlived);
            if matches!(holder, Phase::Holding(_)) {
                after.broken = Some(Property::Of(Claim::OneHolder));
            }
        }
    }

    fn is_won(&self, round: Round) -> bool {
        round.votes.count_ones() as usize >= quorum_of(usize::from(self.independent) + 1)
    }

    pub(super) fn is_admitted(&self, state: &State, index: u8) -> bool {
        state.is_member(index) && self.has_no_rival(state, index)
    }

    /// The library's verdict, when all replicas of this primary acknowledge.
    fn has_no_rival(&self, state: &State, index: u8) -> bool {
        let linked = self
            .nodes()
            .filter(|node| state.node(*node).history == History::Of(index));
        let recorded = linked.clone().filter(|node| state.node(*node).is_recorded);
        let (mut reading, mut line) = (Replication::default(), ReplicaLine::default());
        line.acknowledged = 1;
        reading.lines = linked.clone().map(|_| line).collect();
        reading.links = Some(linked.map(u64::from).collect());
        // The URL never states more than two replicas.
        let [group, _] = self.groups(index);
        let replicas = (group.end - group.start - 1).min(2);
        let verdict = reading.judge_links(&Vec::from_iter(recorded.map(u64::from)), 0, replicas);
        verdict == RivalVerdict::NoRival
            // A primary lists replicas that have left. Only `WAIT` shows that they are gone.
            || self.variant == Variant::UnconfirmedGrant && reading.lines.is_empty()
            // A client that admits before a confirmation has no links to record.
            || matches!(
                self.variant,
                Variant::UncheckedLinks | Variant::QuarantineBeforeWait | Variant::NewBeforeWait
            )
    }

    fn may_record(&self, state: &State, index: u8) -> bool {
        let mut nodes = state.nodes.iter();
        nodes.any(|node| node.history == History::Of(index) && !node.is_recorded)
            && (self.has_no_rival(state, index) || self.variant == Variant::UnprovedLinks)
    }

    fn may_admit(&self, state: &State, index: u8) -> bool {
        let node = state.node(index);
        let is_due = match node.marker {
            Marker::Missing => state.migrating != Some(index),
            Marker::Inherited => true,
            Marker::Of { node: of, .. } => of != index || !self.has_no_rival(state, index),
        };
        let skips_wait = match self.variant {
            Variant::QuarantineBeforeWait => !self.looks_new(state, index),
            Variant::NewBeforeWait => self.looks_new(state, index),
            _ => false,
        };
        is_due && (node.confirmed || skips_wait)
    }

    /// Whether the node passes for a new deployment, which needs no quarantine.
    fn looks_new(&self, state: &State, node: u8) -> bool {
        let node = state.node(node);
        let is_unused = match (self.variant, node.evidence) {
            (Variant::AlwaysNew, _) => true,
            (_, Evidence::None) => self.guesses(),
            (Variant::NewByUptime, Evidence::FailedResync) => node.young == 0,
            (_, Evidence::FailedResync | Evidence::Promoted) => false,
        };
        self.independent == 0 && node.marker == Marker::Missing && is_unused
    }

    pub(super) fn admit(&self, state: &mut State, node: u8) {
        let was_promoted = state.node(node).evidence == Evidence::Promoted;
        let left = match self.variant {
            _ if self.looks_new(state, node) => 0,
            Variant::QuarantineFromUptime if !was_promoted => state.node(node).young,
            _ => T,
        };
        state.node_mut(node).marker = Marker::Of { node, left };
        state.record_links(node);
    }
}
