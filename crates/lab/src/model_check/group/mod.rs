//! A model of a replicated group as one master: confirmed writes, failovers and slot migration.
//!
//! One replica must confirm, as in a group of two or three. Any node can be promoted, demoted or
//! restarted, a replica can follow any primary and lag without bound, and a client can reach any
//! primary. Time is discrete, and T is the TTL. The model states the rules itself, except that
//! the library judges the replication links. It reads them in one step; `rival` has their races.
//!
//! A primary may grant locks once it is *admitted*: its marker key names its own *lineage*, its
//! quarantine is over, and a recorded link has stayed. A lineage is one uninterrupted term as
//! primary, which the run ID and the replication ID identify. `ARCHITECTURE.md` has the rules,
//! and the manual has the assumptions A7 and A8.
//!
//! # Reductions
//! 1. Client a acquires first and extends; b only acquires. Each has one attempt, at any time.
//!    Further attempts could only block these, and only successful requests are steps.
//! 2. Admission is the step of a third client, possible at any time after a successful `WAIT`.
//! 3. A replica catches up and acknowledges in one step, which also completes each `WAIT`. A later
//!    reply would give part of the same validity.
//! 4. A missing key is recreated in the tick of the extension that found it missing.
//! 5. A replica that changes its primary always synchronizes fully. One that really continues after
//!    a promotion has confirmed no write that the promoted node lacks.

pub(super) mod checks;
mod client;
mod servers;
mod state;
#[cfg(test)]
mod tests;
mod trace;

use super::engine::{Successor, World};
use super::report::CoverageEvent;
use state::{History, Marker, Phase, State};
use std::ops::Range;

/// A deviation from the rules or assumptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    /// No deviation.
    Full,
    UnconfirmedGrant,
    UnconfirmedExtension,
    /// No write precedes `WAIT`, so it can succeed on old acknowledgements.
    WaitWithoutWrite,
    /// The marker and the replication ID are not read after a grant.
    UncheckedLineage,
    QuarantineBeforeWait,
    QuarantineFromUptime,
    /// A sole master without a marker is always taken for a new deployment, and skips the
    /// quarantine.
    AlwaysNew,
    /// A sole master without a marker is new unless it was promoted, or a resynchronization failed.
    NewByStatistics,
    /// As `NewByStatistics`, and that is decided before a `WAIT` has succeeded.
    NewBeforeWait,
    /// As `NewByStatistics`, but once the uptime is T, a failed resynchronization is ignored.
    NewByUptime,
    /// Beside other masters, an extension counts although the group is not admitted.
    QuarantinedExtension,
    /// The replication links are not checked.
    UncheckedLinks,
    /// A new link is recorded although no recorded one has stayed.
    UnprovedLinks,
    AbandonedMigration,
    /// A primary can change during a migration, or within T before it.
    FailoverNearMigration,
    /// A migration can begin while a stale primary runs.
    StalePrimaryInMigration,
}

/// The model and its bounds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Groups {
    /// The number of nodes in the group, and in the shard to which its slot can migrate.
    pub(super) sizes: [u8; 2],
    /// The independent masters beside it: none or two.
    pub(super) independent: u8,
    /// Promotions and restarts.
    pub(super) faults: u8,
    pub(super) migrations: u8,
    pub(super) variant: Variant,
}

/// A server that a client addresses.
#[derive(Clone, Copy, Debug)]
pub(super) enum Server {
    Node(u8),
    Independent(u8),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Restart {
    EmptyPrimary,
    EmptyReplica,
    PrimaryWithData,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Tick,
    /// A client's SET or extension succeeds, as the first of a round or as a later one.
    Request {
        client: u8,
        to: Server,
        begins: bool,
    },
    /// The holder recreates its missing key.
    Recreate(Server),
    Admit(u8),
    /// A client records the primary's links, because a recorded one has stayed.
    Record(u8),
    Sync {
        replica: u8,
        primary: u8,
    },
    Promote(u8),
    Demote(u8),
    Restart(u8, Restart),
    BeginMigration(u8),
    MoveKey {
        from: u8,
        to: u8,
    },
    MoveMarker {
        from: u8,
        to: u8,
    },
    FinishMigration(u8),
    CancelMigration,
}

impl Groups {
    /// Describes the bounds.
    pub(super) fn bounds(&self) -> String {
        let [size, target] = self.sizes;
        let others = match (self.independent, target) {
            (0, 0) => "as the only master".to_owned(),
            (0, _) => format!(
                "as a shard beside one of {target}; migrations: {}",
                self.migrations
            ),
            (count, _) => format!("beside {count} independent masters"),
        };
        format!(
            "2 clients, a group of {size} nodes (N1 is the primary) {others}; promotions or restarts: {}; any demotions and extensions",
            self.faults
        )
    }

    /// Whether clients guess from statistics that a sole master is new, as version 0.1.1 does.
    fn guesses(&self) -> bool {
        matches!(
            self.variant,
            Variant::NewByStatistics | Variant::NewBeforeWait | Variant::NewByUptime
        )
    }

    fn nodes(&self) -> Range<u8> {
        0..self.sizes[0] + self.sizes[1]
    }

    /// The nodes of the group that `node` belongs to, and those of the other.
    fn groups(&self, node: u8) -> [Range<u8>; 2] {
        let (first, second) = (0..self.sizes[0], self.sizes[0]..self.nodes().end);
        match first.contains(&node) {
            true => [first, second],
            false => [second, first],
        }
    }
}

impl World for Groups {
    type State = State;
    type Key = State;
    type Step = Step;
    type Property = super::Property;

    /// The first primary is admitted, and its replicas have not received the marker yet.
    fn first(&self) -> State {
        let mut state = State {
            faults: self.faults,
            migrations: self.migrations,
            ..State::default()
        };
        for place in self.nodes() {
            let primary = self.groups(place)[0].start;
            let node = state.node_mut(place);
            node.has_slot = primary == 0;
            node.history = History::Of(primary);
            if place == primary {
                (node.is_primary, node.confirmed) = (true, true);
                node.history = History::Other;
            }
        }
        state.nodes[0].marker = Marker::Of { node: 0, left: 0 };
        state.nodes[0].trusted = true;
        state.record_links(0);
        state
    }

    fn steps(&self, state: &State, found: &mut Vec<Step>) {
        if state
            .clients
            .iter()
            .all(|client| client.phase != Phase::Done)
        {
            self.client_steps(state, found);
            self.server_steps(state, found);
            self.migration_steps(state, found);
            found.push(Step::Tick);
        }
    }

    fn after(&mut self, before: &State, step: Step) -> Successor<State> {
        let mut after = Successor::from(before);
        let state = &mut after.state;
        match step {
            Step::Tick => state.tick(),
            Step::Request { client, to, begins } => self.request(&mut after, client, to, begins),
            Step::Recreate(on) => {
                client::write(state, 0, on);
                after.happened.note(CoverageEvent::Healed);
            }
            Step::Admit(node) => self.admit(state, node),
            Step::Record(node) => state.record_links(node),
            Step::Sync { replica, primary } => {
                self.sync(state, replica, primary);
                self.confirm(&mut after, primary);
            }
            Step::Promote(node) => servers::promote(state, node),
            Step::Demote(node) => servers::demote(state, node),
            Step::Restart(node, how) => {
                self.restart(state, node, how);
                let is_empty = how != Restart::PrimaryWithData;
                after.happened.note_if(is_empty, CoverageEvent::Restarted);
            }
            Step::BeginMigration(source) => {
                state.migrations -= 1;
                state.migrating = Some(source);
            }
            Step::MoveKey { from, to } => state.node_mut(to).key = state.node_mut(from).key.take(),
            Step::MoveMarker { from, to } => {
                state.node_mut(to).marker = std::mem::take(&mut state.node_mut(from).marker);
            }
            Step::FinishMigration(source) => self.finish_migration(state, source),
            Step::CancelMigration => state.migrating = None,
        }
        let state = &mut after.state;
        for node in self.nodes() {
            if !matches!(state.node(node).history, History::Of(_)) {
                state.node_mut(node).is_recorded = false;
            }
            if !state.node(node).trusted {
                state.node_mut(node).trusted = self.is_admitted(state, node);
            }
        }
        if state.migrations == 0 {
            state.unsettled = 0;
        }
        after
    }

    fn key(&mut self, state: &State) -> State {
        state.canonical(self.sizes[0])
    }

    fn describe(&mut self, state: &State, step: Step) -> String {
        trace::describe(state, step, &self.after(state, step).state)
    }
}
