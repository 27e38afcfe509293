//! One request's wait: its place in the queue, what it listens to, and its pauses (R11, R12, R14).
//!
//! It decides nothing: `quorum::Waiting` says when to try, `queue.rs` whose turn it is.

use super::core::Core;
use super::queue::{Ahead, Place};
use crate::driver::{KeyFound, Listening, News, clock, hear, random};
use crate::error::Error;
use crate::master::{Key, Keys};
use crate::quorum::{Approach, Members, Moment, Next, Patience, Waiting, expected_free, number_of};
use crate::telemetry::AcquireTrace;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// One request's wait, from before its first attempt until it is over.
pub(crate) struct Wait<'a> {
    core: &'a Arc<Core>,
    keys: Keys,
    ttl: Duration,
    waiting: Waiting,
    /// None for a single try, which waits for nobody.
    place: Option<Place<'a>>,
    listening: Vec<Listening>,
    /// Nobody was asked, since this handle itself was the holder.
    behind_own: bool,
    began: Moment,
    /// When it is told that this very handle is the holder; none once that was asked.
    ask_whose_at: Option<Moment>,
}

/// What comes of waiting.
pub(crate) enum Turn {
    /// Try now, in this way.
    Try(Approach),
    /// The caller's time is up.
    Over,
}

/// Code of the caller that hears what each refused attempt was told.
#[derive(Clone)]
pub(crate) struct OnRefusal(Arc<dyn Fn(&Error) + Send + Sync>);

impl OnRefusal {
    pub(crate) fn new(heard: impl Fn(&Error) + Send + Sync + 'static) -> Self {
        Self(Arc::new(heard))
    }

    pub(crate) fn tell(&self, error: &Error) {
        (self.0)(error);
    }
}

impl fmt::Debug for OnRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OnRefusal")
    }
}

impl<'a> Wait<'a> {
    /// Takes a place in the queue.
    ///
    /// # Errors
    /// Who only tries once does not wait for others: who stands before it.
    pub(crate) fn begin(
        core: &'a Arc<Core>,
        keys: Keys,
        patience: Patience,
        ttl: Duration,
    ) -> Result<Self, Ahead> {
        let began = clock::now();
        let place = match patience {
            Patience::Once => match core.queue.waiting_for(&keys) {
                Some(ahead) => return Err(ahead),
                None => None,
            },
            Patience::AtMost(_) | Patience::Forever => {
                let route = core.pool.route();
                Some(core.queue.enter(keys.clone(), route))
            }
        };
        Ok(Self {
            core,
            keys,
            ttl,
            waiting: Waiting::begin(core.retry, patience, core.pool.terms.masters, began),
            place,
            listening: Vec::new(),
            behind_own: false,
            began,
            ask_whose_at: Some(began.plus(ttl)),
        })
    }

    /// Waits until it is this request's turn to ask for the first time.
    ///
    /// # Errors
    /// The handle was closed meanwhile.
    pub(crate) async fn turn(&mut self, trace: &AcquireTrace) -> Result<Turn, Error> {
        let Some(place) = &self.place else {
            return Ok(self.attempt());
        };
        while !place.is_head() {
            if self.is_over() {
                return Ok(Turn::Over);
            }
            rest(place, sooner(self.waiting.deadline(), self.ask_whose_at)).await;
            self.core.check_open()?;
            ask_whose(self.core, &self.keys, trace, &mut self.ask_whose_at);
            // What was told to somebody who asks nobody is of no use.
            drop(place.mailbox.take());
        }
        if place.is_behind_own() {
            self.behind_own = true;
            let next = self.waiting.handle_held_here(clock::now(), random::draw());
            return self.pause(next, trace).await;
        }
        Ok(self.attempt())
    }

    /// An attempt was refused: waits until the next one, if there is one.
    ///
    /// # Errors
    /// The handle was closed meanwhile.
    pub(crate) async fn after_refusal(&mut self, trace: &AcquireTrace) -> Result<Turn, Error> {
        if let Some(from) = self.core.pool.admitting.votes_from() {
            self.waiting.handle_barred_until(from, random::draw());
        }
        let pool = &self.core.pool;
        let timeout = pool.terms.timeout_for(self.ttl);
        self.waiting.handle_pace(pool.pace().patience(timeout));
        let next = self.waiting.handle_refusal(clock::now(), random::draw());
        if next == Next::GiveUp {
            return Ok(Turn::Over);
        }
        if self.waiting.wants_to_listen() {
            self.listen();
        } else if !self.listening.is_empty() {
            self.listening.drain(..).for_each(Listening::end_at_once);
            self.read_mail();
            self.waiting.handle_deaf();
        }
        self.pause(next, trace).await
    }

    /// Begins to listen for releases, unless it does so already.
    fn listen(&mut self) {
        let core = self.core;
        if core.retry.one_first() {
            let (pool, now) = (&core.pool, clock::now());
            let lead = pool.asked_first(pool.route(), self.keys.first(), Members::NONE, now);
            self.waiting.hearing().set_lead(lead);
        }
        if let Some(place) = &self.place
            && self.listening.is_empty()
        {
            let begin = |key| Listening::begin(&self.core.pool, key, &place.mailbox);
            self.listening = self.keys.iter().filter_map(begin).collect();
        }
    }

    /// The master that was asked first denied, and no other was asked.
    pub(crate) fn handle_denied_alone(&mut self, by: Members) {
        for master in by.iter() {
            let hearing = self.waiting.hearing();
            hearing.handle_denied_alone(master, clock::now());
        }
    }

    /// These resources are in the way.
    pub(crate) fn handle_denied(&self, denied: &[(usize, Key)]) {
        if let Some(place) = &self.place {
            place.waits_for(denied.iter().map(|(_, key)| Arc::clone(key)).collect());
        }
    }

    /// The master that was asked first granted, and a quorum did not.
    pub(crate) fn handle_lead_lost(&mut self) {
        self.waiting.handle_lead_lost();
    }

    /// Fewer masters denied than it takes to refuse: others failed.
    pub(crate) fn handle_failures(&mut self) {
        self.waiting.handle_failures();
    }

    /// Whether a look at the masters that denied is worth its commands.
    ///
    /// Asked between the refusal and [`after_refusal`](Self::after_refusal).
    pub(crate) fn wants_look(&self) -> bool {
        self.waiting.wants_hint()
    }

    /// What a look found on the masters that denied.
    pub(crate) fn handle_look(&mut self, found: &[KeyFound], free: usize) {
        let left: Vec<Duration> = found
            .iter()
            .filter_map(|found| match found {
                KeyFound::Value(_, left) => *left,
                KeyFound::Free | KeyFound::OtherType | KeyFound::Failed(_) => None,
            })
            .collect();
        if let Some(holder) = self.only_holder(found) {
            self.waiting.handle_holder(number_of(holder));
        }
        let gone = |found: &&KeyFound| matches!(found, KeyFound::Free);
        let free = free + found.iter().filter(gone).count();
        let now = clock::now();
        let quorum = self.core.pool.terms.quorum();
        let hint = if found.iter().all(|found| matches!(found, KeyFound::Free)) {
            Some(now)
        } else {
            expected_free(&left, free, quorum, now)
        };
        self.waiting.handle_hint(hint, now, random::draw());
        if found.iter().any(KeyFound::is_no_lock) {
            self.waiting.handle_strange();
        }
    }

    /// Whose token stands on all masters that were looked at; of a set, any resource may be in the way.
    fn only_holder<'f>(&self, found: &'f [KeyFound]) -> Option<&'f [u8]> {
        let mut tokens = found.iter().filter_map(|found| match found {
            KeyFound::Value(token, _) => Some(token.as_slice()),
            KeyFound::Free | KeyFound::OtherType | KeyFound::Failed(_) => None,
        });
        let first = tokens.next().filter(|_| self.keys.len() == 1)?;
        tokens.all(|token| token == first).then_some(first)
    }

    /// Tells those behind what an attempt of this one was told.
    pub(crate) fn share(&self, refused: &Error) {
        if let Some(place) = &self.place {
            place.note_refusal(refused);
        }
    }

    /// Who stands before this request.
    pub(crate) fn ahead(&self) -> Ahead {
        self.place.as_ref().map_or(
            Ahead {
                waiters: 0,
                refused: None,
            },
            Place::ahead,
        )
    }

    pub(crate) fn deadline(&self) -> Option<Moment> {
        self.waiting.deadline()
    }

    pub(crate) fn attempts(&self) -> u32 {
        self.waiting.refusals()
    }

    pub(crate) fn waited(&self) -> Duration {
        clock::now().since(self.began)
    }

    fn attempt(&mut self) -> Turn {
        self.behind_own = false;
        if let Some(place) = &self.place {
            place.asks();
        }
        Turn::Try(self.waiting.begin_try(clock::now()))
    }

    async fn pause(&mut self, first: Next, trace: &AcquireTrace) -> Result<Turn, Error> {
        if first == Next::GiveUp {
            return Ok(Turn::Over);
        }
        loop {
            self.read_mail();
            let Next::PauseUntil(wake) = self.waiting.poll_next() else {
                return Ok(Turn::Over);
            };
            if wake <= clock::now() {
                return Ok(self.attempt());
            }
            let Some(place) = &self.place else {
                return Ok(Turn::Over);
            };
            rest(place, sooner(Some(wake), self.ask_whose_at)).await;
            self.core.check_open()?;
            ask_whose(self.core, &self.keys, trace, &mut self.ask_whose_at);
        }
    }

    fn read_mail(&mut self) {
        let Some(place) = &self.place else {
            return;
        };
        let now = clock::now();
        for news in place.mailbox.take() {
            hear(&mut self.waiting, news, now);
            // A hold of ours that ended, unless another of ours has begun meanwhile.
            let ended = news == News::Freed || self.behind_own;
            if ended && !place.waits_for_own() {
                self.behind_own = false;
                self.waiting.hearing().handle_freed(now);
            }
        }
    }

    fn is_over(&self) -> bool {
        let reached = |end: Moment| clock::now() >= end;
        self.waiting.deadline().is_some_and(reached)
    }
}

/// After a TTL of waiting, once: is the holder this very handle, and the task perhaps its own?
fn ask_whose(core: &Core, keys: &Keys, trace: &AcquireTrace, at: &mut Option<Moment>) {
    if at.is_some_and(|at| clock::now() >= at) {
        *at = None;
        if core.queue.is_held(keys) {
            core.pool.counts.note_behind_own();
            trace.behind_own();
        }
    }
}

fn sooner(one: Option<Moment>, other: Option<Moment>) -> Option<Moment> {
    one.into_iter().chain(other).min()
}

/// Waits until something is told, at most until this moment.
async fn rest(place: &Place<'_>, until: Option<Moment>) {
    match until {
        Some(until) => {
            let span = clock::now().until(until);
            // Told or not: the machine is asked again.
            tokio::time::timeout(span, place.mailbox.came())
                .await
                .unwrap_or(());
        }
        None => place.mailbox.came().await,
    }
}
