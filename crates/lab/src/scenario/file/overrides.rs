//! Changes to a scenario in the form `KEY=VALUE`, from `--set` and from the playground.

use super::fault::LENGTH;
use super::keys::{self, CLIENT, HEADER, SETTING, names};
use super::lock::KIND;
use super::read::Table;
use super::values::{ClientName, Codec, Flag, HOUR, Integer, quote, text, unknown};
use super::{FileError, ScenarioFile};
use crate::plan::{List, Plan};
use crate::time::Time;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;
use toml_edit::Value;

/// Keys that exist only as overrides, and change several parts of a scenario.
const SHORTHANDS: [&str; 2] = ["pause", "fencing"];

/// Introduces a story that describes the scenario without its overrides.
const OUTDATED: &str = "Before the changes: ";

/// A change such as `ttl=5s`, `b.start=2s` or `fault.1.for=500ms`.
#[derive(Clone, Debug)]
pub struct Override {
    key: String,
    value: Value,
}

impl FromStr for Override {
    type Err = FileError;

    fn from_str(change: &str) -> Result<Self, FileError> {
        let parts = change
            .split_once('=')
            .filter(|_| !change.contains(char::is_control));
        let (key, value) = parts
            .ok_or_else(|| FileError(format!("expected KEY=VALUE, found {}", quote(change))))?;
        Ok(Self {
            key: key.trim().to_owned(),
            // Strings need no quotes.
            value: value.trim().parse().unwrap_or_else(|_| value.into()),
        })
    }
}

impl fmt::Display for Override {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.key, text(&self.value))
    }
}

impl Override {
    fn error(&self, message: &str) -> FileError {
        FileError(format!(
            "cannot set {}: {message}",
            quote(&self.to_string())
        ))
    }

    /// Applies changes to a random plan, whose clients and faults cannot be named in advance.
    pub(crate) fn apply_to_random(changes: &[Self], plan: Plan) -> Result<ScenarioFile, FileError> {
        let mut file = ScenarioFile::from_plan(plan);
        let only_in_files = ["fence-reads", "shared", "clock-offset"];
        let client = || names(CLIENT).filter(|name| !only_in_files.contains(name));
        let valid = || names(SETTING).chain(client()).chain(SHORTHANDS);
        for change in changes {
            if !valid().any(|name| name == change.key) {
                return Err(change.error(&unknown("key for a search", &change.key, valid())));
            }
            file.set(change).map_err(|message| change.error(&message))?;
        }
        file.validate_changes()?;
        // A random plan can take 60 TTLs, and the time limit is at most an hour.
        if file.setting.ttl > HOUR / 60 {
            return Err(FileError("ttl: the limit in a search is 1m".to_owned()));
        }
        Ok(file)
    }
}

impl ScenarioFile {
    /// Applies changes in order, and returns warnings about those without their full effect.
    ///
    /// If the run changes, the title says so, and the scenario's own expected verdicts and assumption
    /// are dropped.
    ///
    /// # Errors
    /// An unknown key or an invalid value. The scenario is then unchanged.
    pub fn apply(&mut self, changes: &[Override]) -> Result<Vec<String>, FileError> {
        let (mut changed, mut warnings) = (self.clone(), Vec::new());
        changed.expected.clear();
        for change in changes {
            let (before, faults) = (changed.to_string(), changed.faults.len());
            changed.change(change)?;
            let quoted = quote(&change.to_string());
            if changed.to_string() == before {
                warnings.push(format!("{quoted} changes nothing in this scenario"));
            } else if change.key == "masters" && changed.faults.len() < faults {
                warnings.push(format!("{quoted} removes the faults of the other masters"));
            }
        }
        changed.validate_changes()?;
        let input = |file: &Self| Plan {
            seed: 0,
            ..file.plan()
        };
        if input(&changed) != input(self) {
            let history = changed.run().history;
            if history.events == self.run().history.events {
                warnings.push("the changes do not affect any event of this run".to_owned());
            }
            if changed.assumption == self.assumption {
                changed.assumption = self.assumption_after_changes(&history);
            }
            if changed.title == self.title && !self.title.ends_with(" (modified)") {
                changed.title += " (modified)";
            }
            let is_marked = self.story.is_empty() || self.story.starts_with(OUTDATED);
            if changed.story == self.story && !is_marked {
                changed.story.insert_str(0, OUTDATED);
            }
        } else if changed.expected.is_empty() {
            changed.expected.clone_from(&self.expected);
        }
        *self = changed;
        Ok(warnings)
    }

    /// Applies one change, and lengthens the time limit with the pauses and the clients' work.
    pub(crate) fn change(&mut self, change: &Override) -> Result<(), FileError> {
        let before = self.busy_time();
        self.set(change).map_err(|message| change.error(&message))?;
        self.extend_time_limit(self.busy_time().saturating_sub(before));
        Ok(())
    }

    /// The total length of all pauses and of one job per client.
    fn busy_time(&self) -> Duration {
        let pauses = self.faults.iter().filter(|fault| fault.kind.is_pause());
        let work = self.clients.iter().map(|client| client.plan.work);
        pauses.map(|fault| fault.span).chain(work).sum()
    }

    pub(crate) fn validate_changes(&self) -> Result<(), FileError> {
        self.validate()
            .map_err(|(key, message)| FileError(format!("{key}: {message}")))
    }

    fn set(&mut self, Override { key, value }: &Override) -> Result<(), String> {
        let size = self.size();
        match *key.splitn(3, '.').collect::<Vec<_>>() {
            ["pause"] => {
                let span = LENGTH.read(value, size)?;
                let pauses = self.faults.iter_mut().filter(|fault| fault.kind.is_pause());
                pauses.for_each(|fault| fault.span = span);
            }
            ["fencing"] => {
                let on = Flag.read(value, size)?;
                self.setting.resource.fence = on;
                self.clients
                    .iter_mut()
                    .for_each(|client| client.plan.fenced = on);
            }
            ["expect", claim] => {
                let entry = keys::expectation(claim, value)?;
                self.expected.retain(|(claim, _)| *claim != entry.0);
                self.expected.push(entry);
            }
            ["fault"] => {
                let entries = value
                    .as_inline_table()
                    .ok_or("expected a table such as {kind=\"crash\",client=\"a\",at=\"1s\"}")?;
                let fault = Table {
                    entries,
                    span: None,
                }
                .fault(size);
                self.faults.push(fault.map_err(|error| error.message)?);
            }
            ["fault", number] => self.set_fault(number, None, value)?,
            ["fault", number, name] => self.set_fault(number, Some(name), value)?,
            [client, name] => {
                let client = usize::from(ClientName.read(&client.into(), size)?);
                (keys::find(CLIENT, name)?.read)(&mut self.clients[client], value, size)?;
            }
            _ => self.set_plain(key, value)?,
        }
        Ok(())
    }

    /// Sets a top-level key, or a key of every client.
    fn set_plain(&mut self, name: &str, value: &Value) -> Result<(), String> {
        let (size, max_ttl) = (self.size(), self.setting.max_ttl);
        if let Some(key) = SETTING.iter().find(|key| key.name == name) {
            (key.read)(&mut self.setting, value, size)?;
            // Leave time for a few expiries and quarantines.
            self.extend_time_limit(self.setting.max_ttl.saturating_sub(max_ttl) * 5);
            self.follow_masters(size.masters)
        } else if let Some(key) = CLIENT.iter().find(|key| key.name == name) {
            self.clients
                .iter_mut()
                .try_for_each(|client| (key.read)(client, value, size))
        } else if let Some(key) = KIND.iter().find(|key| key.name == name) {
            (key.read)(&mut self.kind, value, size)
        } else if let Some(key) = HEADER.iter().find(|key| key.name == name) {
            (key.read)(self, value, size)
        } else {
            let valid = names(SETTING)
                .chain(names(CLIENT))
                .chain(names(KIND))
                .chain(names(HEADER));
            Err(unknown(
                "key",
                name,
                valid.chain(SHORTHANDS).chain(["fault"]),
            ))
        }
    }

    fn set_fault(&mut self, number: &str, name: Option<&str>, value: &Value) -> Result<(), String> {
        let (size, count) = (self.size(), self.faults.len());
        let number = Integer(1, count).read(&number.into(), size);
        let index = number.map_err(|_| {
            format!("no such fault: they are counted from 1, and there are {count}")
        })? - 1;
        let Some(name) = name else {
            if text(value) != "none" {
                return Err("expected none, which removes the fault".to_owned());
            }
            self.faults.remove(index);
            return Ok(());
        };
        let fault = &mut self.faults[index];
        let key = fault.kind.keys().find(|key| key.name == name);
        let key = key.ok_or_else(|| unknown("key", name, fault.kind.keys().map(|key| key.name)))?;
        (key.read)(fault, value, size)?;
        if fault.expand().is_empty() {
            return Err("must not be empty".to_owned());
        }
        Ok(())
    }

    fn extend_time_limit(&mut self, by: Duration) {
        self.setting.ends = self.setting.ends.plus(by).min(Time::ZERO.plus(HOUR));
    }

    /// Adapts clients and faults to a new number of masters. A list that named all the masters
    /// `before` the change names all of them afterwards.
    fn follow_masters(&mut self, before: u8) -> Result<(), String> {
        let now = self.size().masters;
        for client in self.clients.iter_mut().map(|client| &mut client.plan) {
            client.list = match client.list.iter().eq(0..before) {
                true => List::of(0..now),
                false => List::of(client.list.iter().filter(|master| *master < now)),
            };
            if client.list.is_empty() {
                return Err("a client uses none of the remaining masters".to_owned());
            }
        }
        for fault in &mut self.faults {
            // A fault of the only master remains the fault of one master.
            if before > 1 && fault.masters.iter().copied().eq(0..before) {
                fault.masters = (0..now).collect();
            }
            fault.masters.retain(|master| *master < now);
        }
        self.faults.retain(|fault| !fault.expand().is_empty());
        Ok(())
    }
}
