//! The three fencing checks (R23) as associated constants, so that the model checker can disable
//! each.
//!
//! The client always uses [`AllFenceRules`]; no setting or feature changes that.

use std::fmt::Debug;

/// The checks made in the second round of a fenced attempt.
pub trait FenceRules: Clone + Debug + 'static {
    /// Only masters whose grant was used in the maximum are raised and counted.
    ///
    /// Otherwise, after A's lock has passed to B, A's delayed SET can reach a third master, where A
    /// completes a larger token than B's.
    const RAISE_ONLY_USED: bool;
    /// A master accepts a raise only if its counter is below the token.
    ///
    /// Otherwise a master can pass from B to A, and back through a duplicated SET. B's raise then
    /// succeeds, and both get the same token.
    const COMPARE_COUNTER: bool;
    /// A master accepts a raise only from the client that holds the key there.
    ///
    /// Otherwise, after A's key has expired and B has acquired, A's late raise succeeds and fences
    /// off B, the real holder.
    const COMPARE_LOCK: bool;
}

/// All checks, as used by the client.
#[derive(Clone, Debug)]
pub enum AllFenceRules {}

impl FenceRules for AllFenceRules {
    const RAISE_ONLY_USED: bool = true;
    const COMPARE_COUNTER: bool = true;
    const COMPARE_LOCK: bool = true;
}
