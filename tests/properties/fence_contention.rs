//! Fencing tokens stay unique and increasing per resource under contention.
//!
//! Covers up to five masters, six clients and sets of two resources: more than
//! `crates/lab/src/model_check/fence`, but sampled instead of exhaustive.

use crate::strategies::more_cases;
use proptest::prelude::*;
use quorumlock::quorum::{
    AllFenceRules, Drift, ErrorClass, Fence, FencedRound, Lease, MAX_TTL, Moment, QuorumConfig,
    Raised, Stored, Vote,
};
use std::collections::BTreeMap;
use std::time::Duration;

const RESOURCES: usize = 2;
const CLIENTS: usize = 6;

/// Fencing tokens, each with the index of its resource among those that the client wants.
type Tokens = Vec<(usize, Fence)>;

/// An in-flight request or reply. `Raise` is the second round, and `Spread` a background update of
/// a counter.
#[derive(Clone, Debug)]
enum Message {
    Set,
    Granted(Option<Vec<Fence>>),
    Raise(Tokens),
    Raised(Raised),
    Spread(Tokens),
    SpreadReply(Raised),
}

struct Client {
    /// Which resources it wants, ascending.
    wants: Vec<usize>,
    round: FencedRound,
    has_begun: bool,
    /// Each resource's greatest fencing token that was valid before the attempt began.
    floor: [Option<Fence>; RESOURCES],
    is_counted: bool,
}

struct World {
    masters: Vec<[Stored<usize>; RESOURCES]>,
    clients: Vec<Client>,
    /// In-flight messages, each with its client and master.
    messages: Vec<(usize, usize, Message)>,
    /// The fencing tokens that were granted for each resource.
    valid: [Vec<Fence>; RESOURCES],
    /// How often each kind of event occurred, for the coverage test.
    seen: BTreeMap<&'static str, u32>,
}

impl World {
    fn new(counters: &[(u64, u64)], wants: &[u8]) -> Result<Self, TestCaseError> {
        let stored = |counter: u64| Stored {
            holder: None,
            counter: Fence::new(counter),
        };
        let masters: Vec<_> = counters
            .iter()
            .map(|(a, b)| [stored(*a), stored(*b)])
            .collect();
        let lease = Lease::new(Duration::from_secs(30), Drift::default(), MAX_TTL)
            .map_err(|bad| TestCaseError::fail(bad.to_string()))?;
        let quorum_config = QuorumConfig {
            masters: masters.len(),
            timeout: None,
        };
        let client = |wants: &u8| {
            let wants: Vec<usize> = (0..RESOURCES).filter(|r| wants & (1 << r) != 0).collect();
            let all = (0..masters.len()).collect();
            let (min_validity, now) = (Duration::ZERO, Moment::ZERO);
            Client {
                round: FencedRound::begin(
                    &quorum_config,
                    &lease,
                    min_validity,
                    None,
                    wants.len(),
                    all,
                    now,
                ),
                wants,
                has_begun: false,
                floor: [None; RESOURCES],
                is_counted: false,
            }
        };
        let clients = wants.iter().map(client).collect();
        let sets = (0..CLIENTS).flat_map(|c| (0..masters.len()).map(move |m| (c, m, Message::Set)));
        Ok(Self {
            clients,
            messages: sets.collect(),
            masters,
            valid: [Vec::new(), Vec::new()],
            seen: BTreeMap::new(),
        })
    }

    /// One random event: usually a delivery, sometimes an expiry or a duplicated SET.
    fn play(&mut self, kind: u8, choice: usize) -> Result<(), TestCaseError> {
        match kind {
            0..=3 => {
                let key = choice % (self.masters.len() * RESOURCES);
                self.masters[key / RESOURCES][key % RESOURCES].holder = None;
            }
            4 => {
                let client = choice % CLIENTS;
                if self.clients[client].has_begun {
                    self.set(client, choice % self.masters.len());
                }
            }
            _ if self.messages.is_empty() => {}
            _ => {
                let message = self.messages.swap_remove(choice % self.messages.len());
                // Occasionally a reply is lost, which the client sees as a failure.
                self.deliver(message, kind == 5)?;
            }
        }
        Ok(())
    }

    fn deliver(
        &mut self,
        (client, master, message): (usize, usize, Message),
        is_lost: bool,
    ) -> Result<(), TestCaseError> {
        let now = Moment::ZERO;
        let round = &mut self.clients[client].round;
        let answer = match message {
            Message::Set => {
                round.handle_sent(master);
                self.begin(client);
                Some(Message::Granted(self.set(client, master)))
            }
            Message::Raise(tokens) => {
                let raise = |all: &mut [Stored<usize>]| {
                    Stored::raise::<AllFenceRules>(all, &client, &tokens)
                };
                Some(Message::Raised(self.run_script(client, master, raise)))
            }
            Message::Spread(tokens) => {
                let spread = |all: &mut [Stored<usize>]| Stored::spread(all, &tokens);
                Some(Message::SpreadReply(
                    self.run_script(client, master, spread),
                ))
            }
            Message::Granted(_) if is_lost => {
                round.handle_vote(master, Vote::Failed(ErrorClass::Transient), now);
                None
            }
            Message::Granted(Some(counters)) => {
                round.handle_grant(master, &counters, now);
                None
            }
            Message::Granted(None) => {
                round.handle_vote(master, Vote::Denied, now);
                None
            }
            Message::Raised(answer) => {
                round.handle_raised(master, (!is_lost).then_some(answer), now);
                *self
                    .seen
                    .entry(if is_lost { "lost" } else { "raise" })
                    .or_insert(0) += 1;
                None
            }
            Message::SpreadReply(answer) => {
                round.handle_spread(master, answer);
                None
            }
        };
        self.messages
            .extend(answer.map(|answer| (client, master, answer)));
        self.poll_client(client)
    }

    fn begin(&mut self, client: usize) {
        let client = &mut self.clients[client];
        if !client.has_begun {
            client.has_begun = true;
            client.floor = [0, 1].map(|resource: usize| self.valid[resource].iter().max().copied());
        }
    }

    fn set(&mut self, client: usize, master: usize) -> Option<Vec<Fence>> {
        self.run_script(client, master, |all| Stored::grant(all, &client))
    }

    /// Lets a master carry out a script on the resources that this client wants.
    fn run_script<T>(
        &mut self,
        client: usize,
        master: usize,
        script: impl FnOnce(&mut [Stored<usize>]) -> T,
    ) -> T {
        let wants = &self.clients[client].wants;
        let mut all: Vec<_> = wants
            .iter()
            .map(|r| self.masters[master][*r].clone())
            .collect();
        let answer = script(&mut all);
        for (resource, stored) in wants.iter().zip(all) {
            self.masters[master][*resource] = stored;
        }
        answer
    }

    /// Sends due requests and checks newly valid fencing tokens.
    fn poll_client(&mut self, index: usize) -> Result<(), TestCaseError> {
        let client = &mut self.clients[index];
        for master in client.round.due_raises().iter() {
            client.round.handle_raise_sent(master);
            let raise = Message::Raise(client.round.raise_for(master));
            self.messages.push((index, master, raise));
        }
        for master in client.round.due_spreads(client.round.deadline()).iter() {
            client.round.handle_spread_sent(master);
            let spread = Message::Spread(client.round.spread_for(master));
            self.messages.push((index, master, spread));
        }
        let Some(fences) = client.round.fences().filter(|_| !client.is_counted) else {
            return Ok(());
        };
        for (resource, number) in client.wants.iter().zip(fences) {
            prop_assert!(
                Some(*number) > client.floor[*resource],
                "{} is not above the floor",
                number
            );
            prop_assert!(
                !self.valid[*resource].contains(number),
                "{} was given twice",
                number
            );
            self.valid[*resource].push(*number);
        }
        client.is_counted = true;
        let rounds = if client.round.is_raising() {
            "two rounds"
        } else {
            "one round"
        };
        *self.seen.entry(rounds).or_insert(0) += 1;
        let after = client.floor.iter().any(Option::is_some);
        *self.seen.entry("after another").or_insert(0) += u32::from(after);
        *self.seen.entry("a set").or_insert(0) += u32::from(client.wants.len() == 2);
        Ok(())
    }
}

/// Each master's two initial counters, each client's resources as a bit mask, and the arguments of
/// `World::play`.
type Drawn = (Vec<(u64, u64)>, Vec<u8>, Vec<(u8, usize)>);

fn drawn() -> impl Strategy<Value = Drawn> {
    (
        prop::collection::vec((0_u64..4, 0_u64..4), 1..=5),
        prop::collection::vec(1_u8..=3, CLIENTS),
        prop::collection::vec((0_u8..24, any::<usize>()), 0..400),
    )
}

fn played((counters, wants, events): Drawn) -> Result<World, TestCaseError> {
    let mut world = World::new(&counters, &wants)?;
    for (kind, choice) in events {
        world.play(kind, choice)?;
    }
    Ok(world)
}

proptest! {
    #![proptest_config(more_cases())]

    #[test]
    fn contended_fences_are_unique_and_increase_per_resource(drawn in drawn()) {
        played(drawn)?;
    }
}

/// The generator covers one-round, two-round, multi-resource and successive acquisitions.
#[test]
fn generator_covers_every_kind_of_acquisition() {
    use proptest::strategy::ValueTree;
    use proptest::test_runner::TestRunner;
    let mut runner = TestRunner::new(more_cases());
    let mut seen = BTreeMap::new();
    for _ in 0..1_000 {
        let drawn = drawn().new_tree(&mut runner).unwrap().current();
        for (what, count) in played(drawn).unwrap().seen {
            *seen.entry(what).or_insert(0) += count;
        }
    }
    assert!(
        seen.len() == 6 && seen.values().all(|count| *count >= 50),
        "{seen:?}"
    );
}
