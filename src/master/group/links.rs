//! Reads a primary's replication links, and encodes the two records by which
//! [`RivalCheck`](crate::quorum::RivalCheck) judges it.
//!
//! The links are recorded as `RUN_ID REPLICATION_ID ID…`. The count of full synchronizations is
//! recorded as `syncs N` in the confirmation key, which every ACL for a group allows. Clients that
//! list links keep it current for those that cannot.

use super::Group;
use crate::master::commands::parse;
use crate::master::net::connect::field_text;
use crate::master::net::transport::Connection;
use crate::master::{Fault, LINKS_KEY, Script, ask};
use crate::quorum::{ReplicaCount, ReplicaLine, Replication, must_stay, stable_hash};
use redis::{Cmd, Value};
use std::time::Duration;

impl Group {
    /// Whether its primary can be replaced without learning it, and so needs the records.
    pub(crate) fn can_have_rival(&self) -> bool {
        must_stay(self.replicas()) > 0
    }

    pub(crate) fn links_key(&self) -> Vec<u8> {
        self.key(LINKS_KEY)
    }

    /// Whether the connection may list and record links. The ACL is asked first, since operators
    /// alert on refusals.
    pub(in crate::master) async fn may_list_links(
        &self,
        mut connection: Connection,
    ) -> Result<bool, Fault> {
        if !self.confirms() {
            return Ok(false);
        }
        let mut is_allowed = Script::MayList.eval(std::iter::empty::<&[u8]>());
        is_allowed.arg(self.links_key());
        for probe in [is_allowed, list()] {
            match parse::into_result(Some(connection.send_packed_command(&probe).await?)) {
                Err(fault) if !fault.is_unsupported() => return Err(fault),
                Ok(Value::Int(0)) | Err(_) => return Ok(false),
                Ok(_) => {}
            }
        }
        Ok(true)
    }
}

pub(crate) fn list() -> Cmd {
    ask(&[b"CLIENT", b"LIST", b"TYPE", b"replica"])
}

/// The IDs in a reply to [`list`].
pub(crate) fn ids(list: &Value) -> Vec<u64> {
    numbers(list, is_link, "id=").flatten().collect()
}

/// The IDs of the connections of Redis's atomic slot migration, in a reply to [`list`].
pub(crate) fn migrations(list: &Value) -> Vec<u64> {
    numbers(list, |flags| flags.contains('g'), "id=")
        .flatten()
        .collect()
}

/// The age of the youngest link in a reply to [`list`].
pub(crate) fn age(list: &Value) -> Option<Duration> {
    numbers(list, is_link, "age=")
        .min()?
        .map(Duration::from_secs)
}

/// Redis 8's RDB channel, with the flag `C`, is no link: `INFO` omits it.
fn is_link(flags: &str) -> bool {
    flags.contains('S') && !flags.contains('C')
}

/// One field of each connection whose flags are `wanted`.
fn numbers<'a>(
    list: &'a Value,
    wanted: fn(&str) -> bool,
    name: &'a str,
) -> impl Iterator<Item = Option<u64>> {
    // A user's name need not be UTF-8.
    let field = |line: &'a [u8], name: &str| {
        let mut words = line.split(|byte| *byte == b' ');
        str::from_utf8(words.find_map(|word| word.strip_prefix(name.as_bytes()))?).ok()
    };
    let lines = parse::bytes(list)
        .unwrap_or_default()
        .split(|byte| *byte == b'\n');
    lines
        .filter(move |line| field(line, "flags=").is_some_and(wanted))
        .map(move |line| field(line, name)?.parse().ok())
}

/// Reads two sections of `INFO`. `stats` must be the later one, so that it counts each listed link,
/// except that a server that `counts_late` may list one as waiting first.
pub(crate) fn parse_info(replication: &str, stats: &str, counts_late: bool) -> Replication {
    let parse_line = |line| replica_line(line, counts_late);
    let lines = Vec::from_iter(replication.lines().filter_map(parse_line));

    let connected = field_text(replication, "connected_slaves").and_then(|text| text.parse().ok());
    let offset = field_text(replication, "master_repl_offset").and_then(|text| text.parse().ok());
    Replication {
        // Without it, no acknowledgement is known to be new.
        offset: offset.unwrap_or(u64::MAX),
        omitted: connected.unwrap_or(0_usize).saturating_sub(lines.len()),
        lines,
        links: None,
        full_syncs: field_text(stats, "sync_full").and_then(|text| text.parse().ok()),
    }
}

/// Reads a line such as `slave0:ip=10.0.0.2,port=6379,state=online,offset=42,lag=0`.
fn replica_line(line: &str, counts_late: bool) -> Option<ReplicaLine> {
    let (_, rest) = line.strip_prefix("slave")?.split_once(":ip=")?;
    let (address, rest) = rest.split_once(",state=")?;
    let (state, rest) = rest.split_once(",offset=")?;
    Some(ReplicaLine {
        acknowledged: rest.split(',').next()?.parse().ok()?,
        address: stable_hash(address.as_bytes()),
        is_online: state == "online",
        may_be_uncounted: counts_late && state == "wait_bgsave",
    })
}

/// Counts the replicas in this section of `INFO`, which `stats` may follow; `None` if it says nothing
/// about them.
pub(crate) fn count(replication: &str) -> Option<ReplicaCount> {
    /// A replica acknowledges once a second, but a silent one stays listed for a minute.
    const MAX_LAG_SECONDS: u64 = 2;

    let connected: usize = field_text(replication, "connected_slaves")?.parse().ok()?;
    let is_behind = |line: &&str| {
        let lag = line.rsplit_once(",lag=").map(|(_, lag)| lag.trim());
        lag.and_then(|lag| lag.parse().ok()) > Some(MAX_LAG_SECONDS)
            || replica_line(line, false).is_some_and(|replica| !replica.is_online)
    };
    let history = ["master_replid", "sync_full", "sync_partial_ok"];
    let history = history.map(|name| field_text(replication, name).unwrap_or_default());
    Some(ReplicaCount {
        fingerprint: stable_hash(history.join(" ").as_bytes()),
        current: connected.saturating_sub(replication.lines().filter(is_behind).count()),
        has_backlog: field_text(replication, "repl_backlog_active") == Some("1"),
    })
}

/// Whether a service hides its links: neither reading around a confirmed write shows any.
pub(crate) fn are_hidden(before: &Replication, after: &Replication) -> bool {
    [before, after].iter().all(|reading| {
        reading.links.as_ref().is_none_or(Vec::is_empty)
            || reading.lines.is_empty()
            || reading.offset == u64::MAX
    })
}

/// The record of `ids`. `lineage` is the primary's `run_id` and replication ID.
pub(crate) fn links_record(lineage: &str, ids: &[u64]) -> Vec<u8> {
    let append = |record, id| format!("{record} {id}");
    ids.iter().fold(lineage.to_owned(), append).into()
}

pub(crate) fn recorded_links(lineage: &str, record: &[u8]) -> Option<Vec<u64>> {
    let ids = str::from_utf8(record)
        .ok()?
        .strip_prefix(lineage)?
        .strip_prefix(' ')?;
    ids.split(' ').map(|id| id.parse().ok()).collect()
}

pub(crate) fn syncs_record(count: u64) -> Vec<u8> {
    format!("syncs {count}").into()
}

pub(crate) fn recorded_syncs(record: &[u8]) -> Option<u64> {
    str::from_utf8(record)
        .ok()?
        .strip_prefix("syncs ")?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_rdb_channel_is_no_link() {
        let text =
            b"id=4 name=id=9 age=70 flags=S user=\xff\nid=8 age=1 flags=SC\nid=7 age=3 flags=S\n";
        let list = Value::BulkString(text.to_vec());
        assert_eq!(
            (ids(&list), age(&list)),
            (vec![4, 7], Some(Duration::from_secs(3)))
        );
    }

    #[test]
    fn a_replica_is_current_only_while_it_is_online_and_acknowledges() {
        let info = "connected_slaves:3\r\n\
                    slave0:ip=a,port=1,state=online,offset=9,lag=1\r\n\
                    slave1:ip=b,port=1,state=online,offset=4,lag=17\r\n\
                    slave2:ip=c,port=1,state=wait_bgsave,offset=0,lag=0\r\n\
                    repl_backlog_active:1\r\n";
        let counted = count(info).unwrap();
        assert_eq!((counted.current, counted.has_backlog), (1, true));
        assert_eq!(count("role:master\r\n"), None);
    }

    #[test]
    fn a_record_is_valid_only_for_its_lineage() {
        let record = links_record("run 12", &[4, 7]);
        assert_eq!(recorded_links("run 12", &record), Some(vec![4, 7]));
        assert_eq!(recorded_links("run 1", &record), None);
        assert_eq!(recorded_syncs(b"1"), None);
    }
}
