//! The commands that make up one kind of lock on one master.
//!
//! The engine handles quorums, validity, rollback and retries for any [`Primitive`].
//!
//! Invariants, with their rules in `VERIFICATION.md`:
//! 1. A plain acquisition of one key is exactly `SET key token NX PX ttl` (R6).
//!    On a master that can evict, `ledger.rs` wraps that and each other command.
//! 2. Every delete compares the token, and is self-contained: never a script's hash (R9, R21).
//! 3. An extension never shortens an expiry and never creates a key (R16).
//! 4. An operation on several keys is one script: all of them or none (R20).

use super::parse::{self, Acquired};
use super::scripts::Script;
use crate::master::{Fault, Keys, Listed, ask, channel, counter_of};
use crate::quorum::{Kind, Token};
use redis::{Cmd, Value};

/// The command by which a server compares and deletes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DeleteCommand {
    /// `DELIFEQ key value`, since Valkey 9.
    DelIfEq,
    /// `DELEX key IFEQ value`, since Redis 8.4.
    DelEx,
    /// A script, on any server.
    Script,
}

/// Whether a delete publishes a release notification.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NotifyMode {
    /// A rollback: the lock was never held.
    Silent,
    Publish,
}

/// One kind of lock.
pub(crate) trait Primitive: Sync {
    /// Takes the keys if they are free.
    fn acquire(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd;

    /// Parses the reply to [`acquire`](Self::acquire).
    fn parse(&self, reply: &Result<Value, Fault>, keys: &Keys) -> Result<Acquired, Fault> {
        parse::acquired(reply, keys)
    }

    /// Whether [`acquire`](Self::acquire) returns fencing counters.
    fn is_fenced(&self) -> bool {
        false
    }

    /// Whether its keys are a lock, which a master that can evict enters in its ledger.
    fn is_lock(&self) -> bool {
        true
    }

    /// Extends the keys if they are ours. [`parse::extend`] reads the reply.
    fn extend(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd;

    /// Recreates the missing keys of a held lock. [`parse::acquired`] reads the reply, or
    /// [`parse::joined`] for a reader.
    fn recreate(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd;

    /// Appends the commands that delete the keys if they are ours. [`parse::delete`] reads the
    /// first reply. For [`DeleteCommand::Script`] it must append exactly one: a batch matches
    /// replies to requests by position.
    fn release(
        &self,
        keys: &Keys,
        token: &Token,
        notify: NotifyMode,
        server: DeleteCommand,
        out: &mut Vec<Cmd>,
    );
}

/// The primitive of a lock on `keys`.
pub(crate) fn primitive_for(kind: Kind, keys: &Keys, fenced: bool) -> &'static dyn Primitive {
    match (kind, keys, fenced) {
        (Kind::Shared, Keys::One(_), _) => &Listed::Reader,
        (Kind::Exclusive | Kind::Permit(_), Keys::One(_), false) => &Single,
        (Kind::Exclusive | Kind::Permit(_), Keys::One(_), true) => {
            &Fenced(Single, Script::AcquireFenced)
        }
        (_, Keys::Set(_), false) => &Multi,
        (_, Keys::Set(_), true) => &Fenced(Multi, Script::AcquireAllFenced),
    }
}

/// One key, compatible with every other Redlock client.
struct Single;

impl Primitive for Single {
    fn acquire(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd {
        let mut cmd = Cmd::with_capacity(6, keys.bytes() + 48);
        cmd.arg("SET").arg(keys.first()).arg(token.as_str());
        cmd.arg("NX").arg("PX").arg(ttl_ms);
        cmd
    }

    fn extend(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd {
        with_lease(Script::Extend.eval(keys.iter()), token, ttl_ms)
    }

    fn recreate(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd {
        self.acquire(keys, token, ttl_ms)
    }

    fn release(
        &self,
        keys: &Keys,
        token: &Token,
        notify: NotifyMode,
        server: DeleteCommand,
        out: &mut Vec<Cmd>,
    ) {
        let key = keys.first();
        let token = token.as_str();
        let mut cmd = match (server, notify) {
            (DeleteCommand::DelIfEq, _) => ask(&[b"DELIFEQ", key]),
            (DeleteCommand::DelEx, _) => ask(&[b"DELEX", key, b"IFEQ"]),
            (DeleteCommand::Script, NotifyMode::Silent) => Script::Delete.eval(keys.iter()),
            (DeleteCommand::Script, NotifyMode::Publish) => Script::Release.eval(keys.iter()),
        };
        cmd.arg(token);
        out.push(cmd);
        if server != DeleteCommand::Script && notify == NotifyMode::Publish {
            out.push(ask(&[b"PUBLISH", &channel(key), token.as_bytes()]));
        }
    }
}

/// Several keys as one lock.
struct Multi;

impl Primitive for Multi {
    fn acquire(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd {
        with_lease(Script::AcquireAll.eval(keys.iter()), token, ttl_ms)
    }

    fn extend(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd {
        with_lease(Script::ExtendAll.eval(keys.iter()), token, ttl_ms)
    }

    fn recreate(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd {
        with_lease(Script::RecreateAll.eval(keys.iter()), token, ttl_ms)
    }

    fn release(
        &self,
        keys: &Keys,
        token: &Token,
        notify: NotifyMode,
        _: DeleteCommand,
        out: &mut Vec<Cmd>,
    ) {
        let mut cmd = Script::DeleteAll.eval(keys.iter());
        cmd.arg(token.as_str())
            .arg((notify != NotifyMode::Silent).then_some("publish"));
        out.push(cmd);
    }
}

/// A lock that is acquired by a script which also increments each key's fencing counter.
struct Fenced<P>(P, Script);

impl<P: Primitive> Primitive for Fenced<P> {
    fn acquire(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd {
        let counters = keys.iter().map(|key| counter_of(key).into());
        with_lease(
            self.1.eval(keys.iter().cloned().chain(counters)),
            token,
            ttl_ms,
        )
    }

    fn parse(&self, reply: &Result<Value, Fault>, keys: &Keys) -> Result<Acquired, Fault> {
        parse::counted(reply, keys)
    }

    fn is_fenced(&self) -> bool {
        true
    }

    fn extend(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd {
        self.0.extend(keys, token, ttl_ms)
    }

    fn recreate(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd {
        self.0.recreate(keys, token, ttl_ms)
    }

    fn release(
        &self,
        keys: &Keys,
        token: &Token,
        notify: NotifyMode,
        server: DeleteCommand,
        out: &mut Vec<Cmd>,
    ) {
        self.0.release(keys, token, notify, server, out);
    }
}

fn with_lease(mut cmd: Cmd, token: &Token, ttl_ms: u64) -> Cmd {
    cmd.arg(token.as_str()).arg(ttl_ms);
    cmd
}
