//! Judges a server that the handle cannot: the caller relays a reading, and stores the result.
//!
//! Invariant: the rules are those of a connected handle. This runs its state machine on a copy of the
//! marker, and the caller's [`Recollection`] stands in for its memory.

use super::State;
use super::external::MASTER;
use crate::engine::shared::{Recollection, Ruling};
use crate::master::restart::snapshot::Snapshot;
use crate::master::{CAUSE_KEY, Fault, FaultKind, LINEAGE_KEY, QuarantineCause, ServerReport};
use crate::quorum::{Attendance, MARKER_KEY, MarkerEditor, RunId};
use crate::sys::clock;
use redis::Value;
use std::time::Duration;

/// The result of [`Builder::judge`](crate::Builder::judge).
#[derive(Debug)]
pub struct Relayed {
    /// What becomes of the caller's key.
    pub ruling: Ruling,
    /// The keys and values on which that depends. The marker is the first.
    pub records: Vec<[String; 2]>,
    /// What to pass with the next reading.
    pub recollection: Recollection,
    /// The maximum TTL that a handle needs for this server.
    pub max_ttl: Duration,
}

/// [`Builder::judge`](crate::Builder::judge) lists the replies. `editor` takes the recorded maximum TTL.
pub(crate) fn judge_relayed(
    replies: [Option<&str>; 6],
    attendance: Attendance,
    earlier: Option<Recollection>,
    editor: impl FnOnce(Option<Duration>) -> MarkerEditor,
) -> Result<Relayed, Fault> {
    let mut old = parse(replies)?;
    old.attendance = attendance;
    let process = old.process();
    let lacks_lineage = old.report.has_lineage && old.keys.len() == 1;
    let marker = old.observation().marker;
    let membership = earlier.and_then(|earlier| earlier.remembered.membership);

    let editor = editor(marker.or(membership).map(|marker| marker.max_ttl));
    let mut state = State::new(editor, true);
    if let Some(earlier) = earlier {
        state.remembered[MASTER] = earlier.remembered;
        state.known_ids[MASTER].process = Some(earlier.process);

        // This shows a promotion even if the server has refused the record of the lineage.
        let is_same = process.continues(&earlier.process);
        let was_described = earlier.process.run_id != RunId::HIDDEN;
        old.may_be_replaced = was_described && !is_same && membership == marker;

        // Otherwise only the script of a user without `INFO` could show whose marker this is.
        if is_same && marker.is_some_and(|marker| marker.run_id == RunId::HIDDEN) {
            old.report.facts.run_id = RunId::HIDDEN;
        }
    }

    let now = clock::now();
    state.restart(MASTER);
    state.handle_copy(MASTER, Ok(old.clone()), now);
    state.run_on_copies(now);

    let detail = "it was promoted, and failovers cannot be detected without ~quorumlock:lineage";
    let (ruling, new) = match lacks_lineage {
        true => (
            Ruling::Refused(Fault::with_detail(FaultKind::NotAdmitted, detail)),
            None,
        ),
        false => (
            state.ruling(state.voter(MASTER, now).check(now), now),
            state.snapshot(MASTER),
        ),
    };
    Ok(Relayed {
        ruling,
        records: new.map(|new| changes(&old, new)).unwrap_or_default(),
        recollection: Recollection {
            remembered: state.remembered[MASTER],
            process,
        },
        max_ttl: editor.config().max_ttl,
    })
}

fn parse(replies: [Option<&str>; 6]) -> Result<Snapshot, Fault> {
    let [info, seconds, micros, marker, lineage, cause] = replies;
    let bytes = |text: Option<&str>| Vec::from(text.unwrap_or_default());
    let value = |text| Value::BulkString(bytes(text));
    let time = Value::Array(vec![value(seconds), value(micros)]);
    let report = ServerReport::parse_all(value(info), time)?;

    let mut keys = vec![MARKER_KEY.into()];
    keys.extend((report.has_lineage && lineage.is_some()).then(|| LINEAGE_KEY.into()));
    let stored = [marker, lineage, None, None].map(bytes);
    let mut snapshot = Snapshot::new(report, keys, stored, false);

    let recorded = cause.zip(snapshot.observation().marker);
    snapshot.cause = recorded.and_then(|(text, marker)| QuarantineCause::from_record(text, marker));
    Ok(snapshot)
}

fn changes(old: &Snapshot, new: &Snapshot) -> Vec<[String; 2]> {
    if new.stored == old.stored {
        return Vec::new();
    }

    let text = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).into_owned();
    let admission = (new.keys.iter().zip(&new.stored)).map(|(key, value)| [key, value].map(text));
    let marker = new
        .observation()
        .marker
        .filter(|it| !it.is_open_to_objection());
    let cause = (new.cause.zip(marker)).and_then(|(cause, marker)| cause.record(marker));
    let cause = cause.map(|record| [CAUSE_KEY.into(), record]);
    admission.chain(cause).collect()
}
