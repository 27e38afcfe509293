//! The paragraph that an error displays as: what it was, who was in the way, what each master said.
//!
//! It decides nothing; which of the possible things it was is known before.

use super::names::{Name, Names};
use super::{Cause, Error, ErrorKind};
use crate::answer::{Answer, MasterAnswer};
use std::fmt;

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_summary(f)?;
        match &self.0.cause {
            Cause::Answers => {}
Cause::Split => f.write_str(": no client holds it on a quorum (hint: wait for the lock; abandoned keys expire with their TTL)")?,
            Cause::Input(input) => write!(f, ": {input}")?,
            Cause::Loss(loss) => write!(f, ": {loss}")?,
            Cause::LossOfOwner(loss) => write!(
                f,
                ": {loss}; its owner can acquire it again once all guards of it are dropped"
            )?,
            Cause::Text(text) => write!(f, ": {text}")?,
        }
        if self.0.own && self.0.kind == ErrorKind::GaveUp {
            f.write_str("; the holder is this very handle")?;
        }
        match self.0.ahead {
            0 => {}
            1 => f.write_str("; 1 waiter of this process is ahead")?,
            ahead => write!(f, "; {ahead} waiters of this process are ahead")?,
        }
        if self.0.masters.is_empty() {
            return Ok(());
        }
        let all = self.0.masters.len();
        let masters = if all == 1 { "master" } else { "masters" };
        let lost = self.0.kind == ErrorKind::Lost;
        let denied = if lost {
            "had no lock of ours"
        } else {
            "denied"
        };
        write!(f, "; of {all} {masters} ")?;
        match (self.denied(), self.failed()) {
            (0, 0) => f.write_str("none denied or failed")?,
            (count, 0) => write!(f, "{count} {denied}")?,
            (0, failed) => write!(f, "{failed} failed")?,
            (count, failed) => write!(f, "{count} {denied} and {failed} failed")?,
        }
        let told = self
            .0
            .masters
            .iter()
            .filter(|master| self.says_more(master));
        for (place, master) in told.enumerate() {
            let comma = if place == 0 { ":" } else { "," };
            write!(
                f,
                "{comma} master {} ({}) ",
                master.index() + 1,
                master.address()
            )?;
            match master.answer() {
                Answer::Denied if lost => f.write_str(denied)?,
                answer => answer.fmt(f)?,
            }
            if let (true, Some(resource)) = (self.is_set(), master.in_the_way()) {
                write!(f, " {}", Name(resource))?;
            }
        }
        Ok(())
    }
}

impl Error {
    fn is_set(&self) -> bool {
        self.0.resources.as_ref().is_some_and(|all| all.len() > 1)
    }

    /// Whether a master's answer says more than that it is counted.
    fn says_more(&self, master: &MasterAnswer) -> bool {
        match master.answer() {
            Answer::Failed(_) => true,
            // Of a set they may have different resources in the way.
            Answer::Denied => self.is_set() && master.in_the_way() != self.in_the_way(),
            Answer::Granted | Answer::Unanswered => false,
        }
    }

    /// What is in the way: of a set the one resource that is, if a master named it.
    fn culprit(&self) -> String {
        let names = Names(self.0.resources.as_ref());
        match self.in_the_way() {
            Some(resource) if self.is_set() => format!("{}, of {names},", Name(resource)),
            _ => names.to_string(),
        }
    }

    fn write_summary(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Names(self.0.resources.as_ref());
        let (all, quorum) = (self.0.masters.len(), self.quorum());
        match self.0.kind {
            ErrorKind::Held if self.is_split() => {
                write!(f, "the vote on {} is split", self.culprit())
            }
            ErrorKind::Held if self.0.own => {
                write!(f, "{} is held by this very handle", self.culprit())
            }
            ErrorKind::Held => write!(f, "{} is held by somebody else", self.culprit()),
            ErrorKind::Unreachable => {
                write!(
                    f,
                    "no quorum of masters could be reached for {name} ({quorum} of {all} are needed)"
                )
            }
            ErrorKind::TooSlow => {
                write!(
                    f,
                    "the masters answered too slowly for {name}: too little of the TTL was left"
                )
            }
            ErrorKind::GaveUp => {
                let (waited, attempts) = self.0.waited.unwrap_or_default();
                write!(
                    f,
                    "gave up waiting for {name} after {waited:.1?} and {attempts} attempts"
                )?;
                match (self.is_set(), self.in_the_way()) {
                    (true, Some(resource)) => write!(f, ", with {} in the way", Name(resource)),
                    _ => Ok(()),
                }
            }
            ErrorKind::Lost => write!(f, "the lock on {name} is lost"),
            ErrorKind::NotALock => {
                write!(
                    f,
                    "the key of {} holds something that is no lock: another type, or a value that never expires",
                    self.culprit()
                )
            }
            ErrorKind::BadInput => f.write_str("bad input"),
            ErrorKind::BadConfiguration => f.write_str("bad configuration"),
            ErrorKind::System => f.write_str("the operating system refused"),
            ErrorKind::Closed => f.write_str("no more locks can be acquired here"),
        }
    }
}
