//! A client process, which runs jobs under the lock and reports each step.
//!
//! It is the current executable in a hidden mode. Its stdin is a socket to the coordinator, which
//! holds it at the scenario's breakpoints. The client exits when that socket closes.

mod control;
mod naive;
mod quorum;
mod soak;

use self::control::Control;
use super::protocol::{ClientMessage, ReleaseResult, Step};
use crate::plan::{LockStrategy, Plan};
use std::error::Error;
use std::ffi::OsString;

pub(super) const RESOURCE: &str = "payment:4821";

/// A client error. The coordinator reads it from the client's log.
type Failure = Box<dyn Error + Send + Sync>;

/// Runs a client. The arguments are the scenario's name and the client's index in the plan.
///
/// In a soak test the name is `soak-SEED`, and the coordinator hands out the jobs.
pub(super) fn main(arguments: &[OsString]) -> Result<(), Failure> {
    let argument = |index: usize| arguments.get(index).and_then(|argument| argument.to_str());
    let me: u8 = argument(1).ok_or("missing client index")?.parse()?;
    if let Some(seed) = argument(0).and_then(|name| name.strip_prefix(super::soak::NAME)) {
        return soak::work(Control::new()?, seed.parse()?, me);
    }
    let script = argument(0)
        .and_then(super::find)
        .ok_or("no such scenario")?;
    let plan = script.plan();
    let strategy = plan.clients.get(usize::from(me)).map(|own| own.recipe);
    let mut control = Control::new()?;
    let masters = control.masters()?;
    match strategy.ok_or("no such client")? {
        LockStrategy::Quorumlock => quorum::work(&mut control, &plan, me, &masters)?,
        // A naive lock on a single server, or the plain client of the specification.
        LockStrategy::ByHand { expiry, compares } => {
            naive::work(&mut control, &plan, me, &masters, (expiry, compares))?;
        }
        LockStrategy::None => without_a_lock(&mut control, &plan, me)?,
    }
    control.send(ClientMessage::Finished)?;
    Ok(())
}

/// Runs every job that is not done yet, without locking.
///
/// It stops at the same breakpoints as a locking client: [`Step::Wants`] before the acquisition,
/// and [`Step::Works`] during the work.
fn without_a_lock(control: &mut Control, plan: &Plan, me: u8) -> Result<(), Failure> {
    control.wait_at(Step::Wants)?;
    for job in jobs(plan, me) {
        if control.is_job_pending(job)? {
            control.wait_at(Step::Works)?;
            control.charge(job)?;
        }
    }
    Ok(())
}

/// The IDs of a client's jobs.
fn jobs(plan: &Plan, me: u8) -> impl Iterator<Item = u8> + use<> {
    let jobs = plan.clients[usize::from(me)].jobs;
    (0..jobs.count()).map(move |index| jobs.id(me, index))
}

/// The message for the result of a naive lock's delete.
fn released(deleted: bool) -> ClientMessage {
    ClientMessage::Released(match deleted {
        true => ReleaseResult::WasOurs,
        false => ReleaseResult::NoLongerOurs,
    })
}
