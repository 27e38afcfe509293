//! A simulated master, with wall-clock key expiry and persistence.
//!
//! Scripts for counters and markers use the library's own models ([`Stored`],
//! [`MarkerEditor`]). The basic lock commands are modelled here, and so is the ledger, as in
//! the library's `ledger.lua`.

use super::kinds::{Kinds, Server};
use super::message::{Command, MarkerRequest, Reply};
use crate::history::{Effect, TokenId};
use crate::plan::{Persistence, Setting};
use crate::rules::Rules;
use crate::time::{Clock, Time, nanos};
use quorumlock::quorum::{
    AdmissionConfig, Drift, Fence, Marker, MarkerEditor, MarkerState, Observation, Origin, Raised,
    RunId, ServerFacts, ServerTime, Stored,
};
use std::time::Duration;

/// The initial reading of a correct wall clock in nanoseconds, larger than any uptime.
pub(super) const INITIAL_WALL_CLOCK: u64 = 1_000_000_000_000_000;

/// What a master stores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Memory {
    /// The version of its data in [`Kinds`].
    kinds: usize,
    pub(crate) key: Option<Key>,
    /// The lock's entry in the ledger, which cannot be evicted.
    entry: Option<Key>,
    counter: Option<Fence>,
    /// The admission marker, by which clients detect a restart or failover.
    marker: Option<Marker>,
    /// Whether it has the blank marker with which `masters start` declares a server new.
    is_declared_new: bool,
    /// The replication ID at the last write of the marker.
    replication_id: u16,
}

/// The key of the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Key {
    pub(crate) holder: TokenId,
    /// In milliseconds of this master's wall clock; `None` without a TTL.
    expires: Option<u64>,
}

#[derive(Clone, Debug)]
pub(crate) struct Master {
    index: u8,
    pub(crate) clock: Clock,
    pub(crate) memory: Memory,
    /// Extra reply latency.
    pub(crate) slow_by: Duration,
    persistence: Persistence,
    /// The persisted data, and the wall-clock second up to which it is complete.
    saved: (Memory, u64),
    /// Earlier snapshots for a lagging replica, kept only if the plan has a failover.
    past: Option<Vec<(Time, Memory)>>,
    /// The generation: incremented on each start and promotion, like `master_replid`. Requests sent
    /// to an earlier generation are dropped, and their client reconnects.
    pub(crate) process: u16,
    /// The generation in which the serving process began, which determines its run ID.
    run: u16,
    /// The time of the last failover, and the `run` of the primary that it demoted.
    demoted: Option<(Time, u16)>,
    pub(crate) is_up: bool,
    /// When the process started, in milliseconds of its wall clock.
    started: u64,
    /// Whether the process became the primary through a failover.
    promoted: bool,
    /// Whether any of its processes was admitted. No client can read this.
    was_member: bool,
    /// Whether the statistics of this process show a flush.
    was_flushed: bool,
    pub(crate) full_until: Time,
    /// Whether the compare-and-delete script is cached for EVALSHA.
    has_script: bool,
    /// The connections that subscribe to releases.
    pub(crate) listeners: Vec<super::message::ConnectionId>,
}

impl Master {
    pub(crate) fn new(index: u8, setting: &Setting, keeps_past: bool) -> Self {
        let slot = usize::from(index);
        let ahead_ns = i64::from(setting.clocks_ahead[slot]) * 3_600_000_000_000;
        let reading_ns = INITIAL_WALL_CLOCK.saturating_add_signed(ahead_ns);
        let mut master = Self {
            index,
            clock: Clock::new(reading_ns, setting.clocks_ppm[slot]),
            slow_by: setting.slow_by[slot],
            memory: Memory::default(),
            persistence: setting.persistence,
            saved: (Memory::default(), 0),
            past: None,
            process: 0,
            run: 0,
            demoted: None,
            is_up: true,
            started: (reading_ns - nanos(setting.age)) / 1_000_000,
            promoted: false,
            was_member: !setting.is_new,
            was_flushed: false,
            full_until: Time::ZERO,
            has_script: false,
            listeners: Vec::new(),
        };
        let counter = setting.counters[slot];
        master.memory.counter = Fence::new(counter.into());
        master.memory.is_declared_new = setting.is_new;
        if !setting.is_new {
            master.memory.marker = Some(Marker {
                state: MarkerState::Member,
                run_id: master.run_id(),
                since: ServerTime::ZERO,
                max_ttl: setting.max_ttl,
                by_roll_call: false,
            });
        }
        master.saved.0 = master.memory;
        master.past = keeps_past.then(|| vec![(Time::ZERO, master.memory)]);
        master
    }

    /// Executes a request. Returns the reply and the effect to record.
    pub(crate) fn handle<R: Rules>(
        &mut self,
        token: TokenId,
        command: &Command,
        keeps_ledger: bool,
        now: Time,
    ) -> (Reply, Effect) {
        self.expire(now);
        self.save(now);
        let before = self.memory;
        let (reply, effect) = match keeps_ledger {
            true => self.execute_with_ledger::<R>(token, command, now),
            false => self.execute::<R>(token, command, now),
        };
        if now < self.full_until && self.has_written(command, &before) {
            self.memory = before;
            return (Reply::Full, Effect::Full);
        }
        self.replicate(now);
        (reply, effect)
    }

    /// Executes a request for another kind of lock; `None` if [`handle`](Self::handle) serves it.
    pub(crate) fn handle_kind(
        &mut self,
        kinds: &mut Kinds,
        token: TokenId,
        command: &Command,
        now: Time,
    ) -> Option<Reply> {
        self.save(now);
        let server = Server {
            now: ServerTime::from_millis(self.wall_ms(now)),
            marker: self.memory.marker,
            is_full: now < self.full_until,
        };
        let reply = kinds.execute(&mut self.memory.kinds, token, command, server);
        self.replicate(now);
        reply
    }

    /// Records a change for the replica, at the time of the write.
    fn replicate(&mut self, now: Time) {
        if let Some(past) = &mut self.past
            && past.last().is_none_or(|(_, memory)| *memory != self.memory)
        {
            past.push((now, self.memory));
        }
    }

    /// Whether the request needs a `SET` or `INCR`, which fail with OOM on a full server.
    ///
    /// A plain `SET` fails even if the key exists. A script fails only once it reaches its write.
    fn has_written(&self, command: &Command, before: &Memory) -> bool {
        let Memory {
            counter, marker, ..
        } = self.memory;
        matches!(command, Command::Set { .. })
            || (counter, marker) != (before.counter, before.marker)
    }

    /// Like [`execute`](Self::execute), but another holder's entry denies the lock, and the
    /// attempt's own follows its key.
    fn execute_with_ledger<R: Rules>(
        &mut self,
        token: TokenId,
        command: &Command,
        now: Time,
    ) -> (Reply, Effect) {
        let is_own = |entry: &Key| is_same::<R>(entry.holder, token);
        if let (Command::Set { .. }, Some(entry)) = (command, self.memory.entry)
            && !is_own(&entry)
        {
            return self.denial(entry, now);
        }

        let (reply, effect) = self.execute::<R>(token, command, now);
        match (command, &reply) {
            (Command::Set { .. }, Reply::Granted(_)) | (Command::Extend { .. }, Reply::Done) => {
                self.memory.entry = self.memory.key;
            }
            (_, Reply::NoScript) => {}
            // A delete ends the entry even if the key was evicted.
            (Command::Delete { .. } | Command::DeleteByHash, _) => {
                self.memory.entry.take_if(|entry| is_own(entry));
            }
            _ => {}
        }
        (reply, effect)
    }

    fn denial(&self, key: Key, now: Time) -> (Reply, Effect) {
        let holder = self.left(key, now).map(|left| (key.holder, left));
        (Reply::Denied(holder), Effect::Foreign)
    }

    /// The holder that only the ledger lists, and the expiry of that entry.
    pub(crate) fn listing(&self) -> Option<(TokenId, Time)> {
        let entry = self.memory.entry.filter(|_| self.memory.key.is_none())?;
        Some((entry.holder, self.expires_at(entry)))
    }

    pub(crate) fn marker(&self) -> Option<Marker> {
        self.memory.marker
    }

    fn execute<R: Rules>(
        &mut self,
        token: TokenId,
        command: &Command,
        now: Time,
    ) -> (Reply, Effect) {
        match command {
            Command::Set { ttl, counts } => self.set(token, *ttl, *counts, now),
            Command::Expire(ttl) => self.extend::<R>(token, *ttl, (false, false), now),
            Command::Extend {
                ttl,
                compares,
                lengthens,
            } => self.extend::<R>(token, *ttl, (*compares, *lengthens), now),
            Command::Delete { compares } => {
                self.has_script |= *compares;
                self.delete::<R>(token, *compares)
            }
            Command::DeleteByHash if self.has_script => self.delete::<R>(token, true),
            Command::DeleteByHash => (Reply::NoScript, Effect::NoScript),
            Command::Raise(number) => self.raise::<R>(token, *number),
            Command::Spread(number) => {
                let mut stored = [self.stored()];
                let answer = Stored::spread(&mut stored, &[(0, *number)]);
                self.memory.counter = stored[0].counter;
                (Reply::Raised(answer), Effect::Yes)
            }
            Command::Count => (
                Reply::Counter(self.memory.counter, self.facts(now).time),
                Effect::Yes,
            ),
            Command::Admit(request) => self.admit::<R>(request, now),
            Command::Inspect => match self.memory.key {
                Some(key) if is_same::<R>(key.holder, token) => (Reply::Done, Effect::Yes),
                Some(_) => (Reply::Foreign, Effect::Foreign),
                None => (Reply::Missing, Effect::Missing),
            },
            Command::Query(_) => unreachable!("only the other kinds of lock send queries"),
            Command::Listen => (Reply::Listening, Effect::Yes),
        }
    }

    fn set(
        &mut self,
        token: TokenId,
        ttl: Option<Duration>,
        counts: bool,
        now: Time,
    ) -> (Reply, Effect) {
        if let Some(key) = self.memory.key {
            return self.denial(key, now);
        }
        let mut counter = None;
        if counts {
            let mut stored = [self.stored()];
            let Some(counted) = Stored::grant(&mut stored, &token) else {
                return (Reply::Denied(None), Effect::Foreign);
            };
            counter = counted.first().copied();
            self.memory.counter = counter;
        }
        let expires = ttl.map(|ttl| self.wall_ms(now) + millis(ttl));
        self.memory.key = Some(Key {
            holder: token,
            expires,
        });
        (Reply::Granted(counter), Effect::Yes)
    }

    fn extend<R: Rules>(
        &mut self,
        token: TokenId,
        ttl: Duration,
        (compares, lengthens): (bool, bool),
        now: Time,
    ) -> (Reply, Effect) {
        let expires = self.wall_ms(now) + millis(ttl);
        let Some(key) = &mut self.memory.key else {
            return (Reply::Missing, Effect::Missing);
        };
        if compares && !is_same::<R>(key.holder, token) {
            return (Reply::Foreign, Effect::Foreign);
        }
        // quorumlock's extension never shortens an expiry, but sets a missing one.
        let before = key.expires.filter(|_| lengthens);
        key.expires = Some(before.map_or(expires, |before| before.max(expires)));
        (Reply::Done, effect_of(token, key.holder))
    }

    fn delete<R: Rules>(&mut self, token: TokenId, compares: bool) -> (Reply, Effect) {
        match self.memory.key {
            None => (Reply::Missing, Effect::Missing),
            Some(key) if compares && !is_same::<R>(key.holder, token) => {
                (Reply::Foreign, Effect::Foreign)
            }
            Some(key) => {
                self.memory.key = None;
                (Reply::Done, effect_of(token, key.holder))
            }
        }
    }

    fn raise<R: Rules>(&mut self, token: TokenId, number: Fence) -> (Reply, Effect) {
        let mut stored = [self.stored()];
        let answer = Stored::raise::<R::Fencing>(&mut stored, &token, &[(0, number)]);
        self.memory.counter = stored[0].counter;
        let effect = match answer {
            Raised::Raised => Effect::Yes,
            Raised::NotOurs | Raised::Passed => Effect::Foreign,
        };
        (Reply::Raised(answer), effect)
    }

    /// Its fencing counter, or zero if it has none.
    pub(crate) fn counter(&self) -> u64 {
        self.memory.counter.map_or(0, Fence::number)
    }

    fn stored(&self) -> Stored<TokenId> {
        Stored {
            holder: self.memory.key.map(|key| key.holder),
            counter: self.memory.counter,
        }
    }

    fn admit<R: Rules>(&mut self, request: &MarkerRequest, now: Time) -> (Reply, Effect) {
        let editor = MarkerEditor::<R::Admission>::new(request.config, None);
        let seen = self.observation(now);
        let edited = editor.edit(0, request.order, &seen, &[request.remembered], request.sent);
        if edited.is_some() {
            self.memory.replication_id = self.process;
        }

        let (stored, marker) = (seen.marker, edited.or(seen.marker));
        let by_roll_call =
            |it: Option<Marker>| it.is_some_and(|it| it.origin() == Origin::RollCall);
        let ends_roll_call = by_roll_call(marker) && !by_roll_call(stored);
        let effect = match ends_roll_call && self.was_member {
            true => Effect::Missing,
            false => Effect::Yes,
        };
        self.memory.marker = marker;
        self.memory.is_declared_new &= marker.is_none();
        self.was_member |= marker.is_some_and(|marker| marker.state == MarkerState::Member);
        (Reply::Marker(Box::new(self.observation(now))), effect)
    }

    /// What it reports with its marker.
    pub(crate) fn observation(&self, now: Time) -> Observation {
        let mut seen = Observation::new(self.facts(now), self.memory.marker);
        seen.is_declared_new = self.memory.is_declared_new;
        seen.never_deleted = !self.was_flushed;
        seen.replicated = self.promoted;
        seen.lineage_changed = self.promoted && self.memory.replication_id != self.process;
        seen
    }

    fn facts(&self, now: Time) -> ServerFacts {
        let time = self.wall_ms(now);
        let seconds = time.saturating_sub(self.started) / 1_000;
        ServerFacts {
            run_id: self.run_id(),
            time: ServerTime::from_millis(time),
            // The library subtracts a second too, because the reported uptime can be one too high.
            uptime: Duration::from_secs(seconds.saturating_sub(1)),
            promoted: self.promoted,
        }
    }

    fn run_id(&self) -> RunId {
        let text = [
            b'M',
            b'1' + self.index,
            b'.',
            b'a' + u8::try_from(self.run % 26).unwrap_or(0),
        ];
        let text = str::from_utf8(&text).unwrap_or("M");
        match text.parse() {
            Ok(run_id) => run_id,
            Err(_) => unreachable!("four printable characters are a valid run ID"),
        }
    }

    /// Executes `FLUSHALL`, which leaves the process, its connections and its scripts.
    pub(crate) fn flush(&mut self, now: Time) {
        self.save(now);
        self.memory = Memory::default();
        self.was_flushed = true;
        self.replicate(now);
    }

    /// Evicts the lock's key, if it has an expiry.
    pub(crate) fn evict(&mut self, now: Time) {
        self.expire(now);
        self.save(now);
        self.memory.key.take_if(|key| key.expires.is_some());
        self.replicate(now);
    }

    /// Kills the process, keeping only persisted data.
    pub(crate) fn crash(&mut self, now: Time) {
        self.save(now);
        self.is_up = false;
        self.memory = match self.persistence {
            Persistence::None => Memory::default(),
            Persistence::EverySecond => self.saved.0,
            Persistence::Always => self.memory,
        };
    }

    /// Starts a new process.
    pub(crate) fn start(&mut self, now: Time) {
        self.is_up = true;
        self.process += 1;
        self.run = self.process;
        self.started = self.wall_ms(now);
        self.promoted = false;
        self.was_flushed = false;
        self.has_script = false;
        self.listeners.clear();
        self.replicate(now);
    }

    /// Promotes this node of a group, which has the data that `primary` had `lag` ago.
    pub(crate) fn replace(&mut self, primary: &Self, lag: Duration, now: Time) {
        self.past.clone_from(&primary.past);
        self.fail_over(lag, now);
        self.expire(now);
    }

    /// Promotes a replica that is `lag` behind, or the primary that was demoted this instant.
    pub(crate) fn fail_over(&mut self, lag: Duration, now: Time) {
        let seen = |(at, _): &&(Time, Memory)| now.since(*at) >= lag;
        // A lag longer than the history gives the initial state.
        let past = self
            .past
            .as_ref()
            .and_then(|past| past.iter().rev().find(seen).or(past.first()));
        self.memory = past.map_or_else(Memory::default, |(_, memory)| *memory);
        let started = self.started;
        let demoted = self.demoted.replace((now, self.run));
        self.start(now);
        if let Some((_, run)) = demoted.filter(|(at, _)| *at == now) {
            self.run = run;
        }
        self.started = started;
        self.promoted = true;
    }

    /// Drops the key and the ledger's entry if they have expired.
    pub(crate) fn expire(&mut self, now: Time) {
        let wall = self.wall_ms(now);
        let is_over = |key: &mut Key| key.expires.is_some_and(|expires| wall > expires);
        self.memory.key.take_if(is_over);
        self.memory.entry.take_if(is_over);
    }

    /// The key's expiry in true time, unless the clock is stepped.
    pub(crate) fn expires_at(&self, key: Key) -> Time {
        let Some(expires) = key.expires else {
            return Time::NEVER;
        };
        self.clock.when((expires + 1) * 1_000_000)
    }

    fn left(&self, key: Key, now: Time) -> Option<Duration> {
        let expires = key.expires?;
        Some(Duration::from_millis(
            expires.saturating_sub(self.wall_ms(now)),
        ))
    }

    fn wall_ms(&self, now: Time) -> u64 {
        self.clock.at(now) / 1_000_000
    }

    /// Takes the snapshot for `appendfsync everysec`.
    fn save(&mut self, now: Time) {
        if self.persistence == Persistence::EverySecond {
            let second = self.wall_ms(now) / 1_000;
            if second > self.saved.1 {
                self.saved = (self.memory, second);
            }
        }
    }
}

/// The admission settings for a client of this deployment.
pub(crate) fn admission_config(setting: &Setting, masters: usize, drift: Drift) -> AdmissionConfig {
    AdmissionConfig {
        masters,
        max_ttl: setting.max_ttl,
        drift,
        policy: setting.restarts,
        roll_call: quorumlock::quorum::ROLL_CALL,
    }
}

/// Whether the master stores the same token for both attempts.
fn is_same<R: Rules>(one: TokenId, other: TokenId) -> bool {
    one == other || !R::FRESH_TOKEN && one.client == other.client
}

fn effect_of(asked: TokenId, holder: TokenId) -> Effect {
    if asked == holder {
        Effect::Yes
    } else {
        Effect::ToAnother(holder)
    }
}

fn millis(span: Duration) -> u64 {
    nanos(span) / 1_000_000
}
