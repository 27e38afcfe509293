//! The properties of any two valid fencing tokens.
//!
//! - They differ, and a token that was valid before the other attempt began is the smaller one.
//! - On every master whose grant both used, their order matches the order of the key placements
//!   that they rely on. A token relies on the placement that was current when the master accepted
//!   its raise or, if no raise was needed, on the one that produced the grant.
//!
//! A *placement* is one successful SET on a master. A token is *exposed* if a master lost its data
//! before the token was stored widely enough to survive that. An exposed token guarantees nothing,
//! and lock order is checked only if neither token is exposed.

use super::super::engine::Successor;
use super::super::report::{CoverageEvent, Property};
use super::super::symmetry::{MASTER_IDS, has};
use super::Fences;
use super::state::State;
use crate::claims::Claim;
use crate::rules::Rules;

impl<R: Rules, const N: usize> Fences<R, N> {
    /// Compares a token that has just become valid with all other valid tokens.
    pub(super) fn judge(&self, after: &mut Successor<State<N>>, attempt: u8) {
        let others = Self::attempts().filter(|other| *other != attempt);
        for other in others.filter(|other| self.status(&after.state, *other).is_valid) {
            let state = &after.state;
            let was_before =
                |first: u8, second: u8| state.earlier[usize::from(second)] & 1 << first != 0;
            let (is_later, is_earlier) = (was_before(other, attempt), was_before(attempt, other));
            after.happened.note(CoverageEvent::Compared);
            after
                .happened
                .note_if(is_later || is_earlier, CoverageEvent::Succeeded);
            let [own, its] = [attempt, other].map(|of| self.status(state, of));
            let [own_safe, its_safe] = [attempt, other].map(|of| !state.exposed[usize::from(of)]);
            let repeats = own.number == its.number && (own_safe || its_safe);
            let regresses = is_later && its_safe && own.number < its.number
                || is_earlier && own_safe && its.number < own.number;
            if repeats || regresses {
                after.broken = Some(Property::Of(Claim::FencesGrow));
                return;
            }
            let common = MASTER_IDS
                .into_iter()
                .filter(|m| has(own.used & its.used, *m));
            let mut by_lock = common.map(|master| {
                let links = &state.masters[usize::from(master)].links;
                let [own, its] = [attempt, other].map(|of| links[usize::from(of)].relies);
                own.cmp(&its)
            });
            if own_safe && its_safe && by_lock.any(|order| order != own.number.cmp(&its.number)) {
                after.broken = Some(Property::LockOrder);
            }
        }
    }
}
