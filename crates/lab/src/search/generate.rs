//! Generates random plans from seeds.
//!
//! `draws.happens(n)` is true with a probability of `n` per thousand. Changing the order or number
//! of draws changes the plan of every seed.

use crate::history::RequestKind;
use crate::plan::{
    Barrier, ClientPlan, Direction, FOREVER, Fault, FaultKind, Jobs, List, LockModel, Persistence,
    Plan, Setting, Trigger,
};
use crate::rng::SeededRng;
use crate::time::Time;
use std::time::Duration;

/// A distribution of plans: the faults that can occur and the assumptions that hold.
///
/// All but `Careless` keep the assumptions in `docs/guarantees.md`, so no claim may be violated in
/// them. They differ in which situations are frequent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum World {
    /// Five masters and everything that the assumptions allow. The default.
    Assumed,
    /// Three masters with diverged fencing counters, and late messages.
    Counters,
    /// A new deployment of three masters, with clients that start at different times.
    Births,
    /// A holder can pause or block between its last lock check and its write, without fencing.
    Careless,
    /// Like `Careless`, but with fencing.
    Fenced,
}

impl World {
    /// All distributions.
    pub const ALL: [Self; 5] = [
        Self::Assumed,
        Self::Counters,
        Self::Births,
        Self::Careless,
        Self::Fenced,
    ];

    /// Its name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Assumed => "assumed",
            Self::Counters => "counters",
            Self::Births => "births",
            Self::Careless => "careless",
            Self::Fenced => "fenced",
        }
    }

    /// Whether all of quorumlock's assumptions hold, so that any violation is a bug.
    pub fn keeps_assumptions(self) -> bool {
        match self {
            Self::Assumed | Self::Counters | Self::Births | Self::Fenced => true,
            Self::Careless => false,
        }
    }

    fn masters(self) -> u8 {
        match self {
            Self::Counters | Self::Births => 3,
            Self::Assumed | Self::Careless | Self::Fenced => 5,
        }
    }
}

/// The maximum clock rate error in parts per million.
const MAX_PPM: i32 = 4_500;

pub(super) const TTL: Duration = Duration::from_secs(1);

/// The default maximum number of faults per plan, not counting master restarts.
pub const FAULTS: u8 = 4;

/// Generates the plan for a seed.
pub fn draw(world: World, seed: u64) -> Plan {
    draw_with(world, FAULTS, seed)
}

/// Like [`draw`], with another maximum number of faults.
pub(crate) fn draw_with(world: World, faults: u8, seed: u64) -> Plan {
    draw_on(world, world.masters(), faults, seed)
}

/// Like [`draw_with`], with another number of masters.
pub(super) fn draw_on(world: World, masters: u8, faults: u8, seed: u64) -> Plan {
    let mut draws = SeededRng::new(seed);
    let fenced = match world {
        World::Assumed => draws.happens(500),
        World::Careless | World::Births => false,
        World::Fenced | World::Counters => true,
    };
    let setting = setting(&mut draws, world, masters, fenced);
    // A queue may deliver a job to several clients.
    let jobs: fn(u8) -> Jobs = if draws.happens(300) {
        Jobs::Shared
    } else {
        Jobs::Own
    };
    let clients = 2 + draws.below(2);
    let clients = (0..clients).map(|_| client(&mut draws, world, masters, fenced, jobs));
    let mut plan = Plan {
        clients: clients.collect(),
        seed: draws.any(),
        setting,
        faults: Vec::new(),
        model: LockModel::default(),
    };
    let pauses = fenced || world == World::Careless;
    let fault_free = if world == World::Births { 500 } else { 200 };
    let count = if draws.happens(fault_free) {
        0
    } else {
        draws.below(u64::from(faults) + 1)
    };
    for _ in 0..count {
        let fault = fault(&mut draws, &plan, pauses);
        plan.faults.push(fault);
    }
    if !pauses {
        close_write_gaps(&mut plan);
    }
    match world {
        World::Births => {
            late_connections(&mut draws, &mut plan);
            restarts(&mut draws, &mut plan, 2);
        }
        // Only a minority may lose its data; otherwise fencing tokens may repeat.
        World::Assumed | World::Careless | World::Fenced => {
            restarts(&mut draws, &mut plan, u64::from((masters - 1) / 2).min(2))
        }
        // Fencing tokens are documented to repeat if two masters lose data between attempts.
        World::Counters => restarts(&mut draws, &mut plan, 1),
    }
    plan
}

fn setting(draws: &mut SeededRng, world: World, masters: u8, fenced: bool) -> Setting {
    // Identical hardware drifts alike, so sometimes give all masters the same extreme rate.
    let common_rate = draws
        .happens(200)
        .then(|| draws.one_of(&[-MAX_PPM, MAX_PPM]));
    let mut setting = Setting {
        masters: masters.into(),
        persistence: draws.one_of(&[
            Persistence::None,
            Persistence::None,
            Persistence::EverySecond,
            Persistence::Always,
        ]),
        is_new: world == World::Births || draws.happens(100),
        ttl: TTL,
        max_ttl: TTL,
        resource: Barrier {
            fence: fenced,
            ..Barrier::default()
        },
        late_sets: true,
        ends: Time::from_millis(60_000),
        ..Setting::default()
    };
    for ppm in &mut setting.clocks_ppm {
        *ppm = common_rate.unwrap_or_else(|| rate(draws));
    }
    // The lock assumes neither synchronized wall clocks nor equally fast masters.
    if draws.happens(100) {
        for ahead in &mut setting.clocks_ahead {
            *ahead = i32::try_from(draws.below(25)).unwrap_or(0) - 12;
        }
    }
    if draws.happens(100) {
        let slow = usize::try_from(draws.below(5)).unwrap_or(0);
        setting.slow_by[slow] = draws.span(Duration::ZERO, Duration::from_millis(80));
    }
    if world == World::Births {
        setting.most_delay = Duration::from_millis(draws.one_of(&[1, 5, 10]));
        let age = draws.one_of(&[0, 500, 2_000, 100_000]);
        setting.age = draws.span(Duration::ZERO, Duration::from_millis(age));
    }
    if world == World::Counters {
        for counter in &mut setting.counters {
            *counter = u8::try_from(draws.below(5)).unwrap_or(0);
        }
    }
    setting
}

/// Draws a clock rate. Any two differ by less than the drift allowance of 1%.
fn rate(draws: &mut SeededRng) -> i32 {
    match draws.below(4) {
        0 => -MAX_PPM,
        1 => MAX_PPM,
        _ => i32::try_from(draws.below(9_000)).unwrap_or(0) - MAX_PPM,
    }
}

fn client(
    draws: &mut SeededRng,
    world: World,
    masters: u8,
    fenced: bool,
    jobs: fn(u8) -> Jobs,
) -> ClientPlan {
    let watchdog = draws.happens(500);
    let max_work_ms = if watchdog { 1_000 } else { 500 };
    // Clients reach a new deployment either almost simultaneously or far apart.
    let connects = match world {
        World::Births => draws.one_of(&[2, 10, 10, 1_500]),
        World::Assumed | World::Counters | World::Careless | World::Fenced => 0,
    };
    let connects = draws.span(Duration::ZERO, Duration::from_millis(connects));
    ClientPlan {
        list: List::of(0..masters),
        connects,
        starts: connects + draws.span(Duration::ZERO, Duration::from_millis(20)),
        jobs: jobs(draws.one_of(&[1, 1, 2])),
        work: draws.span(Duration::ZERO, Duration::from_millis(max_work_ms)),
        // The work sometimes outlasts an unextended TTL.
        more_work: Duration::from_millis(700),
        clock_ppm: rate(draws),
        watchdog,
        fenced,
        ..ClientPlan::default()
    }
}

/// Makes a client that will block write at the instant of its last check.
///
/// A block between the two would violate assumption A6, as a pause does. Only the run shows when a
/// block begins, so no choice of triggers could rule that out.
fn close_write_gaps(plan: &mut Plan) {
    for fault in &plan.faults {
        if let FaultKind::Block(client, _) = fault.kind {
            plan.clients[usize::from(client)].gap = Duration::ZERO;
        }
    }
}

/// Some clients do not reach one of the masters at first.
fn late_connections(draws: &mut SeededRng, plan: &mut Plan) {
    for client in 0..u8::try_from(plan.clients.len()).unwrap_or(0) {
        if draws.happens(200) {
            plan.faults.push(Fault {
                when: Trigger::At(Time::ZERO),
                kind: FaultKind::Cut {
                    client,
                    master: u8::try_from(draws.below(3)).unwrap_or(0),
                    way: Direction::Both,
                    span: draws.span(Duration::ZERO, Duration::from_millis(2_000)),
                },
            });
        }
    }
}

/// Draws a fault other than a restart. Clients are paused, suspended or crashed only if `pauses`.
fn fault(draws: &mut SeededRng, plan: &Plan, pauses: bool) -> Fault {
    let clients = u64::try_from(plan.clients.len()).unwrap_or(1);
    let masters = u64::try_from(plan.setting.masters).unwrap_or(1);
    let client = u8::try_from(draws.below(clients)).unwrap_or(0);
    let master = u8::try_from(draws.below(masters)).unwrap_or(0);
    let span = draws.span(Duration::from_millis(1), Duration::from_millis(2_500));
    let kind = match draws.below(if pauses { 12 } else { 9 }) {
        0..=2 => FaultKind::Cut {
            client,
            master,
            way: draws.one_of(&[Direction::Requests, Direction::Answers, Direction::Both]),
            span,
        },
        3 | 4 => partition(draws, span),
        5 => broken_connection(draws, client, master, span),
        6 => FaultKind::Full(master, span),
        7 | 8 => FaultKind::Block(client, span),
        9 => FaultKind::Pause(client, span),
        10 => FaultKind::Suspend(client, span),
        _ => FaultKind::Crash(client),
    };
    let after = draws.span(Duration::ZERO, Duration::from_millis(1_000));
    Fault {
        when: when(draws, client, after),
        kind,
    }
}

/// Draws a trigger: a fixed time or a step of the client.
fn when(draws: &mut SeededRng, client: u8, after: Duration) -> Trigger {
    match draws.below(8) {
        0 => Trigger::Tries(client, after / 100),
        1 => Trigger::Holds(client, after),
        2 => Trigger::Checks(client),
        3 => Trigger::Wins(client),
        4 => Trigger::Granted(client, draws.one_of(&[1, 2, 3])),
        5 => Trigger::Sends(
            client,
            draws.one_of(&[
                RequestKind::Undo,
                RequestKind::Extend,
                RequestKind::Release,
                RequestKind::Raise,
            ]),
        ),
        _ => Trigger::At(Time::ZERO.plus(after * 3)),
    }
}

/// Draws a connection break whose in-flight requests arrive, are lost, or arrive late.
fn broken_connection(draws: &mut SeededRng, client: u8, master: u8, span: Duration) -> FaultKind {
    match draws.below(3) {
        0 => FaultKind::Break(client, master),
        1 => FaultKind::Strand(client, master, FOREVER),
        _ => FaultKind::Strand(client, master, span),
    }
}

/// Draws a partition: either long, or short enough for an attempt to survive it.
fn partition(draws: &mut SeededRng, span: Duration) -> FaultKind {
    let mut side = |bits: u32| u8::try_from(draws.below(1 << bits)).unwrap_or(0);
    // Bit sets of the first three clients and the first five masters.
    let (clients, masters) = (side(3), side(5));
    let breaks = draws.happens(500);
    FaultKind::Part {
        clients,
        masters,
        breaks,
        span: if breaks { span } else { span / 25 },
    }
}

/// Adds up to `most` restarts and failovers, never two within the maximum TTL (assumption A2).
fn restarts(draws: &mut SeededRng, plan: &mut Plan, most: u64) {
    let mut at = Time::ZERO.plus(draws.span(Duration::ZERO, Duration::from_millis(1_500)));
    for _ in 0..draws.below(most + 1) {
        let masters = u64::try_from(plan.setting.masters).unwrap_or(1);
        let master = u8::try_from(draws.below(masters)).unwrap_or(0);
        let down = draws.span(Duration::from_millis(1), Duration::from_millis(500));
        // A failover to a lagging replica loses data, like a restart.
        let kind = match draws.below(4) {
            0 => FaultKind::Failover(master, down),
            _ => FaultKind::Restart(master, down),
        };
        plan.faults.push(Fault {
            when: Trigger::At(at),
            kind,
        });
        at = at.plus(down).plus(TTL * 11 / 10);
        at = at.plus(draws.span(Duration::ZERO, Duration::from_millis(500)));
    }
}
