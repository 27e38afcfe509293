//! What can be said on the command line. Words and examples for the user are in `help.rs`.

#![expect(
    clippy::doc_markdown,
    reason = "these comments are the text of --help, where backticks would be seen"
)]

mod parse;
pub(crate) mod study;

use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, CommandFactory, Parser, Subcommand};

use quorumlock::Restarts;

use self::study::Study;
use crate::{durations, help};

/// Run jobs under a distributed lock: Redlock over N independent Redis or Valkey masters.
#[derive(Debug, Parser)]
#[command(name = "quorumlock", version, long_about = help::ABOUT, after_help = help::TOP, after_long_help = help::TOP_LONG)]
#[command(max_term_width = 120)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) globals: Globals,
    #[command(subcommand)]
    pub(crate) verb: Verb,
}

/// The verbs that ask no master, but for `masters admit`; the options that say how to reach them are read there and not
/// shown.
const WITHOUT_MASTERS: [&str; 3] = ["masters", "study", "completions"];

/// The definitions of this file, as a user meets them.
pub(crate) fn definition() -> clap::Command {
    let command = Cli::command();
    let is_about_masters =
        |option: &&clap::Arg| option.is_global_set() && option.get_id() != "json";
    let shown: Vec<clap::Arg> = command
        .get_arguments()
        .filter(is_about_masters)
        .cloned()
        .collect();
    let hidden = || shown.iter().map(|option| option.clone().hide(true));
    let command = WITHOUT_MASTERS.into_iter().fold(command, |command, verb| {
        command.mut_subcommand(verb, |verb| verb.args(hidden()))
    });
    command.mut_subcommand("masters", |masters| {
        masters.mut_subcommand("admit", |admit| admit.args(&shown))
    })
}

/// Options of every verb; each has a variable, which the flag beats.
#[derive(Args, Debug)]
#[command(next_help_heading = "Masters and output")]
pub(crate) struct Globals {
    /// The masters, separated by commas, semicolons or spaces [variable: QUORUMLOCK_MASTERS]
    ///
    /// `redis://`, `rediss://` (TLS), `valkey://` or `unix://` URLs, HOST:PORT, or one `postgres://` URL, for `run`
    /// and `status`. An empty entry is refused. Prefer the variable or --masters-file for URLs with passwords: a
    /// command line can be read by others on the host.
    #[arg(long, global = true, value_name = "URL,URL")]
    pub(crate) masters: Option<OsString>,
    /// A file with one master's URL a line [variable: QUORUMLOCK_MASTERS_FILE]
    ///
    /// The syntax is that of --masters, and # begins a comment. Users and passwords are read again at each reconnect, so they
    /// can change while a lock is held.
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "masters")]
    pub(crate) masters_file: Option<PathBuf>,
    /// Put before every resource to make its key [variable: QUORUMLOCK_PREFIX]
    #[arg(long, global = true, value_name = "TEXT")]
    pub(crate) prefix: Option<OsString>,
    /// The longest TTL in use in this deployment, 60s unless said [variable: QUORUMLOCK_MAX_TTL]
    #[arg(long, global = true, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) max_ttl: Option<Duration>,
    /// What is done about masters that restarted: default, strict, off or watchful [variable: QUORUMLOCK_RESTARTS]
    ///
    /// default keeps such a master out for the longest TTL; a deployment that is met for the first time is used at once if
    /// all masters are there. strict never takes a deployment for a new one: it waits for the longest TTL, or for
    /// `masters admit`. watchful looks at each master once more with every lock, and notices a flush. off asks nothing,
    /// for masters that forget nothing. Say the same everywhere.
    #[arg(long, global = true, value_name = "HOW", value_parser = restarts)]
    pub(crate) restarts: Option<Restarts>,
    /// How long to wait for one master's answer; TTL/10 within 50ms and 1s unless said [variable: QUORUMLOCK_TIMEOUT]
    #[arg(long, global = true, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) timeout: Option<Duration>,
    /// How long a connection may take, name lookup included; by default 1s, or --timeout if longer [variable: QUORUMLOCK_CONNECT_TIMEOUT]
    #[arg(long, global = true, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) connect_timeout: Option<Duration>,
    /// Trust this certificate authority for rediss:// (a PEM file) [variable: QUORUMLOCK_TLS_CA]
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
    /// A failure is {"error": {"kind", "exit", "message", "masters": [{"index", "address", "answer", "detail"}]}}. The
    /// kinds are held, unreachable, too_slow, gave_up, lost, bad_input, bad_configuration, not_a_lock and closed (as in the
    /// library), usage, not_found, not_executable, signal, masters and system. A name or token that is not UTF-8 appears as
    /// "resource_base64" or "token_base64". Masters are counted from 1 in text and from 0 ("index") in JSON. Standard output
    /// of `run` is COMMAND's: there, --json is --report -.
    #[arg(long, global = true)]
    pub(crate) json: bool,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    /// Run COMMAND while holding a lock
    #[command(long_about = help::RUN, after_help = help::RUN_EXAMPLES, after_long_help = help::RUN_LONG)]
    Run(Run),
    /// Acquire a lock and keep it until it is released or its TTL ends
    #[command(long_about = help::ACQUIRE, after_help = help::ACQUIRE_EXAMPLES)]
    Acquire(Acquire),
    /// Extend a lock acquired before
    #[command(long_about = help::EXTEND, after_help = help::EXTEND_EXAMPLES)]
    Extend(Extend),
    /// Release a lock acquired before
    #[command(long_about = help::RELEASE, after_help = help::RELEASE_EXAMPLES)]
    Release(Release),
    /// Show who holds locks, on each master
    #[command(long_about = help::STATUS, after_help = help::STATUS_EXAMPLES)]
    Status(Status),
    /// Continue a resource's fencing numbers behind one that it has seen
    #[command(long_about = help::RAISE_FENCE, after_help = help::RAISE_FENCE_EXAMPLES)]
    RaiseFence(RaiseFence),
    /// Check the masters: what endangers locks, why, and how to mend it
    #[command(long_about = help::DOCTOR, after_help = help::DOCTOR_EXAMPLES)]
    Doctor(Doctor),
    /// Measure how long locks take on these masters
    #[command(long_about = help::BENCH, after_help = help::BENCH_EXAMPLES)]
    Bench(Bench),
    /// Throwaway masters on this machine, for trying things
    #[command(long_about = help::MASTERS, after_help = help::MASTERS_EXAMPLES)]
    #[command(subcommand_required = true, disable_help_subcommand = true)]
    Masters {
        #[command(subcommand)]
        action: Masters,
    },
    /// The laboratory: see, run and break what Redlock promises
    #[command(long_about = help::STUDY, after_help = help::STUDY_EXAMPLES)]
    #[command(subcommand_required = true, disable_help_subcommand = true)]
    Study {
        #[command(subcommand)]
        what: Study,
    },
    /// Print the completions for a shell
    #[command(after_help = help::COMPLETIONS_EXAMPLES)]
    Completions {
        /// bash, elvish, fish, powershell or zsh
        shell: clap_complete::Shell,
    },
}

/// Parses the value of --restarts.
pub(crate) fn restarts(text: &str) -> Result<Restarts, String> {
    match &*quorumlock::config::unquote(text).to_ascii_lowercase() {
        "default" => Ok(Restarts::Guarded),
        "strict" => Ok(Restarts::Strict),
        "off" => Ok(Restarts::Off),
        "watchful" => Ok(Restarts::Watchful),
        _ => Err("this is none of default, strict, off and watchful".to_owned()),
    }
}

#[derive(Args, Debug)]
pub(crate) struct Resource {
    /// What is locked: any bytes, but not empty, and not beginning with quorumlock: (those keys are ours)
    #[arg(
        value_name = "RESOURCE",
        required_unless_present = "named",
        allow_negative_numbers = true
    )]
    positional: Option<OsString>,
    /// RESOURCE, also if it begins with -; in scripts, write --resource="$name"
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

/// How the lock is waited for.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct Wait {
    /// Wait at most this long for the lock; for ever unless said
    #[arg(long = "wait", value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) at_most: Option<Duration>,
    /// The same in seconds, as for flock(1)
    #[arg(short = 'w', value_name = "SECONDS", conflicts_with = "at_most", value_parser = durations::parse_seconds)]
    pub(crate) seconds: Option<Duration>,
    /// Try once
    #[arg(short = 'n', long = "no-wait", alias = "nonblock", conflicts_with_all = ["at_most", "seconds"])]
    pub(crate) once: bool,
    /// Do not report on standard error who is in the way while waiting
    #[arg(long)]
    pub(crate) quiet: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Run {
    #[command(flatten)]
    pub(crate) resource: Resource,
    /// How long the lock outlives us if we die; it is extended as long as COMMAND runs. 30s unless said, or --max-ttl if that is shorter
    #[arg(long, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) ttl: Option<Duration>,
    #[command(flatten)]
    pub(crate) wait: Wait,
    /// Stop waiting when standard input ends: when the program that keeps its other end has gone
    #[arg(long)]
    pub(crate) until_eof: bool,
    /// Give COMMAND a fencing number in QUORUMLOCK_FENCE, greater than all before for this resource
    #[arg(long)]
    pub(crate) fenced: bool,
    /// Extend the lock no more once it has been held this long
    ///
    /// COMMAND is ended when the validity that is left then runs out, and the status is 76.
    #[arg(long, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) max_hold: Option<Duration>,
    /// From TERM to KILL when COMMAND must end; the smaller of 5s and TTL/4 unless said, at most TTL/2
    #[arg(long, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) grace: Option<Duration>,
    /// Return N instead of 75 when somebody else holds the lock; with 0, say nothing of it either
    #[arg(short = 'E', long, alias = "conflict-exit-code", value_name = "N")]
    pub(crate) conflict_exit: Option<u8>,
    /// Write a report in JSON to FILE; - is the last line of standard error
    #[arg(long, value_name = "FILE")]
    pub(crate) report: Option<PathBuf>,
    /// What is run, with its arguments
    #[arg(last = true, required = true, num_args = 1.., value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

#[derive(Args, Debug)]
pub(crate) struct Acquire {
    #[command(flatten)]
    pub(crate) resource: Resource,
    /// How long the lock lasts
    #[arg(long, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) ttl: Duration,
    #[command(flatten)]
    pub(crate) wait: Wait,
    /// Print a fencing number too, greater than all before for this resource
    #[arg(long)]
    pub(crate) fenced: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Extend {
    #[command(flatten)]
    pub(crate) resource: Resource,
    /// The token that `acquire` printed
    #[arg(long, value_name = "T")]
    pub(crate) token: String,
    /// How long the lock lasts from now on; it never gets shorter
    #[arg(long, value_name = "D", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) ttl: Duration,
}

#[derive(Args, Debug)]
#[command(group(clap::ArgGroup::new("whose").args(["token", "force"]).required(true)))]
pub(crate) struct Release {
    #[command(flatten)]
    pub(crate) resource: Resource,
    /// The token that `acquire` printed: released only if the lock is still that
    #[arg(long, value_name = "T")]
    pub(crate) token: Option<String>,
    /// Delete the lock, whoever holds it. Its holder may be working: only for when you know that it is not
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Status {
    /// What may be locked; every lock that is held now unless said
    #[arg(value_name = "RESOURCE", allow_negative_numbers = true)]
    positional: Vec<OsString>,
    /// RESOURCE, also if it begins with -; can be repeated
    #[arg(long = "resource", value_name = "NAME")]
    named: Vec<OsString>,
    /// Show every lock that is held now and whose resource fits, as 'cron:*'; 1000 at most
    ///
    /// In it * stands for anything, ? for one character, [ab] for one of these. Names are read bit by bit (SCAN), which
    /// harms no server; of very large databases only a part, and the answer says so.
    #[arg(long, value_name = "PATTERN")]
    pub(crate) matching: Option<OsString>,
    /// Look again and again, each second unless said, and tell how long locks are held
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
    /// Try the user's rights on a key that begins like your resources; for users who may only touch some keys
    #[arg(long, value_name = "NAME")]
    pub(crate) like: Option<OsString>,
}

#[derive(Args, Debug)]
pub(crate) struct Bench {
    /// How long to measure in all
    #[arg(long, value_name = "D", default_value = "5s", allow_hyphen_values = true, value_parser = durations::parse)]
    pub(crate) duration: Duration,
    /// How many locks are taken at the same time, each on a resource of its own
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..=100))]
    pub(crate) tasks: u16,
}

#[derive(Args, Debug)]
pub(crate) struct RaiseFence {
    #[command(flatten)]
    pub(crate) resource: Resource,
    /// The greatest number that the resource has seen; its refusals say which
    #[arg(long, value_name = "N")]
    pub(crate) seen: u64,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Masters {
    /// Start masters; those that already run are kept, those that died are started again
    #[command(after_help = help::MASTERS_EXAMPLES)]
    Start {
        /// How many; 5 unless said
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=99))]
        count: Option<u16>,
        /// Where they keep what they write; a folder of yours in the run-time or temporary directory unless said
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// Stop the masters that `masters start` started
    #[command(after_help = help::MASTERS_EXAMPLES)]
    Stop {
        /// The folder given to `masters start`
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
    },
    /// Let masters vote at once that are new, or are known to have forgotten nothing
    ///
    /// Only for a server at its birth, or one that is new in the list and never served. One that was restarted or restored
    /// may have forgotten locks: it waits for the longest TTL by itself.
    #[command(long_about = help::ADMIT, after_help = help::ADMIT_EXAMPLES)]
    Admit {
        /// Which: their places in the list, from 1; all that can be reached unless said
        #[arg(value_name = "N", value_parser = clap::value_parser!(u8).range(1..=64))]
        place: Vec<u8>,
    },
    /// Show the masters that `masters start` started
    #[command(after_help = help::MASTERS_EXAMPLES)]
    Status {
        /// The folder given to `masters start`
        #[arg(long, value_name = "DIR")]
        dir: Option<PathBuf>,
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
    fn every_verb_has_an_example_in_its_help() {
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
        for verb in Cli::command().get_subcommands_mut() {
            let name = verb.get_name().to_owned();
            check(verb, &name);
        }
    }

    #[test]
    fn the_top_help_holds_the_exit_statuses() {
        assert!(
            Cli::command()
                .render_long_help()
                .to_string()
                .contains(crate::exit::table!())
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
