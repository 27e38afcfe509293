//! A client with a naive single-server lock, which demonstrates common mistakes.
//!
//! It assumes that it holds the lock until it releases it, and never checks a clock. Its optional
//! watchdog is a timer on the worker thread.

use super::control::Control;
use super::{Failure, RESOURCE, jobs, released};
use crate::history::name;
use crate::plan::{Expiry, Plan};
use crate::real::protocol::{ClientMessage, Step};
use quorumlock_masters::{Reply, Wire, pause};
use std::time::Duration;

/// The delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(30);
/// The timeout for each server reply.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
const DELETE: &str =
    "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end return 0";
const EXTEND: &str = "if redis.call('get',KEYS[1])==ARGV[1] then \
    return redis.call('pexpire',KEYS[1],ARGV[2]) end return 0";

/// Does every job under a key on the first master of the list.
///
/// `expiry` says how the key gets its TTL, and `compares` whether the release checks the token.
pub(super) fn work(
    control: &mut Control,
    plan: &Plan,
    me: u8,
    masters: &[String],
    (expiry, compares): (Expiry, bool),
) -> Result<(), Failure> {
    let address = masters.first().ok_or("the master list is empty")?.parse()?;
    let mut server = Wire::connect(address, REPLY_TIMEOUT)?;
    let ttl = plan.setting.ttl;
    let millis = ttl.as_millis().to_string();
    let mut attempts = 0;
    control.wait_at(Step::Wants)?;
    for job in jobs(plan, me) {
        let token = loop {
            attempts += 1;
            let token = format!("{}{attempts}", name(me));
            if set(&mut server, expiry, &token, &millis)? {
                break token;
            }
            pause(RETRY_DELAY);
        };
        control.wait_at(Step::Granted)?;
        if expiry == Expiry::Afterwards {
            server.call(&["PEXPIRE", RESOURCE, &millis])?;
        }
        control.ask(ClientMessage::Holds {
            token: token.clone(),
            until: None,
            fence: 0,
        })?;
        if control.is_job_pending(job)? {
            if plan.clients[usize::from(me)].watchdog {
                control.wait_at_with_timer(Step::Works, ttl / 3, || {
                    server.call(&["EVAL", EXTEND, "1", RESOURCE, &token, &millis])?;
                    Ok(())
                })?;
            } else {
                control.wait_at(Step::Works)?;
            }
            control.charge(job)?;
        }
        control.wait_at(Step::Releases)?;
        let deleted = match compares {
            true => server.call(&["EVAL", DELETE, "1", RESOURCE, &token])?,
            false => server.call(&["DEL", RESOURCE])?,
        };
        control.send(released(deleted == Reply::Int(1)))?;
    }
    Ok(())
}

/// Sets the key if it is missing.
fn set(server: &mut Wire, expiry: Expiry, token: &str, millis: &str) -> Result<bool, Failure> {
    let answer = match expiry {
        Expiry::AtOnce => server.call(&["SET", RESOURCE, token, "NX", "PX", millis])?,
        Expiry::Never | Expiry::Afterwards => server.call(&["SETNX", RESOURCE, token])?,
    };
    Ok(answer == Reply::ok() || answer == Reply::Int(1))
}
