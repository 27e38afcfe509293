//! One lock: taking it, keeping it, writing under it and releasing it.

pub(super) mod acquire;
pub(super) mod commit;
mod fence;
pub(super) mod guard;
pub(super) mod state;
