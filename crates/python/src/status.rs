//! What the masters store under a name, as the fields of `quorumlock.Status`.

use crate::hints::with_arguments;
use crate::holder::Holder;
use pyo3::prelude::*;
use quorumlock::{Fault, Fence, KeyState, Verdict};
use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

#[derive(Default, IntoPyObject)]
pub(crate) struct Status {
    state: &'static str,
    holder: Option<Holder>,
    fence: Option<u64>,
    readers: usize,
    permits: Option<Vec<(usize, Option<Holder>)>>,
    waiting_writers: Option<usize>,
    waiters: Option<usize>,
    last_period: Option<f64>,
    unread: Unread,
}

/// Each field that could not be read, with the cause.
type Unread = BTreeMap<&'static str, String>;

impl Status {
    pub(crate) fn new(status: &quorumlock::Status) -> Self {
        let (state, readers) = match status.verdict() {
            Verdict::Free => ("free", 0),
            Verdict::Held { .. } => ("held", 0),
            Verdict::Shared { tokens } => ("shared", tokens.len()),
            Verdict::Permits { .. } => ("permits", 0),
            Verdict::Split => ("split", 0),
            Verdict::NotALock => ("not_a_lock", 0),
            _ => ("unknown", 0),
        };
        let holder = |status: &quorumlock::Status| status.holder().map(Holder::new);
        let mut unread = Unread::new();
        if state == "unknown" {
            let masters = status.masters().iter();
            let doubts =
                masters.filter_map(|it| Some(format!("{}: {}", it.address(), it.doubt()?)));
            unread.insert("state", Vec::from_iter(doubts).join("; "));
        }
        Self {
            state,
            holder: holder(status),
            fence: status.fence().map(Fence::number),
            readers,
            permits: read(&mut unread, "permits", status.permits()).map(|permits| {
                let permits = permits.into_iter();
                permits
                    .map(|(slot, status)| (slot, holder(status)))
                    .collect()
            }),
            waiting_writers: read(&mut unread, "waiting_writers", status.waiting_writers()),
            waiters: read(&mut unread, "waiters", status.waiters()),
            last_period: read(&mut unread, "last_period", status.last_period())
                .flatten()
                .map(unix_time),
            unread,
        }
    }
}

/// The value that a quorum of masters stores, whether or not they may vote.
pub(crate) fn token_on_quorum(status: &quorumlock::Status) -> Option<&[u8]> {
    let tokens = status.masters().iter().filter_map(|it| match it.state() {
        KeyState::Held { token, .. } => Some(&**token),
        _ => None,
    });
    let count = |token| tokens.clone().filter(|other| *other == token).count();
    tokens
        .clone()
        .find(|token| count(*token) >= status.quorum())
}

fn read<T>(unread: &mut Unread, field: &'static str, part: Result<T, &Fault>) -> Option<T> {
    part.map_err(|fault| unread.insert(field, with_arguments(&fault)))
        .ok()
}

pub(crate) fn unix_time(time: SystemTime) -> f64 {
    time.duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs_f64()
}
