//! The command `quorumlock`: parses, dispatches, exits. Every verb is a few lines over the library.

#[cfg(not(unix))]
compile_error!(
    "the command quorumlock is for Unix: it needs process groups and signals (the library builds on Windows too)"
);

mod args;
mod bench;
mod clock;
mod doctor;
mod durations;
mod exit;
mod failure;
mod help;
mod layout;
mod locks;
mod names;
mod plain;
mod process;
mod render;
mod run;
mod sanitize;
mod session;
mod settings;
mod signals;
#[cfg(test)]
mod strange;
mod study;
mod usage;
mod verbs;
mod waiting;
mod warden;

use std::ffi::OsString;
use std::process::ExitCode;

use args::{Cli, Masters, Verb};
use exit::Exit;
use failure::Failure;
use quorumlock::Restarts;
use settings::Settings;
use waiting::Waiting;

fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    if let Some(status) = study::hidden_mode(&arguments) {
        return status;
    }
    let hidden = warden::hidden_mode(&arguments).or_else(|| signals::hidden_mode(&arguments));
    if let Some(exit) = hidden {
        return exit.into();
    }
    let exit = match Cli::read(&arguments) {
        Ok(cli) => dispatch(cli),
        Err(error) => usage::report(&error, &arguments),
    };
    if let Exit::Signal(number) = exit {
        signals::die_of(number);
    }
    exit.into()
}

fn dispatch(cli: Cli) -> Exit {
    let json = cli.globals.json || settings::json_requested();
    // Standard output of `run` is COMMAND's, also when it does not come to that.
    let report = if let Verb::Run(args) = &cli.verb {
        Some(run::report_to(args.report.as_deref(), json))
    } else {
        None
    };
    answer(cli).unwrap_or_else(|failure| match report {
        Some(report) => run::fail(report, &failure),
        None => render::failure(&failure, json),
    })
}

fn answer(cli: Cli) -> Result<Exit, Failure> {
    // This is the only call, so it cannot fail.
    #[cfg(feature = "tls")]
    drop(rustls::crypto::ring::default_provider().install_default());
    let settings = Settings::from_flags_and_variables(cli.globals);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime =
        runtime.map_err(|error| Failure::system("cannot start the event loop", &error))?;
    let answer = match cli.verb {
        Verb::Run(args) => Ok(runtime.block_on(run::run(&settings, args))),
        Verb::Acquire(args) => {
            let waiting = Waiting::begin(args.wait);
            runtime.block_on(session::ask(&settings, Some(&waiting), async |redlock| {
                verbs::acquire::acquire(redlock, &args, &waiting).await
            }))
        }
        // Who acquires nothing decides nothing about the masters: only who does has to know the longest TTL.
        Verb::Extend(args) => runtime.block_on(session::look(&settings, async |redlock| {
            verbs::extend::extend(redlock, &args).await
        })),
        Verb::Release(args) => runtime.block_on(session::look(&settings, async |redlock| {
            verbs::release::release(redlock, &args).await
        })),
        Verb::RaiseFence(args) => runtime.block_on(session::look(&settings, async |redlock| {
            verbs::raise_fence::raise_fence(redlock, &args).await
        })),
        #[cfg(feature = "postgres")]
        Verb::Status(args) if settings.postgres()?.is_some() => {
            let url = settings.postgres()?.unwrap_or_default();
            let holders = verbs::holders::holders(&url, &settings, &args);
            render::answer(&runtime.block_on(holders)?, settings.json())
        }
        Verb::Status(args) => {
            let end = runtime.block_on(session::look(&settings, async |redlock| {
                verbs::status::status(redlock, &settings, &args).await
            }));
            verbs::status::ended(end, &args)
        }
        // It looks at masters that no handle would take: the same server twice, replicas.
        Verb::Doctor(args) => runtime.block_on(session::alone(&settings, async || {
            doctor::doctor(&settings, &args).await
        })),
        Verb::Bench(args) => runtime.block_on(session::ask_with(
            &settings,
            Restarts::Off,
            None,
            async |redlock| bench::bench(redlock, &settings, &args).await,
        )),
        // Nothing but what is asked for is written, and nobody need be admitted for it.
        Verb::Masters {
            action: Masters::Admit { place },
        } => runtime.block_on(session::ask_with(
            &settings,
            Restarts::Off,
            None,
            async |redlock| verbs::admit::admit(redlock, &place).await,
        )),
        Verb::Masters { action } => {
            render::answer(&verbs::masters::masters(&action)?, settings.json())
        }
        Verb::Study { what } => render::answer(&study::study(&what)?, settings.json()),
        Verb::Completions { shell } => {
            render::answer(&verbs::completions::completions(shell), settings.json())
        }
    };
    // A master's name that is still being looked up is of no interest any more, and can take long.
    runtime.shutdown_background();
    answer
}
