//! The admission rules as associated constants, and a deployment's settings.
//!
//! The client always uses [`Full`]. The model checker defines types that each disable one rule, to
//! show that the rule is needed.

use super::super::{Drift, quorum_of};
use std::fmt::Debug;
use std::time::Duration;

/// How often a client with a long hold checks the markers, and from what age a hold is long.
pub const HOLD_CHECK: Duration = Duration::from_secs(1);
/// The shortest roll call: one [`HOLD_CHECK`], and as long again for the round trips of an objection.
/// That is all the time that a holder gets which cannot subscribe.
pub const ROLL_CALL: Duration = HOLD_CHECK.saturating_mul(2);

/// The admission rules that the model checker can disable individually.
pub trait Rules: Copy + Debug {
    /// A missing marker is acted on only with readings taken after the latest connect.
    const SECOND_READING: bool = true;
    /// A claim writes *fresh*, which is committed only once a quorum is *fresh*.
    const COMMIT_PHASE: bool = true;
    /// A claim leaves a quarantine as it is.
    const CLAIM_SPARES_QUARANTINE: bool = true;
    /// A *seen* marker older than the quarantine period counts towards the quorum of a commit.
    const AGED_SEEN_COUNTS: bool = true;
    /// A deployment is new only if 2(N − quorum) + 1 masters (all, for odd N) show no member.
    const FRESH_BY_ALL: bool = true;
    /// A promoted replica's age counts from when it is first seen, regardless of its uptime.
    const PROMOTED_IS_YOUNG: bool = true;
    /// The uptime is ignored for a process without a marker that may have been flushed.
    const FLUSHED_IS_YOUNG: bool = true;
    /// The uptime is ignored for a process without a marker while another master may have a lock.
    const REPLACED_IS_YOUNG: bool = true;
    /// Where the uptime is trusted, a quarantine counts from the start of the process.
    const QUARANTINE_FROM_START: bool = true;
    /// A marker from before a server's latest promotion does not admit it.
    const LINEAGE: bool = true;
    /// A client that has seen a master as a member objects to a roll call after a restart.
    const REMEMBERS_MEMBERS: bool = true;
    /// That objection ends once the loss is a whole quarantine ago.
    const OBJECTION_EXPIRES: bool = true;
    /// But a new process cannot date a loss to a time at which its predecessor still served.
    const AWAITS_PREDECESSOR: bool = true;
    /// Without `INFO`, a marker is void if the script that is recorded with it is gone.
    const RECORDED_SCRIPT: bool = true;
    /// It is also void if the script is gone by which this client knew the master.
    const KNOWN_SCRIPT: bool = true;
    /// A master that can evict its ledger votes only once that is a whole roll call old.
    const LEDGER_ROLL_CALL: bool = true;
    /// A roll call ends only once every subscribed handle has answered, or after a quarantine.
    const AWAITS_HOLDERS: bool = true;
    /// It lasts a whole quarantine while the trace of a detached lock is loaded.
    const AWAITS_DETACHED: bool = true;
    /// On a sole server, a holder puts its keys back instead of objecting to a flush.
    const PUTS_BACK: bool = true;
    /// It does so only if its socket has been subscribed since it saw those keys under a membership.
    const UNBROKEN_PRESENCE: bool = true;
    /// Replication is no reason to object to a flush of the process and the term that a client knows.
    const KNOWN_TERM: bool = true;
    /// Those two do not apply beside the trace of a holder that cannot subscribe.
    const HEEDS_UNSUBSCRIBED: bool = true;
    /// On a sole server, a holder also puts its keys back during a quarantine.
    const RECLAIMS: bool = true;
    /// It keeps them only if that quarantine is still running afterwards.
    const RECLAIM_NEEDS_QUARANTINE: bool = true;
    /// It needs the record that the quarantine has replaced no admission that it does not know.
    const RECLAIM_NEEDS_RECORD: bool = true;
    /// It puts nothing back on a server whose predecessor may still serve.
    const RECLAIM_AVOIDS_SUCCESSOR: bool = true;
    /// It makes one pass in each quarantine.
    const RECLAIMS_ONCE: bool = true;
    /// A marker is created only if a quorum has replied, and most other markers have its maximum TTL.
    const AGREED_TTL: bool = true;
    /// While the maximum TTL is being changed, the quarantine lasts for the longer of the two.
    const QUARANTINE_COVERS_BOTH_TTLS: bool = true;
}

/// All rules, as used by the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Full;

impl Rules for Full {}

/// How to treat masters that may have lost their data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum RestartPolicy {
    /// Quarantines them until every lock that they may have lost has expired.
    ///
    /// If all masters are reachable and none has a marker, they vote after a roll call.
    #[default]
    Usual,
    /// As `Usual`, but a roll call does not count.
    ///
    /// Masters vote once their uptime exceeds the maximum TTL, or after `quorumlock masters admit`.
    Strict,
    /// Reads markers but never writes them; for clients that only inspect.
    ReadOnly,
    /// Disables restart detection; for masters with `appendfsync always`.
    Off,
}

/// A deployment's admission settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdmissionConfig {
    /// How many masters are configured.
    pub masters: usize,
    /// The maximum TTL in whole milliseconds, which all clients must agree on.
    pub max_ttl: Duration,
    /// The allowance for clock drift.
    pub drift: Drift,
    /// How restarted masters are treated.
    pub policy: RestartPolicy,
    /// How long a roll call lasts at least, usually [`ROLL_CALL`].
    pub roll_call: Duration,
}

impl AdmissionConfig {
    /// The quorum of the configured masters.
    pub fn quorum(&self) -> usize {
        quorum_of(self.masters)
    }

    /// The quarantine period: the maximum TTL plus drift.
    pub fn quarantine(&self) -> Duration {
        let drift = self.drift.of(self.max_ttl);
        self.max_ttl.saturating_add(drift)
    }

    /// The wait for objections. After a whole quarantine period, no lost lock is left to report.
    pub(super) fn roll_call_period(&self) -> Duration {
        self.roll_call.min(self.quarantine())
    }

    /// How many masters must reply before a deployment can be treated as new.
    ///
    /// More than 2(N − quorum): for an odd N all of them.
    pub(crate) fn enough_for_fresh<R: Rules>(&self) -> usize {
        if R::FRESH_BY_ALL {
            2 * (self.masters - self.quorum()) + 1
        } else {
            self.quorum()
        }
    }
}
