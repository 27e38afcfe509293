//! One token's presence on the masters, from its first SET to its last delete.

use super::{AcquireRequest, Core};
use crate::error::Error;
use crate::master::commands::ledger::heartbeat;
use crate::master::commands::parse::{self, Acquired};
use crate::master::{Fault, Keys, Primitive, primitive_for};
use crate::quorum::{BadInput, Kind, Members, Token};
use redis::{Cmd, Value};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// The keys and token of one attempt, and of the lock that it may become.
pub(crate) struct Claim {
    pub(crate) keys: Keys,
    pub(crate) token: Token,
    pub(crate) kind: Kind,
    pub(in crate::engine) primitive: &'static dyn Primitive,
    /// Masters that were sent a SET, and so need a delete.
    pub(in crate::engine) written: AtomicMembers,
    /// Masters whose ledger may have entries for it.
    pub(in crate::engine) listed: AtomicMembers,
    /// Set for an external lock that no ledger may list.
    pub(in crate::engine) is_unlisted: AtomicBool,
    /// Set for an external lock that is extended by its heartbeat in the ledger.
    pub(in crate::engine) has_heartbeat: AtomicBool,
    /// Masters that confirmed having the keys.
    pub(in crate::engine) granted: AtomicMembers,
    /// Masters that have shown these keys on their current socket and since the latest extension
    /// began, or in whose place that extension has found another client's. Any other master may lack them.
    pub(in crate::engine) current: AtomicMembers,
    /// Masters whose pass has brought the next extension forward.
    pub(in crate::engine) catching_up: AtomicMembers,
    /// Masters for which a delete was queued.
    pub(in crate::engine) deleting: AtomicMembers,
    /// Masters that confirmed deleting the keys. A repeated release finds nothing there.
    pub(in crate::engine) deleted: AtomicMembers,
    /// Masters that were sent a set without a common hash tag, and may be a proxy with several shards.
    pub(in crate::engine) maybe_sharded: AtomicMembers,
    /// Set when the lock is handed to another process, which could release it before our last SET
    /// arrives. `close` therefore waits for those SETs.
    pub(in crate::engine) detached: AtomicBool,
    /// The holder record without its token. A labelled lock has it from its grant, an adopted one
    /// once a master has shown it, and an unlabelled one once it has outlasted its TTL.
    pub(in crate::engine) record: OnceLock<Box<str>>,
    /// Set if the record is a [late one](super::late_records).
    pub(in crate::engine) is_record_late: AtomicBool,
    /// Set if the lock was adopted, so that it may have a holder record that is not known here.
    pub(crate) adopted: AtomicBool,
    /// The time of the latest roll call or quarantine in which its keys were put back; 0 if none, `u64::MAX` if they never may be.
    pub(in crate::engine) put_back_in: AtomicU64,
    /// Set once its key was found deleted on a sole master that has lost nothing, as after a release
    /// by its token. A later flush then takes nothing from it.
    pub(in crate::engine) is_deleted: AtomicBool,
    max_ttl_ms: AtomicU64,
    ended: AtomicBool,
}

impl Core {
    /// The claim of a lock that was acquired elsewhere, and may be on any master for `ttl`.
    pub(crate) fn claim_by_token(
        &self,
        keys: Keys,
        token: &str,
        ttl: Duration,
    ) -> Result<Arc<Claim>, Error> {
        if token.is_empty() {
            return Err(Error::bad_input(BadInput::EmptyToken));
        }
        let token = Token::from_text(token);
        let ttl_ms = u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX);
        let kind = Kind::of_token(&token);
        let claim = Claim::new(kind, primitive_for(kind, &keys, false), keys, token, ttl_ms);
        claim.written.0.store(self.all_masters().to_bits(), Relaxed);
        claim.listed.0.store(self.all_masters().to_bits(), Relaxed);
        Ok(claim)
    }
}

impl Claim {
    /// The claim of an attempt with a newly drawn `token`.
    pub(in crate::engine) fn of(request: &AcquireRequest, token: Token) -> Arc<Self> {
        let kind = request.kind;
        let keys = request.keys.clone();
        let primitive = primitive_for(kind, &keys, request.fenced);
        Self::new(
            kind,
            primitive,
            keys,
            kind.mark(token),
            request.lease.ttl_ms(),
        )
    }

    /// Creates a claim whose keys will exist for at most `ttl_ms`, unless they are extended.
    pub(in crate::engine) fn new(
        kind: Kind,
        primitive: &'static dyn Primitive,
        keys: Keys,
        token: Token,
        ttl_ms: u64,
    ) -> Arc<Self> {
        Arc::new(Self {
            keys,
            token,
            kind,
            primitive,
            written: AtomicMembers::default(),
            listed: AtomicMembers::default(),
            is_unlisted: AtomicBool::new(false),
            has_heartbeat: AtomicBool::new(false),
            granted: AtomicMembers::default(),
            current: AtomicMembers::default(),
            catching_up: AtomicMembers::default(),
            deleting: AtomicMembers::default(),
            deleted: AtomicMembers::default(),
            maybe_sharded: AtomicMembers::default(),
            detached: AtomicBool::new(false),
            max_ttl_ms: AtomicU64::new(ttl_ms),
            record: OnceLock::new(),
            is_record_late: AtomicBool::new(false),
            adopted: AtomicBool::new(false),
            put_back_in: AtomicU64::new(0),
            is_deleted: AtomicBool::new(false),
            ended: AtomicBool::new(false),
        })
    }

    /// Withdraws every SET and extension that is not yet written, and all later ones (R9, R22).
    pub(in crate::engine) fn end(&self) {
        self.ended.store(true, Release);
    }

    pub(in crate::engine) fn is_ended(&self) -> bool {
        self.ended.load(Acquire)
    }

    /// The command that extends its keys, on a master with this `ledger`.
    pub(in crate::engine) fn extension(&self, ttl_ms: u64, ledger: Option<&[u8]>) -> Cmd {
        match ledger.filter(|_| self.has_heartbeat.load(Relaxed)) {
            Some(ledger) => heartbeat(&self.keys, &self.token, ttl_ms, ledger),
            None => self.primitive.extend(&self.keys, &self.token, ttl_ms),
        }
    }

    pub(in crate::engine) fn parse_recreation(
        &self,
        reply: &Result<Value, Fault>,
    ) -> Result<Acquired, Fault> {
        match self.kind.owns_keys() {
            true => parse::acquired(reply, &self.keys),
            false => parse::joined(reply, &self.keys),
        }
    }

    pub(in crate::engine) fn record_ttl(&self, ttl_ms: u64) {
        self.max_ttl_ms.fetch_max(ttl_ms, Relaxed);
    }

    /// The longest TTL that any master was given.
    pub(in crate::engine) fn max_ttl(&self) -> Duration {
        Duration::from_millis(self.max_ttl_ms.load(Relaxed))
    }

    pub(in crate::engine) fn shares_a_key_with(&self, other: &Self) -> bool {
        let sorted = other.keys.as_slice();
        self.keys
            .iter()
            .any(|key| sorted.binary_search(key).is_ok())
    }
}

/// A set of masters that the engine updates and any thread may read.
#[derive(Default)]
pub(in crate::engine) struct AtomicMembers(AtomicU64);

impl AtomicMembers {
    pub(in crate::engine) fn get(&self) -> Members {
        Members::from_bits(self.0.load(Relaxed))
    }

    pub(in crate::engine) fn insert(&self, master: usize) {
        let mut members = self.get();
        members.insert(master);
        self.0.store(members.to_bits(), Relaxed);
    }

    pub(in crate::engine) fn remove(&self, master: usize) {
        let mut members = self.get();
        members.remove(master);
        self.0.store(members.to_bits(), Relaxed);
    }

    pub(in crate::engine) fn take(&self) -> Members {
        Members::from_bits(self.0.swap(0, Relaxed))
    }
}
