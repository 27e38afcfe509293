//! Explains the assumptions and claims that a page names.

use crate::claims::Claim;

const ASSUMPTIONS: [(&str, &str); 8] = [
    (
        "A1",
        "The masters are independent, so that one fault costs only one vote.",
    ),
    (
        "A2",
        "A master keeps each key until it expires, so that it cannot vote twice.",
    ),
    (
        "A3",
        "Nobody steps the masters' wall clocks, by which keys expire.",
    ),
    (
        "A4",
        "Clock rates differ by less than the drift allowance, 1% of the TTL plus 2 ms.",
    ),
    (
        "A5",
        "A client's clock keeps counting while the client is paused or suspended.",
    ),
    (
        "A6",
        "A write arrives within the validity that was left when the client last checked its lock. No expiring lock can ensure this.",
    ),
    (
        "A7",
        "A group has at most its stated replicas, and none returns to a replaced primary from an old snapshot, so that only one primary gets its writes confirmed.",
    ),
    (
        "A8",
        "A slot migration in a Cluster is finished or fully reversed, without a failover, so that no lock is stranded on another shard.",
    ),
];

/// The assumptions that `note` names, with their meanings.
pub(super) fn assumptions_in(note: &str) -> Vec<(&'static str, &'static str)> {
    let is_named = |(name, _): &(&str, _)| {
        note.split(|c: char| !c.is_alphanumeric())
            .any(|word| word == *name)
    };
    ASSUMPTIONS.into_iter().filter(is_named).collect()
}

/// Why a claim matters, or what puts it to the test.
pub(super) fn explain(claim: &Claim) -> &'static str {
    match claim {
        Claim::OneHolder => {
            "Mutual exclusion. It compares the periods in which clients rely on the lock, not when their writes arrive."
        }
        Claim::Alive => {
            "A slow attempt can use up the whole TTL. The client must then not start its work."
        }
        Claim::InOrder => {
            "A late write would overwrite a newer holder's work. Only the account can reject it."
        }
        Claim::Once => "What the customer sees: one charge for each payment.",
        Claim::FencesGrow => {
            "The account can recognize a stale holder only if every later holder has a higher token."
        }
        Claim::OwnKeysOnly => {
            "A client whose key has expired must leave the next holder's key alone."
        }
        Claim::NothingLeft => {
            "Such a key blocks its master until it expires. An ordinary release does not test this."
        }
        Claim::Kept => {
            "Blocked application threads or a faulty minority of masters must not cost the holder its lock. A pause of a quarter of the TTL may, and so may a round that takes a fifth."
        }
        Claim::AtOnce => {
            "The restart quarantine must not delay masters that have never held a key."
        }
        Claim::Progress => {
            "Liveness. Outside temporary faults, some client must advance within one job, two TTLs and one quarantine. A client that gives up leaves this open."
        }
    }
}
