//! Resolves and validates global settings: flag, then environment variable, then default.
//!
//! Variables are set for every command of a shell, so a bad one is reported only by the subcommands that need masters.

use std::cell::OnceCell;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use quorumlock::__private::settings::{self, Certificates, duration, parse_path, parse_restarts};
use quorumlock::any::Locks;
use quorumlock::config::{ConfigError, MasterList, Tls};
use quorumlock::{MasterAddress, Restarts};

use crate::args::Globals;
use crate::output::failure::Failure;
use crate::output::{names, render};

/// The connect timeout, unless it or a longer `--timeout` is given.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The library's own default.
pub(crate) const DEFAULT_MAX_TTL: Duration = Duration::from_secs(60);

const NO_MASTERS: &str = "no masters were given: use --masters redis://HOST:PORT,… (QUORUMLOCK_MASTERS) or --masters-file \
    (QUORUMLOCK_MASTERS_FILE)\n  hint: use the masters of your other clients; only for a trial on this host, run eval \"$(quorumlock masters start)\"";

const ONLY_RUN: &str = "postgres:// supports only `run`, `status` and `forget`: an advisory lock ends with its session, so \
    another process cannot extend or release it (hint: to clear a stuck lock, stop its holder; `status` names the session)";

/// What every subcommand that talks to masters needs.
pub(crate) struct Settings {
    globals: Globals,
    /// A deferred error from an invalid environment variable.
    bad_variable: Option<Failure>,
    /// Files are read once, because they may be pipes.
    masters: OnceCell<Result<MasterList, Failure>>,
    addresses: OnceCell<Result<Vec<MasterAddress>, Failure>>,
}

impl Settings {
    pub(crate) fn from_flags_and_variables(mut globals: Globals) -> Self {
        globals.json |= json_requested();
        let bad_variable = add_variables(&mut globals).err();
        Settings {
            globals,
            bad_variable,
            masters: OnceCell::new(),
            addresses: OnceCell::new(),
        }
    }

    /// Whether one JSON value is wanted on standard output.
    pub(crate) fn json(&self) -> bool {
        self.globals.json
    }

    /// The masters' URLs, at least one.
    pub(crate) fn masters(&self) -> Result<Vec<String>, Failure> {
        let list = self.masters.get_or_init(|| self.read_masters());
        list.as_ref().map(MasterList::urls).map_err(Failure::clone)
    }

    fn read_masters(&self) -> Result<MasterList, Failure> {
        if let Some(bad_variable) = &self.bad_variable {
            return Err(bad_variable.clone());
        }
        let list = match (&self.globals.masters, self.masters_file()) {
            (_, Some(file)) => MasterList::from_file(file),
            (Some(list), None) if list.to_str().is_none() => {
                return Err(Failure::bad_input("the list of masters is not UTF-8 text"));
            }
            (Some(list), None) if !list.is_empty() => list.to_string_lossy().parse(),
            _ => return Err(Failure::bad_input(NO_MASTERS)),
        };
        let list = list.map_err(|error| self.bad_list(&error))?;
        list.warnings().iter().for_each(|text| render::warn(text));
        Ok(list)
    }

    fn bad_list(&self, error: &ConfigError) -> Failure {
        match (error.line(), self.masters_file().map(names::show_path)) {
            (Some(line), Some(file)) => Failure::bad_configuration(format!(
                "bad configuration: {error} (line {line} of {file})"
            )),
            (Some(_), None) => Failure::bad_configuration(format!("bad configuration: {error}")),
            (None, Some(file)) => {
                Failure::bad_input(format!("cannot read the masters from {file}: {error}"))
            }
            (None, None) => Failure::bad_input(error.to_string()),
        }
    }

    fn masters_file(&self) -> Option<&Path> {
        self.globals
            .masters_file
            .as_deref()
            .filter(|_| self.globals.masters.is_none())
    }

    /// The masters file, if it can be read again for new credentials.
    pub(crate) fn credentials_file(&self) -> Option<&Path> {
        self.masters_file().filter(|file| file.is_file())
    }

    /// The Redis masters with their certificates and the prefix; a PostgreSQL server is refused.
    pub(crate) fn addresses(&self) -> Result<Vec<MasterAddress>, Failure> {
        self.addresses.get_or_init(|| self.read_addresses()).clone()
    }

    fn read_addresses(&self) -> Result<Vec<MasterAddress>, Failure> {
        let urls = self.masters()?;
        if urls.iter().any(|url| Locks::is_postgres(url)) {
            return Err(Failure::bad_input(ONLY_RUN));
        }
        let certificates = self.certificates()?;
        let has_files = certificates.authorities.is_some() || certificates.identity.is_some();
        let is_tls =
            |url: &String| matches!(url.split([':', '+']).next(), Some("rediss" | "valkeys"));
        if has_files && !urls.iter().any(is_tls) {
            render::warn(
                "certificates are given, but connections are plaintext: no URL begins with rediss://",
            );
        }
        let tls = certificates.apply(Tls::default());
        let prefix = self.prefix().unwrap_or_default();
        Ok(urls
            .iter()
            .map(|url| MasterAddress::from(url).with_tls(&tls).with_prefix(prefix))
            .collect())
    }

    /// Reads the files of `--tls-ca`, `--tls-cert` and `--tls-key`.
    pub(crate) fn certificates(&self) -> Result<Certificates, Failure> {
        let globals = &self.globals;
        let files = [&globals.tls_ca, &globals.tls_cert, &globals.tls_key].map(Option::as_deref);
        if !cfg!(feature = "tls") && files != [None; 3] {
            return Err(Failure::bad_input(
                "certificates are given, but this quorumlock was built without its feature 'tls'",
            ));
        }

        let flags = ["--tls-ca", "--tls-cert", "--tls-key"];
        Certificates::read(files, flags, names::show_path).map_err(Failure::bad_input)
    }

    /// The URL of a PostgreSQL server, if that is what was given.
    #[cfg(feature = "postgres")]
    pub(crate) fn postgres(&self) -> Result<Option<String>, Failure> {
        Ok(self
            .masters()?
            .into_iter()
            .find(|url| Locks::is_postgres(url)))
    }

    /// The lines of the masters file that a message refers to as "master N"; empty without a file.
    pub(crate) fn lines_of_masters(&self, message: &str) -> String {
        let (Some(file), Some(Ok(list))) = (self.masters_file(), self.masters.get()) else {
            return String::new();
        };
        let file = names::show_path(file);
        let named: Vec<String> = (1..)
            .zip(list.lines())
            .filter(|(master, _)| {
                [' ', ':']
                    .iter()
                    .any(|end| message.contains(&format!("master {master}{end}")))
            })
            .map(|(master, line)| format!("master {master} is line {line} of {file}"))
            .collect();
        if named.is_empty() {
            String::new()
        } else {
            format!(" ({})", named.join(", "))
        }
    }

    pub(crate) fn prefix(&self) -> Option<&[u8]> {
        self.globals.prefix.as_deref().map(OsStr::as_bytes)
    }

    /// The limit for TTLs, which is the shorter value while the maximum TTL is being changed.
    pub(crate) fn max_ttl(&self) -> Option<Duration> {
        match self.max_ttls() {
            (current, Some(next)) => Some(next.min(current.unwrap_or(DEFAULT_MAX_TTL))),
            (current, None) => current,
        }
    }

    /// The values of `--max-ttl` and `--next-max-ttl`.
    pub(crate) fn max_ttls(&self) -> (Option<Duration>, Option<Duration>) {
        (self.globals.max_ttl, self.globals.next_max_ttl)
    }

    pub(crate) fn restarts(&self) -> Restarts {
        self.globals.restarts.unwrap_or_default()
    }

    /// The per-master reply timeout.
    pub(crate) fn timeout(&self) -> Option<Duration> {
        self.globals.timeout
    }

    /// How long a connection may take, including the name lookup.
    pub(crate) fn connect_timeout(&self) -> Duration {
        let default = CONNECT_TIMEOUT.max(self.timeout().unwrap_or_default());
        self.explicit_connect_timeout().unwrap_or(default)
    }

    pub(crate) fn explicit_connect_timeout(&self) -> Option<Duration> {
        self.globals.connect_timeout
    }
}

/// Fills in from variables what no flag has set.
fn add_variables(globals: &mut Globals) -> Result<(), Failure> {
    let path = |value: &OsStr| Ok(parse_path(value));
    // The two ways of naming masters are one setting: a flag for either beats both variables.
    if globals.masters.is_none() && globals.masters_file.is_none() {
        globals.masters = variable("QUORUMLOCK_MASTERS");
        fill(&mut globals.masters_file, "MASTERS_FILE", path)?;
        if globals.masters.is_some() && globals.masters_file.is_some() {
            return Err(Failure::bad_input(
                "QUORUMLOCK_MASTERS and QUORUMLOCK_MASTERS_FILE are both set; unset one, or pass --masters or --masters-file",
            ));
        }
    }
    // `--prefix` is checked only for a trailing line break, to allow deliberate spaces or quotes.
    if let Some(prefix) = globals
        .prefix
        .as_deref()
        .filter(|prefix| ends_in_line_break(prefix))
    {
        quorumlock::__private::check_prefix(prefix.as_bytes())
            .map_err(|error| Failure::bad_input(format!("--prefix: {error}")))?;
    }
    fill(&mut globals.prefix, "PREFIX", prefix_variable)?;
    fill(&mut globals.tls_ca, "TLS_CA", path)?;
    fill(&mut globals.tls_cert, "TLS_CERT", path)?;
    fill(&mut globals.tls_key, "TLS_KEY", path)?;
    fill(&mut globals.max_ttl, "MAX_TTL", duration)?;
    fill(&mut globals.next_max_ttl, "NEXT_MAX_TTL", duration)?;
    fill(&mut globals.timeout, "TIMEOUT", duration)?;
    fill(&mut globals.connect_timeout, "CONNECT_TIMEOUT", duration)?;
    fill(&mut globals.restarts, "RESTARTS", |value| {
        parse_restarts(&value.to_string_lossy())
    })
}

/// Sets `setting` from the variable `QUORUMLOCK_{name}`, unless a flag has set it.
fn fill<T>(
    setting: &mut Option<T>,
    name: &str,
    parse: fn(&OsStr) -> Result<T, String>,
) -> Result<(), Failure> {
    if setting.is_none() {
        *setting = settings::variable(name, parse).map_err(Failure::bad_input)?;
    }
    Ok(())
}

fn prefix_variable(value: &OsStr) -> Result<OsString, String> {
    match quorumlock::__private::check_prefix(value.as_bytes()) {
        Ok(()) => Ok(value.to_owned()),
        // The flag refuses this too.
        Err(error) if ends_in_line_break(value) => Err(error.to_string()),
        Err(error) => Err(format!(
            "{error}, or, if other clients already use this prefix, pass it with --prefix, which keeps its bytes"
        )),
    }
}

fn ends_in_line_break(text: &OsStr) -> bool {
    matches!(text.as_bytes().last(), Some(b'\r' | b'\n'))
}

/// Whether `QUORUMLOCK_JSON` asks for JSON.
pub(crate) fn json_requested() -> bool {
    let value = variable("QUORUMLOCK_JSON")
        .unwrap_or_default()
        .to_ascii_lowercase();
    !["", "0", "false", "no", "off"]
        .contains(&quorumlock::__private::unquote(&value.to_string_lossy()))
}

/// A resource's bytes. An empty name is refused here, so that no master is needed to learn that.
pub(crate) fn resource(name: &OsStr) -> Result<Vec<u8>, Failure> {
    if name.is_empty() {
        return Err(Failure::bad_input("the resource's name is empty"));
    }
    if ends_in_line_break(name) {
        render::warn("the resource's name ends in a line break, which makes it a different lock");
    }
    Ok(name.as_bytes().to_vec())
}

/// An empty variable counts as unset.
pub(crate) fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_prefix_names_the_flag_if_that_accepts_it() {
        for (prefix, accepted) in [("app ", true), ("'app'", true), ("app\r", false)] {
            let error = prefix_variable(OsStr::new(prefix)).unwrap_err();
            assert_eq!(error.contains("--prefix, which keeps"), accepted, "{error}");
        }
    }
}
