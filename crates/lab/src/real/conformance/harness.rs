//! The fixture of one check: masters behind relays, and a timeline for the report.
//!
//! It sends commands to drivers, the processes that wrap the client under test. A `verb` is `try`,
//! `validity`, `extend` or `release`; see `docs/clients.md`. M1 to M5 are the masters 0 to 4.

use super::Grade;
use super::condition::Condition;
use super::driver::Driver;
use crate::narrative::sentence::list;
use quorumlock_masters::{Fleet, Network, Rule, Server, Stopwatch, eventually, pause};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::ops::Range;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

/// The TTL of locks that must not expire during a check.
pub(super) const TTL: Duration = Duration::from_secs(30);

/// How long to wait for a request that a client may send in the background.
pub(super) const GRACE: Duration = Duration::from_millis(300);

/// How long a client may take for a request that it must send, or to give up on a master.
pub(super) const DEADLINE: Duration = Duration::from_secs(5);

/// A driver's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Yes,
    /// A refusal or a reported error.
    No,
    Unsupported,
    Validity(Duration),
}

pub(super) struct Harness<'a> {
    pub(super) network: Network,
    pub(super) condition: Condition,
    command: &'a [OsString],
    timeout: Duration,
    /// Whether a master keeps the client waiting, so that a missing answer is not the driver's fault.
    is_stalling: bool,
    /// Whether masters withhold replies until the client's next request.
    has_late_replies: bool,
    /// The current resource.
    name: String,
    /// What the client puts before and after a name to make its key.
    affixes: (String, String),
    /// The masters on which the first client stored its key, in order. Never empty after its start.
    pub(super) used: Vec<usize>,
    clock: Stopwatch,
    notes: Vec<(Duration, String)>,
}

impl<'a> Harness<'a> {
    pub(super) fn start(
        condition: Condition,
        command: &'a [OsString],
        timeout: Duration,
    ) -> Result<Self, Grade> {
        let masters = match condition {
            Condition::FourMasters => 4,
            _ => 5,
        };
        let fleet = Fleet::with(masters, |_| Server::builder()).map_err(Grade::error)?;
        Ok(Self {
            network: Network::around(fleet),
            condition,
            command,
            timeout,
            is_stalling: false,
            has_late_replies: false,
            name: "job".to_owned(),
            affixes: Default::default(),
            used: Vec::new(),
            clock: Stopwatch::start(),
            notes: Vec::new(),
        })
    }

    /// The indices of all masters.
    pub(super) fn all(&self) -> Range<usize> {
        0..self.network.relays.len()
    }

    /// Switches to another resource, so that late requests for the previous one have no effect.
    pub(super) fn use_resource(&mut self, name: &str) {
        name.clone_into(&mut self.name);
    }

    pub(super) fn key(&self) -> String {
        format!("{}{}{}", self.affixes.0, self.name, self.affixes.1)
    }

    pub(super) fn note(&mut self, text: impl Into<String>) {
        self.notes.push((self.clock.elapsed(), text.into()));
    }

    pub(super) fn timeline(self) -> Vec<(Duration, String)> {
        self.notes
    }

    /// Starts a driver. Returns `None` if it reports that it cannot connect.
    pub(super) fn spawn(&mut self, name: char) -> Result<Option<Driver>, Grade> {
        let driver = Driver::spawn(name, self.command, &self.network.relay_urls().join(","));
        let driver = driver
            .map_err(|error| Grade::Error(format!("the driver cannot be started: {error}")))?;
        self.note(format!("{name} starts"));
        let answer = self.receive(&driver, "start", self.timeout)?;
        let answer = answer.ok_or_else(|| self.silent(&driver, "start"))?;
        Ok((answer == Answer::Yes).then_some(driver))
    }

    /// Starts a driver, verifies that it can lock, and learns how it names its keys.
    pub(super) fn client(&mut self, name: char) -> Result<Driver, Grade> {
        let mut driver = self
            .spawn(name)?
            .ok_or_else(|| Grade::error("the client cannot connect to healthy masters"))?;
        let start = self.notes.len();
        let resource = std::mem::replace(&mut self.name, format!("warmup{name}"));
        self.acquire(&mut driver)?;
        if self.used.is_empty() {
            self.find_key(&mut driver)?;
            self.find_used(&mut driver)?;
        }
        self.ask(&mut driver, "release", TTL)?;
        self.name = resource;
        self.notes.truncate(start);
        if self.condition.needs_all_masters() && !self.uses(self.all()) {
            return Err(self.cannot_stage());
        }
        Ok(driver)
    }

    /// The grade of a check whose faults on particular masters would prove nothing about this client.
    pub(super) fn cannot_stage(&self) -> Grade {
        Grade::Skip(format!(
            "it locks only {}, so this situation cannot be staged",
            names(self.used.iter().copied())
        ))
    }

    /// Learns which of a holder's keys is the lock, and leaves it holding one.
    ///
    /// Counters and metadata may be named after the resource too. The lock is the key whose copy
    /// makes the client refuse another resource.
    fn find_key(&mut self, holder: &mut Driver) -> Result<(), Grade> {
        let mut candidates = BTreeMap::new();
        for server in self.network.iter() {
            for key in server.keys() {
                let key = str::from_utf8(&key).unwrap_or_default();
                if let Some((prefix, suffix)) = key.split_once(&self.name) {
                    // The likeliest comes first: one that expires, then the shortest.
                    let rank = (server.pttl(key).is_none(), key.len());
                    let affixes = (prefix.to_owned(), suffix.to_owned());
                    candidates.insert((rank, affixes), dump(server, key));
                }
            }
        }
        let ((_, likeliest), _) = candidates.first_key_value().ok_or_else(|| {
            Grade::error(
                "the driver answered yes, but no master has a key that contains the lock's name",
            )
        })?;
        self.affixes = likeliest.clone();
        if candidates.len() == 1 {
            return Ok(());
        }
        let mut found = likeliest.clone();
        self.ask(holder, "release", TTL)?;
        for (index, ((_, affixes), value)) in candidates.into_iter().enumerate() {
            let Some(value) = value else { continue };
            (self.name, self.affixes) = (format!("probe{index}"), affixes);
            let (key, ttl) = (self.key(), TTL.as_millis().to_string());
            self.command(
                self.all(),
                &[&b"RESTORE"[..], key.as_bytes(), ttl.as_bytes(), &value],
            )?;
            if !self.can_acquire(holder)? {
                found = self.affixes.clone();
                break;
            }
            self.ask(holder, "release", TTL)?;
        }
        (self.name, self.affixes) = ("probed".to_owned(), found);
        self.acquire(holder)
    }

    /// Learns which masters a holder uses. At its first attempt, it may still be connecting to some.
    fn find_used(&mut self, holder: &mut Driver) -> Result<(), Grade> {
        for retries in (0..3).rev() {
            let values = self.settled_values();
            self.used = self
                .all()
                .filter(|index| values[*index].is_some() || self.used.contains(index))
                .collect();
            if self.uses(self.all()) || retries == 0 {
                break;
            }
            self.ask(holder, "release", TTL)?;
            self.name.push('x');
            self.acquire(holder)?;
        }
        match self.used.is_empty() {
            true => Err(Grade::Fail(format!(
                "its keys expire before the TTL of {TTL:?}: they were gone at once"
            ))),
            false => Ok(()),
        }
    }

    /// The key's remaining TTL on a master, unless it has none or the master is down.
    pub(super) fn pttl(&self, master: usize) -> Option<Duration> {
        let server = &self.network[master];
        server.is_running().then(|| server.pttl(self.key()))?
    }

    /// How much longer the key will exist on a majority of the masters that the client uses.
    pub(super) fn lifetime(&self) -> Duration {
        let mut left: Vec<_> = self.all().map(|master| self.pttl(master)).collect();
        left.sort_by(|one, other| other.cmp(one));
        left[self.used.len() / 2].unwrap_or_default()
    }

    /// Whether the client stores its key on all of these masters.
    pub(super) fn uses(&self, mut masters: Range<usize>) -> bool {
        masters.all(|index| self.used.contains(&index))
    }

    /// Whether one of several attempts succeeds. A single one may time out on a busy host.
    pub(super) fn can_acquire(&mut self, driver: &mut Driver) -> Result<bool, Grade> {
        for backoff in [0, 100, 400] {
            pause(Duration::from_millis(backoff));
            if self.ask(driver, "try", TTL)? == Answer::Yes {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Acquires a lock that is free on a majority, as the precondition of a check.
    pub(super) fn acquire(&mut self, driver: &mut Driver) -> Result<(), Grade> {
        match self.can_acquire(driver)? {
            true => Ok(()),
            // It has acquired one before, so the driver works.
            false if self.condition == Condition::ScriptFlush && !self.used.is_empty() => {
                Err(Grade::Fail("it does not acquire a free lock".to_owned()))
            }
            false => Err(Grade::Error(driver.abort("does not acquire a free lock"))),
        }
    }

    pub(super) fn ask(
        &mut self,
        driver: &mut Driver,
        verb: &str,
        ttl: Duration,
    ) -> Result<Answer, Grade> {
        if self.is_stalling {
            let timeout = self.timeout.min(DEADLINE);
            let answer = self.ask_within(driver, verb, ttl, timeout)?;
            return answer
                .ok_or_else(|| Grade::Skip(format!("it was still waiting after {timeout:?}")));
        }
        let answer = self.ask_within(driver, verb, ttl, self.timeout)?;
        answer.ok_or_else(|| self.silent(driver, verb))
    }

    /// Asks while all replies of the masters are delayed.
    pub(super) fn ask_delayed(
        &mut self,
        driver: &mut Driver,
        verb: &str,
        ttl: Duration,
        delay: Duration,
    ) -> Result<Answer, Grade> {
        self.note(format!("all replies are delayed by {delay:?}"));
        self.network.answers(Rule::Delay(delay));
        let answer = self.ask(driver, verb, ttl);
        self.network.heal();
        answer
    }

    /// Returns `None` if there is no answer in time.
    pub(super) fn ask_within(
        &mut self,
        driver: &mut Driver,
        verb: &str,
        ttl: Duration,
        timeout: Duration,
    ) -> Result<Option<Answer>, Grade> {
        self.tell(driver, verb, ttl)?;
        let answer = self.receive(driver, verb, timeout)?;
        self.note_keys();
        Ok(answer)
    }

    fn tell(&mut self, driver: &mut Driver, verb: &str, ttl: Duration) -> Result<(), Grade> {
        if let Ok(line) = driver.receive(Duration::ZERO) {
            return Err(Grade::Error(
                driver.abort(&format!("printed '{line:.200}' without being asked")),
            ));
        }
        let line = format!("{verb} {} {}", self.name, ttl.as_millis());
        self.note(format!("{} is told: {line}", driver.name));
        let relay = &self.network.relays[0];
        relay.clear_log();
        driver.send(&line);
        if std::mem::take(&mut self.has_late_replies) {
            drop(relay.wait_for(GRACE, |_| true));
            self.network.answers(Rule::Pass);
            self.note("the late replies arrive");
        }
        Ok(())
    }

    /// Holds or delays the replies of M1, M2 and M3.
    pub(super) fn stall_majority(&mut self, rule: Rule) {
        let relays = &self.network.relays[..3];
        relays.iter().for_each(|relay| relay.answers(rule));
        self.is_stalling = true;
    }

    /// Lets a request time out on M1, M2 and M3. They reply once the next request is under way.
    pub(super) fn time_out(
        &mut self,
        driver: &mut Driver,
        verb: &str,
        ttl: Duration,
    ) -> Result<(), Grade> {
        self.note("M1, M2 and M3 execute requests, but their replies are held back");
        self.stall_majority(Rule::Hold);
        let answer = self.ask(driver, verb, ttl)?;
        self.has_late_replies = true;
        match answer {
            Answer::No => Ok(()),
            _ => Err(Grade::Skip("it did not wait for the late reply".to_owned())),
        }
    }

    /// Attempts to lock while only the reply to M1's grant is delayed. New connections are unaffected.
    pub(super) fn try_with_late_grant(
        &mut self,
        driver: &mut Driver,
        delay: Duration,
    ) -> Result<Answer, Grade> {
        self.note(format!("the next reply of M1 is delayed by {delay:?}"));
        self.network.relays[0].answers(Rule::Delay(delay));
        let connections = self.network.relays[0].connections().total;
        self.tell(driver, "try", TTL)?;
        let relay = &self.network.relays[0];
        let is_granted = eventually(GRACE, || self.count(0..1) == 1);
        // The relay must read the reply before the rule changes.
        pause(Duration::from_millis(10));
        relay.answers(Rule::Pass);
        // If the client has timed out and reconnected already, its rollback is delayed too.
        let attempt = relay.wait_for(Duration::ZERO, |request| request.mentions(self.key()));
        let newest = attempt.map_or(0, |request| request.connection);
        if !is_granted || relay.connections().total > connections.max(newest) {
            return Err(Grade::Skip(
                "the reply to its grant could not be delayed alone".to_owned(),
            ));
        }
        let answer = self.receive(driver, "try", self.timeout)?;
        self.note_keys();
        answer.ok_or_else(|| self.silent(driver, "try"))
    }

    /// Starts two attempts at the same time, each on its resource, and returns which succeed.
    pub(super) fn try_at_once(
        &mut self,
        mut attempts: [(&mut Driver, &str); 2],
    ) -> Result<[bool; 2], Grade> {
        for (driver, resource) in &mut attempts {
            self.use_resource(resource);
            self.tell(driver, "try", TTL)?;
        }
        let mut acquired = [false; 2];
        for ((driver, _), is_held) in attempts.iter().zip(&mut acquired) {
            let answer = self.receive(driver, "try", self.timeout)?;
            *is_held = answer.ok_or_else(|| self.silent(driver, "try"))? == Answer::Yes;
        }
        self.note_keys();
        Ok(acquired)
    }

    fn receive(
        &mut self,
        driver: &Driver,
        verb: &str,
        timeout: Duration,
    ) -> Result<Option<Answer>, Grade> {
        let misbehaved = |what: String| {
            Grade::Error(driver.abort(&format!(
                "{what} after `{verb}`; expected {}",
                expected(verb)
            )))
        };
        let line = match driver.receive(timeout) {
            Ok(line) => line,
            Err(RecvTimeoutError::Timeout) => return Ok(None),
            Err(RecvTimeoutError::Disconnected) => return Err(misbehaved("exited".to_owned())),
        };
        self.note(format!("{} answers: {line:.200}", driver.name));
        parse(verb, &line)
            .map(Some)
            .ok_or_else(|| misbehaved(format!("printed '{line:.200}'")))
    }

    fn silent(&self, driver: &Driver, verb: &str) -> Grade {
        Grade::Error(driver.abort(&format!(
            "printed no line within {:?} after `{verb}`; expected {} (hint: flush standard output)",
            self.timeout,
            expected(verb)
        )))
    }

    /// Records which masters have the key, grouped by its value.
    pub(super) fn note_keys(&mut self) {
        let mut groups: Vec<(String, Vec<usize>)> = Vec::new();
        for (index, server) in self.network.iter().enumerate() {
            let reply = server
                .is_running()
                .then(|| server.command(&["GET", &self.key()]));
            let state = match reply
                .as_ref()
                .map(|reply| reply.as_ref().map(|reply| reply.as_bytes()))
            {
                None => "down".to_owned(),
                Some(Ok(Some(value))) => format!("'{:.12}'", value.escape_ascii().to_string()),
                Some(Ok(None)) => "no key".to_owned(),
                Some(Err(_)) => "unreadable".to_owned(),
            };
            match groups.iter_mut().find(|(other, _)| *other == state) {
                Some((_, masters)) => masters.push(index),
                None => groups.push((state, vec![index])),
            }
        }
        let groups = groups
            .into_iter()
            .map(|(state, masters)| format!("{}: {state}", names(masters)));
        self.note(format!("  {}", groups.collect::<Vec<_>>().join("; ")));
    }

    /// Each master's value, serialized so that a key of any type has one.
    pub(super) fn values(&self) -> Vec<Option<Vec<u8>>> {
        let servers = self.network.iter();
        servers.map(|server| dump(server, &self.key())).collect()
    }

    /// The value as text, if the key is a string or a hash.
    pub(super) fn text(&self) -> Option<String> {
        let key = self.key();
        let server = self.network.iter().find(|server| server.exists(&key))?;
        let reply = server.command(&["GET", &key]);
        let reply = reply.or_else(|_| server.command(&["HGETALL", &key]));
        reply.ok().map(|reply| reply.text())
    }

    /// As `values`, after a short wait for the key on all masters: a client may return at its quorum.
    pub(super) fn settled_values(&self) -> Vec<Option<Vec<u8>>> {
        let _all = eventually(GRACE, || self.count(self.all()) == self.all().len());
        self.values()
    }

    /// Lets the run's condition begin: these masters fail, or all forget their scripts.
    pub(super) fn disturb(&mut self, masters: &[usize]) -> Result<(), Grade> {
        self.impose(self.condition, masters)
    }

    /// As `disturb`, for a check whose conditions single out no master.
    pub(super) fn disturb_all(&mut self) -> Result<(), Grade> {
        self.disturb(&Vec::from_iter(self.all()))
    }

    /// As `disturb`, but the masters go down in the plain run.
    pub(super) fn fail(&mut self, masters: &[usize]) -> Result<(), Grade> {
        match self.condition {
            Condition::Plain => self.impose(Condition::Down, masters),
            condition => self.impose(condition, masters),
        }
    }

    fn impose(&mut self, condition: Condition, masters: &[usize]) -> Result<(), Grade> {
        let is_flush = condition == Condition::ScriptFlush;
        let mut masters = self
            .all()
            .filter(|index| is_flush || masters.contains(index));
        if let Some(failure) = condition.failure() {
            self.note(format!("{} from now on: {failure}", names(masters.clone())));
        } else if is_flush {
            self.note("all masters execute SCRIPT FLUSH");
        }
        self.is_stalling |= condition == Condition::Silence;
        masters.try_for_each(|index| condition.impose(&self.network, index))
    }

    /// Lets M1 execute the next request, but breaks the connection instead of delivering the reply.
    pub(super) fn lose_next_reply(&mut self) {
        // The cut must not hit the reply to an earlier request.
        pause(GRACE / 3);
        self.note("the next reply of M1 will be lost with its connection");
        self.network.relays[0].cut_mid_answer(0);
    }

    /// Gives the key to a third client on these masters.
    pub(super) fn occupy(&mut self, masters: Range<usize>) -> Result<(), Grade> {
        self.note(format!(
            "another client takes the key on {}",
            names(masters.clone())
        ));
        self.command(masters, &["SET", &self.key(), "other"])
    }

    /// Frees the key on these masters, and gives it to a third client on the others.
    pub(super) fn free_only(&mut self, free: &[usize]) -> Result<(), Grade> {
        let taken = self.all().filter(|index| !free.contains(index));
        self.note(format!(
            "another client has the key on {}; the others are free",
            names(taken.clone())
        ));
        self.command(taken, &["SET", &self.key(), "other"])?;
        self.command(free.iter().copied(), &["DEL", &self.key()])
    }

    /// Removes the key, as a master does when its own clock reaches the expiry.
    pub(super) fn expire(&mut self, masters: Range<usize>) -> Result<(), Grade> {
        self.note(format!("the key expires on {}", names(masters.clone())));
        self.command(masters, &["DEL", &self.key()])
    }

    /// Empties all masters. Their processes and connections stay.
    pub(super) fn flush(&mut self) -> Result<(), Grade> {
        self.note("all masters execute FLUSHALL");
        self.command(self.all(), &["FLUSHALL"])
    }

    fn command(
        &self,
        mut masters: impl Iterator<Item = usize>,
        words: &[impl AsRef<[u8]>],
    ) -> Result<(), Grade> {
        masters.try_for_each(|index| {
            self.network[index]
                .command(words)
                .map(drop)
                .map_err(Grade::error)
        })
    }

    /// How many of these masters have the key.
    pub(super) fn count(&self, masters: impl Iterator<Item = usize>) -> usize {
        masters
            .filter(|index| self.network[*index].exists(self.key()))
            .count()
    }
}

fn dump(server: &Server, key: &str) -> Option<Vec<u8>> {
    Some(server.command(&["DUMP", key]).ok()?.as_bytes()?.to_vec())
}

fn names(masters: impl IntoIterator<Item = usize>) -> String {
    list(masters.into_iter().map(|index| format!("M{}", index + 1)))
}

fn expected(verb: &str) -> &'static str {
    match verb {
        "start" => "`ready` or `error TEXT`",
        "validity" => "milliseconds or `cannot`",
        "extend" => "`yes`, `no`, `cannot` or `error TEXT`",
        _ => "`yes`, `no` or `error TEXT`",
    }
}

fn parse(verb: &str, line: &str) -> Option<Answer> {
    match (verb, line) {
        ("validity" | "extend", "cannot") => Some(Answer::Unsupported),
        ("validity", _) => {
            let millis = line
                .parse()
                .ok()
                .filter(|millis: &f64| millis.is_finite())?;
            Duration::try_from_secs_f64(millis.max(0.0) / 1_000.0)
                .ok()
                .map(Answer::Validity)
        }
        _ if line.split(' ').next() == Some("error") => Some(Answer::No),
        ("start", _) => (line == "ready").then_some(Answer::Yes),
        (_, "yes") => Some(Answer::Yes),
        (_, "no") => Some(Answer::No),
        _ => None,
    }
}
