//! Scripts written against a release keep working, and its data and binary share masters with this one.
//!
//! The files in `tests/compatibility/fixtures` are frozen; its README says how they were recorded.

mod binaries;
#[path = "../../../../../tests/compatibility/dump.rs"]
mod dump;
mod groups;
mod interface;
#[cfg(feature = "postgres")]
mod postgres;
mod recovery;
mod stored;

use crate::support::{program, words};
use quorumlock_masters::{Fleet, Server};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

fn commits() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("../../../../../tests/compatibility/releases.txt").lines();
    let releases = lines.filter(|line| !line.starts_with('#'));
    releases.filter_map(|line| line.split_whitespace().next())
}

/// A release by its place in `releases.txt`, from 1.
///
/// - 2 adds readers, permits, periods, queues and repair records.
/// - 3 adds groups, calendar periods and unconfirmed maximum TTLs.
/// - 4 adds the count of synchronizations, causes, and ACLs for groups.
/// - 5 adds links, clock floors, repaired periods and forgotten jobs.
/// - 6 adds no stored record.
/// - 7 adds PostgreSQL's table of periods.
/// - 8 adds the scenario key `fence-reads`.
/// - 9 to 11 add no stored record.
/// - 12 also writes a holder record, with an empty label, for an unlabelled lock that is held long.
/// - 13 and 14 add no stored record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Release(pub(crate) usize);

impl Release {
    fn since(first: usize) -> impl Iterator<Item = Self> {
        (first..=Self::latest().0).map(Self)
    }

    fn all() -> impl Iterator<Item = Self> {
        Self::since(1)
    }

    /// The releases that added scenarios, or keys to their files.
    fn with_scenarios() -> impl Iterator<Item = Self> {
        Self::all().filter(|release| release.fixture("scenarios").exists())
    }

    fn latest() -> Self {
        Self(commits().count())
    }

    fn commit(self) -> &'static str {
        commits().nth(self.0 - 1).unwrap()
    }

    pub(crate) fn fixture(self, name: &str) -> PathBuf {
        let folder = if self.0 == 1 { "" } else { self.commit() };
        PathBuf::from_iter([ROOT, "tests/compatibility/fixtures", folder, name])
    }

    pub(crate) fn read(self, name: &str) -> String {
        fs::read_to_string(self.fixture(name)).unwrap()
    }

    /// Writes a fixture of the latest release if `QUORUMLOCK_RECORD` is set.
    fn record(name: &str, text: impl FnOnce() -> String) {
        if std::env::var_os("QUORUMLOCK_RECORD").is_some() {
            fs::write(Self::latest().fixture(name), text() + "\n").unwrap();
        }
    }

    fn command(self) -> Command {
        let path = format!("{ROOT}/target/released/quorumlock-{}", self.commit());
        assert!(
            Path::new(&path).exists(),
            "{path} is missing: run `./check release_binary`"
        );
        program(&path)
    }

    /// Starts masters that have this release's ACL users, beside an unrestricted default user.
    fn fleet(self, count: usize) -> Fleet {
        let acl = self.read("users.conf");
        let users = acl.lines().filter(|line| !line.starts_with("user default"));
        let options: String = users.flat_map(|user| [" --", user]).collect();
        Fleet::with(count, |_| Server::builder().args(words(&options))).unwrap()
    }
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
