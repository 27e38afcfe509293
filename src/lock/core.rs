//! What all handles and guards of one deployment share, and what ends with the last of them.

use super::queue::Queue;
use super::watchdog::{Command, Registry};
use crate::driver::{Pool, clock};
use crate::error::{Error, ErrorKind};
use crate::master::{Key, Keys};
use crate::quorum::{BadInput, Drift, Fence, Lease, Loss, Retry, check_key, sort_keys};
use crate::telemetry::Telemetry;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::thread::ThreadId;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;

/// How long the drop of the last handle waits for undos that are still unanswered (R22).
const LAST_DROP: Duration = Duration::from_millis(50);

/// The TTL unless another is asked for, or none so long is allowed.
///
/// Long enough that a busy host's pauses do not lose the lock, short enough that a crashed
/// holder's resource is free again within half a minute.
const DEFAULT_TTL: Duration = Duration::from_secs(30);

/// What all handles and guards of one deployment share.
pub(crate) struct Core {
    pub(crate) pool: Arc<Pool>,
    pub(crate) prefix: Arc<[u8]>,
    pub(crate) drift: Drift,
    pub(crate) longest_ttl: Duration,
    pub(crate) retry: Retry,
    pub(crate) registry: Registry,
    /// Who waits for what in this process.
    pub(crate) queue: Queue,
    pub(crate) telemetry: Arc<Telemetry>,
    /// The process that built the handle; a fork of it sends nothing (R30).
    process: u32,
    closed: AtomicBool,
}

impl Core {
    pub(crate) fn new(
        pool: Arc<Pool>,
        prefix: Arc<[u8]>,
        drift: Drift,
        longest_ttl: Duration,
        retry: Retry,
    ) -> Self {
        Self {
            telemetry: Telemetry::new(pool.masters.iter().map(|m| Arc::clone(&m.address))),
            pool,
            prefix,
            drift,
            longest_ttl,
            retry,
            registry: Registry::new(),
            queue: Queue::default(),
            process: std::process::id(),
            closed: AtomicBool::new(false),
        }
    }

    /// Whether this process is a fork of the one that built the handle.
    pub(crate) fn is_forked(&self) -> bool {
        std::process::id() != self.process
    }

    /// Refuses new acquisitions from here on.
    pub(crate) fn close(&self) {
        self.closed.store(true, Ordering::Release);
        self.queue.tell_all();
    }

    /// Whether a lock may be acquired through this handle at all.
    pub(crate) fn check_open(&self) -> Result<(), Error> {
        if self.is_forked() {
            return Err(Error::closed(
                "this process is a fork of the one that built the handle",
            ));
        }
        if self.registry.is_dead() {
            return Err(Error::closed(
                "the watchdog has died: nothing would extend a lock or tell its loss",
            ));
        }
        if self.closed.load(Ordering::Acquire) {
            return Err(Error::closed("the handle was closed"));
        }
        Ok(())
    }

    /// The key of a resource, checked (R28).
    pub(crate) fn key_of(&self, resource: &Key) -> Result<Key, Error> {
        if resource.is_empty() {
            return Err(Error::bad_input(BadInput::EmptyResource));
        }
        let key = self.prefixed(resource);
        check_key(&key).map_err(Error::bad_input)?;
        Ok(key)
    }

    /// The keys of what is locked as one, checked and in their own order (R20, R28).
    pub(crate) fn keys_of(&self, resources: &Keys) -> Result<Keys, Error> {
        if let Keys::One(resource) = resources {
            return self.key_of(resource).map(Keys::One);
        }
        if resources.iter().any(|resource| resource.is_empty()) {
            return Err(Error::bad_input(BadInput::EmptyResource));
        }
        let prefixed = |resource| self.prefixed(resource);
        let mut keys: Vec<Key> = resources.iter().map(prefixed).collect();
        sort_keys(&mut keys).map_err(Error::bad_input)?;
        Ok(Keys::of(keys))
    }

    /// Says of a refusal that this very handle holds what is in the way, if it does.
    pub(crate) fn told_whose(&self, error: Error, keys: &Keys) -> Error {
        let held = match error.kind() {
            ErrorKind::Held | ErrorKind::GaveUp => self.queue.held(keys),
            _ => return error,
        };
        // Masters may name different keys; only the one that the error reports counts. If no master
        // was asked, the conflict is with whatever this handle holds.
        let reported = error.in_the_way();
        let conflicts = |key: &Key| reported.is_none_or(|name| *name == *self.resource_of(key));
        if held.iter().any(conflicts) {
            error.by_this_handle()
        } else {
            error
        }
    }

    /// The resource of a key.
    pub(crate) fn resource_of(&self, key: &Key) -> Key {
        if self.prefix.is_empty() {
            return Arc::clone(key);
        }
        Arc::from(key.get(self.prefix.len()..).unwrap_or_default())
    }

    /// Puts numbers that are in the order of the keys into the caller's.
    pub(crate) fn as_named(&self, resources: &Keys, keys: &Keys, of: &[Fence]) -> Box<[Fence]> {
        let place = |name: &Key| {
            let name = &**name;
            let own = |key: &Key| key.get(self.prefix.len()..).unwrap_or_default().cmp(name);
            keys.as_slice().binary_search_by(own)
        };
        let numbers = resources
            .iter()
            .filter_map(|name| of.get(place(name).ok()?).copied());
        numbers.collect()
    }

    fn prefixed(&self, resource: &Key) -> Key {
        if self.prefix.is_empty() {
            Arc::clone(resource)
        } else {
            [&*self.prefix, &**resource].concat().into()
        }
    }

    /// The TTL of a request that asks for this one, or for none.
    pub(crate) fn ttl(&self, asked: Option<Duration>) -> Duration {
        asked.unwrap_or(DEFAULT_TTL.min(self.longest_ttl))
    }

    /// A TTL, checked (R28).
    pub(crate) fn lease(&self, ttl: Duration) -> Result<Lease, Error> {
        Lease::new(ttl, self.drift, self.longest_ttl).map_err(Error::bad_input)
    }
}

impl fmt::Debug for Core {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let masters: Vec<&str> = self
            .pool
            .masters
            .iter()
            .map(|master| &*master.address)
            .collect();
        f.debug_struct("Core")
            .field("masters", &masters)
            .field("members", &self.pool.admitting.memberships(clock::now()))
            .finish_non_exhaustive()
    }
}

/// Kept by every handle and guard; the drop of the last one drains and ends the service thread.
#[derive(Debug)]
pub(crate) struct Life {
    core: Arc<Core>,
    commands: UnboundedSender<Command>,
    service: ThreadId,
}

impl Life {
    pub(crate) fn new(
        core: Arc<Core>,
        commands: UnboundedSender<Command>,
        service: ThreadId,
    ) -> Self {
        Self {
            core,
            commands,
            service,
        }
    }

    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.core
    }

    /// Asks the service thread for something; `false` if it is gone.
    pub(crate) fn ask(&self, command: Command) -> bool {
        self.commands.send(command).is_ok()
    }
}

impl Drop for Life {
    fn drop(&mut self) {
        // In a fork there is no service thread, and its locks may be held for ever.
        if self.core.is_forked() {
            return;
        }
        let (done, drained) = mpsc::sync_channel(1);
        let asked = self.ask(Command::End {
            at_most: LAST_DROP,
            done,
        });
        // On the service thread itself nobody would answer.
        if asked && std::thread::current().id() != self.service {
            // A drop has nobody to tell that time ran out; `close` has.
            drained.recv_timeout(LAST_DROP).unwrap_or_default();
        }
    }
}

/// A loss that is known without asking anybody: this process is a fork.
pub(crate) fn fork_loss(core: &Core) -> Option<Loss> {
    core.is_forked().then_some(Loss::Forked)
}
