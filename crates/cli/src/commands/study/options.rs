//! Turns `--set` and the global options into overrides. An option without effect gives a warning.

use quorumlock::Restarts;
use quorumlock_lab::scenario::{FileError, Override};

use crate::args::Globals;
use crate::args::study::Study;
use crate::output::failure::Failure;
use crate::output::render;

impl From<FileError> for Failure {
    fn from(error: FileError) -> Self {
        Self::bad_input(error.to_string())
    }
}

pub(super) fn overrides(asked: &Study, globals: &Globals) -> Result<Vec<Override>, Failure> {
    let set = match asked {
        Study::Run(args) => Some(&args.scenario.set),
        Study::Export(args) => Some(&args.set),
        Study::Search(args) => Some(&args.set),
        Study::Sweep(args) if args.scenario().is_some() => Some(&args.set),
        _ => None,
    };
    let mut changes = Vec::new();
    for (option, equivalent) in given(globals) {
        match equivalent.filter(|_| set.is_some()) {
            Some(change) => changes.push(change),
            None => render::warn(&format!("{option} has no effect on this `study` command")),
        }
    }
    let changes = changes.iter().chain(set.into_iter().flatten());
    Ok(changes
        .map(|change| change.parse())
        .collect::<Result<_, _>>()?)
}

/// The global options that were given, each with its equivalent override if it has one.
fn given(globals: &Globals) -> Vec<(&'static str, Option<String>)> {
    let mut given = Vec::new();
    if let Some(masters) = &globals.masters {
        let count = masters.to_string_lossy().parse::<u64>().ok();
        given.push(("--masters", count.map(|count| format!("masters={count}"))));
    }
    if let Some(max_ttl) = globals.max_ttl {
        given.push((
            "--max-ttl",
            Some(format!("max-ttl={}ms", max_ttl.as_millis())),
        ));
    }
    if globals.next_max_ttl.is_some() {
        given.push(("--next-max-ttl", None));
    }
    if let Some(restarts) = globals.restarts {
        given.push(match restarts {
            Restarts::Guarded => ("--restarts", Some("restarts=default".to_owned())),
            Restarts::Strict => ("--restarts", Some("restarts=strict".to_owned())),
            Restarts::Off => ("--restarts", Some("restarts=off".to_owned())),
            _ => ("--restarts watchful", None),
        });
    }
    let variable = |name| {
        (
            name,
            std::env::var_os(name).is_some_and(|value| !value.is_empty()),
        )
    };
    let ignored = [
        ("--masters-file", globals.masters_file.is_some()),
        ("--prefix", globals.prefix.is_some()),
        ("--timeout", globals.timeout.is_some()),
        ("--connect-timeout", globals.connect_timeout.is_some()),
        ("--tls-ca", globals.tls_ca.is_some()),
        ("--tls-cert", globals.tls_cert.is_some()),
        ("--tls-key", globals.tls_key.is_some()),
        // The command line alone determines a history, so that it replays anywhere.
        variable("QUORUMLOCK_RESTARTS"),
        variable("QUORUMLOCK_MAX_TTL"),
    ];
    given.extend(
        ignored
            .into_iter()
            .filter_map(|(name, is_given)| is_given.then_some((name, None))),
    );
    given
}
