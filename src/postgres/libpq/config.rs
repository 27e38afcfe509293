//! Connection settings, from a connection string and libpq's `PG*` environment variables.
//!
//! Invariants:
//! 1. The connection string alone decides where a lock lives. If a variable would send psql to
//!    another server or database, the configuration is refused: following the variable would split
//!    this client from those that ignore it, and ignoring it would split it from psql.
//! 2. Other variables supply what the string omits, as in libpq.
//! 3. A security requirement is met or refused, never ignored.

use super::conninfo::{self, KEYS, Params};
use super::tls::optional::Preference;
use crate::config::fingerprint::PARAMETER as FINGERPRINT;
use crate::config::group::check_host_count;
use crate::config::{Fingerprint, read_file};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, Host, SslMode, SslNegotiation};

/// Parameters whose values tokio-postgres interprets.
const DELEGATED: [&str; 15] = [
    "host",
    "hostaddr",
    "port",
    "dbname",
    "user",
    "options",
    "application_name",
    "connect_timeout",
    "channel_binding",
    "sslnegotiation",
    "tcp_user_timeout",
    "keepalives",
    "keepalives_idle",
    "keepalives_interval",
    "keepalives_retries",
];

/// Looks up an environment variable; an empty one counts as unset.
type Env<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Validated connection settings.
pub(crate) struct Settings {
    pub(crate) config: Config,
    pub(crate) passfile: Option<PathBuf>,
    pub(crate) tls: TlsSettings,
    /// `None` if TLS is disabled or required.
    #[cfg_attr(
        not(feature = "tls"),
        expect(dead_code, reason = "without that feature, it is always plaintext")
    )]
    pub(crate) preference: Option<Preference>,
}

/// Settings of the built-in TLS connector.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TlsSettings {
    /// `None` trusts the system's certificate authorities.
    pub(super) root_cert: Option<PathBuf>,
    /// The client's certificate and key.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
    pub(crate) crl: Option<PathBuf>,
    pub(super) crl_dir: Option<PathBuf>,
    /// Where a revocation list may be, if none is named.
    pub(super) default_crl: Option<PathBuf>,
    pub(super) pins: Vec<Fingerprint>,
    /// Whether there are settings that a custom connector would ignore against the user's wish.
    pub(crate) needs_built_in: bool,
    /// The fingerprint alone decides.
    pub(super) skip_chain: bool,
    pub(super) skip_hostname: bool,
    pub(super) skip_sni: bool,
    pub(super) only_tls13: bool,
}

impl Settings {
    pub(crate) fn from_environment(url: &str) -> Result<Self, String> {
        Self::resolve(url, &|name| {
            let value = match name {
                // Falls back on the user database, as libpq does.
                "HOME" if cfg!(unix) => std::env::home_dir().map(PathBuf::into_os_string),
                _ => std::env::var_os(name),
            };
            let value = value.filter(|value| !value.is_empty())?;
            Some(value.to_string_lossy().into_owned())
        })
    }

    fn resolve(url: &str, env: Env<'_>) -> Result<Self, String> {
        let params = conninfo::parse(url)?;
        let sources = Sources { params, env };
        sources.check_location()?;
        sources.refuse(&["service", "require_auth", "requirepeer"])?;
        sources.one_of("gssencmode", &["disable", "prefer"])?;
        let mut config = sources.config()?;
        config.ssl_mode(sources.ssl_mode(&config)?);
        let (tls, preference) = match config.get_ssl_mode() {
            SslMode::Require => (sources.tls()?, None),
            SslMode::Prefer => (sources.optional_tls(), Some(sources.preference())),
            _ => (TlsSettings::default(), None),
        };
        let passfile = sources.get("passfile").map(PathBuf::from);
        let passfile = passfile.or_else(|| sources.user_file(".pgpass", "pgpass.conf"));
        Ok(Self {
            config,
            passfile,
            tls,
            preference,
        })
    }
}

struct Sources<'a> {
    params: Params,
    env: Env<'a>,
}

impl Sources<'_> {
    fn has(&self, key: &str) -> bool {
        self.params.get(key).is_some_and(|value| !value.is_empty())
    }

    fn get(&self, key: &str) -> Option<String> {
        match self.params.get(key).filter(|value| !value.is_empty()) {
            Some(value) => Some(String::from_utf8_lossy(value).into_owned()),
            None => (self.env)(variable(key)?),
        }
    }

    fn is(&self, key: &str, value: &str) -> bool {
        self.get(key).is_some_and(|given| given == value)
    }

    /// The parameter or variable that supplied `key`, for errors.
    fn origin(&self, key: &'static str) -> &'static str {
        variable(key).filter(|_| !self.has(key)).unwrap_or(key)
    }

    /// Where libpq keeps a file of this user. On Windows, a file under `HOME` takes precedence if it
    /// exists, as `docs/platforms.md` says.
    fn user_file(&self, on_unix: &str, on_windows: &str) -> Option<PathBuf> {
        let in_home = (self.env)("HOME").map(|home| Path::new(&home).join(on_unix));
        match (self.env)("APPDATA") {
            Some(data) if cfg!(windows) && !in_home.as_deref().is_some_and(Path::exists) => {
                Some(Path::new(&data).join("postgresql").join(on_windows))
            }
            _ => in_home,
        }
    }

    fn one_of(&self, key: &'static str, allowed: &[&str]) -> Result<String, String> {
        match self.get(key) {
            Some(value) if !allowed.contains(&&*value) => Err(format!(
                "{} must be one of: {}",
                self.origin(key),
                allowed.join(", ")
            )),
            value => Ok(value.unwrap_or_default()),
        }
    }

    fn refuse(&self, keys: &[&'static str]) -> Result<(), String> {
        match keys.iter().find(|key| self.get(key).is_some()) {
            Some(key) => Err(format!(
                "{} is not supported and cannot safely be ignored: remove it",
                self.origin(key)
            )),
            None => Ok(()),
        }
    }

    /// Enforces invariant 1: the environment must not change the server or the database.
    fn check_location(&self) -> Result<(), String> {
        if !self.has("host") && !self.has("hostaddr") {
            return Err("no host: write postgres://USER@HOST/DATABASE (PGHOST is not used)".into());
        }
        let is_empty = |list: String| list.split(',').any(str::is_empty);
        if !self.has("hostaddr") && self.get("host").is_some_and(is_empty) {
            return Err(
                "the list of hosts has an empty entry, which is a local socket to psql".into(),
            );
        }
        if self.params.contains_key("user") && !self.has("user") && self.get("user").is_some() {
            return Err("user is empty, so psql would ignore PGUSER: remove one of them".into());
        }
        // The default database is named after the user.
        let user = self.get("user").filter(|_| self.has("user"));
        // A variable is harmless if the string overrides it, or if it equals the default.
        for (name, is_given, default, what) in [
            (
                "PGHOSTADDR",
                self.has("hostaddr"),
                self.get("host"),
                "hostaddr",
            ),
            ("PGPORT", self.has("port"), Some("5432".to_owned()), "port"),
            ("PGDATABASE", self.has("dbname"), user, "database"),
            (
                "PGUSER",
                self.has("dbname") || self.has("user"),
                None,
                "database",
            ),
        ] {
            if !is_given && (self.env)(name).is_some_and(|value| Some(value) != default) {
                return Err(format!(
                    "{name} is set, but the URL has no {what}, so clients could lock in different \
                     places: put the {what} in the URL"
                ));
            }
        }
        Ok(())
    }

    fn config(&self) -> Result<Config, String> {
        let (mut text, mut config) = (String::new(), Config::new());
        for key in DELEGATED {
            if let Some(value) = self.get(key) {
                let value = value.replace('\\', "\\\\").replace('\'', "\\'");
                text += &format!("{key}='{value}' ");
                // Parsing after each addition attributes an error to its source.
                config = text
                    .parse()
                    .map_err(|_| format!("invalid {}", self.origin(key)))?;
            }
        }
        let password = self
            .params
            .get("password")
            .filter(|_| self.has("password"))
            .cloned();
        if let Some(password) = password.or_else(|| self.get("password").map(Vec::from)) {
            config.password(password);
        }
        let (hosts, addresses) = (config.get_hosts().len(), config.get_hostaddrs().len());
        check_host_count(hosts.max(addresses))?;
        if ![0, 1, hosts.max(addresses)].contains(&config.get_ports().len())
            || (hosts.min(addresses) > 0 && hosts != addresses)
        {
            return Err("the lists host, hostaddr and port differ in length".into());
        }
        // Detect a vanished server in 19 s instead of the system's two hours.
        if !self.has("keepalives_idle") {
            config.keepalives_idle(Duration::from_secs(10));
        }
        if !self.has("keepalives_interval") {
            config.keepalives_interval(Duration::from_secs(3));
        }
        if !self.has("keepalives_retries") {
            config.keepalives_retries(3);
        }
        Ok(config)
    }

    fn ssl_mode(&self, config: &Config) -> Result<SslMode, String> {
        let modes = [
            "disable",
            "allow",
            "prefer",
            "require",
            "verify-ca",
            "verify-full",
        ];
        let mode = self.one_of("sslmode", &modes)?;
        let binding = config.get_channel_binding() == ChannelBinding::Require;
        let uses_tcp = self.has("hostaddr")
            || config
                .get_hosts()
                .iter()
                .any(|host| matches!(host, Host::Tcp(_)));
        let requiressl = self
            .get("requiressl")
            .is_some_and(|value| value.starts_with('1'));
        if mode == "disable" && requiressl && self.has("requiressl") {
            let origin = self.origin("sslmode");
            return Err(format!(
                "requiressl=1 contradicts {origin}=disable: remove one of them"
            ));
        }
        if mode == "disable" || !uses_tcp {
            if self.has(FINGERPRINT) {
                return Err(format!(
                    "{FINGERPRINT} needs TLS: use TCP and sslmode=require"
                ));
            }
            if binding {
                let origin = self.origin("channel_binding");
                return Err(format!(
                    "{origin}=require needs TLS: use TCP and sslmode=verify-full"
                ));
            }
            return Ok(SslMode::Disable);
        }
        let required = matches!(&*mode, "require" | "verify-ca" | "verify-full")
            || binding
            || self.has("sslrootcert")
            || self.has("sslcert")
            || self.is("sslrootcert", "system")
            || self.has(FINGERPRINT)
            || requiressl
            || config.get_ssl_negotiation() == SslNegotiation::Direct;
        Ok(if required {
            SslMode::Require
        } else {
            SslMode::Prefer
        })
    }

    fn preference(&self) -> Preference {
        match self.is("sslmode", "allow") {
            true => Preference::Plaintext,
            false => Preference::Tls,
        }
    }

    /// The settings that apply without verification. None is an error, since plaintext needs none.
    fn optional_tls(&self) -> TlsSettings {
        let [cert, key] = ["sslcert", "sslkey"].map(|key| self.get(key).map(PathBuf::from));
        TlsSettings {
            identity: cert.zip(key).filter(|_| !self.is("sslcertmode", "disable")),
            skip_sni: self.is("sslsni", "0"),
            only_tls13: self.is("ssl_min_protocol_version", "TLSv1.3"),
            ..TlsSettings::default()
        }
    }

    fn tls(&self) -> Result<TlsSettings, String> {
        self.refuse(&["sslpassword"])?;
        let mode = self.get("sslmode").unwrap_or_default();
        let root_cert = match self.get("sslrootcert") {
            Some(path) => (path != "system").then(|| path.into()),
            None => self
                .user_file(".postgresql/root.crt", "root.crt")
                .filter(|path| mode.starts_with("verify") && path.exists()),
        };
        let identity = match (self.get("sslcert"), self.get("sslkey")) {
            _ if self.one_of("sslcertmode", &["disable", "allow"])? == "disable" => None,
            (Some(cert), Some(key)) => Some((cert.into(), key.into())),
            (None, None) => None,
            _ => return Err("give both sslcert and sslkey (PGSSLCERT, PGSSLKEY)".into()),
        };
        let versions = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"];
        let pins = match self.get(FINGERPRINT) {
            Some(list) => list.split(',').map(str::parse).collect::<Result<_, _>>()?,
            None => Vec::new(),
        };
        let [crl, crl_dir] = ["sslcrl", "sslcrldir"].map(|key| self.get(key).map(PathBuf::from));
        let names_crl = crl.is_some() || crl_dir.is_some();
        let asks_for_chain =
            mode.starts_with("verify") || self.get("sslrootcert").is_some() || names_crl;
        Ok(TlsSettings {
            root_cert,
            identity,
            crl,
            crl_dir,
            default_crl: self
                .user_file(".postgresql/root.crl", "root.crl")
                .filter(|_| !names_crl),
            needs_built_in: names_crl
                || ["sslrootcert", "sslcert", FINGERPRINT]
                    .iter()
                    .any(|key| self.has(key)),
            skip_chain: !pins.is_empty() && !asks_for_chain,
            pins,
            skip_hostname: mode == "verify-ca",
            skip_sni: self.one_of("sslsni", &["0", "1"])? == "0",
            only_tls13: self.one_of("ssl_min_protocol_version", &versions)? == "TLSv1.3",
        })
    }
}

fn variable(key: &str) -> Option<&'static str> {
    KEYS.iter().find(|(name, _)| *name == key)?.1
}

/// Looks up `[host, port, database, user]` in a password file. Like libpq, ignores a file that
/// other users can access.
pub(in crate::postgres) fn password_from_file(path: &Path, wanted: &[String; 4]) -> Option<String> {
    #[cfg(unix)]
    if std::os::unix::fs::MetadataExt::mode(&path.metadata().ok()?) & 0o077 != 0 {
        return None;
    }
    let content = read_file(path).ok()?;
    content.lines().find_map(|line| {
        let (mut fields, mut chars) = (vec![String::new()], line.chars());
        while let Some(next) = chars.next() {
            match next {
                ':' => fields.push(String::new()),
                '\\' => fields.last_mut()?.push(chars.next().unwrap_or('\\')),
                other => fields.last_mut()?.push(other),
            }
        }
        let matches = fields
            .iter()
            .zip(wanted)
            .all(|(field, value)| field == "*" || field == value);
        fields.into_iter().nth(4).filter(|_| matches)
    })
}

#[cfg(test)]
mod tests;
