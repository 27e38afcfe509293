//! The restart marker, in which a master records its admission, and its text format.
//!
//! `write.rs` defines how a marker changes, and `decide.rs` when.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// The reserved key of each master's restart marker.
pub const MARKER_KEY: &str = "quorumlock:member";

/// An instant on one server's own wall clock, in whole milliseconds since 1970.
///
/// It is comparable only with times from the same server, never with a client's
/// [`Moment`](super::Moment).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerTime(u64);

impl ServerTime {
    /// Marks a master that has never lost data, and so needs no quarantine.
    pub const ZERO: Self = Self(0);

    /// As [`ZERO`](Self::ZERO) for locks, but fencing counters may have been lost.
    ///
    /// The earliest time that a manual admission records, since the operator vouches only for
    /// locks. On a replicated group that is the only master, the operator vouches for the counters
    /// too.
    pub const LONG_AGO: Self = Self(1);

    /// Creates a time from milliseconds since 1970.
    pub const fn from_millis(millis: u64) -> Self {
        Self(millis)
    }

    /// Milliseconds since 1970.
    pub const fn as_millis(self) -> u64 {
        self.0
    }

    /// A time in 1970 that grows with `self`. As a marker's time, it vouches for locks
    /// and periods like [`LONG_AGO`](Self::LONG_AGO), but has all releases consult the repair record.
    #[cfg(feature = "client")]
    pub(crate) fn long_before(self) -> Self {
        Self(2 + self.0 / 256)
    }

    /// The latest time that this stands for, if it is a [`long_before`](Self::long_before) at `now`.
    pub(super) fn decoded(self, now: Self) -> Self {
        match self.0.checked_sub(2).filter(|code| *code <= now.0 / 256) {
            Some(code) => Self(code * 256 + 255),
            None => self,
        }
    }

    /// The time `span` later, rounded up to a millisecond; saturates.
    #[must_use]
    pub fn plus(self, span: Duration) -> Self {
        Self(self.0.saturating_add(millis_up(span)))
    }

    /// The time `span` earlier, at least [`ServerTime::ZERO`]; the span is rounded down.
    #[must_use]
    pub fn minus(self, span: Duration) -> Self {
        let millis = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        Self(self.0.saturating_sub(millis))
    }

    /// How long it is until `later`; zero if that has passed.
    pub fn until(self, later: Self) -> Duration {
        Duration::from_millis(later.0.saturating_sub(self.0))
    }
}

fn millis_up(span: Duration) -> u64 {
    u64::try_from(span.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}

/// A server's `run_id`, which changes on every restart.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RunId {
    /// Padded with zero bytes, which no ID contains.
    text: [u8; Self::LONGEST],
}

impl RunId {
    /// The maximum length, which is the length that Redis and Valkey use.
    pub const LONGEST: usize = 40;

    /// Stands for the ID of a server that hides it. No server has it, since theirs are hexadecimal.
    pub const HIDDEN: Self = {
        let mut text = [0; Self::LONGEST];
        text[0] = b'-';
        Self { text }
    };

    /// The ID as text.
    pub fn as_str(&self) -> &str {
        let length = self.text.iter().position(|byte| *byte == 0);
        let text = &self.text[..length.unwrap_or(Self::LONGEST)];
        // Only printable ASCII gets in: the conversion cannot fail.
        std::str::from_utf8(text).unwrap_or("")
    }
}

impl FromStr for RunId {
    type Err = MarkerError;

    fn from_str(text: &str) -> Result<Self, MarkerError> {
        let fits = (1..=Self::LONGEST).contains(&text.len());
        if !fits || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(MarkerError::RunId);
        }
        let mut kept = [0; Self::LONGEST];
        kept[..text.len()].copy_from_slice(text.as_bytes());
        Ok(Self { text: kept })
    }
}

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Debug for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The stage of a master's admission.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MarkerState {
    /// A client saw the process, but could not determine whether it had lost data.
    Seen,
    /// A client found no admitted master, and began a roll call at `since`. With the time zero, an
    /// operator has declared the master new, so it needs none.
    Fresh,
    /// Admitted. It may vote after the quarantine that starts at `since`.
    Member,
}

impl MarkerState {
    /// The word in the stored text.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Seen => "seen",
            Self::Fresh => "fresh",
            Self::Member => "member",
        }
    }
}

/// What a marker says about its master's past. The stored text encodes that in its time and one flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// It was declared new, and has never lost data. The time is [`ServerTime::ZERO`].
    New,
    /// An operator vouches for its locks and periods. The time is [`ServerTime::LONG_AGO`].
    Vouched,
    /// Nobody has objected to a roll call. The time is one quarantine before the possible loss.
    RollCall,
    /// It may have lost data until the marker's time.
    Loss,
}

/// The value of [`MARKER_KEY`]: the text `state run_id since max_ttl`, with times in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Marker {
    /// The stage of the admission.
    pub state: MarkerState,
    /// The process that it was written for. A different running process has inherited it.
    pub run_id: RunId,
    /// The server time since which the process has lost no data.
    pub since: ServerTime,
    /// The deployment's maximum TTL, in whole milliseconds.
    pub max_ttl: Duration,
    /// It was admitted only because no client objected. A leading zero in `max_ttl` stores this,
    /// which clients that know no roll call ignore.
    pub by_roll_call: bool,
}

impl Marker {
    /// Decodes the time and the flag.
    pub fn origin(&self) -> Origin {
        match self.since {
            _ if self.by_roll_call => Origin::RollCall,
            ServerTime::ZERO => Origin::New,
            ServerTime::LONG_AGO => Origin::Vouched,
            _ => Origin::Loss,
        }
    }

    /// Whether the master may lack locks or periods from before some time.
    pub fn follows_a_loss(&self) -> bool {
        matches!(self.origin(), Origin::RollCall | Origin::Loss)
    }

    /// Whether its master waits for the holders of lost locks.
    pub fn is_roll_call(&self) -> bool {
        self.state == MarkerState::Fresh && self.origin() != Origin::New
    }

    /// Whether a running client may still replace it with a quarantine.
    pub fn is_open_to_objection(&self) -> bool {
        self.state != MarkerState::Member || self.by_roll_call
    }

    /// Parses a stored marker.
    ///
    /// # Errors
    /// [`MarkerError`] if the format is invalid.
    pub fn parse(bytes: &[u8]) -> Result<Self, MarkerError> {
        let text = std::str::from_utf8(bytes).map_err(|_| MarkerError::Text)?;
        let mut words = text.split(' ');
        let (Some(state), Some(run_id), Some(since), Some(ttl), None) = (
            words.next(),
            words.next(),
            words.next(),
            words.next(),
            words.next(),
        ) else {
            return Err(MarkerError::Text);
        };

        let state = match state {
            "seen" => MarkerState::Seen,
            "fresh" => MarkerState::Fresh,
            "member" => MarkerState::Member,
            _ => return Err(MarkerError::State),
        };

        Ok(Self {
            state,
            run_id: run_id.parse()?,
            since: ServerTime::from_millis(number(since)?),
            max_ttl: Duration::from_millis(number(ttl)?),
            by_roll_call: ttl.len() > 1 && ttl.starts_with('0'),
        })
    }
}

impl fmt::Display for Marker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state.as_str();
        let run_id = self.run_id;
        let since = self.since.as_millis();
        let ttl = self.max_ttl.as_millis();
        let flag = if self.by_roll_call { "0" } else { "" };
        write!(f, "{state} {run_id} {since} {flag}{ttl}")
    }
}

fn number(text: &str) -> Result<u64, MarkerError> {
    // `parse` would also take a sign, which is never written.
    if text.bytes().all(|byte| byte.is_ascii_digit()) {
        text.parse().map_err(|_| MarkerError::Number)
    } else {
        Err(MarkerError::Number)
    }
}

/// Why a marker could not be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MarkerError {
    /// It is not UTF-8 with four fields.
    Text,
    /// A state that this version does not know.
    State,
    /// A `run_id` that is empty, too long, or not printable.
    RunId,
    /// A time or TTL that is not an unsigned integer.
    Number,
}

impl fmt::Display for MarkerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Text => "the restart marker does not have four fields",
            Self::State => "the restart marker has an unknown state",
            Self::RunId => "the restart marker has an invalid run_id",
            Self::Number => "the restart marker has an invalid timestamp or TTL",
        })
    }
}

impl std::error::Error for MarkerError {}

#[cfg(test)]
mod tests {
    use super::*;

    const RUN: &str = "0123456789abcdef0123456789abcdef01234567";

    #[test]
    fn a_marker_round_trips_through_text() {
        for state in [MarkerState::Seen, MarkerState::Fresh, MarkerState::Member] {
            let marker = Marker {
                state,
                run_id: RUN.parse().unwrap(),
                since: ServerTime::from_millis(1_764_600_000_123),
                max_ttl: Duration::from_secs(60),
                by_roll_call: false,
            };
            let text = marker.to_string();
            assert_eq!(
                text,
                format!("{} {RUN} 1764600000123 60000", state.as_str())
            );
            assert_eq!(Marker::parse(text.as_bytes()), Ok(marker));
        }
        assert_eq!("short".parse::<RunId>().unwrap().as_str(), "short");
    }

    #[test]
    fn a_leading_zero_in_the_maximum_ttl_marks_a_roll_call() {
        let marker = Marker::parse(b"member - 5 060000").unwrap();
        assert!(marker.by_roll_call);
        assert_eq!(marker.run_id, RunId::HIDDEN);
        assert_eq!(marker.max_ttl, Duration::from_secs(60));
        assert_eq!(marker.to_string(), "member - 5 060000");
    }

    #[test]
    fn invalid_markers_are_rejected_with_the_reason() {
        let check = |text: &str, expected| {
            assert_eq!(Marker::parse(text.as_bytes()), Err(expected), "{text:?}");
        };
        check("", MarkerError::Text);
        check("member a 1", MarkerError::Text);
        check("member a 1 2 3", MarkerError::Text);
        check("member  1 2", MarkerError::RunId);
        check(&format!("member {RUN}0 1 2"), MarkerError::RunId);
        check("member a\tb 1 2", MarkerError::RunId);
        check("admitted a 1 2", MarkerError::State);
        check("member a +1 2", MarkerError::Number);
        check("member a 1 ", MarkerError::Number);
        check("member a 1 99999999999999999999", MarkerError::Number);
        assert_eq!(Marker::parse(b"member \xff 1 2"), Err(MarkerError::Text));
    }

    #[test]
    fn server_time_saturates_and_rounds_away_from_danger() {
        let time = ServerTime::from_millis(10);
        assert_eq!(time.plus(Duration::from_micros(1)).as_millis(), 11);
        assert_eq!(time.minus(Duration::from_micros(1)).as_millis(), 10);
        assert_eq!(time.minus(Duration::from_secs(1)), ServerTime::ZERO);
        assert_eq!(time.plus(Duration::MAX).as_millis(), u64::MAX);
        assert_eq!(time.until(ServerTime::ZERO), Duration::ZERO);
    }
}
