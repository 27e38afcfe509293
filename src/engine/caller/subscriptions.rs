//! A waiter's subscription to releases (R11).

use crate::engine::shared::{Core, Mailbox, Message};
use crate::master::Keys;
use std::sync::Arc;
use std::time::Duration;

/// How long a subscription outlives its last waiter, in case the lock is passed back and forth.
const LINGER: Duration = Duration::from_millis(250);

/// Delivers the releases of some keys to a mailbox until it is dropped.
pub(crate) struct Subscription<'a> {
    core: &'a Core,
    keys: Keys,
    mailbox: Arc<Mailbox>,
    linger: Duration,
}

impl<'a> Subscription<'a> {
    pub(crate) fn new(core: &'a Core, keys: &Keys, mailbox: &Arc<Mailbox>) -> Self {
        core.post(Message::Subscribe(keys.clone(), Arc::clone(mailbox)));
        Self {
            core,
            keys: keys.clone(),
            mailbox: Arc::clone(mailbox),
            linger: LINGER,
        }
    }

    /// Unsubscribes without lingering, because the next releases concern other waiters.
    pub(crate) fn cancel_now(mut self) {
        self.linger = Duration::ZERO;
    }
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        let keys = self.keys.clone();
        let mailbox = Arc::clone(&self.mailbox);
        let linger = self.linger;
        if !self.core.is_forked() {
            self.core.post(Message::Unsubscribe(keys, mailbox, linger));
        }
    }
}
