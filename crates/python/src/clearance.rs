//! The library's judgement of the server of a redis-py client.

use crate::error::Failure;
use crate::hints::with_arguments;
use crate::settings::With;
use pyo3::prelude::*;
use quorumlock::__private::settings::parse_restarts;
use quorumlock::{Builder, FaultKind, Redlock, Restarts};
use std::time::Duration;

/// `quorumlock::__private::Clearance` documents the methods.
#[pyclass(frozen)]
pub(crate) struct Clearance(pub(crate) quorumlock::__private::Clearance);

#[pymethods]
impl Clearance {
    /// `Builder::clearance`, with the settings `restarts`, `max_ttl` and `next_max_ttl`.
    #[staticmethod]
    fn from_replies(
        settings: (String, Option<Duration>, Option<Duration>),
        replies: [Option<String>; 7],
        age: Duration,
        may_write: bool,
        earlier: Option<&Self>,
    ) -> Result<(Self, Vec<[String; 3]>), Failure> {
        let (restarts, max_ttl, next_max_ttl) = settings;
        let restarts = parse_restarts(&restarts).ok();
        let replies = replies.each_ref().map(Option::as_deref);
        let (clearance, records) = Redlock::builder()
            .with(
                restarts.filter(|mode| *mode != Restarts::Off),
                Builder::restarts,
            )
            .with(max_ttl, Builder::max_ttl)
            .with(next_max_ttl, Builder::next_max_ttl)
            .clearance(replies, age, may_write, earlier.map(|it| &it.0))?;
        Ok((Self(clearance), records))
    }

    fn quarantine(&self) -> Option<f64> {
        Some(self.0.quarantine()?.as_secs_f64())
    }

    fn is_waived(&self) -> bool {
        self.0.is_waived()
    }

    fn lacks_lineage(&self) -> bool {
        self.0.lacks_lineage()
    }

    fn fault(&self) -> Option<String> {
        self.0.fault().map(with_arguments)
    }

    /// A name for the fault's kind, on which `compat/_judge.py` branches.
    fn fault_kind(&self) -> Option<String> {
        let name = match self.0.fault()?.kind() {
            FaultKind::Auth => "Auth",
            FaultKind::NoPermission => "NoPermission",
            FaultKind::NotAdmitted => "NotAdmitted",
            FaultKind::NotConnected => "NotConnected",
            FaultKind::Server => "Server",
            FaultKind::Timeout => "Timeout",
            FaultKind::Unresponsive => "Unresponsive",
            FaultKind::Untrusted => "Untrusted",
            // These need only differ, so that each gets its own warning.
            other => return Some(format!("{other:?}")),
        };
        Some(name.to_owned())
    }

    fn is_misdirected(&self) -> bool {
        self.0.is_misdirected()
    }

    fn other_max_ttl(&self) -> Option<f64> {
        Some(self.0.other_max_ttl()?.as_secs_f64())
    }
}
