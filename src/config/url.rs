//! The URL of one master. redis-rs parses it; this module refuses what redis-rs would misread.

use super::group::GroupConfig;
use super::{ConfigError, Fingerprint, Topology, other_clients, unquote};
use redis::{ConnectionAddr, ConnectionInfo, IntoConnectionInfo};

pub(crate) const NO_TLS: &str =
    "the URL requires TLS, but quorumlock was built without its feature 'tls'";

const SEVERAL: &str = "this looks like several addresses in one; separate them with commas (a \
     program splits such a list with config::MasterList)";

const PLAINTEXT: &str = "a parameter asks for TLS, but the connection would be plaintext; begin the \
     URL with rediss:// instead";

/// The URL standard drops these characters, so the checks must not see them either. Only between
/// a group's hosts do they count, as separators.
pub(super) const DROPPED: [char; 3] = ['\t', '\n', '\r'];

/// Keeps a URL with absurdly many parameters from flooding the log.
const MAX_WARNINGS: usize = 16;

/// A URL that was accepted.
pub(crate) struct Parsed {
    pub(crate) info: ConnectionInfo,
    /// The certificates that the server may present; empty if authorities decide.
    pub(crate) pins: Vec<Fingerprint>,
    pub(crate) group: GroupConfig,
    /// The parts of the URL that have no effect.
    pub(crate) warnings: Vec<String>,
}

/// The kind of server that a URL names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scheme {
    Tcp,
    Tls,
    Unix,
    /// Sentinels or cluster nodes, over TCP or TLS.
    Group(Topology),
    Postgres,
    Unknown,
}

/// Splits `scheme://rest`; `None` if the text does not start with a scheme.
pub(super) fn split_scheme(text: &str) -> Option<(Scheme, &str)> {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && !"+-_".contains(c))?;
    let rest = text[end..].strip_prefix("://")?;
    let scheme = match &*text[..end].to_ascii_lowercase() {
        "redis" | "valkey" => Scheme::Tcp,
        "rediss" | "valkeys" => Scheme::Tls,
        "unix" | "redis+unix" | "valkey+unix" => Scheme::Unix,
        "postgres" | "postgresql" => Scheme::Postgres,
        other => match other.split_once('+') {
            // SQLAlchemy appends its driver, as in `postgresql+psycopg`.
            Some(("postgres" | "postgresql", _)) => Scheme::Postgres,
            Some(("redis" | "rediss" | "valkey" | "valkeys", "sentinel")) => {
                Scheme::Group(Topology::Sentinel)
            }
            Some(("redis" | "rediss" | "valkey" | "valkeys", "cluster")) => {
                Scheme::Group(Topology::Cluster)
            }
            _ => Scheme::Unknown,
        },
    };
    Some((scheme, rest))
}

/// What follows the scheme of a PostgreSQL URL; `None` for any other text.
pub(crate) fn strip_postgres_scheme(text: &str) -> Option<&str> {
    let (scheme, rest) = split_scheme(text)?;
    (scheme == Scheme::Postgres).then_some(rest)
}

/// Whether the text is exactly `host:port`.
pub(super) fn is_host_and_port(text: &str) -> bool {
    matches!(split_port(text), (host, Some(port)) if is_host(host) && is_port(port))
}

/// Whether the text starts with `host` or `host:port`, followed by at most a path and a query.
pub(super) fn is_location(text: &str) -> bool {
    let (host, port) = split_port(split_authority(text).0);
    is_host(host) && port.is_none_or(is_port)
}

pub(super) fn split_authority(text: &str) -> (&str, &str) {
    text.split_at(text.find(['/', '?', '#']).unwrap_or(text.len()))
}

pub(super) fn split_port(text: &str) -> (&str, Option<&str>) {
    match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, Some(port)),
        _ => (text, None),
    }
}

fn is_host(text: &str) -> bool {
    match text
        .strip_prefix('[')
        .and_then(|text| text.strip_suffix(']'))
    {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => is_word(text),
    }
}

pub(super) fn is_word(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte))
}

fn is_port(text: &str) -> bool {
    text.parse::<u16>().is_ok_and(|port| port > 0)
}

/// The address as errors and reports show it: without credentials or control characters.
pub(crate) fn display(addr: &ConnectionAddr) -> String {
    let text = match addr {
        ConnectionAddr::Unix(path) => format!("unix:{}", path.display()),
        addr => addr.to_string(),
    };
    if text.contains(char::is_control) {
        return text.escape_debug().to_string();
    }
    text
}

/// Parses a URL or `host:port`.
pub(crate) fn parse(text: &str) -> Result<Parsed, ConfigError> {
    let text = unquote(text);
    let Some((Scheme::Group(topology), rest)) = split_scheme(text) else {
        let mut text = text.replace(DROPPED, "");
        if is_host_and_port(&text) {
            text.insert_str(0, "redis://");
        }
        return parse_single(&text);
    };
    let (group, plain) = GroupConfig::split(topology, rest)?;
    let scheme = text.split('+').next().unwrap_or_default();
    parse_plain(&format!("{scheme}://{plain}").replace(DROPPED, ""), group)
}

/// Parses the URL of a single server. Another client's form is refused only if it is not ours too.
fn parse_single(text: &str) -> Result<Parsed, ConfigError> {
    let mut parsed = parse_plain(text, GroupConfig::default()).or_else(|error| {
        other_clients::check_entry(text)?;
        Err(error)
    })?;
    parsed.warnings.extend(other_clients::symfony(text));
    Ok(parsed)
}

/// Parses the URL of one host. Its parameters complete `group`.
fn parse_plain(text: &str, group: GroupConfig) -> Result<Parsed, ConfigError> {
    let Some((scheme, rest)) = split_scheme(text) else {
        return Err(ConfigError::new(if text.contains(char::is_control) {
            "this has control characters, such as a terminal's colour codes; remove them"
        } else {
            "not a URL; write redis://HOST:PORT or HOST:PORT"
        }));
    };
    let mut warnings = Vec::new();
    let unreadable = match scheme {
        Scheme::Tcp | Scheme::Tls => {
            check_tcp(rest, &mut warnings)?;
            "its host, credentials or parameters are invalid"
        }
        Scheme::Unix => {
            "a socket needs an absolute path, optionally with ?db=N&user=NAME&pass=WORD"
        }
        Scheme::Group(_) | Scheme::Postgres | Scheme::Unknown => {
            return Err(malformed(
                "the scheme must be redis://, rediss://, valkey://, valkeys:// or unix://, or for \
                 a replicated group redis+sentinel:// or redis+cluster://",
            ));
        }
    };
    let url = redis::parse_redis_url(text).ok_or_else(|| malformed(unreadable))?;
    // The error of redis-rs is dropped: it can quote the URL.
    let info = url
        .clone()
        .into_connection_info()
        .map_err(|_| match scheme {
            Scheme::Tls if !cfg!(feature = "tls") => ConfigError::new(NO_TLS),
            _ => malformed(unreadable),
        })?;
    if url.path().contains("://") || url.fragment().is_some_and(contains_url) {
        return Err(ConfigError::new(SEVERAL));
    }
    let settings = info.redis_settings();
    let mut query = Query {
        scheme,
        database: settings.db(),
        after_password: false,
        pins: Vec::new(),
        group,
        warnings,
    };
    for (name, value) in url.query_pairs() {
        query.check(&name, &value)?;
    }
    let Query {
        pins,
        group,
        mut warnings,
        ..
    } = query;
    group.check()?;
    if url.fragment().is_some() && scheme != Scheme::Tls {
        warnings.push("the text after # is ignored".to_owned());
    }
    if settings.username().is_some() && settings.password().is_none() {
        warnings
            .push("a user without a password is ignored; a password follows a colon".to_owned());
    }
    Ok(Parsed {
        info,
        pins,
        group,
        warnings,
    })
}

fn malformed(cause: &str) -> ConfigError {
    ConfigError::new(format!(
        "not a URL of a Redis or Valkey server: {cause}; write redis://[USER:PASSWORD@]HOST:PORT[/DB], rediss://… for TLS, or unix:///PATH"
    ))
}

/// Checks what follows `redis://`.
fn check_tcp(rest: &str, warnings: &mut Vec<String>) -> Result<(), ConfigError> {
    let (authority, tail) = split_authority(rest);
    if authority.ends_with(':') && tail.starts_with("//") {
        return Err(ConfigError::new(SEVERAL));
    }
    // In `:P@ss#1@host` a URL parser takes `ss` for the host, which would be shown and resolved.
    if tail.contains('@') && !(is_host_and_port(authority) && at_signs_are_in_names(tail)) {
        return Err(malformed(
            "a /, ? or # in the password has to be percent-encoded (%2F, %3F, %23), and so has \
             an @ after the host (%40)",
        ));
    }
    let (host, port) = split_port(authority.rsplit('@').next().unwrap_or_default());
    let path = tail.split(['?', '#']).next().unwrap_or_default();
    let database = path.trim_matches('/');
    if port == Some("") {
        warnings.push("the port is empty, so 6379 is used".to_owned());
    }
    Err(malformed(if host.is_empty() {
        "the host is missing"
    } else if !is_host(host) {
        "its host is not a name, an IPv4 address or an IPv6 address in brackets"
    } else if port.is_some_and(|port| !port.is_empty() && !is_port(port)) {
        "its port is not a number from 1 to 65535"
    } else if !database.is_empty() && database.parse::<i64>().is_err() {
        "its path is not a database number"
    } else {
        return Ok(());
    }))
}

/// Whether each `@` after the authority is in a parameter such as `client_name=me@host`.
///
/// Not any parameter will do: `user:12?a=b@host` may have the password `12?a=b`.
fn at_signs_are_in_names(tail: &str) -> bool {
    const NAMES: [&str; 5] = [
        "name",
        "clientname",
        "clientid",
        "connectionname",
        "applicationname",
    ];
    let is_name = |parameter: &str| {
        parameter.split_once('=').is_some_and(|(name, value)| {
            NAMES.contains(&&*normalize(name)) && value.split('@').all(is_word)
        })
    };
    let (path, query) = tail.split_once('?').unwrap_or((tail, ""));
    !tail.contains('#')
        && !path.contains('@')
        && query
            .split('&')
            .filter(|parameter| parameter.contains('@'))
            .all(is_name)
}

/// Makes `client_name`, `client-name` and `clientName` equal.
fn normalize(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '-'], "")
}

/// Checks the parameters of a URL, most of which other clients honour and redis-rs ignores.
struct Query {
    scheme: Scheme,
    /// The database that redis-rs would select.
    database: i64,
    /// What follows a password parameter may be the rest of a password that contains `&`.
    after_password: bool,
    pins: Vec<Fingerprint>,
    group: GroupConfig,
    warnings: Vec<String>,
}

impl Query {
    fn check(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        if self.scheme == Scheme::Unix && matches!(name, "user" | "pass") {
            self.after_password |= name == "pass";
            return Ok(());
        }
        let login = &mut self.group.sentinel_login;
        let credential = match name {
            "sentinel_username" => Some(&mut login.username),
            "sentinel_password" => Some(&mut login.password),
            _ => None,
        };
        if let (Some(credential), Topology::Sentinel) = (credential, self.group.topology) {
            *credential = Some(value.to_owned());
            self.after_password |= name == "sentinel_password";
            return Ok(());
        }
        // `?a=1;db=2` and `?a=1?db=2` are attempts at two parameters.
        for parameter in format!("{name}={value}").split([';', '?']) {
            let mut words = parameter.split([',', ' ']).skip(1);
            if contains_url(parameter) || words.any(is_host_and_port) {
                return Err(ConfigError::new(SEVERAL));
            }
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            self.check_one(name, &value.to_ascii_lowercase())?;
            self.after_password |= name.to_ascii_lowercase().contains("pass");
        }
        Ok(())
    }

    fn check_one(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        let has_no_effect = match &*normalize(name) {
            "db" | "database" | "defaultdatabase" => return self.check_database(value),
            "ssl" | "tls" | "usessl" | "usetls" | "sslmode" | "secure" => {
                let off = ["false", "f", "0", "no", "n", "off", "none", "disable"].contains(&value);
                if !off && self.scheme != Scheme::Tls {
                    return Err(ConfigError::new(PLAINTEXT));
                }
                off && self.scheme == Scheme::Tls
            }
            "tlsfingerprint" if self.scheme == Scheme::Tls => {
                self.pins.push(value.parse().map_err(ConfigError::new)?);
                false
            }
            "tlsfingerprint" => return Err(ConfigError::new(PLAINTEXT)),
            "replicas" => return self.group.set_replicas(value),
            "sentinelusername" | "sentinelpassword"
                if self.group.topology == Topology::Sentinel =>
            {
                return Err(ConfigError::new(
                    "write the Sentinels' login as &sentinel_username=…&sentinel_password=…",
                ));
            }
            "protocol" => !value.ends_with('3'),
            _ => true,
        };
        if has_no_effect && self.warnings.len() < MAX_WARNINGS {
            self.warnings
                .push(if is_word(name) && !self.after_password {
                    format!("the URL parameter '{name}' is ignored")
                } else {
                    "a URL parameter is ignored".to_owned()
                });
        }
        Ok(())
    }

    /// Honouring the parameter is no option: clients that ignore it would lock in another database.
    fn check_database(&self, value: &str) -> Result<(), ConfigError> {
        let used = self.database;
        let asked = match value.parse::<i64>() {
            Ok(asked) if asked == used => return Ok(()),
            Ok(asked) => asked.to_string(),
            Err(_) => "N".to_owned(),
        };
        let form = if self.scheme == Scheme::Unix {
            "?db="
        } else {
            "/"
        };
        Err(ConfigError::new(format!(
            "the database is given as a parameter that some clients honour and others ignore, so \
             they would not exclude each other; remove it and write {form}{asked} for database \
             {asked}, or {form}{used} to share locks with quorumlock clients that already use this URL"
        )))
    }
}

/// Whether a master's URL appears somewhere in the text.
fn contains_url(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let schemes = [
        "redis://",
        "rediss://",
        "valkey://",
        "valkeys://",
        "unix://",
        "+sentinel://",
        "+cluster://",
    ];
    schemes.iter().any(|scheme| text.contains(scheme))
}
