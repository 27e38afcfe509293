//! The keys that select the kind of lock, and each client's implementation of it.

use super::ScenarioFile;
use super::fault::Kind;
use super::keys::{Key, key};
use super::values::{Choice, Codec, Flag, HOUR, Integer, MasterName, SPAN, Several, Span};
use crate::plan::{
    ClientPlan, Expiry, Fault, FaultKind, Flaw, Group, LockModel, LockStrategy, MAX_PERMITS,
    Period, Trigger,
};
use crate::time::Time;
use std::time::Duration;

/// A `[[client]]` table.
#[derive(Clone, Debug, Default)]
pub(super) struct ClientSpec {
    pub(super) plan: ClientPlan,
    /// Whether it is the plain client of the Redlock specification, which locks all its masters.
    pub(super) is_plain: bool,
    pub(super) is_reader: bool,
    /// Whether it presents its fencing token only when it writes.
    pub(super) has_unfenced_reads: bool,
    pub(super) clock_ahead_ms: i64,
}

impl ClientSpec {
    pub(super) fn of(plan: ClientPlan) -> Self {
        Self {
            plan,
            ..Self::default()
        }
    }

    /// The value of its `lock` key.
    pub(super) fn lock(&self) -> &'static str {
        LOCKS.name((self.plan.recipe, self.is_plain))
    }
}

const fn naive(expiry: Expiry, compares: bool) -> (LockStrategy, bool) {
    (LockStrategy::ByHand { expiry, compares }, false)
}

/// The values of `lock`, each with its strategy and [`ClientSpec::is_plain`].
const LOCKS: Choice<'_, (LockStrategy, bool)> = Choice(&[
    ("quorumlock", (LockStrategy::Quorumlock, false)),
    ("redlock", (naive(Expiry::AtOnce, true).0, true)),
    ("none", (LockStrategy::None, false)),
    ("setnx", naive(Expiry::Never, false)),
    ("setnx-token", naive(Expiry::Never, true)),
    ("setnx-expire", naive(Expiry::Afterwards, false)),
    ("setnx-expire-token", naive(Expiry::Afterwards, true)),
    ("set-nx-px", naive(Expiry::AtOnce, false)),
    ("set-nx-px-token", naive(Expiry::AtOnce, true)),
]);

pub(super) const LOCK: Key<ClientSpec> = Key {
    name: "lock",
    read: |client, value, size| {
        (client.plan.recipe, client.is_plain) = LOCKS.read(value, size)?;
        Ok(())
    },
    write: |client, _| Some(client.lock().into()),
};

/// The top-level keys for the kind of lock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct KindSpec {
    permits: Option<usize>,
    period: Option<Duration>,
    at_most_once: bool,
    flaw: Option<Flaw>,
    group: Option<[u8; 2]>,
    replica_returns: Option<Duration>,
}

/// A job's ID is a `u8` that numbers its period, so an hour may have at most 256 periods.
const PERIOD: Span = Span(Duration::from_secs(15), HOUR);

const FLAWS: Choice<'_, Option<Flaw>> = Choice(&[
    ("none", None),
    ("counted-permits", Some(Flaw::CountsPerMaster)),
    ("readers-in-side-key", Some(Flaw::ReadersInSideKey)),
    ("reader-deletes-key", Some(Flaw::ReaderDeletesKey)),
    ("period-without-record", Some(Flaw::NoRecord)),
    ("period-without-witnesses", Some(Flaw::NoWitnesses)),
    ("period-exact-boundary", Some(Flaw::ExactBoundary)),
]);

pub(super) const KIND: &[Key<KindSpec>] = &[
    Key {
        name: "permits",
        read: |kind, value, size| {
            Integer(1, MAX_PERMITS)
                .read(value, size)
                .map(|permits| kind.permits = Some(permits))
        },
        write: |kind, size| Some(Integer(1, MAX_PERMITS).write(&kind.permits?, size)),
    },
    Key {
        name: "once-per",
        read: |kind, value, size| {
            PERIOD
                .read(value, size)
                .map(|period| kind.period = Some(period))
        },
        write: |kind, size| Some(PERIOD.write(&kind.period?, size)),
    },
    key!("at-most-once", at_most_once, Flag),
    key!("flaw", flaw, FLAWS),
    Key {
        name: "group",
        read: |kind, value, size| {
            kind.group = match *Several(MasterName).read(value, size)? {
                [] => None,
                [first, second] if first != second => Some([first, second]),
                _ => {
                    return Err(
                        "expected a primary and its replica, such as [\"M3\", \"M4\"]".to_owned(),
                    );
                }
            };
            Ok(())
        },
        write: |kind, size| Some(Several(MasterName).write(&kind.group?.to_vec(), size)),
    },
    Key {
        name: "replica-returns",
        read: |kind, value, size| {
            SPAN.read(value, size)
                .map(|at| kind.replica_returns = Some(at))
        },
        write: |kind, size| Some(SPAN.write(&kind.replica_returns?, size)),
    },
];

impl ScenarioFile {
    /// The model of its [`plan`](Self::plan).
    pub(crate) fn model(&self) -> LockModel {
        let KindSpec {
            permits,
            period,
            at_most_once,
            flaw,
            group,
            ..
        } = self.kind;
        let period = period.map(|length| Period {
            length,
            at_most_once,
        });
        let mut model = LockModel {
            permits,
            period,
            flaw,
            group: group.map(|nodes| Group { nodes }),
            without: self.without,
            is_scenario: true,
            ..LockModel::default()
        };
        for (index, client) in self
            .clients
            .iter()
            .enumerate()
            .take(model.clocks_ahead.len())
        {
            model.plain |= u8::from(client.is_plain) << index;
            model.readers |= u8::from(client.is_reader) << index;
            model.unfenced_reads |= u8::from(client.has_unfenced_reads) << index;
            model.clocks_ahead[index] = client.clock_ahead_ms;
        }
        model
    }

    /// The fault that the key `replica-returns` stands for.
    pub(super) fn returning_replica(&self) -> Option<Fault> {
        let [primary, _] = self.kind.group?;
        Some(Fault {
            when: Trigger::At(Time::ZERO.plus(self.kind.replica_returns?)),
            kind: FaultKind::ReplicaReturns(primary),
        })
    }

    /// The value of `lock`, if it is the same for all clients.
    pub fn lock(&self) -> Option<&'static str> {
        let mut locks = self.clients.iter().map(ClientSpec::lock);
        locks
            .next()
            .filter(|first| locks.all(|lock| lock == *first))
    }

    /// Whether any client is able to obtain fencing tokens.
    pub fn supports_fencing(&self) -> bool {
        self.model().is_ordinary()
            && self
                .clients
                .iter()
                .any(|client| client.plan.recipe == LockStrategy::Quorumlock)
    }

    /// Rejects combinations that the simulator does not model. An error names the key to change.
    pub(super) fn validate_kind(&self) -> Result<(), (&'static str, &'static str)> {
        let model = self.model();
        let kinds = [
            ("permits", model.permits.is_some()),
            ("once-per", model.period.is_some()),
            ("client", model.readers != 0),
        ];
        let mut chosen = kinds
            .iter()
            .filter(|(_, is_chosen)| *is_chosen)
            .map(|(key, _)| *key);
        let is_unsupported = |client: &ClientSpec| {
            client.plan.recipe != LockStrategy::Quorumlock || client.plan.fenced
        };
        match chosen.next() {
            Some(key) if chosen.next().is_some() => {
                return Err((key, "permits, once-per and shared exclude each other"));
            }
            Some(key) if self.clients.iter().any(is_unsupported) => {
                return Err((
                    key,
                    "permits, once-per and shared are simulated only with lock = \"quorumlock\" and without fencing",
                ));
            }
            _ => {}
        }
        if model.is_shared() && self.faults.iter().any(|fault| fault.kind == Kind::Evict) {
            return Err(("fault", "evict is not simulated with permits or shared"));
        }
        match self.kind.group {
            Some(nodes) if nodes.iter().any(|node| *node >= self.size().masters) => {
                return Err((
                    "group",
                    "names a master that does not exist; remove it with group = []",
                ));
            }
            Some(_) if !model.is_ordinary() => {
                return Err(("group", "is not simulated with permits, once-per or shared"));
            }
            None if self.kind.replica_returns.is_some() => {
                return Err(("replica-returns", "needs group"));
            }
            _ => {}
        }
        match model.flaw {
            Some(Flaw::CountsPerMaster) if model.permits.is_none() => {
                Err(("flaw", "needs permits"))
            }
            Some(Flaw::ReadersInSideKey | Flaw::ReaderDeletesKey) if model.readers == 0 => {
                Err(("flaw", "needs a client with shared = true"))
            }
            Some(Flaw::NoRecord | Flaw::NoWitnesses | Flaw::ExactBoundary)
                if model.period.is_none() =>
            {
                Err(("flaw", "needs once-per"))
            }
            _ if self.kind.at_most_once && model.period.is_none() => {
                Err(("at-most-once", "needs once-per"))
            }
            _ => Ok(()),
        }
    }
}
