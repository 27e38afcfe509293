//! Command-line definitions. Long help texts and examples are in `help.rs`.

#![expect(
    clippy::doc_markdown,
    reason = "these comments are the text of --help, where backticks would be seen"
)]

mod headings;
mod help;
mod kinds;
mod parse;
mod passwords;
#[cfg(feature = "study")]
pub(crate) mod study;

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, CommandFactory, Parser, Subcommand};

use quorumlock::__private::settings::parse_restarts;
use quorumlock::Restarts;

pub(crate) use self::kinds::{Periodic, Sharing};
pub(crate) use self::passwords::hide_passwords;
use crate::output::durations;

// Headings of options in the help.
const WAITING: &str = "Waiting";
const STOPPING: &str = "Stopping COMMAND";

/// Run jobs under a distributed lock: Redlock over N independent Redis or Valkey masters.
#[derive(Debug, Parser)]
#[command(name = "quorumlock", version, long_about = help::ABOUT, after_help = help::TOP, after_long_help = help::TOP_LONG)]
#[command(max_term_width = 120)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) globals: Globals,
    #[command(subcommand)]
    pub(crate) subcommand: Action,
}

/// Builds the clap command, with its help arranged.
pub(crate) fn definition() -> clap::Command {
    headings::arrange(Cli::command())
}

/// Global options. Each overrides an environment variable.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Masters and output")]
pub(crate) struct Globals {
    /// The masters, separated by commas, semicolons or spaces [variable: QUORUMLOCK_MASTERS]
    ///
    /// `redis://`, `rediss://` (TLS), `valkey://` or `unix://` URLs, HOST:PORT, or one `postgres://` URL, for `run`,
    /// `status` and `forget`. An empty entry is refused. Prefer the variable or --masters-file for URLs with passwords:
    /// others on the host can read a command line, which is masked only on Linux, just after the start.
    ///
    /// A primary with R replicas is one master: `redis://HOST:PORT?replicas=R`,
    /// `redis+sentinel://HOST:PORT,HOST:PORT/NAME?replicas=R` or `redis+cluster://HOST:PORT,HOST:PORT?replicas=R`.
    /// A Cluster needs a --prefix with a hash tag, such as `{locks}:`.
    #[arg(long, global = true, value_name = "URL,URL")]
    pub(crate) masters: Option<OsString>,
    /// File with one master URL per line [variable: QUORUMLOCK_MASTERS_FILE]
    ///
    /// The syntax is that of --masters, and # begins a comment. Users and passwords are read again at each reconnect, so they
    /// can change while a lock is held.
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "masters")]
    pub(crate) masters_file: Option<PathBuf>,
    /// Key prefix for all resources [variable: QUORUMLOCK_PREFIX]
    #[arg(long, global = true, value_name = "TEXT")]
    pub(crate) prefix: Option<OsString>,
    /// Maximum TTL of all clients, and the pause after a restart (default: 60s) [variable:
    /// QUORUMLOCK_MAX_TTL]
    #[arg(long, global = true, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) max_ttl: Option<Duration>,
    /// Also accept this maximum TTL; see `masters set-max-ttl` [variable: QUORUMLOCK_NEXT_MAX_TTL]
    #[arg(long, global = true, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) next_max_ttl: Option<Duration>,
    /// Restart policy: default, strict, off or watchful [variable: QUORUMLOCK_RESTARTS]
    ///
    /// default quarantines a restarted master for the maximum TTL. New or emptied masters vote after
    /// a roll call of at least 2s, which waits for the holders. strict quarantines those instead,
    /// unless you run `masters admit`. watchful also detects a master that was replaced behind an open
    /// connection. off disables the checks, and is safe only if every write is fsynced and no master
    /// ever fails over or returns without its data. Use the same policy on all clients.
    #[arg(long, global = true, value_name = "HOW", value_parser = parse_restarts)]
    pub(crate) restarts: Option<Restarts>,
    /// Per-master reply timeout (default: TTL/10, between 50ms and 1s) [variable:
    /// QUORUMLOCK_TIMEOUT]
    #[arg(long, global = true, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse_timeout)]
    pub(crate) timeout: Option<Duration>,
    /// Connect timeout, including DNS (default: 1s, or --timeout if longer) [variable:
    /// QUORUMLOCK_CONNECT_TIMEOUT]
    #[arg(long, global = true, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) connect_timeout: Option<Duration>,
    /// Trust the authorities in this PEM file, instead of the system's [variable: QUORUMLOCK_TLS_CA]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// Present this client certificate (a PEM file) [variable: QUORUMLOCK_TLS_CERT]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// The private key of --tls-cert, unless that file has it too [variable: QUORUMLOCK_TLS_KEY]
    #[arg(long, global = true, value_name = "FILE")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Print one JSON value on standard output [variable: QUORUMLOCK_JSON=1]
    ///
    /// A failure is {"error": {"kind", "exit", "message", "holder", "retry_after", "may_have_run", "masters": [{"index",
    /// "address", "answer", "detail"}]}}. "retry_after" has the whole seconds until a quarantine that refused the request is
    /// over, or null. "may_have_run" is true if an --at-most-once job stays refused for this period, so do not retry. The
    /// kinds are held, unreachable, too_slow, gave_up, lost, bad_input, bad_configuration, not_a_lock and closed (as in the
    /// library), usage, ambiguous_start, not_found, not_executable, signal, masters and system. A name or token that is not UTF-8 appears as
    /// "resource_base64" or "token_base64". Masters are counted from 1 in text and from 0 ("index") in JSON. Standard output
    /// of `run` is COMMAND's: there, --json is --report -.
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Run COMMAND while holding a lock
    #[command(long_about = help::RUN, after_help = help::RUN_EXAMPLES, after_long_help = help::RUN_LONG)]
    Run(Run),
    /// Acquire a lock and keep it until it is released or expires
    #[command(long_about = help::ACQUIRE, after_help = help::ACQUIRE_EXAMPLES)]
    Acquire(Acquire),
    /// Extend a previously acquired lock
    #[command(long_about = help::EXTEND, after_help = help::EXTEND_EXAMPLES)]
    Extend(Extend),
    /// Release a previously acquired lock
    #[command(long_about = help::RELEASE, after_help = help::RELEASE_EXAMPLES)]
    Release(Release),
    /// Show who holds locks, on each master
    #[command(long_about = help::STATUS, after_help = help::STATUS_EXAMPLES)]
    Status(Status),
    /// Delete a periodic job's record, so that the job is due again
    #[command(long_about = help::FORGET, after_help = help::FORGET_EXAMPLES)]
    Forget(Forget),
    /// Raise a resource's fencing counter above a token it has seen
    #[command(long_about = help::RAISE_FENCE, after_help = help::RAISE_FENCE_EXAMPLES)]
    RaiseFence(RaiseFence),
    /// Check the masters for unsafe configuration and suggest fixes
    #[command(long_about = help::DOCTOR, after_help = help::DOCTOR_EXAMPLES)]
    Doctor(Doctor),
    /// Measure lock latency on these masters
    #[command(long_about = help::BENCH, after_help = help::BENCH_EXAMPLES)]
    Bench(Bench),
    /// Start throwaway masters, or maintain your own
    #[command(long_about = help::MASTERS, after_help = help::MASTERS_EXAMPLES)]
    #[command(subcommand_required = true, disable_help_subcommand = true)]
    Masters {
        #[command(subcommand)]
        action: Masters,
    },
    /// Simulate, model-check and stress-test Redlock's guarantees
    #[cfg(feature = "study")]
    #[command(long_about = help::STUDY, after_help = help::STUDY_EXAMPLES)]
    #[command(subcommand_required = true, disable_help_subcommand = true)]
    Study {
        #[command(subcommand)]
        what: study::Study,
    },
    /// Accepts any arguments, so that the error is the missing feature
    #[cfg(not(feature = "study"))]
    #[command(hide = true, disable_help_flag = true)]
    Study {
        #[arg(allow_hyphen_values = true)]
        ignored: Vec<OsString>,
    },
    /// Print the completions for a shell
    #[command(after_help = help::COMPLETIONS_EXAMPLES)]
    Completions {
        /// bash, elvish, fish, powershell or zsh
        shell: clap_complete::Shell,
    },
}

#[derive(Args, Debug)]
pub(crate) struct Resource {
    /// Name of the resource: any non-empty bytes; the prefix quorumlock: is reserved
    #[arg(
        value_name = "RESOURCE",
        required_unless_present = "named",
        allow_negative_numbers = true
    )]
    positional: Option<OsString>,
    /// RESOURCE, even if it begins with -; in scripts, write --resource="$name"
    #[arg(long = "resource", value_name = "NAME", conflicts_with = "positional")]
    named: Option<OsString>,
}

impl Resource {
    pub(crate) fn name(&self) -> &OsStr {
        self.named
            .as_deref()
            .or(self.positional.as_deref())
            .unwrap_or_default()
    }
}

/// Options for waiting.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct Wait {
    /// Maximum time to wait for the lock (default: no limit)
    #[arg(long = "wait", value_name = "D", allow_hyphen_values = true, value_parser = durations::parse, help_heading = WAITING)]
    pub(crate) at_most: Option<Duration>,
    /// Like --wait, in seconds, as in flock(1)
    #[arg(short = 'w', value_name = "SECONDS", conflicts_with = "at_most", value_parser = durations::parse_seconds, help_heading = WAITING)]
    pub(crate) seconds: Option<Duration>,
    /// Fail instead of waiting if the lock is unavailable
    #[arg(short = 'n', long = "no-wait", aliases = ["nonblock", "nonblocking", "nb"], conflicts_with_all = ["at_most", "seconds"], help_heading = WAITING)]
    pub(crate) once: bool,
    /// Do not report waiting or a skipped job on standard error
    #[arg(short, long, help_heading = WAITING)]
    pub(crate) quiet: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Run {
    #[command(flatten)]
    pub(crate) resource: Resource,
    /// How long the lock outlives a crash (default: 30s, at most --max-ttl)
    #[arg(long, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) ttl: Option<Duration>,
    #[command(flatten)]
    pub(crate) wait: Wait,
    /// Stop waiting when the other end of standard input is closed
    #[arg(long, help_heading = WAITING)]
    pub(crate) until_eof: bool,
    /// Text shown to others beside this host and pid; at most 512 bytes
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,
    /// Pass COMMAND an increasing fencing token in QUORUMLOCK_FENCE
    #[arg(long)]
    pub(crate) fenced: bool,
    #[command(flatten)]
    pub(crate) sharing: Sharing,
    #[command(flatten)]
    pub(crate) periodic: Periodic,
    /// Stop extending the lock after holding it this long
    ///
    /// COMMAND is terminated before the remaining validity expires, and the exit status is 76.
    #[arg(long, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse, help_heading = STOPPING)]
    pub(crate) max_hold: Option<Duration>,
    /// Time between TERM and KILL (default: the smaller of 5s and TTL/4)
    ///
    /// Processes that outlive COMMAND also get this long to finish before TERM. It can be at most TTL/2.
    #[arg(long, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse, help_heading = STOPPING)]
    pub(crate) grace: Option<Duration>,
    /// Forward signals to COMMAND alone, not to its whole process group
    ///
    /// For a service that stops or reloads its own workers, such as Celery or gunicorn. TTIN and
    /// TTOU are then forwarded too. A lost lock still terminates all of its processes.
    #[arg(long, help_heading = STOPPING)]
    pub(crate) signal_child: bool,
    /// Exit with N instead of 75 if another client holds the lock
    ///
    /// 0 also suppresses the message. A single try (--no-wait) that ends in a split vote still exits
    /// with 75: other clients' keys prevent a quorum, but none of those clients holds the lock, so
    /// the job may not be running anywhere.
    #[arg(short = 'E', long, alias = "conflict-exit-code", value_name = "N", help_heading = WAITING)]
    pub(crate) conflict_exit: Option<u8>,
    /// Write a report in JSON to FILE; - is the last line of standard error
    #[arg(long, value_name = "FILE")]
    pub(crate) report: Option<PathBuf>,
    /// The command and its arguments
    #[arg(last = true, required = true, num_args = 1.., value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

#[derive(Args, Debug)]
pub(crate) struct Acquire {
    #[command(flatten)]
    pub(crate) resource: Resource,
    /// Time until the lock expires
    #[arg(long, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) ttl: Duration,
    #[command(flatten)]
    pub(crate) wait: Wait,
    #[command(flatten)]
    pub(crate) sharing: Sharing,
    /// Also print a fencing token, which increases with each holder of this resource
    #[arg(long)]
    pub(crate) fenced: bool,
    /// Text shown to others beside this host and pid; at most 512 bytes
    #[arg(long, value_name = "TEXT")]
    pub(crate) label: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Forget {
    #[command(flatten)]
    pub(crate) resource: Resource,
    #[command(flatten)]
    pub(crate) wait: Wait,
}

#[derive(Args, Debug)]
pub(crate) struct Extend {
    #[command(flatten)]
    pub(crate) resource: Resource,
    /// The owner token that `acquire` printed
    #[arg(long, value_name = "T")]
    pub(crate) token: String,
    /// The slot that `acquire --permits` printed
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    pub(crate) slot: usize,
    /// New TTL, counted from now; never shortens the lock
    #[arg(long, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) ttl: Duration,
}

#[derive(Args, Debug)]
#[command(group(clap::ArgGroup::new("whose").args(["token", "force"]).required(true)))]
pub(crate) struct Release {
    #[command(flatten)]
    pub(crate) resource: Resource,
    /// The owner token that `acquire` printed; the lock is released only if it matches
    #[arg(long, value_name = "T")]
    pub(crate) token: Option<String>,
    /// The slot that `acquire --permits` printed
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    pub(crate) slot: usize,
    /// Delete the lock regardless of its owner; unsafe unless the holder has stopped working
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Status {
    /// Resources to show (default: all held locks)
    #[arg(value_name = "RESOURCE", allow_negative_numbers = true)]
    positional: Vec<OsString>,
    /// RESOURCE, even if it begins with -; can be repeated
    #[arg(long = "resource", value_name = "NAME")]
    named: Vec<OsString>,
    /// Show up to 1000 held locks that match a glob pattern, such as 'cron:*'
    ///
    /// The wildcards are *, ? and character classes. Keys are read incrementally with SCAN. It
    /// stops after about a million keys on a master, matching or not, and the output then says so.
    #[arg(long, value_name = "PATTERN")]
    pub(crate) matching: Option<OsString>,
    /// Refresh at this interval (default: 1s) and show how long locks have been held
    #[arg(long, value_name = "INTERVAL", num_args = 0..=1, default_missing_value = "1s", value_parser = durations::parse)]
    pub(crate) watch: Option<Duration>,
}

impl Status {
    pub(crate) fn resources(&self) -> impl Iterator<Item = &OsStr> {
        self.positional
            .iter()
            .chain(&self.named)
            .map(OsString::as_os_str)
    }
}

#[derive(Args, Debug)]
pub(crate) struct Doctor {
    /// Test permissions on a key that begins with NAME, for users whose ACL restricts keys
    #[arg(long, value_name = "NAME")]
    pub(crate) like: Option<OsString>,
}

#[derive(Args, Debug)]
pub(crate) struct Bench {
    /// Total measurement time
    #[arg(long, value_name = "D", default_value = "5s", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) duration: Duration,
    /// Number of concurrent tasks, each locking its own resource
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(crate) tasks: u16,
}

#[derive(Args, Debug)]
pub(crate) struct RaiseFence {
    #[command(flatten)]
    pub(crate) resource: Resource,
    /// The highest fencing token that the resource has seen, as reported in its stale-token error
    #[arg(long, value_name = "N")]
    pub(crate) seen: u64,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Masters {
    /// Start local masters; keeps running ones and restarts dead ones
    #[command(after_help = help::MASTERS_EXAMPLES)]
    Start {
        /// Number of masters (default: 5)
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=99))]
        count: Option<u16>,
        /// Start one Sentinel group instead: a primary, two replicas and three Sentinels
        #[arg(long, conflicts_with = "count")]
        sentinel: bool,
        /// Data directory (default: a per-user directory in the runtime or temporary directory)
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// Stop the masters that `masters start` started
    #[command(after_help = help::MASTERS_EXAMPLES)]
    Stop {
        /// The directory given to `masters start`
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    #[command(flatten)]
    Maintain(Maintenance),
    /// Show the masters that `masters start` started
    #[command(after_help = help::MASTERS_EXAMPLES)]
    Status {
        /// The directory given to `masters start`
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
}

#[derive(Debug, Subcommand)]
pub(crate) enum Maintenance {
    /// Let new masters vote immediately, skipping quarantine
    #[command(long_about = help::ADMIT, after_help = help::ADMIT_EXAMPLES)]
    Admit {
        /// Positions in the master list, counted from 1 (default: all reachable masters)
        #[arg(value_name = "N", value_parser = clap::value_parser!(u8).range(1..=64))]
        place: Vec<u8>,
    },
    /// Wait for restarted masters, then restore their counters and periods
    #[command(long_about = help::REPAIR, after_help = help::REPAIR_EXAMPLES)]
    Repair {
        /// If fencing tokens cannot jump, declare the highest remaining counters complete
        #[arg(long)]
        accept_loss: bool,
    },
    /// Change the maximum TTL that the masters record, while clients keep running
    #[command(long_about = help::SET_MAX_TTL, after_help = help::SET_MAX_TTL_EXAMPLES)]
    SetMaxTtl {
        /// The new maximum TTL
        #[arg(value_name = "D", value_parser = durations::parse)]
        ttl: Duration,
    },
    /// Migrate to fencing counters that expire; this cannot be undone
    #[command(long_about = help::BOUND_FENCES, after_help = help::BOUND_FENCES_EXAMPLES)]
    BoundFences {
        /// Confirm that every fenced client may access quorumlock:floor:*
        #[arg(long)]
        no_old_clients: bool,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definitions_fit_together() {
        definition().debug_assert();
    }

    #[test]
    fn every_subcommand_has_an_example_in_its_help() {
        fn check(command: &mut clap::Command, path: &str) {
            let help = command.render_help().to_string();
            let prefix = format!("quorumlock {}", path.split(' ').next().unwrap());
            assert!(
                help.contains("Example") && help.contains(&prefix),
                "no example in the help of {path}:\n{help}"
            );
            for sub in command.get_subcommands_mut() {
                let path = format!("{path} {}", sub.get_name());
                check(sub, &path);
            }
        }
        let mut command = Cli::command();
        for subcommand in command.get_subcommands_mut().filter(|it| !it.is_hide_set()) {
            let name = subcommand.get_name().to_owned();
            check(subcommand, &name);
        }
    }

    #[test]
    fn the_top_help_holds_the_exit_statuses() {
        assert!(
            Cli::command()
                .render_long_help()
                .to_string()
                .contains(crate::sys::exit::table!())
        );
    }

    #[test]
    fn no_option_lacks_its_variable() {
        for option in Cli::command()
            .get_arguments()
            .filter(|option| option.is_global_set())
        {
            let variable = format!("QUORUMLOCK_{}", option.get_id().as_str().to_uppercase());
            assert!(
                option.get_help().unwrap().to_string().contains(&variable),
                "{variable}"
            );
        }
    }
}
