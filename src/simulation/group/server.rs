//! What a node or Sentinel answers beyond an independent master: roles, WAIT, slots and addresses.

use super::super::plan::Kind;
use super::super::time::now;
use super::{Group, State, TAG};
use crate::config::Topology;
use crate::master::Front;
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
        if let Some(error) = group.faults.rejection(index, &words[0]) {
            return Some(error);
        }
        let state = &mut *lock(&group.state);
        let text = Vec::from_iter(words.iter().map(|word| String::from_utf8_lossy(word)));
        let text = Vec::from_iter(text.iter().map(|word| &**word));
        let reply = match text[..] {
            ["SENTINEL", ..] => address(group.named_by(state, index)),
            ["CLUSTER", "KEYSLOT", _] => ":1\r\n".to_owned(),
            ["CLUSTER", "SLOTS"] => group.slots(state, index),
            ["INFO", "replication"] => bulk(&state.info(index)),
            ["INFO", "stats"] => bulk(&format!(
                "evicted_keys:0\r\nsync_partial_err:{}\r\n",
                state.node(index).foreign_replicas
            )),
            ["WAIT", needed, timeout] => {
                state.wait(index, session, needed.parse().ok()?, timeout.parse().ok()?)?
            }
            _ => match group.redirect(state, index, keys(&text)) {
                Some(error) => format!("-{error}\r\n"),
                None => return Some(group.execute(state, index, session, run)),
            },
        };
        Some(reply.into_bytes())
    }
}

impl Group {
    /// Runs a command, and counts it as a write only if it has changed something, as Redis does.
    fn execute(
        &self,
        state: &mut State,
        index: usize,
        session: u64,
        run: &dyn Fn() -> Vec<u8>,
    ) -> Vec<u8> {
        let (server, node) = (&self.servers[index], state.node(index));
        let (before, reply) = (server.snapshot(), run());
        if server.snapshot() == before {
            return reply;
        }
        if node.upstream.is_some() {
            server.restore(before);
            return b"-READONLY this is a replica\r\n".to_vec();
        }
        node.offset += 1;
        node.written.insert(session, node.offset);
        reply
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
        let nodes = String::from_iter([primary].into_iter().chain(replicas).map(address));
        // The reply to CLUSTER SLOTS: one range with all slots.
        format!(
            "*1\r\n*{}\r\n:0\r\n:16383\r\n{nodes}",
            2 + self.plan.nodes().len()
        )
    }

    /// The error with which a cluster node refuses a command on `keys`.
    fn redirect(&self, state: &mut State, index: usize, keys: &[&str]) -> Option<String> {
        if self.plan.topology != Topology::Cluster || keys.is_empty() {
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
    fn info(&mut self, index: usize) -> String {
        let node = self.node(index);
        format!(
            "role:{}\r\nconnected_slaves:{}\r\nmaster_replid:{}\r\nsecond_repl_offset:{}\r\n",
            node.upstream.map_or("master", |_| "slave"),
            node.acknowledged.len(),
            node.id,
            node.previous_id.map_or(-1, |_| 1),
        )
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
            .acknowledged
            .values()
            .filter(|at| **at >= written)
            .count();
        if count < needed && now() < deadline {
            node.blocked.insert(session, deadline);
            return None;
        }
        Some(format!(":{count}\r\n"))
    }
}

fn keys<'a>(words: &'a [&'a str]) -> &'a [&'a str] {
    match words {
        ["EVAL", _, count, rest @ ..] => &rest[..count.parse().unwrap()],
        ["GET" | "SET" | "DEL" | "DELIFEQ" | "PTTL" | "PEXPIRE", ..] => &words[1..2],
        _ => &[],
    }
}

fn bulk(text: &str) -> String {
    format!("${}\r\n{text}\r\n", text.len())
}

fn address(index: usize) -> String {
    format!("*2\r\n{}:{index}\r\n", bulk("host"))
}
