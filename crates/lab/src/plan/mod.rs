//! The input of a run. It is plain data, so it can be generated, printed, compared and shrunk.

mod client;
mod fault;
mod model;

pub use client::{ClientPlan, Expiry, LockStrategy};
pub(crate) use client::{Jobs, List};
pub(crate) use fault::Trigger;
pub use fault::{Direction, Fault, FaultKind};
pub(crate) use model::{Flaw, Group, LockModel, MAX_PERMITS, Period};

use crate::ablation::Ablation;
use crate::time::Time;
use quorumlock::quorum::RestartPolicy;
use std::time::Duration;

/// The maximum number of masters in a plan, and of entries in a client's list.
pub(crate) const MAX_MASTERS: usize = 8;

/// A duration longer than any history, for permanent faults and lost messages.
pub(crate) const FOREVER: Duration = Duration::from_mins(2);

/// The input of a run, which determines its history.
#[derive(Clone, Debug, PartialEq)]
pub struct Plan {
    /// The seed for delays, backoff and other random choices.
    pub seed: u64,
    /// The masters, the network and the resource.
    pub setting: Setting,
    /// The competing clients.
    pub clients: Vec<ClientPlan>,
    /// The faults to inject.
    pub faults: Vec<Fault>,
    /// The kind of lock, and the rule that it lacks.
    pub(crate) model: LockModel,
}

impl Plan {
    /// The same plan with this rule disabled, or with all rules.
    #[must_use]
    pub fn without(mut self, rule: Option<&'static Ablation>) -> Self {
        self.model.without = rule;
        self
    }

    /// Whether this master's policy lets it evict keys.
    pub(crate) fn can_evict(&self, master: u8) -> bool {
        let mut faults = self.faults.iter();
        faults.any(|fault| fault.kind == FaultKind::Evict(master))
    }
}

/// The masters, the network and the resource.
#[derive(Clone, Debug, PartialEq)]
pub struct Setting {
    /// How many masters there are.
    pub masters: usize,
    /// How fast each master's wall clock runs, in parts per million above true time.
    pub clocks_ppm: [i32; MAX_MASTERS],
    /// Each master's wall-clock offset, in hours.
    pub(crate) clocks_ahead: [i32; MAX_MASTERS],
    /// Each master's extra reply latency.
    pub(crate) slow_by: [Duration; MAX_MASTERS],
    /// The data that survives a master's crash.
    pub persistence: Persistence,
    /// Whether the deployment is new. Otherwise every master starts with an admission marker and
    /// may vote at once.
    pub(crate) is_new: bool,
    /// The masters' uptime at the start.
    pub(crate) age: Duration,
    /// Each master's initial fencing counter. Failed attempts make real counters diverge.
    pub(crate) counters: [u8; MAX_MASTERS],
    /// The clients' policy for restarted masters.
    pub restarts: RestartPolicy,
    /// The TTL of all locks.
    pub ttl: Duration,
    /// The TTL that extensions request, if it differs from `ttl`.
    pub(crate) extension: Option<Duration>,
    /// The maximum TTL, which is also the length of the restart quarantine.
    pub(crate) max_ttl: Duration,
    /// The minimum one-way network delay.
    pub(crate) least_delay: Duration,
    /// The maximum one-way network delay without faults.
    pub(crate) most_delay: Duration,
    /// How long an orphaned key may remain when no fault obstructs its deletion.
    pub(crate) soon: Duration,
    /// Whether a SET from a broken connection may arrive after its rollback, leaving a key that
    /// stays until it expires.
    pub(crate) late_sets: bool,
    /// What the protected resource checks.
    pub resource: Barrier,
    /// The time limit of the run.
    pub(crate) ends: Time,
}

/// The data that survives a master's crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Persistence {
    /// Nothing.
    None,
    /// The data as of the last whole second (`appendfsync everysec` with a power failure).
    EverySecond,
    /// Every acknowledged write (`appendfsync always`).
    Always,
}

/// What the protected resource checks before it does a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Barrier {
    /// Rejects a pair of fencing token and owner token that is older than the newest seen.
    pub fence: bool,
    /// Deduplicates writes by job ID.
    pub(crate) idempotency_key: bool,
    /// Check-and-set: a read stores the owner token, and a write requires it to be unchanged.
    pub(crate) token: bool,
}

impl Default for Setting {
    /// Five masters that were admitted long ago, a TTL of one second, a local network.
    fn default() -> Self {
        Self {
            masters: 5,
            clocks_ppm: [0; MAX_MASTERS],
            clocks_ahead: [0; MAX_MASTERS],
            slow_by: [Duration::ZERO; MAX_MASTERS],
            persistence: Persistence::None,
            is_new: false,
            age: Duration::from_secs(100_000),
            counters: [0; MAX_MASTERS],
            restarts: RestartPolicy::Usual,
            ttl: Duration::from_secs(1),
            extension: None,
            max_ttl: Duration::from_secs(1),
            least_delay: Duration::from_micros(100),
            most_delay: Duration::from_millis(1),
            soon: Duration::from_millis(100),
            late_sets: false,
            resource: Barrier::default(),
            ends: Time::from_millis(30_000),
        }
    }
}
