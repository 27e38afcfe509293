//! Decides whether a socket keeps its master's ledger, and decides again when the policy or the ACL changes.
//!
//! `quorum/eviction.rs` has the rules, and `admission/ledger.rs` reads the age of a new ledger.
//!
//! Invariant: no grant counts from the moment that a choice is in doubt until admission has judged the
//! next one. The requests for that choice share the link's queue, so every earlier grant is void by then.

use super::TaskContext;
use super::admission::AdmissionDriver;
use crate::engine::client::{Command, Doubts};
use crate::master::commands::ledger::{self, LEDGER_ACL, Ledger, Tended};
use crate::master::commands::parse::{self, into_result};
use crate::master::restart::script::ScriptCache;
use crate::master::{Fault, FaultKind, Identity, LEDGER_KEY, Reason, Script, eviction};
use crate::quorum::{Eviction, MemoryPolicy, RestartPolicy};
use crate::sys::clock;
use redis::{Cmd, Value};
use std::time::Duration;

/// How often the entries of crashed holders are removed.
const TEND_EVERY: Duration = Duration::from_secs(10);
/// How often a forbidden ledger is tried again. No lock is granted until an operator has acted.
const RETRY_FORBIDDEN: Duration = Duration::from_secs(2);

/// Finds out whether a socket needs the ledger and may use it. `send` writes a pipeline to it.
pub(super) async fn negotiate(
    engine: &TaskContext,
    master: usize,
    (identity, policy): (&Identity, MemoryPolicy),
    send: impl AsyncFnOnce(Vec<Cmd>) -> Result<Vec<Value>, Fault>,
) -> Result<Ledger, Fault> {
    let eviction = policy.eviction;
    if !engine.core.settings.keeps_ledger {
        return Ok(Ledger::Unused);
    }
    if eviction == Eviction::Never && !identity.may_be_proxy {
        return Ok(Ledger::Unneeded);
    }

    // A proxy sends a script to the shard of its first key.
    let group = engine.group(master);
    let key = group.key(LEDGER_KEY);
    let (is_sharded, tried, ended) = match identity.may_be_proxy {
        true => (true, Ok(Value::Nil), None),
        false => {
            let two_keys = Script::Relist.eval([&key, &group.marker_key()].iter());
            let mut commands = vec![two_keys, probe(engine, &key, eviction)];
            commands.extend(eviction.is_certain().then(|| ledger::read_end(&key)));
            let mut replies = send(commands).await?.into_iter();
            let (two_keys, tried) = (into_result(replies.next()), into_result(replies.next()));
            let is_sharded = !group.is_cluster() && refuses_two_slots(&two_keys);
            (is_sharded, tried, replies.next())
        }
    };

    // An external lock does without the ledger, and then gets no TTL that its caller has not chosen.
    let is_required = policy.can_evict && !engine.core.settings.is_external;
    let number = master + 1;
    match tried {
        Err(fault) if fault.kind() == FaultKind::NoPermission && is_required => {
            let remedies = format!(
                "it can evict held locks, so it needs maxmemory-policy noeviction, or an ACL with {LEDGER_ACL}"
            );
            let fault = fault.instead_because(Reason::ForbiddenLedger);
            Ok(Ledger::Forbidden(fault.explained(&remedies)))
        }
        _ if is_sharded || tried.as_ref().is_err_and(Fault::is_unsupported) => {
            if policy.can_evict {
                engine.notice(format!(
                    "warning: master {number} can evict held locks and cannot keep a ledger of them, so an \
                     evicted lock can get a second holder; set maxmemory-policy noeviction"
                ));
            } else if eviction.is_certain() && !is_sharded {
                engine.notice(format!(
                    "warning: master {number} will evict held locks once it has a memory limit, and refuses a \
                     ledger of them; set maxmemory-policy noeviction, or allow {LEDGER_ACL}"
                ));
            }
            Ok(Ledger::Unused)
        }
        // An error about the server's state, such as MISCONF, says nothing against the ledger.
        _ => {
            let found = tried.ok().and_then(|reply| Tended::parse(&reply).ok());
            let ended = ended.as_ref().and_then(parse::text);
            let longest = engine.core.settings.markers.config().quarantine();
            let has_ended = |found: &Tended| ended == Some(&found.id) || found.age >= longest;
            Ok(Ledger::Kept {
                key: key.into(),
                has_ended: found.as_ref().is_some_and(has_ended),
                found,
                eviction,
            })
        }
    }
}

/// Judges the reply to a script that does nothing but declare two keys. Services word their refusal in
/// many ways, so any error counts that is not about the ACL or the server's state.
fn refuses_two_slots(reply: &Result<Value, Fault>) -> bool {
    let is_passing = |fault: &Fault| {
        ["MASTERDOWN", "TRYAGAIN"]
            .iter()
            .any(|it| fault.has_code(it))
    };
    reply.as_ref().is_err_and(|fault| {
        matches!(fault.kind(), FaultKind::WrongPlace | FaultKind::Server) && !is_passing(fault)
    })
}

/// A command that needs the ledger's permissions. A read-only handle creates no ledger.
fn probe(engine: &TaskContext, key: &[u8], eviction: Eviction) -> Cmd {
    match engine.core.settings.admission.policy {
        RestartPolicy::ReadOnly => ledger::read_id(key),
        _ if eviction.is_certain() => ledger::renew(key),
        _ => ledger::tend(key),
    }
}

/// Tends the ledger of the current socket, and keeps its choice current. Returns if the socket fails.
pub(super) async fn maintain(
    admission: &AdmissionDriver,
    master: usize,
    identity: &Identity,
) -> Result<!, Fault> {
    let engine = &*admission.engine;
    let send = async |commands| send(engine, master, commands).await;

    loop {
        until_outdated(admission, master, identity).await;
        engine.doubt_ledger(master);

        // Without an answer, the next grant reads the policy again.
        let known = engine.links()[master].policy;
        let present = send(vec![eviction::read()]).await?;
        let present = present.first().and_then(eviction::judge);
        let policy = present.unwrap_or(known);

        let ledger = negotiate(engine, master, (identity, policy), &send).await?;
        engine.handle_ledger(master, ledger.clone(), policy);
        admission.handle_new_choice(master, &ledger);
    }
}

/// Tells the clients of a later policy that a ledger which they find there is incomplete.
async fn report_bypass(engine: &TaskContext, master: usize, identity: &Identity) {
    // Redis 6 cannot check an ACL without logging the refusal.
    let may_be_logged =
        identity.scripts != ScriptCache::Lost && engine.endpoints[master].has_own_user();
    let settings = &engine.core.settings;
    let may_lock = settings.takes_locks && settings.admission.policy != RestartPolicy::ReadOnly;

    if matches!(engine.links()[master].ledger, Ledger::Unneeded) && may_lock && !may_be_logged {
        let bypass = ledger::bypass(&engine.group(master).key(LEDGER_KEY));
        engine.observe(master, Command::Many(vec![bypass])).await;
    }
}

/// Tends the ledger while the handle is in use. Returns once the socket's choice is in doubt.
async fn until_outdated(admission: &AdmissionDriver, master: usize, identity: &Identity) {
    let engine = &*admission.engine;
    let (ledger, policy) = {
        let link = &engine.links()[master];
        (link.ledger.clone(), link.policy)
    };
    let is_forbidden = ledger.refusal().is_some();
    let pause = match is_forbidden {
        true => RETRY_FORBIDDEN,
        false => TEND_EVERY,
    };

    let doubts = || engine.links()[master].doubts;
    loop {
        // A user without `INFO` can create a ledger at any time.
        report_bypass(engine, master, identity).await;
        let is_urgent = || doubts().ledger || doubts().bypass;
        engine.until_next_poll(pause, is_urgent).await;

        // A master that does not vote gets no grant that would read its policy.
        if is_forbidden {
            read_policy(engine, master).await;
        }
        let Doubts {
            ledger: is_doubted,
            bypass: was_idle,
            ..
        } = doubts();
        if is_doubted {
            return;
        }

        if is_forbidden || ledger.key().is_some() {
            match tend(engine, master, policy.eviction).await {
                Ok(_) if is_forbidden => return,
                Ok(tended) => admission.handle_tended(master, tended),
                Err(fault) if fault.kind() == FaultKind::NoPermission && !is_forbidden => return,
                Err(_) => {}
            }
        }
        if was_idle {
            engine.handle_no_bypass(master);
        }
    }
}

/// Reads the policy unless a grant has just done so. Another one puts the socket's choice in doubt.
pub(super) async fn read_policy(engine: &TaskContext, master: usize) -> Option<()> {
    let sent_at = clock::now();
    if engine.links()[master].is_policy_due(sent_at) {
        let read = Command::Many(vec![eviction::read()]);
        let mut replies = Vec::from_iter(parse::values(engine.observe(master, read).await?));
        engine.handle_policy(master, &mut replies, sent_at);
    }
    Some(())
}

/// Removes expired entries. A read-only handle only tries the permissions, and learns nothing more.
async fn tend(
    engine: &TaskContext,
    master: usize,
    eviction: Eviction,
) -> Result<Option<Tended>, Fault> {
    let key = engine.group(master).key(LEDGER_KEY);
    loop {
        let reply = send(engine, master, vec![probe(engine, &key, eviction)])
            .await?
            .pop();
        let tended = Tended::parse(&into_result(reply)?).ok();
        if !tended.as_ref().is_some_and(|tended| tended.has_more) {
            return Ok(tended);
        }
    }
}

/// Sends a pipeline through the link's queue. An error reply takes its command's position.
async fn send(
    engine: &TaskContext,
    master: usize,
    commands: Vec<Cmd>,
) -> Result<Vec<Value>, Fault> {
    let replies = engine.observe(master, Command::Many(commands)).await;
    let replies = replies.ok_or_else(|| Fault::new(FaultKind::Unresponsive))?;
    Ok(Vec::from_iter(parse::values(replies)))
}
