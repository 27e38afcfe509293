//! Finds the PostgreSQL binaries and creates data directories.
//!
//! `initdb` takes seconds, so its output is cached in `target/servers` per version and user.

use std::env;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::start::StartError;

/// The arguments of `initdb`. The data directory follows the last one.
const INITDB: [&str; 7] = [
    "--username=postgres",
    "--auth=trust",
    "--encoding=UTF8",
    "--locale=C",
    "--no-sync",
    // Small WAL segments make the cached cluster quicker to copy.
    "--wal-segsize=1",
    "--pgdata",
];

/// The directory of one version's programs.
#[derive(Debug, Clone)]
pub(crate) struct Programs(PathBuf);

impl Programs {
    /// Tries `QUORUMLOCK_POSTGRES` if set, otherwise Debian's newest version and then `PATH`.
    pub(crate) fn find() -> Result<Self, StartError> {
        let named = env::var_os("QUORUMLOCK_POSTGRES").map(PathBuf::from);
        let on_path = env::var_os("PATH")
            .map(|path| env::split_paths(&path).collect::<Vec<_>>())
            .unwrap_or_default();
        named
            .map_or_else(
                || [debian(), on_path].concat(),
                |folder| Vec::from([folder]),
            )
            .into_iter()
            .find(|folder| {
                ["initdb", "postgres", "psql"]
                    .iter()
                    .all(|name| folder.join(name).is_file())
            })
            .map(Self)
            .ok_or(StartError::NoPostgres)
    }

    pub(crate) fn folder(&self) -> &Path {
        &self.0
    }

    pub(crate) fn program(&self, name: &str) -> PathBuf {
        self.0.join(name)
    }

    /// Such as `15.13`.
    fn version(&self) -> io::Result<String> {
        let output = Command::new(self.program("postgres"))
            .arg("--version")
            .output()?;
        let printed = String::from_utf8_lossy(&output.stdout);
        let number = printed.split_whitespace().nth(2).unwrap_or("unknown");
        Ok(number.replace('/', "_"))
    }
}

/// Debian's binary directories, newest version first.
fn debian() -> Vec<PathBuf> {
    let versions = fs::read_dir("/usr/lib/postgresql").into_iter().flatten();
    let mut versions: Vec<_> = versions
        .flatten()
        .filter_map(|entry| {
            let number: u32 = entry.file_name().to_str()?.parse().ok()?;
            Some((number, entry.path().join("bin")))
        })
        .collect();
    versions.sort();
    versions.into_iter().rev().map(|(_, path)| path).collect()
}

/// The user that runs the server, which refuses to run as root.
#[derive(Debug, Clone, Copy)]
pub(crate) struct User {
    uid: u32,
    gid: u32,
    /// Whether it differs from the current user.
    is_other: bool,
}

impl User {
    /// The current user or, for root, `postgres` or else `nobody`.
    pub(crate) fn find() -> io::Result<Self> {
        let uid = rustix::process::geteuid();
        if !uid.is_root() {
            return Ok(Self {
                uid: uid.as_raw(),
                gid: rustix::process::getegid().as_raw(),
                is_other: false,
            });
        }
        let users = fs::read_to_string("/etc/passwd")?;
        ["postgres", "nobody"]
            .iter()
            .find_map(|name| entry(&users, name))
            .ok_or_else(|| {
                io::Error::other("PostgreSQL does not run as root, and there is no user `postgres`")
            })
    }

    /// Configures the command to run as this user, in a directory that the user can access.
    pub(crate) fn run(self, command: &mut Command, folder: &Path) {
        command.current_dir(folder);
        if self.is_other {
            command.uid(self.uid).gid(self.gid);
        }
    }

    /// Makes this user the owner of `path`.
    pub(crate) fn own(self, path: &Path) -> io::Result<()> {
        if self.is_other {
            std::os::unix::fs::chown(path, Some(self.uid), Some(self.gid))?;
        }
        Ok(())
    }
}

/// Finds a user in the text of `/etc/passwd`.
fn entry(users: &str, name: &str) -> Option<User> {
    let mut fields = users.lines().map(|line| line.split(':'));
    let mut found = fields.find(|fields| fields.clone().next() == Some(name))?;
    Some(User {
        uid: found.nth(2)?.parse().ok()?,
        gid: found.next()?.parse().ok()?,
        is_other: true,
    })
}

/// Puts a new cluster's data at `folder/data`.
pub(crate) fn make(programs: &Programs, user: User, folder: &Path) -> Result<(), StartError> {
    let data = folder.join("data");
    let Some(cache_dir) = cache_dir() else {
        return initdb(programs, user, folder);
    };
    let cached = cache_dir.join(format!("postgres-{}-{}", programs.version()?, user.uid));
    // Test binaries start concurrently, and only one should fill the cache.
    let guard = File::create(cache_dir.join("postgres.lock"))?;
    guard.lock()?;
    if !cached.join("PG_VERSION").is_file() {
        initdb(programs, user, folder)?;
        let partial = cached.with_extension("new");
        drop(fs::remove_dir_all(&partial));
        copy(&data, &partial)?;
        fs::rename(&partial, &cached)?;
        return Ok(());
    }
    drop(guard);
    copy(&cached, &data)
}

/// Puts a copy of the server at `port` at `folder/data`, configured to follow it.
pub(crate) fn make_standby(
    programs: &Programs,
    user: User,
    folder: &Path,
    port: u16,
) -> Result<(), StartError> {
    let mut command = Command::new(programs.program("pg_basebackup"));
    user.run(&mut command, folder);
    let output = command
        .args(["--write-recovery-conf", "--checkpoint=fast", "--no-sync"])
        .arg(format!("--dbname=postgres://postgres@127.0.0.1:{port}"))
        .arg("--pgdata")
        .arg(folder.join("data"))
        .env_clear()
        .stdin(Stdio::null())
        .output()?;
    if output.status.success() {
        return Ok(());
    }
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    Err(StartError::NotReady(format!("pg_basebackup: {printed}")))
}

/// The cache directory `target/servers`, if an ancestor has a `target` owned by this user.
fn cache_dir() -> Option<PathBuf> {
    let here = env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let starts = here
        .into_iter()
        .chain([PathBuf::from(env!("CARGO_MANIFEST_DIR"))]);
    let ours = rustix::process::geteuid().as_raw();
    starts
        .flat_map(|start| {
            start
                .ancestors()
                .map(|folder| folder.join("target"))
                .collect::<Vec<_>>()
        })
        .find(|target| {
            fs::metadata(target).is_ok_and(|found| found.is_dir() && found.uid() == ours)
        })
        .map(|target| target.join("servers"))
        .filter(|cache_dir| fs::create_dir_all(cache_dir).is_ok())
}

fn initdb(programs: &Programs, user: User, folder: &Path) -> Result<(), StartError> {
    let mut command = Command::new(programs.program("initdb"));
    user.run(&mut command, folder);
    let output = command
        .args(INITDB)
        .arg(folder.join("data"))
        .env_clear()
        .stdin(Stdio::null())
        .output()?;
    if output.status.success() {
        return Ok(());
    }
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    Err(StartError::NotReady(format!("initdb: {printed}")))
}

/// Preserves owners and modes, because the server rejects data that others can read.
fn copy(from: &Path, to: &Path) -> Result<(), StartError> {
    let output = Command::new("cp").arg("-a").arg(from).arg(to).output()?;
    if output.status.success() {
        return Ok(());
    }
    let printed = String::from_utf8_lossy(&output.stderr).into_owned();
    Err(io::Error::other(format!("copying a cluster: {printed}")).into())
}
