//! A server's temporary directory, which is removed even if this process is killed while the server
//! is down and has no [watcher](crate::process).

use std::io;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

#[derive(Debug)]
pub(crate) struct ScratchDir {
    folder: TempDir,
    /// Removes the directory once this process's end of its input closes.
    remover: Child,
}

impl ScratchDir {
    pub(crate) fn new() -> io::Result<Self> {
        let folder = tempfile::Builder::new().prefix("quorumlock-").tempdir()?;
        let remover = Command::new("sh")
            .args(["-c", r#"read line; rm -rf "$1""#, "quorumlock-remover"])
            .arg(folder.path())
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { folder, remover })
    }

    pub(crate) fn path(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        drop(self.remover.kill());
        drop(self.remover.wait());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_removed_when_the_pipe_closes_without_a_destructor() {
        let mut scratch = ScratchDir::new().unwrap();
        std::fs::write(scratch.path().join("log"), "text").unwrap();
        drop(scratch.remover.stdin.take());
        scratch.remover.wait().unwrap();
        assert!(!scratch.path().exists());
    }
}
