//! Has a master answer, refuse or hold back chosen requests.
//!
//! A request is matched as its words with spaces between them, and with a script's name in place of
//! its text: `EVAL Swap 1 quorumlock:repair`. A master has one rule, which the next one replaces.

use super::until;
use crate::master::{Front, Memory, script_name};
use crate::simulation::faults::Rejecting;
use crate::simulation::world::World;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

pub(super) const FORBIDDEN: &str = "-NOPERM this user has no permissions\r\n";
pub(super) const FULL: &str = "-OOM command not allowed\r\n";
pub(super) const LOADING: &str = "-LOADING try again later\r\n";

pub(super) enum Action {
    Run,
    /// Sends this encoded reply instead.
    Reply(&'static str),
    Hold,
}

struct Interceptor<R> {
    server: Weak<Memory>,
    rule: R,
    faults: Rejecting,
}

impl<R: Fn(&Memory, &str) -> Action + Send + Sync> Front for Interceptor<R> {
    fn answer(
        &self,
        session: u64,
        request: &[Vec<u8>],
        run: &dyn Fn() -> Vec<u8>,
    ) -> Option<Vec<u8>> {
        let mut words = request.to_vec();
        if words[0] == b"EVAL" {
            words[1] = script_name(&words[1]).into();
        }

        let server = self.server.upgrade()?;
        match (self.rule)(&server, &String::from_utf8_lossy(&words.join(&b' '))) {
            Action::Run => self.faults.answer(session, request, run),
            Action::Reply(reply) => Some(reply.into()),
            Action::Hold => None,
        }
    }
}

pub(super) fn intercept(
    world: &World<'_>,
    master: usize,
    rule: impl Fn(&Memory, &str) -> Action + Send + Sync + 'static,
) {
    let server = Arc::downgrade(&world.servers[master]);
    let faults = Rejecting(Arc::clone(&world.faults), master);
    world.servers[master].put_behind(Arc::new(Interceptor {
        server,
        rule,
        faults,
    }));
}

/// Answers each request that contains one of these patterns with the reply beside it.
pub(super) fn answer(world: &World<'_>, master: usize, replies: &[(&'static str, &'static str)]) {
    let replies = replies.to_vec();
    intercept(world, master, move |_, request| {
        let found = replies
            .iter()
            .find(|(pattern, _)| request.contains(pattern));
        found.map_or(Action::Run, |(_, reply)| Action::Reply(reply))
    });
}

/// Holds back the requests that contain a pattern, and all that follow on their connections.
pub(super) struct Gate {
    server: Arc<Memory>,
    is_reached: Arc<AtomicBool>,
    is_open: Arc<AtomicBool>,
}

impl Gate {
    pub(super) fn before(world: &World<'_>, master: usize, pattern: &'static str) -> Self {
        let gate = Self {
            server: Arc::clone(&world.servers[master]),
            is_reached: Arc::default(),
            is_open: Arc::default(),
        };

        let is_reached = Arc::clone(&gate.is_reached);
        let is_open = Arc::clone(&gate.is_open);
        intercept(world, master, move |_, request| {
            if is_open.load(Relaxed) || !request.contains(pattern) {
                return Action::Run;
            }
            is_reached.store(true, Relaxed);
            Action::Hold
        });
        gate
    }

    pub(super) async fn reached(&self) {
        until(|| self.is_reached.load(Relaxed)).await;
    }

    pub(super) fn open(&self) {
        self.is_open.store(true, Relaxed);
        self.server.retry_blocked();
    }

    /// Runs `work`. Once that has reached the gate, runs `events` and opens it.
    pub(super) async fn interrupt<T>(
        &self,
        work: impl Future<Output = T>,
        events: impl Future<Output = ()>,
    ) -> T {
        let interruption = async {
            self.reached().await;
            events.await;
            self.open();
        };
        tokio::join!(biased; work, interruption).0
    }
}
