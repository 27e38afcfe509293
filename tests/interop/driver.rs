//! Other lock libraries, each in a process of its own that is driven over a pipe.
//!
//! A driver is given its servers' URLs, says `ready`, and answers each line `VERB NAME MILLISECONDS` with `yes` or `no`;
//! the verbs are `try`, `wait`, `extend` and `release`. It has one lock at a time. `tests/interop/install` gets the
//! libraries.

use crate::{EXTENDED_TTL, connect};
use quorumlock::Redlock;
use quorumlock_masters::Fleet;
use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

/// Another lock library, and how to start its driver.
pub(crate) struct Library {
    pub(crate) name: &'static str,
    /// The library's key prefix.
    pub(crate) prefix: &'static str,
    masters: usize,
    command: fn() -> Command,
}

pub(crate) static LIBRARIES: [Library; 5] = [
    Library {
        name: "redis-py",
        prefix: "",
        masters: 1,
        command: || python("redis_py.py", false),
    },
    Library {
        name: "pottery",
        prefix: "redlock:",
        masters: 3,
        command: || python("pottery_lock.py", true),
    },
    Library {
        name: "redlock-py",
        prefix: "",
        masters: 3,
        command: || python("redlock_py.py", true),
    },
    Library {
        name: "node-redlock",
        prefix: "",
        masters: 3,
        command: || {
            let mut command = Command::new("node");
            command.env("NODE_PATH", installed("node/node_modules"));
            command.arg(driver("node_redlock.cjs"));
            command
        },
    },
    Library {
        name: "redsync",
        prefix: "",
        masters: 3,
        command: || Command::new(installed("redsync")),
    },
];

/// Runs a driver with Debian's Python, which sees apt's packages. `with_installed` adds the
/// packages from `tests/interop/install`.
fn python(program: &str, with_installed: bool) -> Command {
    let mut command = Command::new("/usr/bin/python3");
    if with_installed {
        command.env("PYTHONPATH", installed("python"));
    }
    command.arg(driver(program));
    command
}

pub(crate) fn installed(name: &str) -> PathBuf {
    root().join("target/interop").join(name)
}

fn driver(name: &str) -> PathBuf {
    root().join("tests/interop/drivers").join(name)
}

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// One set of masters, with our client and the other library's.
pub(crate) struct Both {
    pub(crate) fleet: Fleet,
    pub(crate) ours: Redlock,
    pub(crate) theirs: Driver,
    /// The key of the lock that both call `job`.
    pub(crate) key: String,
}

impl Both {
    pub(crate) async fn start(name: &str) -> Self {
        let library = LIBRARIES
            .iter()
            .find(|library| library.name == name)
            .unwrap();
        let fleet = Fleet::start(library.masters);
        let Some(theirs) = Driver::start((library.command)(), &fleet.urls().join(",")) else {
            panic!("{name} did not start; see tests/interop/install");
        };
        let ours = connect(&fleet, library.prefix).await;
        let key = format!("{}job", library.prefix);
        Self {
            fleet,
            ours,
            theirs,
            key,
        }
    }
}

/// A child process that runs the other library.
pub(crate) struct Driver {
    child: Child,
    stdout: BufReader<ChildStdout>,
}

impl Driver {
    pub(crate) fn start(mut command: Command, servers: &str) -> Option<Self> {
        let command = command.arg(servers).stdin(Stdio::piped());
        let command = command.stdout(Stdio::piped());
        let mut child = command.spawn().ok()?;
        let stdout = BufReader::new(child.stdout.take()?);
        let mut driver = Self { child, stdout };
        (driver.answer() == "ready").then_some(driver)
    }

    /// Sends a command without waiting for its reply.
    pub(crate) fn ask(&mut self, verb: &str, time: Duration) {
        let stdin = self.child.stdin.as_mut().unwrap();
        writeln!(stdin, "{verb} job {}", time.as_millis()).unwrap();
        stdin.flush().unwrap();
    }

    pub(crate) fn answer(&mut self) -> String {
        let mut line = String::new();
        self.stdout.read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }

    /// Sends a command and returns its reply.
    pub(crate) fn call(&mut self, verb: &str, time: Duration) -> String {
        self.ask(verb, time);
        let reply = self.answer();
        assert!(!reply.is_empty(), "the driver has died of `{verb}`");
        reply
    }

    /// Extends the lock well beyond its TTL, directly on the servers if the library cannot.
    pub(crate) fn extend(&mut self, fleet: &Fleet, key: &str) {
        let reply = self.call("extend", EXTENDED_TTL);
        if reply == "cannot" {
            let ms = EXTENDED_TTL.as_millis().to_string();
            for server in fleet.iter() {
                server.command(&["PEXPIRE", key, &ms]).unwrap();
            }
        } else {
            assert_eq!(reply, "yes");
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        // The process may have exited already.
        self.child.kill().unwrap_or_default();
        self.child.wait().unwrap();
    }
}
