//! Locates the server binaries.

use std::env;
use std::path::{Path, PathBuf};

const USUAL: &str = "QUORUMLOCK_TEST_SERVER";

/// Which server program to start.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Flavour {
    /// `redis-server` from `PATH`, or else `valkey-server`.
    #[default]
    Redis,
    /// Redis 8: `QUORUMLOCK_REDIS8`, or else `target/servers/redis-server-8`.
    Redis8,
    /// Valkey 9: `QUORUMLOCK_VALKEY9`, or else `target/servers/valkey-server-9`.
    Valkey9,
    /// This program. A wrapper script must `exec` the server, or signals miss it.
    Path(PathBuf),
}

impl Flavour {
    /// The default server: the one named by `QUORUMLOCK_TEST_SERVER`, or else Redis.
    ///
    /// The variable is `redis-6`, `redis-8`, `valkey-9` or the path of a binary. It applies to every
    /// test that does not request a specific server.
    #[must_use]
    pub(crate) fn usual() -> Self {
        let named = env::var_os(USUAL).filter(|value| !value.is_empty());
        named.map_or(Self::Redis, |name| match name.to_str() {
            Some("redis-6") => Self::redis_6(),
            Some("redis-8") => Self::Redis8,
            Some("valkey-9") => Self::Valkey9,
            Some(_) | None => Self::Path(name.into()),
        })
    }

    /// The oldest supported server: `QUORUMLOCK_REDIS6`, or else `target/servers/redis-server-6`.
    #[must_use]
    pub fn redis_6() -> Self {
        const FILE: &str = "redis-server-6";
        Self::Path(named("QUORUMLOCK_REDIS6", FILE).unwrap_or_else(|| FILE.into()))
    }

    /// The path of the binary, or `None` if it is not installed.
    #[must_use]
    pub fn available(&self) -> Option<PathBuf> {
        match self {
            Self::Redis => on_path("redis-server").or_else(|| on_path("valkey-server")),
            Self::Redis8 => named("QUORUMLOCK_REDIS8", "redis-server-8"),
            Self::Valkey9 => named("QUORUMLOCK_VALKEY9", "valkey-server-9"),
            Self::Path(path) => path.is_file().then(|| path.clone()),
        }
    }

    /// Every flavour that can be started here, for tests that run on each.
    #[must_use]
    pub fn all_available() -> Vec<Self> {
        [Self::Redis, Self::Redis8, Self::Valkey9]
            .into_iter()
            .filter(|flavour| flavour.available().is_some())
            .collect()
    }
}

fn on_path(name: &str) -> Option<PathBuf> {
    env::split_paths(&env::var_os("PATH")?)
        .map(|folder| folder.join(name))
        .find(|path| path.is_file())
}

/// The binary that `variable` names or, if that is unset, `file` in the nearest `target/servers`.
fn named(variable: &str, file: &str) -> Option<PathBuf> {
    if let Some(path) = env::var_os(variable).filter(|value| !value.is_empty()) {
        return Some(PathBuf::from(path)).filter(|path| path.is_file());
    }
    let here = env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let starts = here
        .into_iter()
        .chain([PathBuf::from(env!("CARGO_MANIFEST_DIR"))]);
    starts
        .flat_map(|start| below_an_ancestor(&start, file))
        .next()
}

fn below_an_ancestor(start: &Path, file: &str) -> Option<PathBuf> {
    start
        .ancestors()
        .map(|folder| folder.join("target/servers").join(file))
        .find(|path| path.is_file())
}
