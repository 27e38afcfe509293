//! A model of how clients judge one primary that may have had a rival, with the library's
//! [`RivalCheck`](quorumlock::quorum::RivalCheck).
//!
//! Replicas leave and return, and a link that was cut stays listed for any time. A majority that is
//! away can confirm a rival's write. A client can pause between any two commands, so it stands for
//! a new and for a long-connected one. The model of `group` has lineages, keys and time.
//!
//! No clock is needed. There are two holders if the primary grants although a rival has written
//! since its quarantine began, or extends while a rival keeps a majority.
//!
//! # Reductions
//! 1. All acknowledgements have arrived, or only those of links that are not recorded. Fewer can
//!    only turn a grant into a quarantine.
//! 2. A link that is no longer listed leaves the records, so more compare-and-sets succeed.
//! 3. States are merged that differ only in names, or in what no client can read any more.

pub(super) mod checks;
mod client;

use super::engine::{Successor, World};
use client::Client;

/// A set of replicas, or of links. A link's ID is its index, in order of age.
type Set = u8;

fn members(set: Set) -> impl Iterator<Item = u8> + Clone {
    (0..8).filter(move |member| set & 1 << member != 0)
}

fn subsets(set: Set) -> impl Iterator<Item = Set> {
    (0..=set).filter(move |subset| subset & !set == 0)
}

/// What a client judges by.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    Links,
    /// The count of full synchronizations: the fall-back, and the rule of version 0.1.2.
    Count,
}

/// A deviation from the calling order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    Full,
    /// A listed link counts without an acknowledgement.
    Unacknowledged,
    /// The later list is recorded.
    LaterList,
    /// The quarantine counts from the oldest link.
    OldestLink,
    /// `WAIT` alone confirms a write.
    WaitAlone,
    /// A slot migration's connection is discounted if either list has it.
    EitherList,
}

/// The model and its bounds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rivals {
    pub(super) replicas: u8,
    /// One or two.
    pub(super) clients: &'static [Rule],
    /// Returns of a replica, and backups.
    pub(super) new_links: u8,
    /// The connections of slot migrations, which `INFO` counts like reset sockets.
    pub(super) migrations: u8,
    /// Whether the links are recorded from the start.
    pub(super) has_record: bool,
    /// Whether a replica can return uncounted: from an old snapshot, through another replica, or
    /// because the statistics were reset. A client that counts then answers for its own grants only
    /// if it is alone.
    pub(super) uncounted: bool,
    pub(super) variant: Variant,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct State {
    /// The replica of each link; `None` for a backup.
    owners: [Option<u8>; 8],
    next_link: u8,
    listed: Set,
    alive: Set,
    /// The links that are older than a rival's write.
    tainted: Set,
    /// The replicas that have a rival's history.
    diverged: Set,
    syncs: u8,
    /// The open connections of slot migrations, which have IDs of their own.
    migrating: Set,
    next_migration: u8,
    records: Records,
    /// A rival has written since the marker's time.
    has_missed: bool,
    clients: [Client; 2],
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Records {
    links: Option<Set>,
    syncs: u8,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Cut(u8),
    Unlist(u8),
    Link {
        replica: Option<u8>,
        is_counted: bool,
    },
    RivalWrites(Set),
    BeginMigration,
    EndMigration(u8),
    Client(usize, client::Step),
}

impl State {
    fn replicas_of(&self, links: Set) -> Set {
        let owners = members(links).filter_map(|link| self.owners[usize::from(link)]);
        owners.fold(0, |set, replica| set | 1 << replica)
    }

    fn link(&mut self, replica: Option<u8>) {
        let link = 1 << self.next_link;
        self.owners[usize::from(self.next_link)] = replica;
        self.next_link += 1;
        self.listed |= link;
        if let Some(replica) = replica {
            self.alive |= link;
            self.diverged &= !(1 << replica);
            self.clients.iter_mut().for_each(|it| it.handle_link(link));
        }
    }
}

impl Rivals {
    pub(super) fn bounds(&self) -> String {
        let rule = |rule: &Rule| match rule {
            Rule::Links => "a client that lists links",
            Rule::Count => "a client that counts synchronizations",
        };
        let clients = Vec::from_iter(self.clients.iter().map(rule)).join(" and ");
        let (replicas, links) = (self.replicas, self.new_links);
        let migrations = match self.migrations {
            0 => String::new(),
            count => format!("; connections of slot migrations: {count}"),
        };
        format!(
            "a primary with {replicas} replicas, {clients}; new links: {links}{migrations}; any writes of a rival"
        )
    }

    fn majority(&self) -> u32 {
        u32::from(self.replicas.div_ceil(2)) + 1
    }

    /// Whether any client may judge by the count.
    fn counts(&self) -> bool {
        self.clients.contains(&Rule::Count) || !self.has_record
    }

    fn all(&self) -> Set {
        (1 << self.replicas) - 1
    }
}

impl World for Rivals {
    type State = State;
    type Key = State;
    type Step = Step;
    type Property = super::Property;

    fn first(&self) -> State {
        let mut state = State::default();
        (0..self.replicas).for_each(|replica| state.link(Some(replica)));
        state.records.links = self.has_record.then_some(state.listed);
        state
    }

    fn steps(&self, state: &State, found: &mut Vec<Step>) {
        let away = self.all() & !state.replicas_of(state.alive);
        found.extend(members(state.alive).map(Step::Cut));
        found.extend(members(state.listed & !state.alive).map(Step::Unlist));
        let majorities = subsets(away).filter(|set| set.count_ones() == self.majority());
        found.extend(majorities.map(Step::RivalWrites));
        found.extend((state.next_migration < self.migrations).then_some(Step::BeginMigration));
        found.extend(members(state.migrating).map(Step::EndMigration));
        if state.next_link < self.replicas + self.new_links {
            let link = |is_counted| {
                move |replica| Step::Link {
                    replica,
                    is_counted,
                }
            };
            let continuing = if self.uncounted {
                away
            } else {
                away & !state.diverged
            };
            found.extend(members(continuing).map(Some).map(link(false)));
            if self.counts() {
                found.extend(members(away).map(Some).map(link(true)));
            }
            found.push(link(true)(None));
        }
        for index in 0..self.clients.len() {
            self.client_steps(state, index, |step| found.push(Step::Client(index, step)));
        }
    }

    fn after(&mut self, before: &State, step: Step) -> Successor<State> {
        let mut after = Successor::from(before);
        let state = &mut after.state;
        match step {
            Step::Cut(link) => state.alive &= !(1 << link),
            Step::Unlist(link) => {
                state.listed &= !(1 << link);
                let read = state.clients.iter_mut().map(|it| &mut it.records);
                for links in read
                    .chain([&mut state.records])
                    .flat_map(|it| &mut it.links)
                {
                    *links &= state.listed;
                }
            }
            Step::Link {
                replica,
                is_counted,
            } => {
                state.syncs += u8::from(is_counted && self.counts());
                state.link(replica);
            }
            Step::RivalWrites(majority) => {
                state.diverged |= if self.uncounted { 0 } else { majority };
                (state.has_missed, state.tainted) = (true, Set::MAX >> (8 - state.next_link));
                state.clients.iter_mut().for_each(Client::handle_rival);
            }
            Step::BeginMigration => {
                state.migrating |= 1 << state.next_migration;
                state.next_migration += 1;
            }
            Step::EndMigration(id) => state.migrating &= !(1 << id),
            Step::Client(index, step) => self.client_step(&mut after, index, step),
        }
        after
    }

    fn key(&mut self, state: &State) -> State {
        let mut key = *state;
        let read = key.clients.iter_mut().flat_map(Client::sets);
        let known = read.fold(state.listed, |known, set| known | *set);
        let received = state.clients[0].received | state.clients[1].received;
        let named = if self.counts() {
            known
        } else {
            state.alive | received
        };
        let mut names = Vec::new();
        let mut name = |replica: u8| {
            names.extend(Some(replica).filter(|it| !names.contains(it)));
            (0..)
                .zip(&names)
                .find_map(|(name, it)| (*it == replica).then_some(name))
        };
        key.owners = [None; 8];
        for (place, link) in members(known)
            .enumerate()
            .filter(|(_, link)| named & 1 << link != 0)
        {
            key.owners[place] = state.owners[usize::from(link)].and_then(&mut name);
        }
        key.diverged = members(state.diverged)
            .filter_map(name)
            .map(|name| 1 << name)
            .sum();
        let own = [&mut key.listed, &mut key.alive, &mut key.tainted]
            .into_iter()
            .chain(&mut key.records.links);
        for set in own.chain(key.clients.iter_mut().flat_map(Client::sets)) {
            *set = members(known)
                .enumerate()
                .map(|(place, link)| (*set >> link & 1) << place)
                .sum();
        }
        if let [one, other] = self.clients
            && one == other
        {
            key.clients.sort_unstable();
        }
        key
    }

    fn describe(&mut self, state: &State, step: Step) -> String {
        let link = state.next_link;
        match step {
            Step::Cut(link) => format!("link {link} is cut"),
            Step::Unlist(link) => format!("link {link} is no longer listed"),
            Step::Link { replica: None, .. } => format!("a backup gets link {link}"),
            Step::Link {
                replica: Some(replica),
                is_counted,
            } => {
                let how = if is_counted { "with" } else { "without" };
                format!("replica {replica} gets link {link}, {how} a full synchronization")
            }
            Step::RivalWrites(_) => "a rival grants the lock".to_owned(),
            Step::BeginMigration => format!("slot migration {} connects", state.next_migration),
            Step::EndMigration(id) => format!("slot migration {id} ends"),
            Step::Client(index, step) => format!("{} {}", ["a", "b"][index], step.describe()),
        }
    }
}
