//! The commands of a shared lock, and of the writers that wait for it.
//!
//! Waiting writers are a second list of the same format, which keeps new readers out. Its key
//! extends the lock's, so that an ACL pattern for the lock's prefix covers it.

use super::parse::{self, Acquired};
use crate::master::{
    DeleteCommand, Fault, FaultKind, Key, Keys, NotifyMode, Primitive, Script, writers_of,
};
use crate::quorum::{MAX_READERS, Token};
use redis::{Cmd, Value};

/// An entry in one of a lock's two lists.
pub(crate) enum Listed {
    Reader,
    WaitingWriter,
}

impl Listed {
    fn key(&self, keys: &Keys) -> Key {
        match self {
            Self::Reader => keys.first().into(),
            Self::WaitingWriter => writers_of(keys.first()),
        }
    }
}

impl Primitive for Listed {
    fn acquire(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd {
        call(
            &[self.key(keys), writers_of(keys.first())],
            token,
            ttl_ms,
            "join",
        )
    }

    fn parse(&self, reply: &Result<Value, Fault>, keys: &Keys) -> Result<Acquired, Fault> {
        parse::joined(reply, keys).map_err(|fault| match fault.kind() {
            FaultKind::NoPermission => {
                fault.explained("a shared lock also needs +time and the key KEY#writers")
            }
            _ => fault,
        })
    }

    fn is_lock(&self) -> bool {
        matches!(self, Self::Reader)
    }

    fn extend(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd {
        call(&[self.key(keys)], token, ttl_ms, "extend")
    }

    fn recreate(&self, keys: &Keys, token: &Token, ttl_ms: u64) -> Cmd {
        call(&[self.key(keys)], token, ttl_ms, "join")
    }

    fn release(
        &self,
        keys: &Keys,
        token: &Token,
        notify: NotifyMode,
        _: DeleteCommand,
        out: &mut Vec<Cmd>,
    ) {
        let mut cmd = call(&[self.key(keys)], token, 0, "leave");
        cmd.arg((notify != NotifyMode::Silent).then(|| keys.first()));
        out.push(cmd);
    }
}

fn call(keys: &[Key], token: &Token, ttl_ms: u64, operation: &str) -> Cmd {
    let mut cmd = Script::Readers.eval(keys.iter());
    cmd.arg(token.as_str())
        .arg(ttl_ms)
        .arg(operation)
        .arg(MAX_READERS);
    cmd
}
