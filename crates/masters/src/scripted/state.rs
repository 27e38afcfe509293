//! Everything that the connections of one scripted master share.

use std::collections::BTreeMap;
use std::net::{Shutdown, TcpStream};

use super::fault::{ConnectFault, Fault, FaultRule};
use super::scripts::Scripts;
use super::store::Store;
use super::upstream::Upstream;
use crate::log::RequestLog;

/// The shared state of one connection.
#[derive(Debug)]
pub(super) struct Peer {
    /// For closing, which must not wait for a write in progress.
    pub(super) socket: TcpStream,
    pub(super) upstream: Upstream,
    pub(super) resp3: bool,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) store: Store,
    pub(super) scripts: Scripts,
    pub(super) journal: RequestLog,
    pub(super) rules: BTreeMap<u64, FaultRule>,
    next_rule: u64,
    pub(super) on_connect: Option<ConnectFault>,
    /// Whether the command DELIFEQ is offered.
    pub(super) delifeq: bool,
    /// Whether the command DELEX is offered.
    pub(super) delex: bool,
    /// The section, name and value of each INFO field.
    info: Vec<(&'static str, String, String)>,
    pub(super) connections: BTreeMap<u64, Peer>,
    pub(super) last_connection: u64,
    /// The master is shutting down.
    pub(super) end: bool,
}

impl State {
    pub(super) fn new(port: u16, store: Store) -> Self {
        Self {
            store,
            scripts: Scripts::default(),
            journal: RequestLog::start(),
            rules: BTreeMap::new(),
            next_rule: 0,
            on_connect: None,
            delifeq: false,
            delex: false,
            info: info_of(port),
            connections: BTreeMap::new(),
            last_connection: 0,
            end: false,
        }
    }

    pub(super) fn add_rule(&mut self, rule: FaultRule) -> u64 {
        self.next_rule += 1;
        self.rules.insert(self.next_rule, rule);
        self.next_rule
    }

    /// The fault for this command, and whether the command is executed first.
    pub(super) fn fault_for(&mut self, name: &str, args: &[Vec<u8>]) -> Option<(Fault, bool)> {
        let script = self.scripts.text_of(name, args);
        self.rules.values_mut().rev().find_map(|rule| {
            let triggers = rule.triggers(name, args, script.as_deref());
            triggers.then(|| (rule.fault.clone(), rule.after_effect))
        })
    }

    pub(super) fn set_info(&mut self, field: &str, value: &str) {
        match self.info.iter_mut().find(|(_, known, _)| known == field) {
            Some((_, _, old)) => value.clone_into(old),
            None => self
                .info
                .push(("replication", field.to_owned(), value.to_owned())),
        }
    }

    pub(super) fn info_field(&self, field: &str) -> String {
        self.info
            .iter()
            .find(|(_, known, _)| known == field)
            .map(|(_, _, value)| value.clone())
            .unwrap_or_default()
    }

    /// The text of INFO, of one section or of all.
    pub(super) fn info_text(&self, wanted: &str) -> String {
        let mut text = String::new();
        let is_known = INFO_SECTIONS.iter().any(|(section, _)| *section == wanted);
        for (section, title) in INFO_SECTIONS {
            if wanted == section || !is_known {
                let fields = self.info.iter().filter(|(of, _, _)| *of == section);
                text.push_str(title);
                text.push_str("\r\n");
                text.extend(
                    fields.flat_map(|(_, field, value)| {
                        [field.as_str(), ":", value.as_str(), "\r\n"]
                    }),
                );
                text.push_str("\r\n");
            }
        }
        text
    }

    pub(super) fn cut_all(&mut self) {
        for peer in self.connections.values() {
            drop(peer.socket.shutdown(Shutdown::Both));
        }
        self.connections.clear();
    }
}

const INFO_SECTIONS: [(&str, &str); 4] = [
    ("server", "# Server"),
    ("memory", "# Memory"),
    ("stats", "# Stats"),
    ("replication", "# Replication"),
];

/// The initial INFO fields: a primary that has been up for a day, with a run ID of its own.
fn info_of(port: u16) -> Vec<(&'static str, String, String)> {
    let run_id = format!(
        "{:040x}",
        u64::from(std::process::id()) << 16 | u64::from(port)
    );
    let port = port.to_string();
    let process = std::process::id().to_string();
    let server = [
        ("redis_version", "7.2.0"),
        ("redis_mode", "standalone"),
        ("process_id", &process),
        ("run_id", &run_id),
        ("tcp_port", &port),
        ("uptime_in_seconds", "86400"),
    ];
    let memory = [("maxmemory", "0"), ("maxmemory_policy", "noeviction")];
    let stats = [("evicted_keys", "0")];
    let replication = [
        ("role", "master"),
        ("connected_slaves", "0"),
        ("master_replid", &run_id),
        ("second_repl_offset", "-1"),
    ];
    let of = |section: &'static str| {
        move |(field, value): (&str, &str)| (section, field.to_owned(), value.to_owned())
    };
    server
        .into_iter()
        .map(of("server"))
        .chain(memory.into_iter().map(of("memory")))
        .chain(stats.into_iter().map(of("stats")))
        .chain(replication.into_iter().map(of("replication")))
        .collect()
}
