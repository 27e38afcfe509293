//! The protocol's rules as associated constants, so that an ablation can disable one.
//!
//! The library never uses this module. Most rules are disabled in the laboratory's client, outside
//! the state machines. Fencing and admission rules are type parameters of the machines.

use quorumlock::quorum::{self, AllFenceRules, FenceRules, Full};

/// A compile-time rule set. Every rule is enabled by default.
pub(crate) trait Rules: 'static {
    /// Every attempt uses a fresh owner token.
    const FRESH_TOKEN: bool = true;
    /// The client's clock counts time spent in suspension.
    const COUNTS_SUSPENSION: bool = true;
    /// The quorum is a majority of the configured masters, not of the connected ones.
    const CONFIGURED_QUORUM: bool = true;
    /// The attempt's duration is subtracted from the validity.
    const COUNTS_ELAPSED: bool = true;
    /// A drift allowance is subtracted from the validity.
    const ALLOWS_DRIFT: bool = true;
    /// An attempt times out if replies do not arrive.
    const TIMES_OUT: bool = true;
    /// The validity is checked again before the lock is returned to the caller.
    const CHECKS_HAND_OVER: bool = true;
    /// A failed attempt is rolled back on the masters that granted it.
    const ROLLS_BACK: bool = true;
    /// A failed attempt is also rolled back on masters that have not replied.
    const ROLLS_BACK_UNANSWERED: bool = true;
    /// A rollback sends its script's text (EVAL), not its hash (EVALSHA).
    const UNDO_IS_WHOLE: bool = true;
    /// An unacknowledged delete is resent on the next connection.
    const REPEATS_UNDOS: bool = true;
    /// An extension compares the owner token.
    const EXTENSION_COMPARES: bool = true;
    /// An extension never shortens the expiry.
    const EXTENSION_LENGTHENS: bool = true;
    /// A held lock's key is recreated on masters that lack it.
    const HEALS: bool = true;
    /// A lost lock is never revived.
    const LOST_IS_FINAL: bool = true;
    /// The watchdog keeps running while the application blocks.
    const WATCHDOG_APART: bool = true;
    /// A release compares the owner token.
    const RELEASE_COMPARES: bool = true;
    /// Masters that may have lost data are quarantined.
    const QUARANTINE: bool = true;
    /// A lost fencing counter is restored from the other masters before it is used.
    const RESTORES_COUNTERS: bool = true;
    /// The rules for issuing fencing tokens.
    type Fencing: FenceRules;
    /// The rules for admitting masters.
    type Admission: quorum::Rules;
}

/// The full rule set, as implemented by the library.
#[derive(Clone, Copy, Debug)]
pub(crate) enum All {}

impl Rules for All {
    type Fencing = AllFenceRules;
    type Admission = Full;
}
