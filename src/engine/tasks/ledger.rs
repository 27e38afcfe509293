//! Decides whether a new socket keeps its master's ledger, and notices when that must change.
//!
//! `quorum/eviction.rs` has the rules, and `admission/ledger.rs` reads the age of a new ledger.
//!
//! Invariant: one socket makes one choice, so a change of the policy or the ACL replaces the socket.

use super::TaskContext;
use crate::engine::client::Command;
use crate::master::commands::ledger::{self, LEDGER_ACL, Ledger, Tended};
use crate::master::commands::parse::{self, into_result};
use crate::master::{Connected, Fault, FaultKind, LEDGER_KEY, Reason, Script, eviction};
use crate::quorum::{Eviction, RestartPolicy};
use futures_util::future::join;
use redis::{Cmd, Value};
use std::time::Duration;
use tokio::time::sleep;

/// How often the policy is read, and the entries of crashed holders are removed.
const TEND_EVERY: Duration = Duration::from_secs(10);
/// How often a forbidden ledger is tried again. No lock is granted until an operator has acted.
const RETRY_FORBIDDEN: Duration = Duration::from_secs(2);

/// Finds out whether `connected` needs the ledger and may use it.
pub(super) async fn negotiate(
    engine: &TaskContext,
    master: usize,
    connected: &Connected,
) -> Result<Ledger, Fault> {
    let eviction = connected.eviction;
    if !engine.core.settings.keeps_ledger {
        return Ok(Ledger::Unused);
    }
    if eviction == Eviction::Never {
        return Ok(match connected.identity.may_be_proxy {
            true => Ledger::Unused,
            false => Ledger::Unneeded,
        });
    }

    let group = engine.group(master);
    let key = group.key(LEDGER_KEY);
    let send = async |cmd: Cmd| {
        let mut connection = connected.connection.clone();
        Ok::<_, Fault>(into_result(Some(
            connection.send_packed_command(&cmd).await?,
        )))
    };

    // A proxy sends a script to the shard of its first key, and a sharded server refuses two slots.
    let (is_sharded, tried) = match connected.identity.may_be_proxy {
        true => (true, Ok(Value::Nil)),
        false => {
            let two_keys = Script::Relist.eval([&key, &group.marker_key()].iter());
            let (two_keys, tried) = join(send(two_keys), send(probe(engine, &key))).await;
            let is_misplaced = |fault: &Fault| fault.kind() == FaultKind::WrongPlace;
            (
                !group.is_cluster() && two_keys?.as_ref().is_err_and(is_misplaced),
                tried?,
            )
        }
    };

    // An external lock does without the ledger, and then gets no TTL that its caller has not chosen.
    let is_required = eviction.is_certain() && !engine.core.settings.is_external;
    match tried {
        Err(fault) if fault.kind() == FaultKind::NoPermission && is_required => {
            let remedies = format!(
                "it can evict held locks, so it needs maxmemory-policy noeviction, or an ACL with {LEDGER_ACL}"
            );
            let fault = fault.instead_because(Reason::ForbiddenLedger);
            Ok(Ledger::Forbidden(fault.explained(&remedies)))
        }
        _ if is_sharded || tried.as_ref().is_err_and(Fault::is_unsupported) => {
            if eviction.is_certain() {
                engine.notice(format!(
                    "warning: master {} can evict held locks and cannot keep a ledger of them, so an \
                     evicted lock can get a second holder; set maxmemory-policy noeviction",
                    master + 1
                ));
            }
            Ok(Ledger::Unused)
        }
        // An error about the server's state, such as MISCONF, says nothing against the ledger.
        _ => Ok(Ledger::Kept {
            key: key.into(),
            id: tried
                .ok()
                .and_then(|reply| Some(Tended::parse(&reply).ok()?.id)),
            is_evictable: eviction == Eviction::AllKeys,
        }),
    }
}

/// A command that needs the ledger's permissions. A read-only handle creates no ledger.
fn probe(engine: &TaskContext, key: &[u8]) -> Cmd {
    match engine.core.settings.admission.policy {
        RestartPolicy::ReadOnly => ledger::read_id(key),
        _ => ledger::tend(key),
    }
}

/// Tends the ledger of the current socket. Returns once its choice may be outdated.
pub(super) async fn until_outdated(engine: &TaskContext, master: usize, connected: &Connected) {
    if !engine.core.settings.keeps_ledger {
        return std::future::pending().await;
    }

    let is_forbidden = connected.ledger.refusal().is_some();
    let key = engine.group(master).key(LEDGER_KEY);
    loop {
        sleep(if is_forbidden {
            RETRY_FORBIDDEN
        } else {
            TEND_EVERY
        })
        .await;

        // Asking again for a hidden policy would only fill the ACL's log.
        if connected.eviction != Eviction::Unknown {
            let reply = engine.observe(master, Command::one(eviction::read())).await;
            let present = reply.as_ref().and_then(parse::text).map(eviction::parse);
            if present.is_some_and(|present| present != connected.eviction) {
                return;
            }
        }

        if is_forbidden || connected.ledger.key().is_some() {
            let is_allowed = tend(engine, master, &key).await;
            if is_allowed == Some(is_forbidden) {
                return;
            }
        }
    }
}

/// Removes expired entries. Returns whether the ACL allows that; `None` if that is still open.
async fn tend(engine: &TaskContext, master: usize, key: &[u8]) -> Option<bool> {
    loop {
        let command = Command::Many(vec![probe(engine, key)]);
        let reply = parse::values(engine.observe(master, command).await?).next();
        match into_result(reply) {
            Ok(reply) if Tended::parse(&reply).is_ok_and(|tended| tended.has_more) => {}
            Ok(_) => return Some(true),
            Err(fault) => return (fault.kind() == FaultKind::NoPermission).then_some(false),
        }
    }
}
