//! Data of every release opens. Scripts written against the last one keep working, and its binary
//! shares masters with this one.
//!
//! The README in `tests/compatibility/fixtures` says how its files were recorded.

mod binaries;
#[path = "../../../../../tests/compatibility/dump.rs"]
mod dump;
mod evictions;
mod first_markers;
mod groups;
mod interface;
#[cfg(feature = "postgres")]
mod postgres;
mod prefixed;
mod recovery;
mod stored;
mod upgrade;
mod without_info;

use crate::support::{program, words};
use quorumlock_masters::{Fleet, Server, ServerBuilder};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const FIXTURES: &str = "tests/compatibility/fixtures";

/// A line of `releases.txt`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Release {
    commit: &'static str,
    /// The name of its folder of stored data, if it has one.
    version: &'static str,
    /// The newest stored format that it writes.
    format: u32,
}

impl Release {
    fn all() -> impl Iterator<Item = Self> {
        let lines = include_str!("../../../../../tests/compatibility/releases.txt").lines();
        let lines = lines.filter(|line| !line.starts_with('#'));
        lines.map(words).map(|columns| Self {
            commit: columns[0],
            version: columns[1],
            format: columns[2].parse().unwrap(),
        })
    }

    /// The release that introduced a format.
    pub(crate) fn first_with(format: u32) -> Self {
        let mut releases = Self::all();
        releases.find(|release| release.format == format).unwrap()
    }

    /// The releases with recorded data, from the one that introduced `format`.
    fn since(format: u32) -> impl Iterator<Item = Self> {
        Self::with("").filter(move |release| release.format >= format)
    }

    /// The releases that have this fixture, of which there must be one.
    fn with(name: &str) -> impl Iterator<Item = Self> + use<> {
        let found = Vec::from_iter(Self::all().filter(|release| release.fixture(name).exists()));
        assert!(!found.is_empty(), "no release has {name}");
        found.into_iter()
    }

    fn last() -> Self {
        Self::all().last().unwrap()
    }

    fn fixture(self, name: &str) -> PathBuf {
        PathBuf::from_iter([ROOT, FIXTURES, self.version, name])
    }

    pub(crate) fn read(self, name: &str) -> String {
        fs::read_to_string(self.fixture(name)).unwrap()
    }

    /// Writes stored data of the last release if `QUORUMLOCK_RECORD` is set.
    fn record(name: &str, text: impl FnOnce() -> String) {
        record(&Self::last().fixture(name), text);
    }
}

fn record(path: &Path, text: impl FnOnce() -> String) {
    if std::env::var_os("QUORUMLOCK_RECORD").is_some() {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text() + "\n").unwrap();
    }
}

/// A list of the last release's names, or one of its ACL files.
fn interface_file(name: &str) -> PathBuf {
    PathBuf::from_iter([ROOT, FIXTURES, "last-release", name])
}

fn released_acl(name: &str) -> String {
    fs::read_to_string(interface_file(name)).unwrap()
}

/// The last release's command.
fn released() -> Command {
    let commit = Release::last().commit;
    let path = format!("{ROOT}/target/released/quorumlock-{commit}");
    assert!(
        Path::new(&path).exists(),
        "{path} is missing: run `./check release_binary`"
    );
    program(&path)
}

/// A server that has the last release's ACL users, beside an unrestricted default user.
fn server_with_users() -> ServerBuilder {
    let acl = released_acl("users.conf");
    let users = acl.lines().filter(|line| !line.starts_with("user default"));
    let options: String = users.flat_map(|user| [" --", user]).collect();
    Server::builder().args(words(&options))
}

fn fleet_with_users(count: usize) -> Fleet {
    Fleet::with(count, |_| server_with_users()).unwrap()
}

/// Makes a command log in as one of the released ACL users.
fn as_user(mut command: Command, fleet: &Fleet, user: &str) -> Command {
    let urls = fleet.urls().join(",");
    command
        .env(
            "QUORUMLOCK_MASTERS",
            urls.replace("//", &format!("//{user}:change-me@")),
        )
        .env("QUORUMLOCK_PREFIX", "locks:");
    command
}

/// The lines of a released scenario file that are not in `written`, in the same order.
///
/// The story of a built-in scenario may be reworded, so its prose is not compared.
pub(crate) fn lost_settings<'a>(released: &'a str, written: &str) -> Vec<&'a str> {
    let mut written = written.lines();
    let settings = released
        .lines()
        .skip_while(|line| !line.starts_with("masters = "));
    assert!(settings.clone().count() > 3, "{released}");
    settings
        .filter(|line| !written.any(|found| found == *line))
        .collect()
}
