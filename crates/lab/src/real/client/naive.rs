//! A client that locks by hand: on one server, to demonstrate common mistakes, or as plain Redlock.
//!
//! The naive one assumes that it holds the lock until it releases it, and never checks a clock. The
//! plain one needs a majority, and checks its validity before it writes. Their optional watchdog is
//! a timer on the worker thread, which extends the keys but not that validity.

use super::control::Control;
use super::{Failure, RESOURCE, jobs, released};
use crate::history::name;
use crate::plan::{Expiry, Plan};
use crate::real::clock::Timestamp;
use crate::real::protocol::{ClientMessage, Step};
use quorumlock::quorum::{Drift, quorum_of};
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

/// Does every job under a key on the first master of the list, or on all if the client is plain.
///
/// `expiry` says how the key gets its TTL, and `compares` whether the release checks the token.
pub(super) fn work(
    control: &mut Control,
    plan: &Plan,
    me: u8,
    masters: &[String],
    (expiry, compares): (Expiry, bool),
) -> Result<(), Failure> {
    let is_plain = plan.model.is_plain(me);
    let mut servers = Servers::connect(if is_plain { masters } else { &masters[..1] })?;
    let ttl = plan.setting.ttl;
    let millis = ttl.as_millis().to_string();
    let mut attempts = 0;

    control.wait_at(Step::Wants)?;
    for job in jobs(plan, me) {
        let (token, began) = loop {
            attempts += 1;
            let (token, began) = (format!("{}{attempts}", name(me)), Timestamp::now());
            let is_granted = match expiry {
                Expiry::AtOnce => servers.vote(&["SET", RESOURCE, &token, "NX", "PX", &millis])?,
                Expiry::Never | Expiry::Afterwards => servers.vote(&["SETNX", RESOURCE, &token])?,
            };
            if is_granted {
                break (token, began);
            }

            if is_plain {
                servers.vote(&["EVAL", DELETE, "1", RESOURCE, &token])?;
            }
            pause(RETRY_DELAY);
        };

        control.wait_at(Step::Granted)?;
        if expiry == Expiry::Afterwards {
            servers.vote(&["PEXPIRE", RESOURCE, &millis])?;
        }
        let until = is_plain.then(|| began.plus(ttl.saturating_sub(Drift::default().of(ttl))));
        control.ask(ClientMessage::Holds {
            token: token.clone(),
            until,
            fence: 0,
        })?;

        if control.is_job_pending(job)? {
            if plan.clients[usize::from(me)].watchdog {
                control.wait_at_with_timer(Step::Works, ttl / 3, || {
                    servers.vote(&["EVAL", EXTEND, "1", RESOURCE, &token, &millis])?;
                    Ok(())
                })?;
            } else {
                control.wait_at(Step::Works)?;
            }

            if let Some(until) = until {
                if Timestamp::now() >= until {
                    return Err("the lock expired during the work".into());
                }
                control.wait_at(Step::Checks)?;
            }
            control.charge(job)?;
        }

        control.wait_at(Step::Releases)?;
        let is_deleted = match compares {
            true => servers.vote(&["EVAL", DELETE, "1", RESOURCE, &token])?,
            false => servers.vote(&["DEL", RESOURCE])?,
        };
        control.send(released(is_deleted))?;
    }
    Ok(())
}

struct Servers(Vec<Wire>);

impl Servers {
    fn connect(addresses: &[String]) -> Result<Self, Failure> {
        let connect = |address: &String| Ok(Wire::connect(address.parse()?, REPLY_TIMEOUT)?);
        Ok(Self(
            addresses
                .iter()
                .map(connect)
                .collect::<Result<_, Failure>>()?,
        ))
    }

    /// Sends a command to each server in turn, and returns whether it succeeded on a majority.
    fn vote(&mut self, words: &[&str]) -> Result<bool, Failure> {
        let mut votes = 0;
        for server in &mut self.0 {
            let reply = server.call(words)?;
            votes += usize::from(reply == Reply::ok() || reply == Reply::Int(1));
        }
        Ok(votes >= quorum_of(self.0.len()))
    }
}
