//! The JSON state file, which is replaced atomically.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::error::LocalError;
use super::folder::owned;

pub(super) const STATE: &str = "masters.json";
const STATE_NEW: &str = "masters.json.new";
/// The file's `version` for independent masters.
const INDEPENDENT: u32 = 1;
/// Its `version` for a Sentinel group. Its six servers count as one master.
const SENTINEL_GROUP: u32 = 2;

/// One server in the state file.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Record {
    pub(super) port: u16,
    /// `None` during start-up, when the server is identified by its working directory.
    pub(super) process: Option<Identity>,
}

/// Identifies a process even if its PID is later reused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) pid: u32,
    /// The start time, in a platform-specific format.
    pub(super) started: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct State {
    version: u32,
    pub(super) program: PathBuf,
    pub(super) masters: Vec<Record>,
}

impl State {
    pub(super) fn new(program: PathBuf, group: bool) -> Self {
        Self {
            version: if group { SENTINEL_GROUP } else { INDEPENDENT },
            program,
            masters: Vec::new(),
        }
    }

    /// Whether the records are the servers of one [Sentinel group](super::group).
    pub(super) fn is_group(&self) -> bool {
        self.version == SENTINEL_GROUP
    }

    pub(super) fn read(dir: &Path) -> Result<Option<Self>, LocalError> {
        let file = dir.join(STATE);
        let bad = |why: String| LocalError::BadState {
            file: file.clone(),
            why,
        };
        match fs::symlink_metadata(&file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(LocalError::io(file)(error)),
            Ok(found) if !found.is_file() || !owned(&found) => {
                return Err(bad(
                    "not a regular file owned by the current user".to_owned()
                ));
            }
            Ok(_) => {}
        }
        let bytes = fs::read(&file).map_err(LocalError::io(&file))?;
        let state: Self = serde_json::from_slice(&bytes).map_err(|error| bad(error.to_string()))?;
        if [INDEPENDENT, SENTINEL_GROUP].contains(&state.version) {
            Ok(Some(state))
        } else {
            Err(bad(format!("unsupported version {}", state.version)))
        }
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), LocalError> {
        let new = dir.join(STATE_NEW);
        let bytes =
            serde_json::to_vec_pretty(self).map_err(|error| LocalError::io(&new)(error.into()))?;
        fs::write(&new, bytes).map_err(LocalError::io(&new))?;
        fs::rename(&new, dir.join(STATE)).map_err(LocalError::io(&new))
    }

    /// Removes the state file and each master's directory.
    pub(super) fn remove(&self, dir: &Path) -> Result<(), LocalError> {
        for record in &self.masters {
            let home = record.home(dir);
            match fs::remove_dir_all(&home) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(LocalError::io(home)(error));
                }
                _ => {}
            }
        }
        fs::remove_file(dir.join(STATE)).map_err(LocalError::io(dir.join(STATE)))
    }
}

impl Record {
    /// This master's working directory.
    pub(super) fn home(&self, dir: &Path) -> PathBuf {
        dir.join(format!("master-{}", self.port))
    }
}
