//! A client's commands. One pass stands for a grant, an extension and a verdict at once.

use super::super::engine::Successor;
use super::super::report::CoverageEvent;
use super::super::spec::ONE_HOLDER;
use super::{Records, Rivals, Rule, Set, State, Variant, members};
use quorumlock::quorum::{ReplicaLine, Replication, RivalCheck, RivalVerdict};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Client {
    phase: Phase,
    pub(super) records: Records,
    before: Reading,
    after: Reading,
    /// The links that have received its write.
    pub(super) received: Set,
    /// At its write, the primary lacked a rival's lock.
    is_stale: bool,
    /// Its write has left a rival its majority.
    is_minority: bool,
    /// A rival has written since it read the server's time.
    is_late: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Phase {
    #[default]
    Idle,
    HasRecords,
    HasListed,
    HasWritten,
    HasInfo,
    Advances,
    Quarantines,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Reading {
    lines: Set,
    acknowledged: Set,
    omitted: Set,
    migrating: Set,
    syncs: u8,
}

#[derive(Clone, Copy, Debug)]
pub(in super::super) enum Step {
    ReadRecords,
    List,
    Write,
    Info { acknowledged: Set, omitted: Set },
    Judge,
    Store,
    GiveUp,
}

impl Step {
    pub(super) fn describe(self) -> String {
        match self {
            Self::ReadRecords => "reads the marker and the records",
            Self::List => "reads the links",
            Self::Write => "grants or extends a lock",
            Self::Info { acknowledged, .. } => {
                return format!(
                    "sees the links {:?} acknowledge",
                    Vec::from_iter(members(acknowledged))
                );
            }
            Self::Judge => "takes its verdict",
            Self::Store => "stores what it has found",
            Self::GiveUp => "gives up",
        }
        .to_owned()
    }
}

impl Client {
    /// All its sets of links.
    pub(super) fn sets(&mut self) -> impl Iterator<Item = &mut Set> {
        let Reading {
            lines,
            acknowledged,
            omitted,
            ..
        } = &mut self.after;
        [
            &mut self.before.lines,
            &mut self.received,
            lines,
            acknowledged,
            omitted,
        ]
        .into_iter()
        .chain(&mut self.records.links)
    }

    pub(super) fn handle_link(&mut self, link: Set) {
        if self.phase == Phase::HasWritten {
            self.received |= link;
        }
    }

    pub(super) fn handle_rival(&mut self) {
        self.is_late = matches!(self.phase, Phase::HasInfo | Phase::Quarantines);
    }
}

fn ids(links: Set) -> Vec<u64> {
    members(links).map(u64::from).collect()
}

impl Reading {
    /// As the server reports it. The offset is 0 before the write, and 1 after it.
    fn report(self, state: &State, links: Option<Set>) -> Replication {
        let line = |link: u8| {
            let (mut line, owner) = (ReplicaLine::default(), state.owners[usize::from(link)]);
            line.acknowledged = u64::from(self.acknowledged >> link & 1);
            (line.address, line.is_online) = (owner.map_or(u64::MAX, u64::from), owner.is_some());
            line
        };
        let mut report = Replication::default();
        report.lines = members(self.lines & !self.omitted).map(line).collect();
        report.omitted = members(self.omitted).count() + members(self.migrating).count();
        (report.links, report.full_syncs) = (links.map(ids), Some(self.syncs.into()));
        report
    }
}

impl Rivals {
    pub(super) fn client_steps(&self, state: &State, index: usize, mut push: impl FnMut(Step)) {
        let own = state.clients[index];
        match own.phase {
            Phase::Idle => return push(Step::ReadRecords),
            Phase::HasRecords => push(Step::List),
            Phase::HasListed => push(Step::Write),
            // `WAIT` has succeeded, perhaps on links that are gone by now.
            Phase::HasWritten if own.received.count_ones() + 1 >= self.majority() => {
                // With two clients, all lines are shown, which keeps the search small.
                let reset = if self.clients.len() == 1 {
                    state.listed & !state.alive
                } else {
                    0
                };
                for omitted in members(reset).map(|link| 1 << link).chain([0]) {
                    let all = own.received & state.listed & !omitted;
                    for acknowledged in [all, all & !own.records.links.unwrap_or(all)] {
                        push(Step::Info {
                            acknowledged,
                            omitted,
                        });
                    }
                }
            }
            Phase::HasWritten => {}
            Phase::HasInfo => push(Step::Judge),
            Phase::Advances | Phase::Quarantines => push(Step::Store),
        }
        push(Step::GiveUp);
    }

    pub(super) fn client_step(&self, after: &mut Successor<State>, index: usize, step: Step) {
        let state = after.state;
        let own = &mut after.state.clients[index];
        let reading = Reading {
            lines: state.listed,
            migrating: state.migrating,
            syncs: state.syncs,
            ..Reading::default()
        };
        match step {
            Step::ReadRecords => {
                (own.phase, own.records) = (Phase::HasRecords, state.records);
                own.records
                    .links
                    .take_if(|_| self.clients[index] == Rule::Count);
            }
            Step::List => (own.phase, own.before) = (Phase::HasListed, reading),
            Step::Write => {
                (own.phase, own.received, own.is_stale) =
                    (Phase::HasWritten, state.alive, state.has_missed);
            }
            Step::Info {
                mut acknowledged,
                omitted,
            } => {
                if self.variant == Variant::Unacknowledged {
                    acknowledged = state.listed;
                }
                let others = self.all() & !state.replicas_of(std::mem::take(&mut own.received));
                own.is_minority = others.count_ones() >= self.majority();
                (own.phase, own.after) = (
                    Phase::HasInfo,
                    Reading {
                        acknowledged,
                        omitted,
                        ..reading
                    },
                );
            }
            Step::Judge => self.judge(after, index),
            Step::Store => self.store(&mut after.state, index),
            Step::GiveUp => *own = Client::default(),
        }
    }

    fn judge(&self, next: &mut Successor<State>, index: usize) {
        let (state, lists) = (next.state, self.clients[index] == Rule::Links);
        let (mut own, replicas) = (state.clients[index], self.replicas);
        let before = own.before.report(&state, lists.then_some(own.before.lines));
        let mut after = own.after.report(&state, lists.then_some(state.listed));
        // The library does this where it parses the replies.
        let earlier = std::mem::take(&mut own.before.migrating);
        let discounted = match self.variant {
            Variant::EitherList => earlier | state.migrating,
            _ => earlier & state.migrating,
        };
        after.omitted = after.omitted.saturating_sub(members(discounted).count());
        let recorded = own.records.links.map(ids);

        let extends = self.majority() == 2
            || self.variant == Variant::WaitAlone
            || after.confirms(&before, replicas);
        let grants = extends
            && match &recorded {
                Some(recorded) => after.judge_links(recorded, 0, replicas) == RivalVerdict::NoRival,
                None => own.after.syncs == own.records.syncs,
            };
        let answers = lists || !self.uncounted || self.clients.len() == 1;
        if answers && (grants && own.is_stale || extends && own.is_minority) {
            next.broken = Some(ONE_HOLDER);
        }
        next.happened
            .note_if(grants && state.tainted != 0, CoverageEvent::Outlived);

        let check = RivalCheck {
            replicas,
            recorded_links: recorded.as_deref(),
            recorded_syncs: Some(own.records.syncs.into()),
            before: &before,
            after: &after,
            is_last: true,
        };
        if self.variant == Variant::LaterList {
            own.before.lines = state.listed;
        }
        let decided = |phase, is_late| Client {
            phase,
            records: Records {
                syncs: 0,
                ..own.records
            },
            before: own.before,
            is_late,
            ..Client::default()
        };
        next.state.clients[index] = match check.verdict() {
            RivalVerdict::NoRival => decided(Phase::Advances, false),
            RivalVerdict::Promoted => decided(Phase::Quarantines, own.is_late),
            _ => Client::default(),
        };
    }

    fn store(&self, state: &mut State, index: usize) {
        let own = std::mem::take(&mut state.clients[index]);
        let (lists, links) = (self.clients[index] == Rule::Links, own.before.lines);
        if lists {
            if state.records.links != own.records.links {
                return;
            }
            state.records.links = Some(links & state.listed);
        }
        state.records.syncs = own.before.syncs;
        if own.phase == Phase::Quarantines {
            // With a list, the quarantine is dated back to its youngest link.
            state.has_missed = own.is_late
                || lists
                    && match self.variant {
                        Variant::OldestLink => links & state.tainted != 0,
                        _ => links & !state.tainted == 0,
                    };
            // The other client finds the marker changed.
            state.clients = Default::default();
        }
    }
}
