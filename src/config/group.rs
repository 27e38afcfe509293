//! The parts of a URL that only a Sentinel group or a Cluster has: several hosts, and a name.

use super::text::is_blank;
use super::url::{DROPPED, is_location, is_word, split_authority, split_port};
use super::{ConfigError, Credentials};
use std::collections::BTreeSet;
use std::fmt;

pub(super) const SENTINEL_PORT: u16 = 26_379;
pub(super) const NODE_PORT: u16 = 6_379;

/// The most hosts in one URL: all nodes of the largest Cluster that Redis recommends.
const MAX_HOSTS: usize = 1_000;

/// Refuses a URL with more hosts than any deployment has, since each would get a connection.
pub(crate) fn check_host_count(count: usize) -> Result<(), String> {
    match count <= MAX_HOSTS {
        true => Ok(()),
        false => Err(format!(
            "a URL has at most {MAX_HOSTS} hosts, and this one has {count}"
        )),
    }
}

/// Whether a URL can carry this name of a Sentinel group, such as `db1@internal`.
///
/// A colon after an `@` means that `user:12/34@host:1` has a password with a slash instead.
pub(super) fn is_name(text: &str) -> bool {
    text.split([':', '@']).all(is_word)
        && (text.split_once('@')).is_none_or(|(_, after)| !after.contains(':'))
}

/// How the server of a master is found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Topology {
    /// The address is that of the server.
    #[default]
    Single,
    /// Sentinels name the primary.
    Sentinel,
    /// It is the primary of the slot that the prefix's hash tag selects.
    Cluster,
}

/// The network address of a server or a Sentinel.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Node {
    /// An IPv6 address has no brackets.
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl fmt::Display for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host.escape_debug(), self.port),
            false => write!(f, "{}:{}", self.host.escape_debug(), self.port),
        }
    }
}

/// What a URL says about replication. The default is an independent server.
#[derive(Clone, Debug, Default)]
pub(crate) struct GroupConfig {
    pub(crate) topology: Topology,
    pub(crate) replicas: Option<u8>,
    /// The Sentinels or cluster nodes.
    pub(crate) seeds: Vec<Node>,
    /// The name under which the Sentinels monitor the group.
    pub(crate) name: String,
    pub(crate) sentinel_login: Credentials,
}

impl GroupConfig {
    /// Parses what follows `://`. Also returns that text with only the first host and without the
    /// group's name, which redis-rs can parse as a plain URL.
    pub(super) fn split(topology: Topology, rest: &str) -> Result<(Self, String), ConfigError> {
        let (authority, mut tail) = split_authority(rest);
        let (login, hosts) = authority.split_at(authority.rfind('@').map_or(0, |at| at + 1));
        let mut config = Self {
            topology,
            ..Self::default()
        };
        let hosts = hosts.split([',', ';']).flat_map(|part| {
            let mut words = part.split(is_blank).filter(|word| !word.is_empty());
            // Nothing between two commas is an empty host.
            std::iter::once(words.next().unwrap_or_default()).chain(words)
        });
        check_host_count(hosts.clone().count()).map_err(ConfigError::new)?;
        let mut seen = BTreeSet::new();
        for host in hosts {
            let node = config.node(host)?;
            if !seen.insert(node.clone()) {
                return Err(config.malformed("a host is listed twice"));
            }
            config.seeds.push(node);
        }
        if topology == Topology::Sentinel {
            let name;
            (name, tail) = split_authority(tail.strip_prefix('/').unwrap_or_default());
            config.name = name.replace(DROPPED, "").replace("%40", "@");
            if !is_name(&config.name) {
                return Err(config.malformed(
                    "the name of the group is missing, or has characters other than letters, \
                     digits and . _ - : @, or the password has a / that is not percent-encoded",
                ));
            }
        }
        let plain = format!("{login}{}{tail}", config.seeds[0]);
        Ok((config, plain))
    }

    fn node(&self, text: &str) -> Result<Node, ConfigError> {
        if !is_location(text) {
            return Err(self.malformed(
                "a host is empty or not HOST:PORT, or the password has a /, ? or # that is not \
                 percent-encoded",
            ));
        }
        let (host, port) = split_port(text);
        let default = match self.topology {
            Topology::Sentinel => SENTINEL_PORT,
            Topology::Single | Topology::Cluster => NODE_PORT,
        };
        Ok(Node {
            host: host.trim_matches(['[', ']']).to_ascii_lowercase(),
            port: port.and_then(|port| port.parse().ok()).unwrap_or(default),
        })
    }

    /// Takes the parameter `replicas`.
    pub(super) fn set_replicas(&mut self, value: &str) -> Result<(), ConfigError> {
        let replicas = value.parse().map_err(|_| {
            ConfigError::new("replicas must be the number of replicas in the group, from 0 to 255")
        })?;
        match self.replicas.replace(replicas) {
            Some(other) if other != replicas => Err(ConfigError::new("replicas is given twice")),
            _ => Ok(()),
        }
    }

    /// Checks the whole, once the parameters are read.
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        let login = &self.sentinel_login;
        if self.topology != Topology::Single && self.replicas.is_none() {
            return Err(self.malformed(
                "it needs ?replicas=R with the number of replicas of the primary, a majority of \
                 whose group then confirms each lock (replicas=0 waits for none, so a failover can \
                 give two holders)",
            ));
        }
        if login.username.is_some() && login.password.is_none() {
            return Err(self.malformed("sentinel_username needs sentinel_password"));
        }
        Ok(())
    }

    /// The master's name in errors and reports: its first host, and a Sentinel group's name.
    pub(crate) fn label(&self, first_host: String) -> String {
        match self.topology {
            Topology::Sentinel => format!("{first_host}/{}", self.name),
            Topology::Single | Topology::Cluster => first_host,
        }
    }

    fn malformed(&self, cause: &str) -> ConfigError {
        let (kind, form) = match self.topology {
            Topology::Sentinel => ("Sentinel", "sentinel://HOST:PORT,HOST:PORT/NAME[/DB]"),
            Topology::Single | Topology::Cluster => ("Cluster", "cluster://HOST:PORT,HOST:PORT"),
        };
        ConfigError::new(format!(
            "not a complete {kind} URL: {cause}; write redis+{form}?replicas=R"
        ))
    }
}

#[cfg(test)]
mod tests {
    use crate::config::{MasterList, url};

    #[test]
    fn a_group_is_one_entry_of_a_list() {
        let sentinel =
            "redis+sentinel://u:p,w@S1,[::1]:2/my-group/3?replicas=2&sentinel_password=a%40B%3Bc";
        let cluster = "redis+cluster://n1:7000,n2?replicas=0";
        let list: MasterList = format!("{sentinel},{cluster} redis://c:3?replicas=1")
            .parse()
            .unwrap();
        assert_eq!(list.urls(), [sentinel, cluster, "redis://c:3?replicas=1"]);
        assert_eq!(list.warnings(), [""; 0]);
        assert!(list.credentials("s1:26379/my-group").is_some());

        let parsed = url::parse(sentinel).unwrap();
        let (group, settings) = (parsed.group, parsed.info.redis_settings());
        let seeds = Vec::from_iter(group.seeds.iter().map(ToString::to_string));
        assert_eq!(seeds, ["s1:26379", "[::1]:2"]);
        assert_eq!((settings.db(), settings.password()), (3, Some("p,w")));
        assert_eq!(group.sentinel_login.password.as_deref(), Some("a@B;c"));
        assert_eq!((&*group.name, group.replicas), ("my-group", Some(2)));

        let list: MasterList = format!("{cluster},c:3").parse().unwrap();
        assert_eq!(list.urls(), [cluster, "redis://c:3"]);
    }

    #[test]
    fn incomplete_urls_are_refused_with_their_cause() {
        for (text, cause) in [
            ("redis+sentinel://a:1,b:2/m", "needs ?replicas=R"),
            ("redis+cluster://a:1,,b:2?replicas=2", "host is empty"),
            ("redis+cluster://a:1,A:1?replicas=2", "twice"),
            ("redis+sentinel://a:1?replicas=2", "name of the group"),
            (
                "redis+sentinel://u:12/s3cret@a:1?replicas=2",
                "name of the group",
            ),
            (
                "redis+sentinel://:s3cret/x@a/m?replicas=2",
                "percent-encoded",
            ),
            ("redis+sentinel://a/m/x?replicas=2", "database"),
            (
                "redis+sentinel://a/m?replicas=2&sentinel_username=u",
                "needs sentinel_password",
            ),
            (
                "redis+sentinel://a/m?replicas=2;sentinel_password=s3cret",
                "&sentinel_password=",
            ),
            (
                "redis+sentinel://a/m?replicas=2&sentinel_password=s3cret@b",
                "%40",
            ),
            ("redis://a?replicas=two", "from 0 to 255"),
            ("redis://a?replicas=", "from 0 to 255"),
            ("redis://a?replicas=1&replicas=2", "twice"),
            (
                "rediss+cluster://a?replicas=2 b:2",
                if cfg!(feature = "tls") {
                    "inherit"
                } else {
                    "TLS"
                },
            ),
        ] {
            let error = text.parse::<MasterList>().expect_err(text).to_string();
            assert!(error.contains(cause), "{text}: {error}");
            assert!(!error.contains("s3cret"), "{text}: {error}");
        }
    }
}
