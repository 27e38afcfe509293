//! A waiter's subscription to releases, and the state of each master's notifications (R11).

use super::Core;
use super::mailbox::Mailbox;
use super::request::Message;
use crate::master::{Fault, Keys};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// How long a subscription outlives its last waiter, in case the lock is passed back and forth.
const LINGER: Duration = Duration::from_millis(250);

/// Whether one master notifies this handle's waiters of releases.
///
/// Without notifications, waiters still make progress by polling.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum WakeUps {
    /// No task is waiting, so nothing is subscribed.
    Idle,
    /// The pub/sub connection is being opened.
    Connecting,
    /// Releases are notified at once.
    On,
    /// Subscribing failed for this reason, and will be retried.
    Off(Fault),
    /// The handle was built without wake-ups.
    Disabled,
}

impl fmt::Display for WakeUps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Idle => f.write_str("idle: no waiters"),
            Self::Connecting => f.write_str("connecting"),
            Self::On => f.write_str("on"),
            Self::Off(fault) => write!(f, "off: {fault}"),
            Self::Disabled => f.write_str("disabled"),
        }
    }
}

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
        let (keys, mailbox, linger) = (self.keys.clone(), Arc::clone(&self.mailbox), self.linger);
        if !self.core.is_forked() {
            self.core.post(Message::Unsubscribe(keys, mailbox, linger));
        }
    }
}
