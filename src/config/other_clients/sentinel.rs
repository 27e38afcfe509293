//! Translates the Sentinel addresses of other clients into our URL.
//!
//! None of them gives the number of replicas, so none can be accepted as it is. Where a password
//! may have spilled into the hosts or the name, the advice has placeholders instead.

use crate::config::group::{NODE_PORT, SENTINEL_PORT, is_name};
use crate::config::list::{first_word, is_separator, until_next_url_or_comment};
use crate::config::url::{is_host_and_port, is_location, is_word, split_authority, split_port};
use crate::quorum::MAX_MASTERS;

/// More hosts than this are not repeated in a message.
const MAX_SHOWN: usize = 16;

/// Hosts and options of a connection string. Each entry of a list is checked, so the scan must be short.
const MAX_PARTS: usize = 2 * MAX_MASTERS;

const PASSWORD: &str = ":PASSWORD@";
const USER_AND_PASSWORD: &str = "USER:PASSWORD@";

/// The parameters that name the group in Symfony's Cache and Messenger components.
const SYMFONY_NAMES: [&str; 2] = ["redis_sentinel", "sentinel_master"];

#[derive(Default)]
struct Address<'a> {
    tls: bool,
    /// A placeholder for the credentials.
    login: &'static str,
    hosts: Vec<&'a str>,
    name: Option<&'a str>,
    database: Option<u16>,
    /// An `@` was found where only an unescaped password explains it.
    is_unclear: bool,
}

/// Celery's `sentinel://a:1/0;sentinel://b:2/0`, and Lettuce's `redis-sentinel://a:1,b:2/0#NAME`.
pub(super) fn url(text: &str) -> Option<String> {
    let (scheme, mut rest) = text.split_once("://")?;
    let (client, tls) = match &*scheme.to_ascii_lowercase() {
        "sentinel" => ("Celery", false),
        "redis-sentinel" => ("Lettuce", false),
        "rediss-sentinel" => ("Lettuce", true),
        _ => return None,
    };
    let mut address = Address {
        tls,
        ..Address::default()
    };
    for _ in 0..=MAX_SHOWN {
        let body = until_next_url_or_comment(rest);
        address.read(body.trim_end_matches(is_separator), client == "Lettuce");
        let next = rest[body.len()..].trim_start_matches(is_separator);
        match next.strip_prefix("sentinel://") {
            Some(next) => rest = next,
            None => break,
        }
    }
    Some(address.advice(&format!("{client} Sentinel URL"), SENTINEL_PORT))
}

/// `redis:?host[a:1]&host[b:2]&redis_sentinel=NAME`, or `redis://a:1?redis_sentinel=NAME`.
pub(in crate::config) fn symfony(text: &str) -> Option<String> {
    let (scheme, rest) = text.split_once(':')?;
    let tls = match &*scheme.to_ascii_lowercase() {
        "redis" | "valkey" => false,
        "rediss" | "valkeys" => true,
        _ => return None,
    };
    parameters(rest.split_once('?')?.1)
        .find(|(key, value)| SYMFONY_NAMES.contains(key) && !value.is_empty())?;
    let mut address = Address {
        tls,
        ..Address::default()
    };
    address.read(rest.strip_prefix("//").unwrap_or(rest), false);
    Some(address.advice("Symfony Sentinel DSN", NODE_PORT))
}

/// `a:1,b:2,serviceName=NAME,password=…`, in any order.
pub(super) fn stack_exchange(text: &str) -> Option<String> {
    let mut address = Address::default();
    let mut after_password = false;
    for part in text.split(',').map(str::trim).take(MAX_PARTS) {
        let Some((key, value)) = part.split_once('=') else {
            // A word after a password may be the rest of it.
            match after_password {
                true if !is_host_and_port(part) => {}
                _ if is_host(first_word(part)) => address.hosts.push(first_word(part)),
                _ => break,
            }
            if first_word(part) == part {
                continue;
            }
            break;
        };
        let (key, value) = (
            key.trim_end().to_ascii_lowercase(),
            first_word(value.trim()),
        );
        after_password |= key.ends_with("password");
        match &*key {
            "servicename" => address.name = Some(value),
            "ssl" => address.tls = value.eq_ignore_ascii_case("true"),
            "defaultdatabase" => address.database = value.parse().ok(),
            "user" => address.login = USER_AND_PASSWORD,
            "password" if address.login.is_empty() => address.login = PASSWORD,
            other if is_word(other) => {}
            _ => break,
        }
    }
    let kind = "StackExchange.Redis Sentinel connection string";
    address.name.map(|_| address.advice(kind, SENTINEL_PORT))
}

impl<'a> Address<'a> {
    /// Reads what follows the scheme of a URL.
    fn read(&mut self, text: &'a str, fragment_is_name: bool) {
        let (authority, tail) = split_authority(text);
        let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        self.login = match login.split_once(':') {
            _ if login.is_empty() => self.login,
            Some(("", _)) | None => PASSWORD,
            Some(_) => USER_AND_PASSWORD,
        };
        let hosts = hosts.split(',').map(str::trim);
        self.hosts.extend(hosts.filter(|host| !host.is_empty()));
        let (rest, fragment) = tail.split_once('#').unwrap_or((tail, ""));
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let mut name = Some(fragment).filter(|name| fragment_is_name && !name.is_empty());
        self.database = self.database.or(path.trim_matches('/').parse().ok());
        for (key, value) in parameters(query) {
            match key {
                "database" | "dbindex" => self.database = value.parse().ok(),
                "auth" if self.login.is_empty() => self.login = PASSWORD,
                _ if key == "sentinelMasterId" || SYMFONY_NAMES.contains(&key) => {
                    name = Some(value);
                }
                _ => (self.hosts).extend(
                    key.strip_prefix("host[")
                        .and_then(|key| key.strip_suffix(']')),
                ),
            }
        }
        let in_name = name.filter(|name| is_name(name)).unwrap_or_default();
        self.is_unclear |= tail.matches('@').count() > in_name.matches('@').count();
        self.name = self.name.or(name);
    }

    fn advice(&self, kind: &str, default_port: u16) -> String {
        let is_clear = !self.is_unclear
            && (1..=MAX_SHOWN).contains(&self.hosts.len())
            && self.hosts.iter().all(|host| is_host(host));
        let with_port = |host: &&str| match split_port(host) {
            (_, Some(_)) => (*host).to_owned(),
            (_, None) => format!("{host}:{default_port}"),
        };
        let hosts = match is_clear {
            true => Vec::from_iter(self.hosts.iter().map(with_port)).join(","),
            false => "HOST:PORT,HOST:PORT".to_owned(),
        };
        let (name, name_hint) = match self.name.filter(|name| is_clear && is_name(name)) {
            Some(name) => (name, ""),
            None => ("NAME", "NAME is the Sentinels' master name and "),
        };
        let database = self.database.filter(|_| is_clear);
        let database = database.map_or_else(String::new, |number| format!("/{number}"));
        let (scheme, login) = (if self.tls { "rediss" } else { "redis" }, self.login);
        format!(
            "this is a {kind}; write {scheme}+sentinel://{login}{hosts}/{name}{database}?replicas=R \
             instead, where {name_hint}R is the number of replicas of the primary; if the Sentinels \
             have a password, add &sentinel_password=…"
        )
    }
}

fn parameters(query: &str) -> impl Iterator<Item = (&str, &str)> {
    (query.split('&')).map(|parameter| parameter.split_once('=').unwrap_or((parameter, "")))
}

/// Whether the text is exactly `host` or `host:port`.
fn is_host(text: &str) -> bool {
    is_location(text) && split_authority(text).1.is_empty()
}
