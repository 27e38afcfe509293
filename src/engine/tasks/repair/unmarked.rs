//! Repairs masters that were never admitted, as when all their clients run without restart detection.
//!
//! No marker says which of them has lost data, or was added to the list. So each one's counters and
//! records of periodic jobs are copied to all others.
//!
//! Invariant: this only raises values. It writes no marker and no record of a repair, so a client
//! with restart detection judges the masters as it would have before.

use super::{Repairs, changed, name_permission};
use crate::answer::Answer;
use crate::master::commands::parse;
use crate::master::{Fault, ask};
use crate::quorum::{Marker, MarkerState};
use futures_util::future::join_all;

impl Repairs {
    /// Returns `None` if a master may have been admitted, which calls for a repair that waits for
    /// quarantines.
    pub(crate) async fn repair_unmarked(&self) -> Option<Vec<Answer>> {
        let engine = &self.engine;
        let all = engine.core.all_masters();
        let run_id = |master: usize| engine.links()[master].run_id.clone();
        let run_ids = Vec::from_iter(all.iter().map(run_id));

        let admissions = join_all(all.iter().map(|master| self.may_be_admitted(master))).await;
        if admissions.iter().any(|result| matches!(result, Ok(true))) {
            return None;
        }

        // A master that does not answer may be the one with a marker, so nothing is copied.
        if admissions.iter().any(Result::is_err) {
            let faults = admissions.into_iter().map(Result::err);
            let answers = faults.map(|fault| fault.map_or(Answer::Unanswered, Answer::Failed));
            return Some(answers.collect());
        }

        // Any master may have the last copy of a counter, so a quorum of sources is not enough.
        let mut answers = self.share(all).await;

        // A scan's cursor means nothing to another process, which would skip keys.
        for master in all.iter() {
            if answers[master].is_granted() && run_id(master) != run_ids[master] {
                answers[master] = Answer::Failed(changed());
            }
        }
        Some(name_permission(answers))
    }

    /// Reads the marker with a plain `GET`, which needs no permission for `INFO`. A marker that is
    /// forbidden or invalid may be that of a member.
    async fn may_be_admitted(&self, master: usize) -> Result<bool, Fault> {
        let key = self.engine.group(master).marker_key();
        let reply = match self.engine.query(master, ask(&[b"GET", &key])).await {
            Err(fault) if fault.is_unsupported() => return Ok(true),
            result => result?,
        };

        Ok(
            match parse::bytes(&reply)
                .filter(|text| !text.is_empty())
                .map(Marker::parse)
            {
                None => false,
                Some(Ok(marker)) => marker.state == MarkerState::Member,
                Some(Err(_)) => true,
            },
        )
    }
}
