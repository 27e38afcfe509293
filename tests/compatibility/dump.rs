//! Saves the keys of a fleet as text, and loads them into another fleet.
//!
//! A line is the JSON array `[INDEX, RUN_ID, COMMAND, REPLICATION_ID, UNIX_MS]`. The first
//! release's dumps end after the command.

use quorumlock_masters::{MARKER, Reply, Server};
use serde_json::{Value, json};

/// A number this close to the time of the recording is taken to be a timestamp.
const HOUR_MS: u64 = 3_600_000;

fn info(server: &Server, field: &str) -> String {
    let info = server.command(&["INFO"]).unwrap().text();
    let value = info
        .lines()
        .find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    value.unwrap().to_owned()
}

fn unix_ms(server: &Server) -> u64 {
    info(server, "server_time_usec").parse::<u64>().unwrap() / 1000
}

pub(crate) fn dump(fleet: &[Server]) -> String {
    let mut lines = Vec::new();
    for (index, server) in fleet.iter().enumerate() {
        let [run_id, replication_id] = ["run_id", "master_replid"].map(|id| info(server, id));
        let now = unix_ms(server);
        // `Server::keys` leaves these out.
        let records = [MARKER, b"quorumlock:cause"].map(<[u8]>::to_vec);
        let records = records.into_iter().filter(|key| server.exists(key));
        for key in server.keys().into_iter().chain(records) {
            let key = String::from_utf8(key).unwrap();
            let (verb, values) = match server.command(&["HGETALL", &key]) {
                Ok(Reply::Array(fields)) => ("HSET", fields),
                _ => ("SET", vec![server.command(&["GET", &key]).unwrap()]),
            };
            let expiry = server.pttl(&key).map(|left| left.as_millis().to_string());
            let mut command = vec![verb.to_owned(), key];
            command.extend(values.iter().map(Reply::text));
            command.extend(expiry.into_iter().flat_map(|ms| ["PX".to_owned(), ms]));
            lines.push(json!([index, run_id, command, replication_id, now]).to_string());
        }
    }
    lines.join("\n")
}

/// Loads the wanted keys as if each server had just written them: IDs and timestamps are replaced.
pub(crate) fn load(fleet: &[Server], dump: &str, wanted: impl Fn(&str) -> bool) {
    let now = unix_ms(&fleet[0]);
    let lines: Vec<Value> = dump.lines().map(|line| line.parse().unwrap()).collect();
    let recorded_at = lines[0][4].as_u64();
    for line in &lines {
        let command: Vec<String> = serde_json::from_value(line[2].clone()).unwrap();
        if !wanted(&command[1]) {
            continue;
        }
        let server = &fleet[usize::try_from(line[0].as_u64().unwrap()).unwrap()];
        let update = |field: &str| match (field.parse::<u64>(), recorded_at) {
            _ if line[1] == field => info(server, "run_id"),
            _ if line[3] == field => info(server, "master_replid"),
            (Ok(time), Some(then)) if time.abs_diff(then) < HOUR_MS => {
                (time + now - then).to_string()
            }
            _ => field.to_owned(),
        };
        let mut command = Vec::from_iter(command.iter().map(|word| map_fields(word, update)));
        if command[1].starts_with("quorumlock:links") {
            command[2] = with_links_of(server, &command[2]);
        }
        server.command(&command).unwrap();
    }
}

/// Replaces the client IDs in the record `RUN_ID REPLID ID…` with those of the server's replicas.
fn with_links_of(server: &Server, record: &str) -> String {
    let list = server.command(&["CLIENT", "LIST", "TYPE", "replica"]);
    let list = list.unwrap().text();
    let mut ids = list
        .split_whitespace()
        .filter_map(|field| field.strip_prefix("id="));
    let mut fields = Vec::from_iter(record.split(' '));
    fields[2..].fill_with(|| ids.next().unwrap());
    fields.join(" ")
}

/// Replaces each run of letters and digits.
fn map_fields(text: &str, update: impl Fn(&str) -> String) -> String {
    let is_separator = |c: char| !c.is_ascii_alphanumeric();
    let parts = text.split_inclusive(is_separator).map(|part| {
        let field = part.trim_end_matches(is_separator);
        update(field) + &part[field.len()..]
    });
    parts.collect()
}

/// The statements that recreate a PostgreSQL database.
#[cfg(feature = "postgres")]
pub(crate) fn dump_database(url: &str) -> String {
    let dump = std::process::Command::new("pg_dump")
        .args(["--inserts", "--no-owner", url])
        .output()
        .unwrap();
    assert!(dump.status.success(), "{dump:?}");
    let sql = String::from_utf8(dump.stdout).unwrap();
    let statements = sql
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with(['\\', '-']));
    statements.collect::<Vec<_>>().join("\n")
}
