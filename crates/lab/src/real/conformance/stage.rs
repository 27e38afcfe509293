//! Five masters behind relays, the conversation with drivers, and the timeline of both.

use super::Grade;
use super::driver::Driver;
use crate::telling::sentence::list;
use quorumlock_masters::{Fleet, Network, Server, Stopwatch, pause};
use std::ffi::OsString;
use std::ops::Range;
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

pub(super) const ALL: Range<usize> = 0..5;

/// The TTL of locks that must not expire during a check.
pub(super) const TTL: Duration = Duration::from_secs(30);

/// A driver's answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Yes,
    /// A refusal or a reported error.
    No,
    Unsupported,
    Validity(Duration),
}

pub(super) struct Stage<'a> {
    pub(super) network: Network,
    command: &'a [OsString],
    timeout: Duration,
    /// The current resource.
    name: String,
    /// What the client puts before and after a name to make its key.
    affixes: (String, String),
    clock: Stopwatch,
    notes: Vec<(Duration, String)>,
}

impl<'a> Stage<'a> {
    pub(super) fn start(command: &'a [OsString], timeout: Duration) -> Result<Self, Grade> {
        let fleet = Fleet::with(ALL.len(), |_| Server::builder()).map_err(Grade::error)?;
        Ok(Self {
            network: Network::around(fleet),
            command,
            timeout,
            name: "job".to_owned(),
            affixes: Default::default(),
            clock: Stopwatch::start(),
            notes: Vec::new(),
        })
    }

    /// Switches to another resource, which no late request can affect.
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
        self.ask(&mut driver, "release", TTL)?;
        self.name = resource;
        self.notes.truncate(start);
        Ok(driver)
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
