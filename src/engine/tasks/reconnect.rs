//! Reconnects to a master without the backoff, for [`InMemory::recover`](crate::InMemory::recover).

use super::TaskContext;
use crate::engine::client::{Replay, Status};
use crate::engine::shared::Membership;
use crate::master::ask;
use std::rc::Rc;
use std::sync::mpsc;

/// The first try may fail on the old socket, and the second on a handshake that was timing out.
const TRIES: usize = 3;

impl TaskContext {
    /// Marks `master` as connecting at once, so that later requests wait for it. Drops `running` when
    /// the master has answered and its admission is known, or that has failed.
    pub(crate) fn reconnect(self: &Rc<Self>, master: usize, running: mpsc::Sender<()>) {
        self.end_backoff(master);
        self.spawn(async move |engine| {
            engine.rejoined(master).await;
            drop(running);
        });
    }

    fn end_backoff(&self, master: usize) {
        let refusal = self.links()[master].check(Replay::Always);
        if let Err(fault) = refusal
            && !self.links()[master].is_up()
        {
            self.set_status(master, Status::Reconnecting(fault));
        }
    }

    async fn rejoined(&self, master: usize) {
        let deadline = self.connect_deadline();
        let is_tried = || !self.links()[master].is_connecting();
        let is_judged = || {
            self.voters().contains(master)
                || self.links().is_settled()
                    && self.core.memberships()[master] != Membership::Unknown
        };
        for _ in 0..TRIES {
            self.end_backoff(master);
            self.wait_until(deadline, is_tried).await;
            // Any reply proves that the socket is alive, and that pending deletes have run.
            let read = ask(&[b"GET", &self.group(master).marker_key()]);
            if self.query(master, read).await.is_ok() {
                return self.wait_until(deadline, is_judged).await;
            }
        }
    }
}
