//! The `quorumlock` command: argument parsing, dispatch and exit status.

mod args;
mod client;
mod commands;
mod output;
#[cfg(test)]
mod proptests;
mod sys;
mod usage;

use std::ffi::OsString;
use std::process::ExitCode;

use args::{Action, Cli, Masters};
use client::session;
use client::settings::{self, Settings};
use client::waiting::Waiting;
use commands::run::{self, warden};
#[cfg(feature = "study")]
use commands::study;
use commands::{bench, doctor};
use output::failure::Failure;
use output::render;
use sys::exit::Exit;
use sys::signals;

fn main() -> ExitCode {
    let arguments: Vec<OsString> = std::env::args_os().collect();
    // The binary starts itself as a helper process, such as the warden, with a hidden first argument.
    #[cfg(feature = "study")]
    if let Some(status) = study::hidden_mode(&arguments) {
        return status;
    }
    let hidden = warden::hidden_mode(&arguments).or_else(|| signals::hidden_mode(&arguments));
    if let Some(exit) = hidden {
        return exit.into();
    }
    args::hide_passwords(&arguments);
    let exit = match Cli::read(&arguments) {
        Ok(cli) => dispatch(cli),
        Err(error) => usage::report(&error, &arguments),
    };
    if let Exit::Signal(number) = exit {
        signals::reraise(number);
    }
    exit.into()
}

fn dispatch(cli: Cli) -> Exit {
    // This is the only call, so it cannot fail.
    #[cfg(feature = "tls")]
    #[expect(
        deprecated,
        reason = "ring builds for every target with only a C compiler"
    )]
    drop(rustls::crypto::ring::default_provider().install_default());
    let json = cli.globals.json || settings::json_requested();
    // For `run`, standard output is reserved for COMMAND even if it never starts.
    let report = if let Action::Run(args) = &cli.subcommand {
        Some(run::report_to(args.report.as_deref(), json))
    } else {
        None
    };
    answer(cli).unwrap_or_else(|failure| match report {
        Some(report) => run::fail(report, &failure),
        None => render::failure(&failure, json),
    })
}

fn event_loop() -> Result<tokio::runtime::Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.map_err(|error| Failure::system("cannot start the event loop", &error))
}

fn answer(cli: Cli) -> Result<Exit, Failure> {
    let globals = cli.globals;
    let settings = Settings::from_flags_and_variables(globals.clone());
    let runtime = event_loop()?;
    let answer = match cli.subcommand {
        Action::Run(args) => Ok(runtime.block_on(run::run(&settings, args))),
        Action::Acquire(args) => {
            commands::label::check(args.label.as_deref())?;
            session::check_ttl(&settings, args.ttl)?;
            let waiting = Waiting::begin(args.wait);
            let waiting = waiting.for_lock(&settings, &args.resource, args.sharing.permits);
            runtime.block_on(session::run(&settings, Some(&waiting), async |redlock| {
                commands::acquire::acquire(redlock, &args, &waiting).await
            }))
        }
        Action::Forget(args) => {
            let waiting = Waiting::begin(args.wait).for_lock(&settings, &args.resource, None);
            runtime.block_on(commands::forget::forget(&settings, &args, &waiting))
        }
        // These acquire nothing, so they admit no master and need not know the maximum TTL.
        Action::Extend(args) => runtime
            .block_on(session::run_read_only(&settings, async |redlock| {
                commands::extend::extend(redlock, &args).await
            })),
        Action::Release(args) => runtime
            .block_on(session::run_read_only(&settings, async |redlock| {
                commands::release::release(redlock, &args).await
            })),
        Action::RaiseFence(args) => runtime
            .block_on(session::run_read_only(&settings, async |redlock| {
                commands::raise_fence::raise_fence(redlock, &args).await
            })),
        #[cfg(feature = "postgres")]
        Action::Status(args) if settings.postgres()?.is_some() => {
            let url = settings.postgres()?.unwrap_or_default();
            let holders = commands::holders::holders(&url, &settings, &args);
            render::answer(&runtime.block_on(holders)?, settings.json())
        }
        Action::Status(args) => {
            let end = runtime.block_on(session::run_read_only(&settings, async |redlock| {
                commands::status::status(redlock, &settings, &args).await
            }));
            commands::status::ended(end, &args)
        }
        // Uses its own connections, because a handle would reject duplicates and replicas.
        Action::Doctor(args) => runtime.block_on(session::run_unconnected(&settings, async || {
            doctor::doctor(&settings, &args).await
        })),
        Action::Bench(args) => runtime.block_on(session::run_on(
            quorumlock::Redlock::builder(),
            &settings,
            quorumlock::Restarts::Off,
            None,
            async |redlock| bench::bench(redlock, &settings, &args).await,
        )),
        Action::Masters {
            action: Masters::Maintain(action),
        } => runtime.block_on(commands::maintain::maintain(&settings, &action)),
        Action::Masters { action } => {
            render::answer(&commands::masters::masters(&action)?, settings.json())
        }
        #[cfg(feature = "study")]
        Action::Study { what } => render::answer(&study::study(&what, &globals)?, settings.json()),
        #[cfg(not(feature = "study"))]
        Action::Study { .. } => Err(Failure::bad_input(
            "this quorumlock was built without its feature 'study'",
        )),
        Action::Completions { shell } => {
            render::answer(&commands::completions::completions(shell), settings.json())
        }
    };
    // Do not wait for any blocking task that a dependency has started.
    runtime.shutdown_background();
    answer
}
