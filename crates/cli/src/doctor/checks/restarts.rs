//! Checks restart quarantine and possible loss of fencing counters.
//!
//! Only reads the restart markers; the next acquiring client makes the actual decision.

use std::time::Duration;

use quorumlock::Restarts;
use quorumlock::quorum::{Drift, Marker, MarkerState};

use crate::doctor::findings::{Finding, named, on, unknown};
use crate::doctor::readings::{Deployment, Info, Server};
use crate::durations::show;

/// A master's admission state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Admission {
    /// May vote. `whole` means that it has never lost data.
    Voting { whole: bool },
    /// Quarantined for this much longer.
    Quarantined(Duration),
    /// Not yet admitted by any client.
    New,
    /// Admitted with this different maximum TTL.
    OtherTtl(Duration),
    /// The marker is malformed.
    InvalidMarker,
}

fn admission(deployment: &Deployment, server: &Server) -> Option<Admission> {
    let text = server.marker.as_ref().ok()?;
    let info = server.info.as_ref().ok()?;
    let now = server.clock.as_ref().ok()?[1].server_time;
    let Some(text) = text else {
        return Some(Admission::New);
    };
    let Ok(marker) = Marker::parse(text) else {
        return Some(Admission::InvalidMarker);
    };
    let longest = deployment.longest_ttl;
    if marker.longest_ttl != longest {
        return Some(Admission::OtherTtl(marker.longest_ttl));
    }
    let all = longest.saturating_add(Drift::default().of(longest));
    if marker.state != MarkerState::Member {
        return Some(Admission::New);
    }
    if info.get("run_id") != Some(marker.run_id.as_str()) {
        return Some(Admission::Quarantined(all));
    }
    let since = Duration::from_millis(marker.since.as_millis());
    let left = since.saturating_add(all).saturating_sub(now);
    Some(if left.is_zero() {
        Admission::Voting {
            whole: since.is_zero(),
        }
    } else {
        Admission::Quarantined(left)
    })
}

fn admissions(deployment: &Deployment) -> Vec<(usize, Admission)> {
    let of = |(index, server)| Some((index, admission(deployment, server)?));
    let mut found: Vec<(usize, Admission)> = deployment.reached().filter_map(of).collect();
    // In an established deployment, a master without a marker restarted empty or was just added.
    let is_old = found.iter().any(|(_, admission)| {
        matches!(
            admission,
            Admission::Voting { .. } | Admission::Quarantined(_)
        )
    });
    let longest = deployment.longest_ttl;
    for (_, admission) in found
        .iter_mut()
        .filter(|(_, admission)| is_old && *admission == Admission::New)
    {
        *admission = Admission::Quarantined(longest.saturating_add(Drift::default().of(longest)));
    }
    found
}

pub(super) fn members(deployment: &Deployment) -> Vec<Finding> {
    if deployment.restarts == Restarts::Off {
        return vec![unwatched(deployment)];
    }
    let admissions = admissions(deployment);
    let what = "whether the master restarted";
    let fix = "Allow +info +time +get +set +eval ~quorumlock:member, which clients need to detect restarts.";
    let mut findings = unknown("restarts", deployment, what, fix, |server| {
        server.marker.as_ref().err().or(server.clock.as_ref().err())
    });
    for (index, admission) in &admissions {
        let who = on(deployment, &[*index]);
        match admission {
            Admission::OtherTtl(other) => {
                let what = format!(
                    "The maximum TTL is {} {who}, but {} on this client.",
                    show(*other),
                    show(deployment.longest_ttl)
                );
                findings.push(Finding::danger("restarts", &[*index], what).with_advice(
                    "Clients with a different maximum TTL ignore its votes, because they cannot determine a safe quarantine period.",
                    "Use the same --max-ttl (QUORUMLOCK_MAX_TTL) on all clients. To change it, stop them, wait out the old value, and run `quorumlock masters admit`.",
                ));
            }
            Admission::InvalidMarker => {
                let what = format!("The key quorumlock:member holds an invalid value {who}.");
                findings.push(Finding::danger("restarts", &[*index], what).with_advice(
                    "This key is the restart marker. Without a valid one, the master cannot vote.",
                    "Find the program that writes it, delete the key, and wait for the maximum TTL.",
                ));
            }
            Admission::Voting { .. } | Admission::Quarantined(_) | Admission::New => {}
        }
    }
    findings.extend(quarantined(deployment, &admissions));
    findings.extend(not_admitted(deployment, &admissions));
    if findings.is_empty() && deployment.is_all(admissions.len()) {
        let new = admissions
            .iter()
            .all(|(_, admission)| *admission == Admission::New);
        findings.push(Finding::ok(
            "restarts",
            if new {
                "New deployment: no lock has been acquired yet. (If all masters restarted empty, fencing counters were reset.)"
            } else {
                "No master restarted recently."
            },
        ));
    }
    findings
}

/// Reports a deployment with no admitted master that clients cannot treat as new, because masters
/// are missing or the policy is strict. Each master then votes once its uptime reaches the maximum
/// TTL.
fn not_admitted(deployment: &Deployment, admissions: &[(usize, Admission)]) -> Option<Finding> {
    let (all, quorum) = (deployment.masters.len(), deployment.quorum());
    let strict = deployment.restarts == Restarts::Strict;
    let is_new = admissions.iter().all(|(_, it)| *it == Admission::New);
    // Fewer replies could have missed an admitted majority.
    let is_believed = !strict && admissions.len() > 2 * (all - quorum);
    if !is_new || is_believed {
        return None;
    }
    let longest = deployment.longest_ttl;
    let needed = longest.saturating_add(Drift::default().of(longest));
    // A master that does not report its uptime is unwatched and may vote.
    let young = |server: &Server| {
        let age = server.info.as_ref().ok().and_then(age);
        age.map_or(Duration::ZERO, |age| needed.saturating_sub(age))
    };
    let mut left: Vec<(Duration, usize)> = deployment
        .reached()
        .map(|(index, server)| (young(server), index))
        .collect();
    left.sort_unstable();
    let (until, _) = *left.get(quorum - 1)?;
    if until.is_zero() {
        return None;
    }
    let mut indices: Vec<usize> = left
        .iter()
        .filter_map(|(left, index)| (!left.is_zero()).then_some(*index))
        .collect();
    indices.sort_unstable();
    let what = format!(
        "Not admitted yet: {}. No lock can be acquired for another {}.",
        named(deployment, &indices),
        show(until)
    );
    let (why, fix) = if strict {
        (
            "With --restarts strict, masters without a restart marker are assumed to have lost locks.",
            "Wait.",
        )
    } else {
        (
            "A new deployment is usable immediately only if all its masters are reachable. Otherwise it cannot be distinguished from one that lost data.",
            "Start the missing masters, or wait.",
        )
    };
    let fix = format!("{fix} If the servers have never been used, run `quorumlock masters admit`.");
    Some(Finding::danger("restarts", &indices, what).with_advice(why, &fix))
}

/// The server's uptime.
fn age(info: &Info) -> Option<Duration> {
    let seconds = info.get("uptime_in_seconds")?.parse().ok()?;
    Some(Duration::from_secs(seconds))
}

/// With restart detection off, reports masters that started recently.
fn unwatched(deployment: &Deployment) -> Finding {
    let young = deployment
        .with_info()
        .filter_map(|(index, _, info)| (age(info)? < deployment.longest_ttl).then_some(index));
    let young: Vec<usize> = young.collect();
    if young.is_empty() {
        let what = "Restart detection is disabled (--restarts off).".to_owned();
        return Finding::note("restarts", what);
    }
    let what = format!(
        "Started less than {} ago and not quarantined (--restarts off): {}.",
        show(deployment.longest_ttl),
        named(deployment, &young)
    );
    Finding::warning("restarts", &young, what).with_advice(
        "If it lost locks that are still held, another client can acquire them.",
        "Fsync every write (appendonly yes, appendfsync always), or remove --restarts off.",
    )
}

/// Reports quarantined masters: a warning while the rest form a quorum, otherwise a danger.
fn quarantined(deployment: &Deployment, admissions: &[(usize, Admission)]) -> Option<Finding> {
    let out = admissions
        .iter()
        .filter_map(|(index, admission)| match admission {
            Admission::Quarantined(left) => Some((*index, *left)),
            _ => None,
        });
    let (indices, left): (Vec<usize>, Vec<Duration>) = out.unzip();
    let longest = left.into_iter().max()?;
    let who = named(deployment, &indices);
    let what = format!(
        "Recently restarted or added: {who}. Quarantined for another {}.",
        show(longest)
    );
    let fix = "Wait. The quarantine starts when a client first requests a lock there (such as `quorumlock run check -- true`). Let it end before restarting another master. If the server has never been used, run `quorumlock masters admit`.";
    let voting = deployment.reached().count() - indices.len();
    Some(if voting < deployment.quorum() {
        Finding::danger("restarts", &indices, what).with_advice(
            "Too few masters remain for a quorum, so no lock can be acquired until then.",
            fix,
        )
    } else {
        Finding::warning("restarts", &indices, what)
            .with_advice("It may have lost locks that are still held.", fix)
    })
}

pub(super) fn counters(deployment: &Deployment) -> Vec<Finding> {
    let admissions = admissions(deployment);
    let was_used = |(_, admission): &(usize, Admission)| {
        matches!(
            admission,
            Admission::Voting { .. } | Admission::Quarantined(_)
        )
    };
    let whole = admissions
        .iter()
        .filter(|(_, admission)| *admission == Admission::Voting { whole: true })
        .count();
    let unseen = deployment.masters.len() - admissions.len();
    if deployment.restarts == Restarts::Off
        || !admissions.iter().any(was_used)
        || whole + unseen >= deployment.quorum()
    {
        return Vec::new();
    }
    let what = "Fencing tokens may repeat: most masters have been restarted or manually admitted."
        .to_owned();
    vec![Finding::note("fences", what).with_advice(
        "A restarted master cannot prove that it kept every counter. A resource that was not locked between the restarts may get a duplicate token; guards report this as fence_may_repeat.",
        "No action is needed if locks are unfenced, or if every write was on disk at each restart (appendonly yes, appendfsync always, and a `default` user with its permissions), which cannot be verified afterwards. If a resource rejects new holders, run `quorumlock raise-fence RESOURCE --seen N` with the highest token it has seen.",
    )]
}
