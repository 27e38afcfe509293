//! Parses a command line, rejecting likely mistakes that clap would accept.

use std::ffi::{OsStr, OsString};
use std::net::SocketAddr;

use clap::FromArgMatches;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use quorumlock::MasterAddress;

use super::{Action, Cli, definition};
use crate::output::{durations, sanitize};

impl Cli {
    /// Parses a command line. An error quotes no password and no terminal escape.
    pub(crate) fn read(arguments: &[OsString]) -> Result<Self, clap::Error> {
        match parse(arguments) {
            Ok(cli) if has_stray_master(&cli, arguments) => Err(refuse(
                "an argument looks like another master, but would be taken for a resource; put all masters into one \
                 argument, as in --masters URL,URL, or write --resource=NAME if it is a resource",
            )),
            Ok(cli) => Ok(cli),
            Err(error) if !error.use_stderr() && help_replaces_resource(arguments) => Err(refuse(
                "found a help option where the resource is expected; write --resource=NAME for a name that begins with -",
            )),
            Err(error) if !error.use_stderr() => Err(error),
            // clap quotes arguments in many ways, so it is made to fail again on printable ones.
            Err(error) => {
                let masked: Vec<OsString> = arguments
                    .iter()
                    .map(|argument| printable(argument))
                    .collect();
                let again = parse(&masked).err().filter(clap::Error::use_stderr);
                Err(with_hint(
                    again.unwrap_or_else(|| clap::Error::new(error.kind())),
                    arguments,
                ))
            }
        }
    }
}

fn parse(arguments: &[OsString]) -> Result<Cli, clap::Error> {
    let mut command = definition();
    let matches = command.try_get_matches_from_mut(with_default_watch_interval(arguments))?;
    Cli::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
}

fn refuse(message: &str) -> clap::Error {
    clap::Error::raw(ErrorKind::ValueValidation, message)
}

/// The argument with its control characters escaped and any password masked.
fn printable(argument: &OsStr) -> OsString {
    let text = sanitize::escape_controls(&argument.to_string_lossy()).replace('\n', r"\n");
    let masked = match text.split_once('=') {
        Some((option, value)) if option.starts_with("--") && !option.contains(':') => {
            format!("{option}={}", sanitize::mask_refused(value))
        }
        _ => sanitize::mask_refused(&text),
    };
    masked.into()
}

/// `acquire "$name" --ttl 30s` with the name `-h` must not print help and succeed: the caller would go on unlocked.
fn help_replaces_resource(arguments: &[OsString]) -> bool {
    let is_help = |argument: &OsString| {
        let text = argument.to_string_lossy();
        let flags = text.strip_prefix('-').unwrap_or_default();
        // Short options can be combined, as in `-qh`. These are the ones without a value.
        let after_switches = flags.trim_start_matches(['n', 'q', 's', 'x', 'e']);
        text == "--help" || after_switches.starts_with('h')
    };
    arguments.iter().position(is_help).is_some_and(|position| {
        let mut named = arguments.to_vec();
        named[position] = "name".into();
        position + 1 < named.len()
            && parse(&named).is_ok_and(|cli| {
                !matches!(cli.subcommand, Action::Status(_))
                    && !positional_resources(&cli).is_empty()
            })
    })
}

fn positional_resources(cli: &Cli) -> &[OsString] {
    let resource = match &cli.subcommand {
        Action::Run(args) => &args.resource,
        Action::Acquire(args) => &args.resource,
        Action::Extend(args) => &args.resource,
        Action::Release(args) => &args.resource,
        Action::Forget(args) => &args.resource,
        Action::RaiseFence(args) => &args.resource,
        Action::Status(args) => return &args.positional,
        _ => return &[],
    };
    resource.positional.as_slice()
}

/// Detects `--masters URL1 URL2`, which would lock the name URL2 on one master.
fn has_stray_master(cli: &Cli, arguments: &[OsString]) -> bool {
    let Some(list) = &cli.globals.masters else {
        return false;
    };
    let list = list.to_string_lossy();
    let is_list =
        |argument: &&OsString| argument.to_string_lossy().trim_start_matches("--masters=") == list;
    let next = arguments
        .iter()
        .skip_while(|argument| !is_list(argument))
        .nth(1);
    positional_resources(cli).iter().any(|resource| {
        let name = resource.to_string_lossy();
        let would_print_password = matches!(cli.subcommand, Action::Status(_))
            && (sanitize::has_master_credentials(&name) || has_credentials(&name));
        would_print_password
            || Some(resource) == next && continues_list(&list, name.trim_end_matches(','))
    })
}

/// Whether the name has the form `[user]:password@host:port`.
fn has_credentials(name: &str) -> bool {
    name.trim_end_matches([',', ';'])
        .rsplit_once('@')
        .is_some_and(|(credentials, address)| {
            credentials
                .split_once(':')
                .is_some_and(|(_, password)| !password.starts_with("//"))
                && MasterAddress::from(address).connection_info().is_ok()
        })
}

/// Whether `name`, the argument after the value of `--masters`, looks like another entry of `list`.
fn continues_list(list: &str, name: &str) -> bool {
    if let Some((scheme, _)) = name.split_once("://") {
        return ["redis", "valkey", "unix"]
            .iter()
            .any(|ours| scheme.to_ascii_lowercase().starts_with(ours));
    }
    let is_unfinished = list.ends_with([',', ';']);
    if has_credentials(name) || is_unfinished && name.contains('@') && name.contains(':') {
        return true;
    }
    // `invoice:4821` parses as HOST:PORT too, so the name must also have an IP address, or the
    // list's first host or last port.
    let resembles_list = name.rsplit_once(':').is_some_and(|(host, port)| {
        list.starts_with(&format!("{host}:"))
            || list.trim_end_matches(',').ends_with(&format!(":{port}"))
    });
    (is_unfinished || !list.contains("://"))
        && MasterAddress::from(name).connection_info().is_ok()
        && (resembles_list || name.parse::<SocketAddr>().is_ok())
}

/// Adds a hint if the -- before COMMAND is missing, or an option is one of flock(1).
fn with_hint(mut error: clap::Error, arguments: &[OsString]) -> clap::Error {
    // The error includes the subcommand's usage line.
    let wants_command = error.render().to_string().contains(" -- <COMMAND>");
    if wants_command
        && error.kind() == ErrorKind::UnknownArgument
        && let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg)
        && let Some(advice) = flock_advice(option)
    {
        // clap would suggest a similar name, or passing the option on as COMMAND.
        return refuse(&format!("unexpected argument '{option}' found; {advice}"));
    }
    if wants_command && !arguments.iter().any(|given| given == "--") {
        let hint = "put -- before COMMAND, as in: quorumlock run nightly -- ./backup.sh --all";
        let hint = ContextValue::StyledStrs(vec![hint.into()]);
        error.insert(ContextKind::Suggested, hint);
    }
    error
}

/// What replaces an option of flock(1) that `run` lacks.
fn flock_advice(option: &str) -> Option<&'static str> {
    Some(match option {
        "-c" | "--command" => {
            "to run a shell command, write: quorumlock run NAME -- sh -c 'COMMAND'"
        }
        "-o" | "--close" => {
            "leave it out: COMMAND inherits no descriptor of the lock. But what it leaves running is terminated after --grace, so start a daemon outside of `run`"
        }
        "-F" | "--no-fork" => "leave it out: quorumlock must keep running to extend the lock",
        "-u" | "--unlock" => {
            "`run` releases when COMMAND ends; for separate steps, use `quorumlock acquire` and `quorumlock release`"
        }
        "--verbose" => "a wait is reported by default, and `--report -` says how long it took",
        _ => return None,
    })
}

/// Rewrites `--watch NAME` to `--watch=1s NAME`, since clap would take NAME for the interval.
///
/// Only a duration, or a number with any unit, counts as an interval.
fn with_default_watch_interval(arguments: &[OsString]) -> Vec<OsString> {
    let own = arguments.iter().take_while(|word| *word != "--").count();
    let is_name = |next: &OsString| {
        let next = next.to_string_lossy();
        let unit = next.trim_start_matches(|digit: char| digit.is_ascii_digit() || digit == '.');
        let is_number = unit.len() < next.len() && unit.chars().all(char::is_alphabetic);
        // `02:00:00` parses as a duration, but is more likely a name.
        !is_number && (next.contains(':') || durations::parse(&next).is_err())
    };
    let mut read = arguments.to_vec();
    for (word, next) in read.iter_mut().zip(&arguments[1.min(own)..own]) {
        if word == "--watch" && is_name(next) {
            *word = "--watch=1s".into();
        }
    }
    read
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stray_master_urls_are_recognized_and_never_quoted() {
        for (line, cause) in [
            ("status --json --masters redis://a:1 https://x/@bob", None),
            ("status --masters redis://a:1 user:bob@example", None),
            ("status --masters redis://a:1 deploy@host:22", None),
            ("status --masters redis://a:1 ssh://deploy@host:22", None),
            (
                "status --masters a:1 k postgres://u:s3cret@b",
                Some("another master"),
            ),
            (
                "status --masters redis://a:1, default:s3cret@127.0.0.1:2",
                Some("another master"),
            ),
            (
                "status --masters redis://a:1, s3cret@b:2",
                Some("another master"),
            ),
            (
                "status --masters redis://a:1, 127.0.0.1:2",
                Some("another master"),
            ),
            (
                "run --masters redis://a:1 :s3cret@b:2 -- true",
                Some("another master"),
            ),
            (
                "doctor --masters host=127.0.0.1 password=s3cret",
                Some("password=***"),
            ),
        ] {
            let words = std::iter::once("quorumlock").chain(line.split(' '));
            let result = Cli::read(&words.map(OsString::from).collect::<Vec<_>>());
            match (result.err().map(|error| error.to_string()), cause) {
                (None, None) => {}
                (Some(error), Some(cause))
                    if error.contains(cause) && !error.contains("s3cret") => {}
                (error, _) => panic!("{line}: {error:?}"),
            }
        }
    }
}
