//! The fixture of one check: five masters behind relays, and a timeline for the report.
//!
//! It sends commands to drivers, the processes that wrap the client under test. A `verb` is `try`,
//! `validity`, `extend` or `release`; see `docs/clients.md`. M1 to M5 are the masters 0 to 4.

use super::Grade;
use super::driver::Driver;
use crate::narrative::sentence::list;
use quorumlock_masters::{Fleet, Network, Rule, Server, Stopwatch, eventually, pause};
use std::ffi::OsString;
use std::ops::Range;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

pub(super) const ALL: Range<usize> = 0..5;

/// The TTL of locks that must not expire during a check.
pub(super) const TTL: Duration = Duration::from_secs(30);

/// How long to wait for a request that a client may send in the background.
pub(super) const GRACE: Duration = Duration::from_millis(300);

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
    command: &'a [OsString],
    timeout: Duration,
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
    pub(super) fn start(command: &'a [OsString], timeout: Duration) -> Result<Self, Grade> {
        let fleet = Fleet::with(ALL.len(), |_| Server::builder()).map_err(Grade::error)?;
        Ok(Self {
            network: Network::around(fleet),
            command,
            timeout,
            name: "job".to_owned(),
            affixes: Default::default(),
            used: Vec::new(),
            clock: Stopwatch::start(),
            notes: Vec::new(),
        })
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
        let keys = self.network.iter().flat_map(Server::keys);
        let affixes = keys.filter_map(|key| {
            let (prefix, suffix) = str::from_utf8(&key).ok()?.split_once(&self.name)?;
            Some((prefix.to_owned(), suffix.to_owned()))
        });
        // Longer keys hold counters or metadata.
        self.affixes = affixes.min_by_key(|(prefix, suffix)| prefix.len() + suffix.len()).ok_or_else(|| {
            Grade::error("the driver answered yes, but no master has a key that contains the lock's name")
        })?;
        if self.used.is_empty() {
            self.find_used(&mut driver)?;
        }
        self.ask(&mut driver, "release", TTL)?;
        self.name = resource;
        self.notes.truncate(start);
        Ok(driver)
    }

    /// Learns which masters a holder uses. At its first attempt, it may still be connecting to some.
    fn find_used(&mut self, holder: &mut Driver) -> Result<(), Grade> {
        for retries in (0..3).rev() {
            let values = self.settled_values();
            self.used = ALL
                .filter(|index| values[*index].is_some() || self.used.contains(index))
                .collect();
            if self.uses(ALL) || retries == 0 {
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

    /// How much longer the key will exist on a majority of the masters that the client uses.
    pub(super) fn lifetime(&self) -> Duration {
        let mut left: Vec<_> = self
            .network
            .iter()
            .map(|server| server.pttl(self.key()))
            .collect();
        left.sort_by(|one, other| other.cmp(one));
        left[self.used.len() / 2].unwrap_or_default()
    }

    /// Whether the client stores its key on all of these masters.
    pub(super) fn uses(&self, mut masters: Range<usize>) -> bool {
        masters.all(|index| self.used.contains(&index))
    }

    pub(super) fn used_names(&self) -> String {
        names(self.used.iter().copied())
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
            false => Err(Grade::Error(driver.abort("does not acquire a free lock"))),
        }
    }

    pub(super) fn ask(
        &mut self,
        driver: &mut Driver,
        verb: &str,
        ttl: Duration,
    ) -> Result<Answer, Grade> {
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
        if let Ok(line) = driver.receive(Duration::ZERO) {
            return Err(Grade::Error(
                driver.abort(&format!("printed '{line:.200}' without being asked")),
            ));
        }
        let line = format!("{verb} {} {}", self.name, ttl.as_millis());
        self.note(format!("{} is told: {line}", driver.name));
        driver.send(&line);
        let answer = self.receive(driver, verb, timeout)?;
        self.note_keys();
        Ok(answer)
    }

    /// Makes two attempts overlap, and returns whether both succeed.
    pub(super) fn both_acquire(&mut self, a: &mut Driver, b: &mut Driver) -> Result<bool, Grade> {
        self.note(format!("{} tries the lock at the same time", a.name));
        a.send(&format!("try {} {}", self.name, TTL.as_millis()));
        let second = self.ask(b, "try", TTL)?;
        let first = self
            .receive(a, "try", self.timeout)?
            .ok_or_else(|| self.silent(a, "try"))?;
        Ok(first == Answer::Yes && second == Answer::Yes)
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
        let value = |server: &Server| {
            Some(
                server
                    .command(&["DUMP", &self.key()])
                    .ok()?
                    .as_bytes()?
                    .to_vec(),
            )
        };
        self.network.iter().map(value).collect()
    }

    /// As `values`, after a short wait for the key on all masters: a client may return at its quorum.
    pub(super) fn settled_values(&self) -> Vec<Option<Vec<u8>>> {
        let _all = eventually(GRACE, || self.count(ALL) == ALL.len());
        self.values()
    }

    pub(super) fn take_down(&mut self, masters: &[usize]) {
        let masters = ALL.filter(|index| masters.contains(index));
        self.note(format!("{} go down", names(masters.clone())));
        for index in masters {
            self.network.relays[index].refuse(true);
            self.network[index].kill();
        }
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

    /// Removes the key, as a master does when its own clock reaches the expiry.
    pub(super) fn expire(&mut self, masters: Range<usize>) -> Result<(), Grade> {
        self.note(format!("the key expires on {}", names(masters.clone())));
        self.command(masters, &["DEL", &self.key()])
    }

    fn command(&self, mut masters: Range<usize>, words: &[&str]) -> Result<(), Grade> {
        masters.try_for_each(|index| {
            self.network[index]
                .command(words)
                .map(drop)
                .map_err(Grade::error)
        })
    }

    /// How many of these masters have the key.
    pub(super) fn count(&self, masters: Range<usize>) -> usize {
        masters
            .filter(|index| self.network[*index].exists(self.key()))
            .count()
    }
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
