//! Formats an error: a summary, the masters' answers, and hints.

use super::names::{Name, Names};
use super::{Blocker, Cause, Error, ErrorKind};
use crate::answer::{Answer, MasterAnswer};
use crate::master::{Fault, FaultKind, Reason};
use std::fmt;
use std::net::IpAddr;

/// The command and Python replace a setting's Rust name with their own.
const DEVELOPMENT_HINT: &str = "for development only, `Restarts::Off` skips the quarantine; locks and \
                                fencing tokens can then repeat";

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.brief {
            return write!(f, "{}", self.0.kind);
        }
        self.write_summary(f)?;
        match &self.0.cause {
            Cause::Answers => {}
            Cause::Split => f.write_str(": no client holds it on a quorum (hint: wait for the lock; abandoned keys expire with their TTL)")?,
            Cause::Input(input) => write!(f, ": {input}")?,
            Cause::Loss(loss) => write!(f, ": {loss}")?,
            Cause::LossOfOwner(loss) => write!(
                f,
                ": {loss}; drop all of the owner's guards for it before acquiring it again"
            )?,
            Cause::Text(text) => write!(f, ": {text}")?,
        }
        if self.0.own && self.0.kind == ErrorKind::GaveUp {
            f.write_str("; it is held by this handle")?;
        }
        if let (ErrorKind::GaveUp, Some(blocker)) = (self.0.kind, self.0.blocker) {
            write!(f, "; it is {blocker}")?;
        }
        match self.0.ahead {
            0 => {}
            1 => f.write_str("; 1 waiter of this process is ahead")?,
            ahead => write!(f, "; {ahead} waiters of this process are ahead")?,
        }
        if let Some(holder) = self.holder() {
            write!(f, "\n  holder: {holder}")?;
        }
        self.write_answers(f)?;
        for note in &self.0.notes {
            write!(f, "\n  note: {note}")?;
        }
        self.write_hints(f)
    }
}

impl fmt::Display for ErrorKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Held => "lock held",
            Self::Unreachable => "masters unreachable",
            Self::TooSlow => "masters too slow",
            Self::GaveUp => "wait timed out",
            Self::Lost => "lock lost",
            Self::BadInput => "bad input",
            Self::BadConfiguration => "bad configuration",
            Self::NotALock => "not a lock",
            Self::Closed => "handle closed",
            Self::System => "operating system error",
            Self::Aborted => "transaction aborted",
        })
    }
}

impl fmt::Display for Blocker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Readers(1) => f.write_str("held by 1 reader"),
            Self::Readers(count) => write!(f, "held by {count} readers"),
            Self::WaitingWriter => f.write_str("reserved for a waiting writer"),
        }
    }
}

impl Error {
    fn is_set(&self) -> bool {
        self.0.resources.as_ref().is_some_and(|all| all.len() > 1)
    }

    /// Writes one line per distinct denial or failure, naming the masters that gave it.
    fn write_answers(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut groups: Vec<(String, Vec<String>)> = Vec::new();
        for master in self.masters() {
            let Some(answer) = self.describe(master) else {
                continue;
            };
            let name = format!("master {} ({})", master.index() + 1, master.address());
            match groups.iter_mut().find(|(other, _)| *other == answer) {
                Some((_, names)) => names.push(name),
                None => groups.push((answer, vec![name])),
            }
        }
        groups
            .iter()
            .try_for_each(|(answer, names)| write!(f, "\n  {}: {answer}", names.join(", ")))
    }

    /// Returns `None` for a master that did not contribute to the error.
    fn describe(&self, master: &MasterAnswer) -> Option<String> {
        Some(match (master.answer(), master.conflicting_resource()) {
            (Answer::Granted | Answer::Unanswered, _) => return None,
            (Answer::Failed(fault), _) => fault.to_string(),
            (Answer::Denied, _) if self.is_lost() => "not held with this token".to_owned(),
            (Answer::Denied, Some(resource)) if self.is_set() => {
                format!("denied {}", Name(resource))
            }
            (Answer::Denied, _) => "denied".to_owned(),
        })
    }

    fn write_hints(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut hints = Vec::new();
        for master in self.masters() {
            if let Answer::Failed(fault) = master.answer()
                && let Some(hint) = hint(fault)
                && !hints.contains(&hint)
            {
                hints.push(hint);
            }
        }
        hints.extend(self.is_local_quarantine().then_some(DEVELOPMENT_HINT));
        hints
            .iter()
            .try_for_each(|hint| write!(f, "\n  hint: {hint}"))
    }

    /// Whether all masters are on this host, and too many are quarantined for a quorum. PostgreSQL's
    /// quarantine has no cause, and another setting.
    fn is_local_quarantine(&self) -> bool {
        let masters = self.masters();
        let quarantined = masters.iter().filter(|master| {
            matches!(master.answer(), Answer::Failed(fault) if fault.quarantine_cause().is_some())
        });
        quarantined.count() > masters.len().saturating_sub(self.quorum())
            && masters.iter().all(|master| is_local(master.address()))
    }

    /// Names the resource; for a set, the conflicting member if a master reported one.
    fn culprit(&self) -> String {
        let names = Names(self.0.resources.as_ref());
        match self.conflicting_resource() {
            Some(resource) if self.is_set() => format!("{} (in {names})", Name(resource)),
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
                write!(f, "{} is already held by this handle", self.culprit())
            }
            ErrorKind::Held => match self.0.blocker {
                Some(blocker) => write!(f, "{} is {blocker}", self.culprit()),
                None => write!(f, "{} is held by another client", self.culprit()),
            },
            ErrorKind::NotALock if matches!(self.0.cause, Cause::Text(_)) => {
                write!(
                    f,
                    "the key of {name} does not look like a lock of quorumlock"
                )
            }
            // An administrative operation, such as a repair, has an empty list of resources.
            ErrorKind::Unreachable
                if self.0.resources.as_ref().is_some_and(|all| all.len() == 0) =>
            {
                f.write_str("the operation did not succeed on all masters")
            }
            ErrorKind::Unreachable => {
                write!(f, "no quorum for {name} (needs {quorum} of {all} masters)")
            }
            ErrorKind::TooSlow => {
                write!(
                    f,
                    "the masters replied too slowly for {name}: too little of the TTL was left (hint: use a longer TTL)"
                )
            }
            ErrorKind::GaveUp => {
                let (waited, attempts) = self.0.waited.unwrap_or_default();
                let plural = if attempts == 1 { "" } else { "s" };
                write!(
                    f,
                    "timed out waiting for {name} after {waited:.1?} and {attempts} attempt{plural}"
                )?;
                match (self.is_set(), self.conflicting_resource()) {
                    (true, Some(resource)) => write!(f, ", blocked by {}", Name(resource)),
                    _ => Ok(()),
                }
            }
            ErrorKind::Lost => write!(f, "the lock on {name} was lost"),
            ErrorKind::NotALock => {
                write!(
                    f,
                    "the key of {} is not a lock: it has another type or never expires (hint: inspect the key. \
                     A prefix is right only if the key is no other program's lock; if it is one, \
                     hold both locks, as the migration guide shows)",
                    self.culprit()
                )
            }
            ErrorKind::BadInput | ErrorKind::BadConfiguration | ErrorKind::System => {
                write!(f, "{}", self.0.kind)
            }
            ErrorKind::Aborted => write!(f, "the transaction that asked for {name} is aborted"),
            ErrorKind::Closed => f.write_str("cannot acquire locks"),
        }
    }
}

/// Whether a master's displayed address is a Unix socket, or on the loopback interface. That of
/// a Sentinel group ends in its name, and is neither: it says nothing about the primary.
fn is_local(address: &str) -> bool {
    let (host, port) = address.rsplit_once(':').unwrap_or_default();
    let numeric = host.trim_matches(['[', ']']).parse::<IpAddr>();
    match port.parse::<u16>() {
        Ok(_) => host == "localhost" || numeric.is_ok_and(|it| it.is_loopback()),
        Err(_) => host == "unix",
    }
}

/// The remedy for a common fault. `docs/errors.md` covers every kind.
///
/// Readers follow a remedy literally. One that can end a quarantine, delete a key, or put clients on
/// different keys or masters states its condition.
fn hint(fault: &Fault) -> Option<&'static str> {
    let reason = Reason::of(fault);
    Some(match fault.kind() {
        _ if fault.is_client_limit => "raise that limit of the client, or look for a leak in it",
        FaultKind::Unreachable => "check the address, and that the server is running",
        FaultKind::Timeout if reason == Some(Reason::LateRequest) => {
            "allow a longer wait, or find what used it up, such as a busy thread in the caller or a slow login"
        }
        FaultKind::Timeout if reason == Some(Reason::StalledTls) => {
            "check the server's load, and the proxies and the MTU on the way to it. Only on a network that you trust, \
             set sslmode=disable instead: it sends the password and all statements unencrypted"
        }
        FaultKind::Timeout => "check the server's load and the network, or raise the timeout",
        FaultKind::Auth => "check the user, password or client certificate",
        FaultKind::NoPermission if reason == Some(Reason::ForbiddenKey) => {
            "is the prefix missing, or different from that of the other clients? Locks under different \
             prefixes do not exclude each other. Only if it is the same, grant the user the keys that locks need"
        }
        _ if reason == Some(Reason::ForbiddenInfo) => {
            "run this as a user with +info, such as `operator` in docker/masters/users.conf, and not \
             through a proxy that hides INFO"
        }
        FaultKind::NoPermission if reason == Some(Reason::ForbiddenScan) => {
            "run this as a user with +scan, such as `operator` in docker/masters/users.conf"
        }
        FaultKind::NoPermission if reason == Some(Reason::ForbiddenRepair) => {
            "run this as a user with ~quorumlock:*, such as `operator` in docker/masters/users.conf"
        }
        FaultKind::NoPermission if reason == Some(Reason::ForbiddenLedger) => {
            "grant those permissions, or set that policy; a server that evicts a held lock would grant it twice"
        }
        FaultKind::NoPermission if reason == Some(Reason::ForbiddenMarker) => {
            "grant that permission; with the restart mode `off`, a restart can give a second holder"
        }
        FaultKind::NoPermission => "grant the user the permissions that locks need",
        FaultKind::OutOfMemory => {
            "raise the server's memory limit, or move other data off it; a flush or eviction would delete locks"
        }
        FaultKind::Misconfigured => "check the server's disk and log",
        FaultKind::ReadOnly | FaultKind::Replica => {
            "use the same writable primary as all other clients"
        }
        FaultKind::Quarantined => "wait for the lock; quarantine ends after the maximum TTL",
        FaultKind::RecordLost if reason == Some(Reason::EvictedRecord) => {
            "if the job has not run in this period, `quorumlock forget JOB` lets it run. Each eviction of \
             its record stops it again; to end that, see 'After an eviction' in docs/periodic.md"
        }
        FaultKind::RecordLost => {
            "if the job has not run in this period, `quorumlock forget JOB` lets it run; a later period needs nothing"
        }
        FaultKind::ClockSkew => {
            "find out whose clock is wrong; slew a master's clock, because a step can end its locks and its quarantine"
        }
        FaultKind::BadMarker => "all clients must use the same maximum TTL",
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::master::{Keys, MasterAddress, QuarantineCause};
    use crate::quorum::Moment;

    #[test]
    fn only_local_masters_get_the_hint_for_development() {
        for (urls, expected) in [
            (
                "redis://localhost redis://[::1]:1 unix:///run/redis.sock",
                true,
            ),
            ("redis://127.0.0.1/2?replicas=2", true),
            ("redis://localhost redis://localhost.example", false),
            ("redis://192.0.2.1", false),
            ("redis+sentinel://localhost:26379/name?replicas=2", false),
        ] {
            let answers = urls.split(' ').enumerate().map(|(index, url)| {
                let (_, shown) = MasterAddress::from(url).resolve().unwrap();
                let fault = Fault::quarantined(Some(QuarantineCause::Restart), Moment::MAX, "");
                MasterAnswer::new(index, &shown.into(), Answer::Failed(fault))
            });
            let error = Error::of_masters(
                ErrorKind::Unreachable,
                Keys::of(Vec::new()),
                answers.collect(),
            );
            assert_eq!(
                error.to_string().contains("Restarts::Off"),
                expected,
                "{error}"
            );
        }
    }
}
