//! Checks that a master still has its admission, after the commands that depend on it (R25, R31).

use super::marker::{info, number};
use crate::master::commands::{ledger, parse};
use crate::master::net::connect::field;
use crate::master::{Fault, FaultKind, Key, Survey, ask};
use crate::quorum::{Marker, MarkerState, RivalVerdict};
use redis::{Cmd, Value};
use std::sync::Arc;
use tokio::sync::Notify;

/// What must be unchanged for a reply to count.
#[derive(Debug)]
pub(crate) struct AdmissionCheck {
    pub(crate) marker: MarkerCheck,
    pub(crate) links: Option<LinkCheck>,
}

/// The part of the check that has commands of its own.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MarkerCheck {
    pub(crate) key: Vec<u8>,
    pub(crate) text: Vec<u8>,
    pub(crate) replication_id: Option<String>,
    /// A group's count of full synchronizations.
    pub(crate) syncs: Option<u64>,
    /// The key and the ID of a ledger that the master can evict.
    pub(crate) ledger: Option<(Key, String)>,
    /// The keys of the records beside the marker, if the master can evict them.
    pub(crate) records: Vec<Vec<u8>>,
    /// Whether one that is missing fails the check, so that admission writes it again.
    pub(crate) needs_records: bool,
}

/// What a check has found gone, as after a flush or an eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Erased {
    /// The marker is missing, or that of a roll call.
    Marker,
    /// Only the ledger is missing, or a new one.
    Ledger,
}

/// The part that a confirmation's [`Survey`] answers: the recorded links of a group have stayed.
#[derive(Debug)]
pub(crate) struct LinkCheck {
    replication_id: Option<String>,
    recorded: Vec<u64>,
    /// Notified when there is a link to record.
    outdated: Arc<Notify>,
}

impl AdmissionCheck {
    /// `recorded` links take the place of the count, and their survey has the replication ID.
    pub(crate) fn new(
        mut marker: MarkerCheck,
        recorded: Option<Vec<u64>>,
        outdated: &Arc<Notify>,
    ) -> Self {
        marker.syncs.take_if(|_| recorded.is_some());
        let links = recorded.map(|recorded| LinkCheck {
            replication_id: marker.replication_id.take(),
            recorded,
            outdated: Arc::clone(outdated),
        });
        Self { marker, links }
    }

    /// Whether both have the same commands.
    pub(crate) fn encodes_like(&self, other: &Self) -> bool {
        let parts = |Self { marker, links }: &Self| {
            [
                marker.replication_id.is_some(),
                marker.syncs.is_some(),
                marker.ledger.is_some(),
                links.is_some(),
            ]
        };
        (&self.marker.key, &self.marker.records) == (&other.marker.key, &other.marker.records)
            && parts(self) == parts(other)
    }

    /// Whether it differs from an `earlier` check only in the recorded links.
    pub(crate) fn advances(&self, earlier: &Self) -> bool {
        let links = self.links.as_ref().zip(earlier.links.as_ref());
        self.marker == earlier.marker
            && links.is_some_and(|(new, old)| {
                new.replication_id == old.replication_id && new.recorded != old.recorded
            })
    }

    pub(crate) fn failure() -> Fault {
        let detail = "its restart marker or its replication changed while the client was connected";
        Fault::with_detail(FaultKind::NotAdmitted, detail)
    }
}

impl MarkerCheck {
    pub(crate) fn commands(&self) -> impl Iterator<Item = Cmd> {
        let identity = self.replication_id.as_ref().map(|_| info("replication"));
        let stats = self.syncs.map(|_| info("stats"));
        let ledger = self.ledger.as_ref().map(|(key, _)| ledger::read_id(key));
        identity
            .into_iter()
            .chain(stats)
            .chain(self.records.iter().map(|key| ask(&[b"GET", key])))
            .chain(ledger)
            .chain([ask(&[b"GET", &self.key])])
    }

    /// What the replies to [`commands`](Self::commands), at the end of `replies`, show to be gone.
    pub(crate) fn erased(&self, replies: &[Value]) -> Option<Erased> {
        let (marker, earlier) = replies.split_last()?;
        let Some(stored) = parse::bytes(marker) else {
            return matches!(marker, Value::Nil).then_some(Erased::Marker);
        };
        if !is_same_marker(&self.text, stored) {
            let state = Marker::parse(stored).ok()?.state;
            return (state == MarkerState::Fresh).then_some(Erased::Marker);
        }

        let (_, id) = self.ledger.as_ref()?;
        (parse::text(earlier.last()?) != Some(id)).then_some(Erased::Ledger)
    }

    /// Removes the replies to [`commands`](Self::commands) from the end of `replies`, and returns
    /// whether they show no change.
    pub(crate) fn verify(&self, replies: &mut Vec<Value>) -> bool {
        let stored = replies.pop();
        let stored = stored.as_ref().and_then(parse::bytes);
        let same_marker = stored.is_some_and(|stored| is_same_marker(&self.text, stored));

        let mut pop = || Some(parse::text(&replies.pop()?)?.to_owned());
        let same_ledger = (self.ledger.as_ref()).is_none_or(|(_, id)| pop().as_ref() == Some(id));
        let missing = self.records.iter().filter(|_| pop().is_none()).count();
        let syncs = self.syncs.and_then(|_| number(&pop()?, "sync_full"));
        let id = self
            .replication_id
            .as_ref()
            .and_then(|_| field(&pop()?, "master_replid"));
        let has_records = missing == 0 || !self.needs_records;
        same_marker
            && same_ledger
            && has_records
            && id == self.replication_id
            && syncs == self.syncs
    }
}

/// Whether two stored markers differ at most in the maximum TTL, which an operator may change.
///
/// They are not parsed, since this follows each batch of grants.
pub(crate) fn is_same_marker(known: &[u8], stored: &[u8]) -> bool {
    /// The leading zero of a roll call's marker stays.
    fn without_max_ttl(text: &[u8]) -> &[u8] {
        let field = text.iter().rposition(|byte| *byte == b' ');
        field.map_or(text, |space| match text.get(space + 1) {
            Some(b'0') => &text[..space + 2],
            _ => &text[..space],
        })
    }
    known == stored || without_max_ttl(known) == without_max_ttl(stored)
}

impl LinkCheck {
    /// Judges a command that ran before the primary had `offset`.
    pub(crate) fn judge(&self, survey: &Survey, offset: u64) -> RivalVerdict {
        if survey.replication_id != self.replication_id {
            return RivalVerdict::Promoted;
        }
        if survey
            .after
            .links
            .iter()
            .flatten()
            .any(|id| !self.recorded.contains(id))
        {
            self.outdated.notify_one();
        }
        survey
            .after
            .judge_links(&self.recorded, offset, survey.replicas)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::master::links;
    use crate::quorum::Replication;
    use futures_util::FutureExt;

    /// The check of a group with this replication ID and these recorded links.
    fn check(id: &str, recorded: Option<&[u64]>) -> AdmissionCheck {
        let marker = MarkerCheck {
            key: b"marker".into(),
            text: b"member a 0 60000".into(),
            replication_id: Some(id.to_owned()),
            syncs: Some(2),
            ledger: None,
            records: Vec::new(),
            needs_records: false,
        };
        AdmissionCheck::new(marker, recorded.map(Vec::from), &Arc::default())
    }

    /// A survey in which each of these links has acknowledged the offset 10.
    fn survey(id: &str, ids: &[u64]) -> Survey {
        let info = "slave0:ip=a,port=1,state=online,offset=10,lag=0\r\n".repeat(ids.len());
        let reading = || Replication {
            links: Some(ids.into()),
            ..links::parse_info(&info, "", false)
        };
        Survey {
            replicas: 2,
            before: reading(),
            after: reading(),
            replication_id: Some(id.to_owned()),
        }
    }

    #[test]
    fn only_the_max_ttl_of_a_marker_may_change() {
        for (known, stored, is_same) in [
            ("member a 5 60000", "member a 5 120000", true),
            ("member a 5 060000", "member a 5 0120000", true),
            ("member a 5 060000", "member a 5 60000", false),
            ("member a 5 60000", "member a 50 60000", false),
            ("member a 5 60000", "", false),
            ("", "fresh a 5 60000", false),
            ("", "", true),
        ] {
            let found = is_same_marker(known.as_bytes(), stored.as_bytes());
            assert_eq!(found, is_same, "{known:?} {stored:?}");
        }
    }

    /// A backup raises the count of full synchronizations, and must not cost a grant.
    #[test]
    fn with_recorded_links_only_the_marker_is_read() {
        let marker = check("id", Some(&[7])).marker;
        assert_eq!(marker.commands().count(), 1);
        assert!(marker.verify(&mut vec![Value::BulkString("member a 0 60000".into())]));
    }

    #[test]
    fn checks_encode_alike_only_if_they_have_the_same_commands() {
        let mut other_key = check("id", None);
        other_key.marker.key = b"other".into();

        let own = check("id", None);
        assert!(own.encodes_like(&check("other", None)));
        assert!(!own.encodes_like(&check("id", Some(&[7]))));
        assert!(!own.encodes_like(&other_key));
    }

    /// A reply from before a promotion must not be judged by the records from after it.
    #[test]
    fn a_check_advances_only_by_new_links_of_the_same_lineage() {
        let earlier = check("id", Some(&[7]));
        for (id, recorded, advances) in [("id", 8, true), ("id", 7, false), ("other", 8, false)] {
            let later = check(id, Some(&[recorded]));
            assert_eq!(later.advances(&earlier), advances, "{id} {recorded}");
        }
    }

    #[test]
    fn a_survey_reveals_a_promotion_and_links_that_are_not_recorded() {
        for (id, ids, verdict, is_outdated) in [
            ("id", &[7][..], RivalVerdict::NoRival, false),
            ("id", &[7, 8], RivalVerdict::NoRival, true),
            ("other", &[7], RivalVerdict::Promoted, false),
        ] {
            let links = check("id", Some(&[7])).links.unwrap();
            assert_eq!(links.judge(&survey(id, ids), 5), verdict, "{id} {ids:?}");

            let notified = links.outdated.notified().now_or_never();
            assert_eq!(notified.is_some(), is_outdated, "{id} {ids:?}");
        }
    }
}
