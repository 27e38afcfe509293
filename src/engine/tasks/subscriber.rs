//! Release notifications: one pub/sub connection per master, open only while someone waits (R11).
//!
//! Invariant: a waiter learns of every confirmed and every lost subscription, in order.

use super::TaskContext;
use crate::engine::shared::{Mailbox, WakeUps};
use crate::master::{Fault, FaultKind, Key, Keys, Push, Subscriber};
use crate::quorum::wait::waiter::WaiterEvent;
use crate::quorum::{ErrorClass, Members, Moment, Retry};
use crate::sys::{clock, lock, random};
use futures_util::future::try_join_all;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::{sleep, timeout};

/// How long a connection without subscriptions stays open.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// How many channels are changed in one round trip.
const CHANGES_PER_ROUND: usize = 64;
/// The reconnect backoff after a transient error.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// The pause after a server has refused to subscribe.
const REFUSED_BACKOFF: Duration = Duration::from_secs(60);

pub(crate) struct Subscriptions {
    engine: Rc<TaskContext>,
    channels: RefCell<BTreeMap<Key, Channel>>,
    feeds: Vec<Feed>,
}

#[derive(Default)]
struct Channel {
    listeners: Vec<Arc<Mailbox>>,
    confirmed: Members,
    /// When it is dropped if it has no listeners.
    expires: Option<Moment>,
}

impl Channel {
    fn post(&self, event: WaiterEvent) {
        for mailbox in &self.listeners {
            mailbox.post(event);
        }
    }
}

/// The work of one master's subscriber.
#[derive(Default)]
struct Feed {
    /// The channels that were added or dropped; `None` without a connection.
    changed: RefCell<Option<BTreeSet<Key>>>,
    wake: Notify,
}

impl Subscriptions {
    pub(super) fn new(engine: &Rc<TaskContext>) -> Self {
        Self {
            engine: Rc::clone(engine),
            channels: RefCell::default(),
            feeds: (0..engine.quorum_config.masters)
                .map(|_| Feed::default())
                .collect(),
        }
    }

    pub(crate) fn add(&self, keys: &Keys, mailbox: &Arc<Mailbox>) {
        let mut channels = self.channels.borrow_mut();
        for key in keys.iter() {
            let channel = channels.entry(Arc::clone(key)).or_insert_with(|| {
                self.mark_changed(key);
                Channel::default()
            });
            channel.listeners.push(Arc::clone(mailbox));
            for master in channel.confirmed.iter() {
                mailbox.post(WaiterEvent::Subscribed(master));
            }
        }
    }

    fn mark_changed(&self, key: &Key) {
        for feed in &self.feeds {
            if let Some(changed) = &mut *feed.changed.borrow_mut() {
                changed.insert(Arc::clone(key));
            }
            feed.wake.notify_one();
        }
    }

    fn post(&self, key: &Key, event: WaiterEvent) {
        if let Some(channel) = self.channels.borrow_mut().get_mut(key) {
            if let WaiterEvent::Subscribed(master) = event {
                channel.confirmed.insert(master);
            }
            channel.post(event);
        }
    }

    fn handle_disconnected(&self, master: usize) {
        self.feeds[master].changed.take();
        for channel in self.channels.borrow_mut().values_mut() {
            if channel.confirmed.contains(master) {
                channel.confirmed.remove(master);
                channel.post(WaiterEvent::Unsubscribed(master));
            }
        }
    }

    pub(crate) fn unsubscribe(
        self: &Rc<Self>,
        keys: Keys,
        mailbox: &Arc<Mailbox>,
        linger: Duration,
    ) {
        let expires = Some(clock::now().plus(linger));
        for key in keys.iter() {
            if let Some(channel) = self.channels.borrow_mut().get_mut(key) {
                let listeners = &mut channel.listeners;
                listeners.retain(|listener| !Arc::ptr_eq(listener, mailbox));
                channel.expires = expires;
            }
        }

        let subscriptions = Rc::clone(self);
        self.engine.spawn(async move |_| {
            sleep(linger).await;
            let mut channels = subscriptions.channels.borrow_mut();
            // If a later waiter has come and gone, its own timer drops the channel.
            let is_unused =
                |channel: &Channel| channel.listeners.is_empty() && channel.expires == expires;
            for key in keys.iter() {
                if channels.get(key).is_some_and(is_unused) {
                    channels.remove(key);
                    subscriptions.mark_changed(key);
                }
            }
        });
    }

    /// Keeps `master` subscribed to the channels that have waiters. Never returns.
    pub(super) async fn run_subscriber(&self, master: usize) {
        let mut failures = 0_u32;
        loop {
            while self.channels.borrow().is_empty() {
                self.feeds[master].wake.notified().await;
            }
            self.set_wake_ups(master, WakeUps::Connecting);
            let result = Box::pin(self.listen(master, &mut failures)).await;
            self.handle_disconnected(master);
            if let Err(fault) = result {
                failures = failures.saturating_add(1);
                let backoff = Retry::new(MIN_BACKOFF, MAX_BACKOFF).pause(failures, random::draw());
                let pause = if is_permanent(&fault) {
                    REFUSED_BACKOFF
                } else {
                    backoff
                };
                self.set_wake_ups(master, WakeUps::Off(fault));
                sleep(pause).await;
            }
            self.set_wake_ups(master, WakeUps::Idle);
        }
    }

    fn set_wake_ups(&self, master: usize, state: WakeUps) {
        lock(&self.engine.core.advisory.wake_ups)[master] = state;
    }

    /// Runs one pub/sub connection until it fails or is no longer needed.
    async fn listen(&self, master: usize, failures: &mut u32) -> Result<(), Fault> {
        let (sender, mut pushes) = unbounded_channel();
        let endpoint = &self.engine.endpoints[master];
        let limit = self.engine.core.settings.connect_timeout;
        let group = self.engine.group(master);
        let endpoint = group.recall(endpoint, limit).await?;
        let subscriber =
            Subscriber::connect(&endpoint, limit, move |push| drop(sender.send(push))).await?;

        let deliver = async {
            loop {
                match pushes.recv().await {
                    Some(Push::Subscribed(key)) => self.post(&key, WaiterEvent::Subscribed(master)),
                    Some(Push::Released(key, release)) => {
                        self.post(&key, WaiterEvent::Released(master, release))
                    }
                    Some(Push::Closed) | None => return Fault::new(FaultKind::ConnectionLost),
                }
            }
        };

        tokio::select! {
            biased;
            result = self.sync_channels(master, &subscriber, failures) => result,
            fault = deliver => Err(fault),
        }
    }

    async fn sync_channels(
        &self,
        master: usize,
        subscriber: &Subscriber,
        failures: &mut u32,
    ) -> Result<(), Fault> {
        let channels = &self.channels;
        let feed = &self.feeds[master];
        // In paused time, an earlier disconnect can bear the present moment. It must not count, or
        // this would reconnect forever without letting the clock advance.
        let opened = clock::now().plus(Duration::from_nanos(1));

        // A new connection has no subscriptions, so every channel counts as changed.
        feed.changed
            .replace(Some(channels.borrow().keys().cloned().collect()));

        // Whatever made the command connection useless probably affects this one too.
        while !self.engine.links()[master].disconnected_since(opened) {
            let changed = feed.changed.replace(Some(BTreeSet::new()));
            let changed = Vec::from_iter(changed.unwrap_or_default());
            for keys in changed.chunks(CHANGES_PER_ROUND) {
                let is_wanted = |key: &Key| channels.borrow().contains_key(key);
                let changes = keys
                    .iter()
                    .map(|key| subscriber.set_subscribed(key, is_wanted(key)));
                try_join_all(changes).await?;
                *failures = 0;
            }
            self.set_wake_ups(master, WakeUps::On);

            if timeout(IDLE_TIMEOUT, feed.wake.notified()).await.is_err()
                && channels.borrow().is_empty()
            {
                break;
            }
        }
        Ok(())
    }
}

/// Whether the server forbids pub/sub or lacks RESP3, so that retrying soon is pointless.
fn is_permanent(fault: &Fault) -> bool {
    match fault.kind() {
        FaultKind::Protocol => true,
        FaultKind::Server => !fault.to_string().contains("max number of clients"),
        kind => kind.error_class() == ErrorClass::Permanent,
    }
}
