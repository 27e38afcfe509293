//! Confirmed writes: proof that a majority of the group follows this primary, and has its data.
//!
//! Two majorities share a node. So once a new primary has had a confirmation, the old one gets none,
//! and its locks end within the maximum TTL.

use super::{Group, links};
use crate::master::commands::parse;
use crate::master::net::connect::field;
use crate::master::{CONFIRM_KEY, Fault, FaultKind, Reason, Script, ask};
use crate::quorum::{Replication, must_confirm};
use redis::{Cmd, Value};
use std::time::Duration;

/// The commands that confirm everything before them on a connection.
#[derive(Clone, Debug)]
pub(crate) struct Confirmation {
    key: Vec<u8>,
    replicas: u8,
    /// Whether the links are read around the write.
    surveys: bool,
    is_cluster: bool,
    /// How long the server waits for its replicas, and serves nothing else on this connection.
    pub(crate) timeout: Duration,
}

/// The readings around a confirmed write.
pub(crate) struct Survey {
    pub(in crate::master) replicas: u8,
    pub(crate) before: Replication,
    pub(in crate::master) after: Replication,
    pub(in crate::master) replication_id: Option<String>,
}

impl Survey {
    /// Whether the links that `WAIT` has counted are known to be of different replicas.
    pub(crate) fn is_majority(&self) -> bool {
        self.after.confirms(&self.before, self.replicas)
            || links::are_hidden(&self.before, &self.after)
    }
}

impl Group {
    /// Whether replies count only with a confirmation.
    pub(crate) fn confirms(&self) -> bool {
        self.config.replicas > Some(0)
    }

    /// The confirmation for requests that time out after `timeout`. It gives up a little earlier,
    /// so that the error can name the replicas.
    pub(crate) fn confirmation(&self, timeout: Duration) -> Option<Confirmation> {
        self.confirms().then(|| Confirmation {
            key: self.confirm_key(),
            replicas: self.replicas(),
            surveys: false,
            is_cluster: self.is_cluster(),
            // Zero would wait for ever.
            timeout: (timeout / 4 * 3).max(Duration::from_millis(1)),
        })
    }

    /// `WAIT` covers a connection's own writes, so after a read it would succeed on old acknowledgements.
    /// Rewriting this key gives it a new write.
    pub(crate) fn confirm_key(&self) -> Vec<u8> {
        self.key(CONFIRM_KEY)
    }
}

impl Confirmation {
    /// For a connection that may list links: adds a [`Survey`] if a record is to be checked, or if
    /// `WAIT` could count one replica as several.
    pub(crate) fn listing_links(mut self, has_record: bool) -> Self {
        self.surveys = has_record || self.needs_several();
        self
    }

    fn needs_several(&self) -> bool {
        must_confirm(self.replicas) > 1
    }

    /// Whether the links are listed before the write too: to tell replicas apart, or to recognize
    /// the connections of slot migrations.
    fn lists_twice(&self) -> bool {
        self.surveys && (self.needs_several() || self.is_cluster)
    }

    pub(crate) fn commands(&self) -> Vec<Cmd> {
        let mut wait = redis::cmd("WAIT");
        let timeout = u32::try_from(self.timeout.as_millis()).unwrap_or(u32::MAX);
        wait.arg(must_confirm(self.replicas)).arg(timeout);
        if !self.surveys {
            return vec![self.write(), wait];
        }
        let info = || ask(&[b"INFO", b"replication"]);
        let older = self.lists_twice().then(links::list).into_iter();
        older
            .chain([info(), self.write(), wait, info(), links::list()])
            .collect()
    }

    fn write(&self) -> Cmd {
        Script::Touch.eval([&self.key].into_iter())
    }

    /// Removes the replies to [`commands`](Self::commands) from the end of `replies`, and verifies them.
    ///
    /// The fault is always `Unconfirmed`, even after an error reply. Passing on the server's own
    /// error would tell the caller that the earlier commands did not run.
    pub(crate) fn verify(&self, replies: &mut Vec<Value>) -> Result<Option<Survey>, Fault> {
        // All replies are removed before any is judged, in the reverse order of the commands.
        let mut pop = |was_sent: bool| {
            let reply = was_sent
                .then(|| parse::into_result(replies.pop()))
                .transpose();
            reply.map_err(|fault| unconfirmed_for(fault.in_cluster()))
        };
        let later_list = pop(self.surveys);
        let later_info = pop(self.surveys);
        let waited = pop(true);
        let written = pop(true);
        let earlier_info = pop(self.surveys);
        let earlier_list = pop(self.lists_twice());

        self.check_acknowledgements(written.and(waited)?.unwrap_or(Value::Nil))?;

        let Some((earlier_info, later_info)) = earlier_info?.zip(later_info?) else {
            return Ok(None);
        };
        let earlier_info = parse::text(&earlier_info).unwrap_or_default();
        let later_info = parse::text(&later_info).unwrap_or_default();
        let earlier_list = earlier_list?;
        let later_list = later_list?;

        let reading = |info, list: Option<Value>| Replication {
            links: list.as_ref().map(links::ids),
            ..links::parse_info(info, "", false)
        };
        let migrations = |list: &Option<Value>| list.as_ref().map_or(Vec::new(), links::migrations);
        let later_migrations = migrations(&later_list);
        let mut after = reading(later_info, later_list);
        after.discount_migrations(&migrations(&earlier_list), &later_migrations);

        // If one acknowledgement suffices, no replica can be counted twice, and the earlier list
        // was only for the migrations.
        let before = reading(earlier_info, earlier_list.filter(|_| self.needs_several()));
        Ok(Some(Survey {
            replicas: self.replicas,
            before,
            after,
            replication_id: field(later_info, "master_replid"),
        }))
    }

    /// Fails unless the `reply` to `WAIT` counts enough replicas.
    fn check_acknowledgements(&self, reply: Value) -> Result<(), Fault> {
        let needed = must_confirm(self.replicas);
        let timeout = self.timeout;
        match reply {
            Value::Int(count) if usize::try_from(count).is_ok_and(|count| count >= needed) => {
                Ok(())
            }
            Value::Int(count) => Err(unconfirmed(format!(
                "{count} of the {needed} needed answered within {timeout:.0?}; they are down or \
                 slow, or follow another primary"
            ))),
            other => Err(unconfirmed(parse::unexpected("WAIT", &other).to_string())),
        }
    }

    /// The same commands without waiting, each with what it means if the server forbids or lacks it.
    pub(in crate::master) fn probes(&self) -> [(Cmd, String); 2] {
        let write = self.write();
        let key = self.key.escape_ascii();
        [
            (write, format!("confirmed writes need the key {key}")),
            (
                ask(&[b"WAIT", b"0", b"1"]),
                "it refuses WAIT, which the URL parameter replicas needs; allow +wait".to_owned(),
            ),
        ]
    }
}

fn unconfirmed(detail: String) -> Fault {
    Fault::with_detail(FaultKind::Unconfirmed, detail)
}

/// The fault of a confirmation of which one command has failed with `cause`.
fn unconfirmed_for(cause: Fault) -> Fault {
    use FaultKind::{Busy, Loading, Misconfigured, OutOfMemory};

    let fault = unconfirmed(cause.to_string());
    match cause.kind() {
        Busy | Loading | Misconfigured | OutOfMemory => fault.because(Reason::RejectedConfirmation),
        _ => fault,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Topology;
    use crate::config::group::GroupConfig;

    fn confirmation(topology: Topology, replicas: u8, timeout: Duration) -> Confirmation {
        let config = GroupConfig {
            topology,
            replicas: Some(replicas),
            ..GroupConfig::default()
        };
        let group = Group::new(config, b"{tag}").unwrap();
        group.confirmation(timeout).unwrap()
    }

    #[test]
    fn a_write_counts_only_if_a_majority_of_the_group_has_it() {
        for (replicas, needed) in [(1, 1), (2, 1), (3, 2), (4, 2), (5, 3)] {
            let confirmation = confirmation(Topology::Sentinel, replicas, Duration::from_secs(1));
            let verify = |count| confirmation.verify(&mut vec![Value::Okay, Value::Int(count)]);

            assert!(verify(needed).is_ok(), "{replicas}");
            let fault = verify(needed - 1).err().unwrap();
            assert_eq!(fault.kind(), FaultKind::Unconfirmed, "{replicas}");
        }
    }

    /// `WAIT` with a timeout of zero would block the connection for as long as the replicas are down.
    #[test]
    fn the_shortest_timeout_still_limits_the_wait() {
        let commands = confirmation(Topology::Sentinel, 2, Duration::from_millis(1)).commands();
        let expected = ask(&[b"WAIT", b"1", b"1"]);
        assert_eq!(
            commands[1].get_packed_command(),
            expected.get_packed_command()
        );
    }

    #[test]
    fn links_are_listed_before_a_write_only_for_several_replicas_or_in_a_cluster() {
        for (topology, replicas, has_record, lists) in [
            (Topology::Sentinel, 2, false, 0),
            (Topology::Sentinel, 2, true, 1),
            (Topology::Sentinel, 4, false, 2),
            (Topology::Cluster, 2, true, 2),
        ] {
            let confirmation = confirmation(topology, replicas, Duration::from_secs(1));
            let commands = confirmation.listing_links(has_record).commands();

            let list = links::list();
            let is_list = |cmd: &&Cmd| cmd.args_iter().eq(list.args_iter());
            assert_eq!(
                commands.iter().filter(is_list).count(),
                lists,
                "{topology:?} {replicas}"
            );
        }
    }

    /// Each case has the IDs of the links before and after a write that `WAIT` has confirmed.
    #[test]
    fn a_new_link_counts_only_if_it_cannot_be_a_replica_that_has_counted_before() {
        let text = |text: String| Value::BulkString(text.into());
        let list = |ids: &[u64]| {
            let lines = Vec::from_iter(ids.iter().map(|id| format!("id={id} flags=S")));
            text(lines.join("\n"))
        };
        let info = |ids: &[u64], offset: u64| {
            let line = format!("slave0:ip=a,port=1,state=online,offset={offset},lag=0\r\n");
            text(format!(
                "{}master_repl_offset:{offset}\r\n",
                line.repeat(ids.len())
            ))
        };

        for (replicas, before, after, is_majority) in [
            (4, &[7, 8][..], &[7, 8][..], true),
            (4, &[7, 8], &[7, 9], false),
            (2, &[7], &[9], true),
            // A service that hides its links leaves only the count of WAIT.
            (4, &[], &[], true),
        ] {
            let mut replies = vec![
                list(before),
                info(before, 10),
                Value::Okay,
                Value::Int(2),
                info(after, 20),
                list(after),
            ];
            let confirmation = confirmation(Topology::Cluster, replicas, Duration::from_secs(1));
            let survey = confirmation
                .listing_links(true)
                .verify(&mut replies)
                .unwrap()
                .unwrap();
            assert_eq!(survey.is_majority(), is_majority, "{before:?} {after:?}");
        }
    }
}
