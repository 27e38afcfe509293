//! The commands that masters receive, observed through MONITOR and relay logs.

mod refused;
mod uncontended;
mod withdrawn;

use crate::support::ms;
use quorumlock_masters::Monitor;

/// What a command of ours does to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Set,
    Extend,
    Delete,
}

/// Classifies a command; `None` if it is not a lock operation.
fn operation(args: &[String]) -> Option<Operation> {
    let script = args.get(1).map_or("", String::as_str);
    match args.first()?.to_ascii_uppercase().as_str() {
        "SET" => Some(Operation::Set),
        "DELIFEQ" | "DELEX" => Some(Operation::Delete),
        "EVAL" if script.contains("PEXPIRE") => Some(Operation::Extend),
        "EVAL" if script.contains("DEL") => Some(Operation::Delete),
        _ => None,
    }
}

/// The token that a command of ours carries.
fn token(args: &[String]) -> &str {
    // The token is the last argument of a delete, and the last but one of an extension.
    let place = match args[0].to_ascii_uppercase().as_str() {
        "EVAL" | "DELEX" => args.len() - usize::from(args[1].contains("PEXPIRE")) - 1,
        _ => 2,
    };
    &args[place]
}

const HANDSHAKE: [&str; 5] = ["HELLO", "AUTH", "CLIENT", "SELECT", "INFO"];

/// A command that a client sent, and the connection it came on.
#[derive(Clone, Debug)]
struct Sent {
    from: String,
    words: Vec<String>,
}

/// Client commands from MONITOR, excluding handshakes, restart protection and calls from scripts.
fn from_clients(monitor: &Monitor) -> Vec<Sent> {
    let sent = monitor.lines().into_iter().filter_map(|line| {
        let (head, _) = line.split_once("] ")?;
        let (_, from) = head.rsplit_once(' ')?;
        Some(Sent {
            from: from.to_owned(),
            words: words(&line),
        })
    });
    let is_handshake = |words: &[String]| {
        HANDSHAKE.contains(&words[0].as_str())
            || ["quorumlock:member", "quorumlock:roll:0"].contains(&words[1].as_str())
            || is_about_the_marker(words)
    };
    sent.filter(|sent| sent.from != "lua" && !is_handshake(&sent.words))
        .collect()
}

/// Whether it is a script call on the master's restart marker.
fn is_about_the_marker(words: &[String]) -> bool {
    words.get(3).is_some_and(|key| key == "quorumlock:member")
}

/// The quoted words of a line of MONITOR.
fn words(line: &str) -> Vec<String> {
    let (_, rest) = line.split_once("] ").unwrap_or_default();
    let quoted = rest
        .strip_prefix('"')
        .and_then(|rest| rest.strip_suffix('"'));
    quoted.map_or_else(Vec::new, |text| {
        text.split("\" \"").map(str::to_owned).collect()
    })
}
