//! The conformance driver for quorumlock itself, with its default settings.
//!
//! It answers the line protocol of `docs/clients.md` on standard input and output.

use quorumlock::blocking::{Guard, Redlock};
use std::error::Error;
use std::ffi::OsString;
use std::io::{self, Write as _};
use std::time::Duration;

/// The hidden first argument of the driver's process.
pub(in crate::real) const HIDDEN: &str = "@laboratory-driver";

/// The command that runs this program as quorumlock's driver, through
/// [`hidden_mode`](crate::real::hidden_mode).
///
/// # Errors
/// The path of the current executable is unknown.
pub fn reference_driver() -> io::Result<Vec<OsString>> {
    Ok(vec![std::env::current_exe()?.into(), HIDDEN.into()])
}

pub(in crate::real) fn main(arguments: &[OsString]) -> Result<(), Box<dyn Error + Send + Sync>> {
    let urls = arguments.first().ok_or("no masters")?.to_string_lossy();
    let redlock = Redlock::build_with(Redlock::builder().masters(urls.split(',')))?;
    let mut held = None;
    writeln!(io::stdout(), "ready")?;
    for line in io::stdin().lines() {
        let answer =
            answer(&redlock, &mut held, &line?).unwrap_or_else(|error| format!("error {error}"));
        writeln!(io::stdout(), "{}", answer.replace('\n', " "))?;
    }
    Ok(())
}

fn answer(
    redlock: &Redlock,
    held: &mut Option<Guard>,
    line: &str,
) -> Result<String, Box<dyn Error>> {
    let [verb, name, millis] = *line.split(' ').collect::<Vec<_>>() else {
        return Err("malformed command".into());
    };
    let ttl = Duration::from_millis(millis.parse()?);
    match (verb, &*held) {
        ("try", _) => {
            *held = Some(
                redlock
                    .lock(name)
                    .ttl(ttl)
                    .without_watchdog()
                    .try_acquire()?,
            )
        }
        ("validity", Some(guard)) => return Ok(guard.remaining().as_millis().to_string()),
        ("extend", Some(guard)) => guard.extend(ttl).map(drop)?,
        ("release", Some(guard)) => guard.release().map(drop)?,
        _ => return Ok("cannot".to_owned()),
    }
    Ok("yes".to_owned())
}
