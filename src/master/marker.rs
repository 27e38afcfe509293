//! Builds calls of the restart marker script and parses its replies (R25).
//!
//! `quorum::Order` models the script, and `quorum::Admission` decides when to call it.
//!
//! Invariant: a master is `Unreadable` only if a permission is missing or the script cannot work
//! there. Transient errors (loading, busy, out of memory) are retried.

use super::{Fault, FaultKind, Script, ask};
use crate::quorum::{
    InvalidMarker, MARKER_KEY, Marker, Moment, Order, Reading, RunId, ServerFacts, ServerTime,
};
use redis::{Cmd, Value};
use std::time::Duration;

/// The result of the marker script.
#[derive(Clone, Debug)]
pub(crate) enum MarkerAnswer {
    Read(ReadingParts),
    /// The marker is invalid, or has another maximum TTL.
    Spoilt(InvalidMarker),
    /// `INFO`, `TIME`, scripts or the key are forbidden there.
    Unreadable,
    /// The request failed and is retried.
    Failed(Fault),
}

/// A reading without the moment at which it arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadingParts {
    server: ServerFacts,
    marker: Option<Marker>,
}

impl ReadingParts {
    pub(crate) fn at(self, at: Moment) -> Reading {
        Reading {
            server: self.server,
            marker: self.marker,
            at,
        }
    }
}

/// One run of the script.
pub(crate) fn marker(order: &Order) -> Cmd {
    let mut cmd = Script::Marker.eval([MARKER_KEY].iter());
    cmd.arg(order.write.as_str());
    match &order.run_id {
        Some(run_id) => cmd.arg(run_id.as_str()),
        None => cmd.arg(""),
    };
    let millis = |span: Duration| u64::try_from(span.as_nanos().div_ceil(1_000_000));
    cmd.arg(millis(order.longest_ttl).unwrap_or(u64::MAX))
        .arg(millis(order.quarantine).unwrap_or(u64::MAX));
    cmd
}

/// Reads the stored marker without the script.
pub(crate) fn look_at_marker() -> Cmd {
    ask(&[b"GET", MARKER_KEY.as_bytes()])
}

/// Whether a reply is exactly this text.
pub(crate) fn is_marker(found: &Value, marker: &str) -> bool {
    bytes(found) == Some(marker.as_bytes())
}

/// Parses the reply to [`marker`].
pub(crate) fn read_marker(answer: Result<Value, Fault>) -> MarkerAnswer {
    let value = match answer {
        Ok(value) => value,
        Err(fault) => return of_fault(fault),
    };
    let Some((server, text)) = parts(&value) else {
        let detail = "invalid reply from the restart marker script";
        return MarkerAnswer::Failed(Fault::with_detail(FaultKind::Protocol, detail));
    };
    if text.is_empty() {
        return MarkerAnswer::Read(ReadingParts {
            server,
            marker: None,
        });
    }
    match Marker::parse(text) {
        Err(error) => MarkerAnswer::Spoilt(error.into()),
        Ok(marker) => MarkerAnswer::Read(ReadingParts {
            server,
            marker: Some(marker),
        }),
    }
}

fn of_fault(fault: Fault) -> MarkerAnswer {
    match fault.kind() {
        FaultKind::NoPermission => MarkerAnswer::Unreadable,
        FaultKind::WrongType => MarkerAnswer::Spoilt(InvalidMarker::Text),
        // A plain ERR concerns the command: unknown, forbidden in scripts, or an incomplete INFO.
        // Other codes concern the server's state.
        FaultKind::Server if fault.is_plain_error() => MarkerAnswer::Unreadable,
        FaultKind::NotConnected
        | FaultKind::Unreachable
        | FaultKind::ConnectionLost
        | FaultKind::Timeout
        | FaultKind::Unresponsive
        | FaultKind::Auth
        | FaultKind::Loading
        | FaultKind::ReadOnly
        | FaultKind::OutOfMemory
        | FaultKind::Misconfigured
        | FaultKind::Busy
        | FaultKind::Replica
        | FaultKind::Duplicate
        | FaultKind::TooOld
        | FaultKind::WrongPlace
        | FaultKind::Protocol
        | FaultKind::BehindOwnUndo
        | FaultKind::Quarantined
        | FaultKind::NotAdmitted
        | FaultKind::BadMarker
        | FaultKind::BadCounter
        | FaultKind::Terminated
        | FaultKind::Pooled
        | FaultKind::Untrusted
        | FaultKind::RecordLost
        | FaultKind::ClockSkew
        | FaultKind::Credentials
        | FaultKind::Server => MarkerAnswer::Failed(fault),
    }
}

fn parts(value: &Value) -> Option<(ServerFacts, &[u8])> {
    let Value::Array(parts) = value else {
        return None;
    };
    let [run_id, time, uptime, promoted, marker] = parts.as_slice() else {
        return None;
    };
    let run_id: RunId = text(run_id)?.parse().ok()?;
    let server = ServerFacts {
        run_id,
        time: ServerTime::from_millis(text(time)?.parse().ok()?),
        uptime: Duration::from_millis(text(uptime)?.parse().ok()?),
        promoted: *promoted == Value::Int(1),
    };
    Some((server, bytes(marker)?))
}

fn text(value: &Value) -> Option<&str> {
    std::str::from_utf8(bytes(value)?).ok()
}

fn bytes(value: &Value) -> Option<&[u8]> {
    match value {
        Value::BulkString(bytes) => Some(bytes),
        Value::SimpleString(text) => Some(text.as_bytes()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quorum::{AdmissionConfig, Drift, MarkerState, RestartPolicy, Write};

    const RUN: &str = "0123456789abcdef0123456789abcdef01234567";

    fn order(write: Write) -> Order {
        let terms = AdmissionConfig {
            masters: 3,
            longest_ttl: Duration::from_secs(60),
            drift: Drift::default(),
            policy: RestartPolicy::Usual,
        };
        Order::new(write, RUN.parse().ok(), &terms)
    }

    fn answer(marker: &str) -> Result<Value, Fault> {
        let bulk = |text: &str| Value::BulkString(text.into());
        let parts = [bulk(RUN), bulk("1764600000123"), bulk("9000")];
        let rest = [Value::Int(1), bulk(marker)];
        Ok(Value::Array(parts.into_iter().chain(rest).collect()))
    }

    #[test]
    fn the_script_is_told_what_is_wished_of_whom() {
        let cmd = marker(&order(Write::Quarantine));
        let word = |arg| match arg {
            redis::Arg::Simple(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            _ => "?".to_owned(),
        };
        let words: Vec<_> = cmd.args_iter().skip(2).map(word).collect();
        let expected = ["1", MARKER_KEY, "quarantine", RUN, "60000", "60602"];
        assert_eq!(words, expected);
    }

    #[test]
    fn an_answer_is_a_marker_or_says_why_not() {
        let MarkerAnswer::Read(parts) = read_marker(answer("")) else {
            unreachable!("none is stored");
        };
        assert_eq!((parts.marker, parts.server.promoted), (None, true));
        let member = format!("member {RUN} 5 60000");
        let MarkerAnswer::Read(parts) = read_marker(answer(&member)) else {
            unreachable!("a marker is stored");
        };
        let marker = parts.marker.unwrap();
        assert_eq!(marker.state, MarkerState::Member);
        assert_eq!(marker.since, ServerTime::from_millis(5));
        let garbage = read_marker(answer("nonsense"));
        assert!(matches!(garbage, MarkerAnswer::Spoilt(InvalidMarker::Text)));
        let nothing = read_marker(Ok(Value::Okay));
        assert!(matches!(nothing, MarkerAnswer::Failed(_)));
    }

    #[test]
    fn what_is_forbidden_is_told_from_what_passes() {
        let check = |kind, unreadable| {
            let told = read_marker(Err(Fault::new(kind)));
            assert_eq!(
                matches!(told, MarkerAnswer::Unreadable),
                unreadable,
                "{kind:?}"
            );
        };
        check(FaultKind::NoPermission, true);
        for passing in [FaultKind::Busy, FaultKind::Loading, FaultKind::OutOfMemory] {
            check(passing, false);
        }
        let wrong = read_marker(Err(Fault::new(FaultKind::WrongType)));
        assert!(matches!(wrong, MarkerAnswer::Spoilt(InvalidMarker::Text)));
    }
}
