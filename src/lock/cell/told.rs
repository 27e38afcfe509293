//! The end of a hold, and what is told of it.
//!
//! It deletes nothing, and tells without the hold's lock.

use super::Cell;
use std::sync::Arc;

impl Cell {
    /// Ends the hold without deleting anything: it lives on elsewhere.
    ///
    /// What of it is still on its way is waited for when the handle is closed: whoever lets the
    /// lock go elsewhere could come before it.
    pub(crate) fn give_up(self: &Arc<Self>) {
        self.end_hold();
        let (unanswered, until) = self.lock().withdraw_all(&self.keys);
        self.core.pool.mark(&unanswered, self.keys.first(), until);
        self.core.registry.remove(self);
        self.tell();
        self.leave_queue(None);
    }

    /// Ends the hold: no extension and no heal follows.
    pub(super) fn end_hold(&self) {
        let mut state = self.lock();
        let (ttl, loss) = (state.hold.lease().ttl(), state.hold.loss());
        state.hold.end();
        drop(state);
        self.trace.ended(ttl, loss);
    }
}
