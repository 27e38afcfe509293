//! The `masters` subcommands that change the configured masters.

use quorumlock::__private::repair_masters;
use quorumlock::quorum::quorum_of;
use quorumlock::{Answer as Reply, FaultKind, MasterAnswer, Membership, Redlock, Restarts};
use serde_json::json;

use crate::args::Maintenance;
use crate::client::session;
use crate::client::settings::Settings;
use crate::commands::lost_periods::lost_before;
use crate::output::failure::{Failure, master};
use crate::output::render::{self, Answer};
use crate::output::sanitize::redact;
use crate::output::{dates, durations};
use crate::sys::clock;
use crate::sys::exit::Exit;

const UNCONFIRMED: &str = "this cannot be undone, and a fenced client that cannot read the floors, as without \
    the permission ~quorumlock:floor:*, would repeat tokens afterwards; confirm with --no-old-clients that none remains";

pub(crate) async fn maintain(settings: &Settings, action: &Maintenance) -> Result<Exit, Failure> {
    let work = async |redlock: &Redlock| perform(redlock, settings, action).await;
    // The restart policy to connect with. Only for a repair may connecting admit masters.
    let restarts = match action {
        Maintenance::BoundFences {
            no_old_clients: false,
        } => return Err(Failure::usage(UNCONFIRMED)),
        Maintenance::BoundFences { .. } => Restarts::ReadOnly,
        Maintenance::Admit { .. } | Maintenance::SetMaxTtl { .. } => Restarts::Off,
        Maintenance::Repair { .. } => settings.restarts(),
    };

    // Nothing is locked, and creating a ledger could make a nearly full master evict a lock.
    let builder = quorumlock::__private::for_maintenance(Redlock::builder());
    session::run_on(builder, settings, restarts, None, work).await
}

async fn perform(
    redlock: &Redlock,
    settings: &Settings,
    action: &Maintenance,
) -> Result<Answer, Failure> {
    let (answers, done) = match action {
        Maintenance::Admit { place } => {
            let indices: Vec<usize> = place.iter().map(|place| usize::from(*place) - 1).collect();
            let answers = redlock.admit_masters(&indices).await?;
            warn_of_lost_periods(redlock, settings.restarts()).await?;
            (answers, "admitted")
        }
        Maintenance::Repair { accept_loss } => (repair(redlock, *accept_loss).await?, "done"),
        Maintenance::SetMaxTtl { ttl } => (redlock.set_max_ttl(*ttl).await?, "updated"),
        Maintenance::BoundFences { .. } => (redlock.bound_fence_storage().await?, "bounded"),
    };
    let lines: Vec<String> = answers
        .iter()
        .filter_map(|master| line(master, done))
        .collect();
    Ok(Answer {
        text: lines.join("\n"),
        json: Some(json!({"masters": answers.iter().map(master).collect::<Vec<_>>()})),
        ..Answer::only(Exit::Done)
    })
}

/// Says so if clients with the policy `restarts` refuse at-most-once jobs even after an admission.
async fn warn_of_lost_periods(redlock: &Redlock, restarts: Restarts) -> Result<(), Failure> {
    let diagnoses = redlock.diagnose(restarts).await?;
    let reached = diagnoses
        .iter()
        .filter(|diagnosis| diagnosis.membership != Membership::Unknown);

    if let Some(start) = lost_before(reached, quorum_of(diagnoses.len()), clock::wall()) {
        render::warn(&format!(
            "admitting has not changed that the records of periods that start before {} may be lost. \
             In such a period, an --at-most-once job without a record is still refused\n  \
             hint: if a refused job has not run in this period, `quorumlock forget JOB` lets it run",
            dates::show(start)
        ));
    }
    Ok(())
}

/// Says which quarantines a repair is about to wait for.
fn announce_waits(redlock: &Redlock) {
    let memberships = redlock.memberships();
    let must_fail = [Membership::Unknown, Membership::BadMarker]
        .iter()
        .any(|it| memberships.contains(it));
    let left = |membership| match membership {
        Membership::Quarantined { left } => Some(left),
        Membership::Undecided { left } if !must_fail => left,
        _ => None,
    };
    for (number, membership) in (1..).zip(memberships) {
        if let Some(left) = left(membership).filter(|left| left.as_millis() > 0) {
            render::complain(&format!(
                "waiting {} for the quarantine of master {number} to end",
                durations::show(left)
            ));
        }
    }
}

async fn repair(redlock: &Redlock, accept_loss: bool) -> Result<Vec<MasterAnswer>, Failure> {
    let result = repair_masters(redlock, accept_loss, || announce_waits(redlock)).await;
    if accept_loss {
        return Ok(result?);
    }

    result.map_err(|error| {
        // Accepting a loss helps with no other fault.
        let is_loss = error.masters().iter().all(|master| match master.answer() {
            Reply::Failed(fault) => fault.kind() == FaultKind::Unrepaired,
            _ => true,
        });
        let failure = Failure::from(error).adding("\n  hint: run `quorumlock doctor`");
        if !is_loss || failure.exit != Exit::Unavailable {
            return failure;
        }

        failure.adding("; if fencing tokens cannot jump, see --accept-loss")
    })
}

/// One master's line of output, in which `done` is the word for success.
fn line(master: &MasterAnswer, done: &str) -> Option<String> {
    let outcome = match master.answer() {
        Reply::Granted => done.to_owned(),
        Reply::Failed(fault) => format!("not {done}: {}", redact(&fault.to_string())),
        _ => return None,
    };
    Some(format!(
        "  {}  {}  {outcome}",
        master.index() + 1,
        master.address()
    ))
}
