//! After a loss that was noticed, the product is right again by itself.

mod advice;
mod cases;
mod emptied;
mod one_server;
mod procedures;
mod stated_replicas;
mod unmarked;
mod year;

use std::process::Command;

use quorumlock_masters::Server;

use crate::support::{Said, on_urls, output, words};

/// Tokens above this have jumped to the clock.
const JUMPED: u64 = 1_700_000_000_000_000;

/// The masters of a deployment, and the variables of its commands.
#[derive(Clone)]
struct Shell {
    urls: Vec<String>,
    variables: Vec<(&'static str, &'static str)>,
}

impl Shell {
    fn new(urls: Vec<String>) -> Self {
        let variables = vec![
            ("MAX_TTL", "2s"),
            ("TIMEOUT", "10s"),
            ("CONNECT_TIMEOUT", "10s"),
        ];
        Self { urls, variables }
    }

    fn with(&self, name: &'static str, value: &'static str) -> Self {
        let mut shell = self.clone();
        shell.variables.push((name, value));
        shell
    }

    fn command(&self) -> Command {
        let mut command = on_urls(&self.urls);
        for (name, value) in &self.variables {
            command.env(format!("QUORUMLOCK_{name}"), value);
        }
        command
    }

    /// Runs the command with these words, of which `''` is empty.
    fn run(&self, line: &str) -> Said {
        let unquote = |word| if word == "''" { "" } else { word };
        output(self.command(), words(line).into_iter().map(unquote))
    }

    /// The next fencing token of `name`, and whether it is flagged.
    fn token(&self, name: &str) -> (u64, bool) {
        let report = self
            .run(&format!("run {name} --fenced --json --wait 30s -- true"))
            .expect(0)
            .report();
        (
            report["fence"].as_u64().unwrap(),
            report["fence_may_repeat"] == true,
        )
    }

    /// Tries an at-most-once job, whose period outlasts any test.
    fn job(&self, name: &str) -> Outcome {
        let said = self.run(&format!(
            "run {name} --once-per 10000d --at-most-once --wait 30s -- echo ran"
        ));
        match (said.code(), said.out.as_str()) {
            (0, "ran\n") => Outcome::Ran,
            (0, "") => Outcome::Skipped,
            (69, "") if said.err.contains("quorumlock forget") => Outcome::Refused,
            _ => panic!("{said:?}"),
        }
    }
}

#[derive(Debug, PartialEq)]
enum Outcome {
    Ran,
    Skipped,
    Refused,
}

fn tell(servers: &[Server], line: &str) {
    for server in servers {
        server.command(&words(line)).unwrap();
    }
}

/// Restarts the servers together, each from its last snapshot.
fn crash(servers: &[Server]) {
    servers.iter().for_each(Server::kill);
    servers.iter().for_each(Server::restart);
}

fn restart_gracefully(servers: &[Server]) {
    tell(servers, "SAVE");
    crash(servers);
}

fn restart_empty(servers: &[Server]) {
    for server in servers {
        drop(std::fs::remove_file(server.folder().join("dump.rdb")));
    }
    crash(servers);
}
