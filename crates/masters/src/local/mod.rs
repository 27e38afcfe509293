//! Throwaway masters that outlive their parent: the backend of `quorumlock masters`.
//!
//! They are real servers on loopback, without persistence, one set per state directory. They are
//! not for production and are not supervised: a dead server is restarted only by the next start.
//!
//! Invariants:
//! 1. Only processes started from this directory are signalled. Their PID and start time, or the
//!    working directory that they report, must match the state file.
//! 2. The directory is private to its user. One that is not, or that contains unrelated files, is
//!    rejected unchanged.
//! 3. Starting and stopping hold the directory's lock, and a server is recorded before it starts.

mod daemon;
mod error;
mod folder;
mod group;
mod state;

use std::path::{Path, PathBuf};

use serde::Serialize;

pub use self::error::LocalError;
use self::folder::Folder;
pub use self::folder::default_dir;
pub use self::group::Role;
use self::state::State;
use crate::program::Flavour;

/// Each master is a process, so a larger count is probably a typo.
const COUNT_MAX: usize = 99;

/// The current status of a local master.
///
/// A Sentinel group is one master, with the URL of the group and the port and process of its primary.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct LocalMaster {
    /// Its port on 127.0.0.1.
    pub port: u16,
    /// The process ID.
    pub pid: u32,
    /// `redis://127.0.0.1:PORT`.
    pub url: String,
    /// The server program it runs.
    program: PathBuf,
    /// Whether the process that was started is still running.
    pub alive: bool,
    /// Whether it answered a PING just now.
    pub answering: bool,
}

/// The result of [`start`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Started {
    /// `false` if masters were already running, in which case the requested count was ignored.
    pub fresh: bool,
    /// The ports of dead servers that were restarted, with no data.
    pub revived: Vec<u16>,
    /// The state directory.
    pub dir: PathBuf,
    /// Every recorded master.
    pub masters: Vec<LocalMaster>,
}

/// Starts `count` masters. If some are already running, only restarts the dead ones.
///
/// # Errors
/// * neither `redis-server` nor `valkey-server` is on `PATH`, or it is older than Redis 6.0;
/// * the count is zero or above 99;
/// * the directory is another user's, a symbolic link, not private, or has unrelated files;
/// * another start or stop takes longer than a minute;
/// * a server fails to start, in which case the other new servers are stopped;
/// * a file operation fails.
pub fn start(count: usize, dir: Option<&Path>) -> Result<Started, LocalError> {
    start_program(Flavour::Redis.available(), count, false, dir)
}

/// Starts a primary, two replicas and three Sentinels, and waits until the replicas are in sync.
/// If some servers are already running, only restarts the dead ones.
///
/// # Errors
/// As [`start`].
pub fn start_sentinel(dir: Option<&Path>) -> Result<Started, LocalError> {
    start_program(Flavour::Redis.available(), group::SERVERS, true, dir)
}

fn start_program(
    program: Option<PathBuf>,
    count: usize,
    group: bool,
    dir: Option<&Path>,
) -> Result<Started, LocalError> {
    if !(1..=COUNT_MAX).contains(&count) {
        return Err(LocalError::BadCount {
            count,
            most: COUNT_MAX,
        });
    }
    let folder = Folder::lock(&dir_or_default(dir), true)?
        .ok_or_else(|| LocalError::Missing(dir_or_default(dir)))?;
    let dir = folder.path().to_owned();
    if let Some(mut state) = State::read(&dir)? {
        let servers = daemon::statuses(&dir, &state);
        // An interrupted start leaves a group that cannot be used.
        let is_whole = !state.is_group() || servers.len() == group::SERVERS;
        if is_whole && servers.iter().any(|server| server.alive) {
            let dead = servers.iter().filter(|server| !server.alive);
            let revived: Vec<u16> = dead.map(|server| server.port).collect();
            daemon::revive(&dir, &mut state, &revived)?;
            return Ok(Started {
                fresh: false,
                masters: masters(&dir, &state),
                revived,
                dir,
            });
        }
        daemon::end(&dir, &state)?;
        state.remove(&dir)?;
    }
    let state = program
        .ok_or(LocalError::NoProgram)
        .and_then(|program| daemon::refuse_old(&program).map(|()| program))
        .and_then(|program| daemon::start(&dir, State::new(program, group), count));
    match state {
        Ok(state) => Ok(Started {
            fresh: true,
            revived: Vec::new(),
            masters: masters(&dir, &state),
            dir,
        }),
        Err(error) => {
            folder.remove();
            Err(error)
        }
    }
}

/// Stops the recorded masters, removes the directory, and returns those that were running.
///
/// # Errors
/// * the directory is another user's, a symbolic link, or has unrelated files;
/// * another start or stop takes longer than a minute;
/// * a process does not exit, or a file operation fails.
pub fn stop(dir: Option<&Path>) -> Result<Vec<LocalMaster>, LocalError> {
    let Some(folder) = Folder::lock(&dir_or_default(dir), false)? else {
        return Ok(Vec::new());
    };
    let Some(state) = State::read(folder.path())? else {
        return Ok(Vec::new());
    };
    let mut masters = masters(folder.path(), &state);
    masters.retain(|master| master.alive);
    daemon::end(folder.path(), &state)?;
    state.remove(folder.path())?;
    folder.remove();
    Ok(masters)
}

/// The current status of every recorded master; empty if none was started.
///
/// # Errors
/// * the directory is another user's or a symbolic link;
/// * its state file cannot be read.
pub fn status(dir: Option<&Path>) -> Result<Vec<LocalMaster>, LocalError> {
    let path = dir_or_default(dir);
    if !folder::is_ours(&path)? {
        return Ok(Vec::new());
    }
    Ok(State::read(&path)?
        .map(|state| masters(&path, &state))
        .unwrap_or_default())
}

/// Each server of the recorded Sentinel group; empty if there is no such group.
///
/// # Errors
/// As [`status`].
pub fn group_servers(dir: Option<&Path>) -> Result<Vec<(Role, LocalMaster)>, LocalError> {
    let path = dir_or_default(dir);
    if !folder::is_ours(&path)? {
        return Ok(Vec::new());
    }
    let group = State::read(&path)?.filter(State::is_group);
    let servers = group.map(|state| daemon::statuses(&path, &state));
    let with_role = |(index, server)| (group::role(index, &server), server);
    Ok(servers
        .into_iter()
        .flatten()
        .enumerate()
        .map(with_role)
        .collect())
}

fn masters(dir: &Path, state: &State) -> Vec<LocalMaster> {
    let servers = daemon::statuses(dir, state);
    if state.is_group() {
        Vec::from_iter(group::as_master(state, &servers))
    } else {
        servers
    }
}

fn dir_or_default(dir: Option<&Path>) -> PathBuf {
    dir.map_or_else(default_dir, Path::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::assert_matches;

    #[test]
    fn without_a_program_the_error_says_how_to_get_one() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("masters");
        let error = start_program(None, 3, false, Some(&dir)).unwrap_err();
        assert_matches!(error, LocalError::NoProgram);
        assert!(error.to_string().contains("install"), "{error}");
        assert!(!dir.exists());
    }

    #[test]
    fn a_program_that_is_too_old_is_refused_by_name() {
        use std::os::unix::fs::PermissionsExt;
        let parent = tempfile::tempdir().unwrap();
        let (dir, program) = (parent.path().join("masters"), parent.path().join("server"));
        let printed = "Redis server v=5.0.14 sha=00000000:0 malloc=jemalloc-5.2.1 bits=64";
        std::fs::write(&program, format!("#!/bin/sh\necho '{printed}'\n")).unwrap();
        std::fs::set_permissions(&program, std::fs::Permissions::from_mode(0o755)).unwrap();
        let error = start_program(Some(program), 3, false, Some(&dir)).unwrap_err();
        assert!(error.to_string().contains("Redis 5.0.14"), "{error}");
        assert!(!dir.exists());
    }

    #[test]
    fn a_program_that_does_not_come_up_leaves_nothing() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("masters");
        let error = start_program(Some("/bin/false".into()), 3, false, Some(&dir)).unwrap_err();
        assert_matches!(error, LocalError::NotReady { .. }, "{error}");
        assert!(!dir.exists());
    }
}
