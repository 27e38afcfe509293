//! Draws the account's lane: the writes, and the reads where fencing makes them matter.

use super::drawing::{Bar, Drawing, GAP, MAIN, width_of};
use crate::history::{Answer, EventKind, TokenId};
use crate::narrative::{Who, checked_fence, exact};
use std::collections::BTreeSet;

impl Drawing<'_> {
    pub(super) fn account(&self) -> Vec<Bar> {
        let mut bars = Vec::new();
        let mut done = BTreeSet::new();
        for (index, event) in self.history.events.iter().enumerate() {
            let (token, kind, does) = match event.what {
                EventKind::Charged { token, job, answer } => {
                    let is_first = answer == Answer::Accepted && done.insert(job);
                    let kind = self.write_kind(index, answer);
                    (token, kind, self.write_label(token, answer, is_first))
                }
                EventKind::Looked { token, answer, .. } => match self.read_label(token, answer) {
                    Some(label) => (token, "pays reads", label),
                    None => continue,
                },
                _ => continue,
            };

            let who = Who::Client(token.client);
            let mut bar = self.bar(event.at, event.at, kind, who);
            bar.text = format!("{who} {does}");
            bar.tooltip = format!("{who} {does} at {}", exact(event.at));
            bar.appears = self.reveal.event(index);
            bars.push(bar);
        }

        self.stack(&mut bars);
        bars
    }

    /// The CSS classes for the write in this event.
    fn write_kind(&self, event: usize, answer: Answer) -> &'static str {
        let step = self.narrative.steps.get(self.reveal.event(event));
        match answer {
            _ if step.is_some_and(|step| !step.breaks.is_empty()) => "pays wrong",
            Answer::Accepted => "pays",
            Answer::Again | Answer::Stale => "pays refused",
        }
    }

    fn write_label(&self, token: TokenId, answer: Answer, is_first: bool) -> String {
        let does = match answer {
            Answer::Accepted if is_first => "pays",
            Answer::Accepted => "pays again",
            Answer::Again => "is ignored: duplicate",
            Answer::Stale => "is rejected",
        };
        match self.checked_fence(token) {
            Some(fence) => format!("{does} (token {fence})"),
            None => does.to_owned(),
        }
    }

    /// `None` without fencing, where a read changes nothing in the account.
    fn read_label(&self, token: TokenId, answer: Answer) -> Option<String> {
        let fence = self.checked_fence(token)?;
        Some(match answer {
            _ if !self.plan.model.fences_reads(token.client) => "reads (no token)".to_owned(),
            Answer::Accepted | Answer::Again => format!("reads (token {fence})"),
            Answer::Stale => format!("may not read (token {fence})"),
        })
    }

    fn checked_fence(&self, token: TokenId) -> Option<u64> {
        checked_fence(self.plan, &self.narrative.beliefs, token)
    }

    /// Moves overlapping labels to separate rows.
    fn stack(&self, bars: &mut [Bar]) {
        let mut ends: Vec<u64> = Vec::new();
        for bar in bars {
            let half = width_of(&bar.text) / 2;
            let position = bar.from.pixels(self.scale.width());
            let middle = match bar.side {
                "before" => position.saturating_sub(half),
                "after" => position + half,
                _ => position,
            };
            let free = ends.iter().position(|end| middle >= end + half);
            let row = free.unwrap_or(ends.len());
            ends.resize(ends.len().max(row + 1), 0);
            ends[row] = middle + half;
            bar.top = GAP + MAIN * u64::try_from(row).unwrap_or(0);
        }
    }
}
