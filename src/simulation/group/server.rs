//! What a node or Sentinel answers beyond an independent master: roles, WAIT, slots and addresses.

use super::super::plan::Kind;
use super::super::time::now;
use super::{Group, Link, OUTSIDER, State, TAG};
use crate::config::Topology;
use crate::master::{Front, script_name};
use crate::sys::lock;
use std::sync::{Arc, Weak};

pub(super) struct Server {
    group: Weak<Group>,
    index: usize,
}

impl Server {
    pub(super) fn new(group: &Arc<Group>, index: usize) -> Arc<Self> {
        let group = Arc::downgrade(group);
        Arc::new(Self { group, index })
    }
}

impl Front for Server {
    fn answer(
        &self,
        session: u64,
        words: &[Vec<u8>],
        run: &dyn Fn() -> Vec<u8>,
    ) -> Option<Vec<u8>> {
        let (group, index) = (self.group.upgrade()?, self.index);
        if let Some(error) = group.faults.rejection(index, session, words) {
            return Some(error);
        }
        if let b"SUBSCRIBE" | b"UNSUBSCRIBE" | b"PUBSUB" = &words[0][..] {
            return Some(run());
        }

        let state = &mut *lock(&group.state);
        let text = Vec::from_iter(words.iter().map(|word| String::from_utf8_lossy(word)));
        let text = Vec::from_iter(text.iter().map(|word| &**word));
        let reply = match text[..] {
            ["SENTINEL", ..] => address(group.named_by(state, index)),
            ["CLUSTER", "KEYSLOT", _] => ":1\r\n".to_owned(),
            ["CLUSTER", "SLOTS"] if index == OUTSIDER => group.outsider_slots(),
            ["WAIT", needed, _] if index == OUTSIDER => format!(":{needed}\r\n"),
            ["CLUSTER", "SLOTS"] => group.slots(state, index),
            ["EVAL", script, "0", key] if key.starts_with("quorumlock:links") => {
                assert_eq!(script_name(script.as_bytes()), "MayList");
                format!(
                    ":{}\r\n",
                    u8::from(group.plan.lists_links && index != OUTSIDER)
                )
            }
            ["CLIENT", "LIST", ..] => bulk(&state.list(index, &group.migration_links())),
            ["INFO", "replication"] => bulk(&state.info(index, group.migration_links().len())),
            ["INFO", "server"] => {
                let reply = String::from_utf8(run()).ok()?;
                let (_, section) = reply.split_once("\r\n")?;
                let mode = if group.plan.topology == Topology::Cluster {
                    "cluster"
                } else {
                    "standalone"
                };
                bulk(&format!(
                    "{section}redis_version:8.8.0\r\nredis_mode:{mode}\r\n"
                ))
            }
            ["INFO", "stats"] => bulk(&format!(
                "evicted_keys:0\r\nsync_full:{}\r\n",
                state.node(index).full_syncs
            )),
            ["WAIT", needed, timeout] => {
                state.wait(index, session, needed.parse().ok()?, timeout.parse().ok()?)?
            }
            _ => match group.redirect(state, index, keys(&text)) {
                Some(error) => format!("-{error}\r\n"),
                None => return Some(group.execute(state, index, session, words, run)),
            },
        };
        Some(reply.into_bytes())
    }
}

impl Group {
    /// Runs a command, and counts it as a write only if it has changed or rewritten something, as
    /// Redis does.
    fn execute(
        &self,
        state: &mut State,
        index: usize,
        session: u64,
        words: &[Vec<u8>],
        run: &dyn Fn() -> Vec<u8>,
    ) -> Vec<u8> {
        let (server, node) = (&self.servers[index], state.node(index));
        let (before, reply) = (server.snapshot(), run());
        let script = (words[0] == b"EVAL").then(|| script_name(&words[1]));
        // A replica refuses the preflight, although it changes nothing.
        let is_refused = node.upstream.is_some() && script.as_deref() == Some("Preflight");
        if script.as_deref() != Some("Touch") && !is_refused && server.snapshot() == before {
            return reply;
        }
        if node.upstream.is_some() {
            server.restore(before);
            return b"-READONLY this is a replica\r\n".to_vec();
        }
        if self.faults.is_active(Kind::Reject(index, "OOM")) && needs_memory(words) {
            server.restore(before);
            return b"-OOM command not allowed\r\n".to_vec();
        }
        node.offset += 1;
        node.written.insert(session, node.offset);
        if script.as_deref() == Some("Swap") && reply[4..].starts_with(b":1") {
            let keys: usize = String::from_utf8_lossy(&words[2]).parse().unwrap();
            self.handle_swap(state, index, &words[3 + keys..]);
        }
        reply
    }

    /// The lines of CLIENT LIST for each [`Kind::Resharding`] in progress.
    fn migration_links(&self) -> Vec<String> {
        let faults = self.faults.all();
        let active = faults
            .iter()
            .enumerate()
            .filter(|(_, it)| it.0 == Kind::Resharding && it.is_active());
        let lines = |id| {
            [(7777, "g"), (8888, "gC")]
                .map(|(base, flags)| format!("id={base}{id} age=0 flags={flags}\n"))
        };
        active.flat_map(|(id, _)| lines(id)).collect()
    }

    /// The primary that the Sentinel or node `informant` names. A stale primary names itself, and its
    /// replicas name it too.
    fn named_by(&self, state: &mut State, informant: usize) -> usize {
        if self.plan.shard_of(state.primary).contains(&informant) {
            state.node(informant).upstream.unwrap_or(informant)
        } else if self.faults.is_active(Kind::Mislead(informant)) {
            let mut others = self.plan.nodes().filter(|node| *node != state.primary);
            others.next_back().unwrap()
        } else {
            state.primary
        }
    }

    fn slots(&self, state: &mut State, informant: usize) -> String {
        let primary = self.named_by(state, informant);
        let replicas = self.plan.shard_of(primary).filter(|node| *node != primary);
        let serving = Vec::from_iter([primary].into_iter().chain(replicas));
        let other = self.plan.shards().find(|shard| !shard.contains(&primary));
        let ranges = [(1, serving), (0, Vec::from_iter(other.unwrap()))];
        let ranges = ranges.map(|(slot, nodes)| slot_range(slot, &nodes, "own"));
        format!("*2\r\n{}", ranges.concat())
    }

    /// The other Cluster has one shard, whose primary has the address that it has taken over.
    fn outsider_slots(&self) -> String {
        let is_taken = |node: &usize| self.faults.is_active(Kind::Outsider(*node));
        let nodes = Vec::from_iter(self.plan.nodes().filter(is_taken));
        format!("*1\r\n{}", slot_range(1, &nodes, "outside"))
    }

    /// The error with which a cluster node refuses a command on `keys`.
    fn redirect(&self, state: &mut State, index: usize, keys: &[&str]) -> Option<String> {
        if self.plan.topology != Topology::Cluster || keys.is_empty() || index == OUTSIDER {
            return None;
        }
        assert!(keys.iter().all(|key| key.contains(TAG)), "{keys:?}");
        let owner = self.named_by(state, index);
        if owner != index {
            return Some(format!("MOVED 1 host:{owner}"));
        }
        let (target, data) = (state.migrating_to?, self.servers[index].snapshot());
        match keys.iter().filter(|key| data.has(key.as_bytes())).count() {
            0 => Some(format!("ASK 1 host:{target}")),
            present if present < keys.len() => Some("TRYAGAIN the slot is moving".to_owned()),
            _ => None,
        }
    }
}

impl State {
    fn info(&mut self, index: usize, migration_links: usize) -> String {
        let node = self.node(index);
        let link = |(place, link): (usize, &Link)| {
            let (port, offset) = (link.port, link.acknowledged);
            let state = if link.is_uncounted {
                "wait_bgsave"
            } else {
                "online"
            };
            format!("slave{place}:ip=host,port={port},state={state},offset={offset},lag=0\r\n")
        };
        let links = String::from_iter(node.links.iter().enumerate().map(link));
        format!(
            "{links}role:{}\r\nconnected_slaves:{}\r\nmaster_replid:{}\r\n\
             master_repl_offset:{}\r\nsecond_repl_offset:{}\r\nmaster_replid2:{}\r\n",
            node.upstream.map_or("master", |_| "slave"),
            node.links.len() + migration_links,
            node.id,
            node.offset,
            node.previous.map_or(-1, |_| 1),
            node.previous.map_or(0, |(id, _)| id),
        )
    }

    /// The reply to CLIENT LIST, whose order is not that of INFO.
    fn list(&mut self, index: usize, migration_links: &[String]) -> String {
        let line = |link: &Link| {
            let (id, age) = (link.id, now() / 1_000 - link.since / 1_000);
            let channel = link
                .is_uncounted
                .then(|| format!("id=9999{id} age={age} flags=SC\n"));
            format!("id={id} age={age} flags=S\n{}", channel.unwrap_or_default())
        };
        String::from_iter(self.node(index).links.iter().rev().map(line)) + &migration_links.concat()
    }

    /// The reply to WAIT; `None` while it blocks.
    fn wait(&mut self, index: usize, session: u64, needed: usize, timeout: u64) -> Option<String> {
        let node = self.node(index);
        let deadline = node.blocked.remove(&session).unwrap_or(now() + timeout);
        if node.upstream.is_some() {
            return Some("-ERR WAIT cannot be used with replica instances\r\n".to_owned());
        }
        let written = node.written.get(&session).copied().unwrap_or(0);
        let count = node
            .links
            .iter()
            .filter(|link| link.acknowledged >= written)
            .count();
        if count < needed && now() < deadline {
            node.blocked.insert(session, deadline);
            return None;
        }
        Some(format!(":{count}\r\n"))
    }
}

/// Whether a full server refuses the command. Of a script it checks only the first write, which is
/// taken to be the first in its text.
fn needs_memory(words: &[Vec<u8>]) -> bool {
    let text = String::from_utf8_lossy(&words[usize::from(words[0] == b"EVAL")]);
    // The first write of the compare-and-set has this condition.
    if text.contains("if ARGV[1]==ARGV[2]") {
        let count: usize = String::from_utf8_lossy(&words[2]).parse().unwrap();
        return words.get(3 + count) != words.get(4 + count);
    }
    let is_write = |word: &&str| ["SET", "INCR", "PEXPIRE", "DEL"].contains(word);
    matches!(text.split('\'').find(is_write), Some("SET" | "INCR"))
}

fn keys<'a>(words: &'a [&'a str]) -> &'a [&'a str] {
    match words {
        ["EVAL", _, count, rest @ ..] => &rest[..count.parse().unwrap()],
        [
            "GET" | "SET" | "DEL" | "HGET" | "HDEL" | "DELIFEQ" | "PTTL" | "PEXPIRE",
            ..,
        ] => &words[1..2],
        _ => &[],
    }
}

fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

fn address(index: usize) -> String {
    format!("*2\r\n{}:{index}\r\n", bulk("host"))
}

/// One element of the reply to CLUSTER SLOTS. The nodes' IDs start with `cluster`.
fn slot_range(slot: u16, nodes: &[usize], cluster: &str) -> String {
    let node = |index| {
        format!(
            "*3\r\n{}:{index}\r\n{}",
            bulk("host"),
            bulk(&format!("{cluster}{index}"))
        )
    };
    let listed = String::from_iter(nodes.iter().map(node));
    format!("*{}\r\n:{slot}\r\n:{slot}\r\n{listed}", 2 + nodes.len())
}
