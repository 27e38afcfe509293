//! An adjustable wall clock for one server.
//!
//! A small C library (`shim/wallclock.c`), loaded with `LD_PRELOAD`, adds an offset to the server's
//! wall-clock readings. Other clocks and processes are unaffected. It requires 64-bit Linux and a C
//! compiler.
//!
//! Invariants:
//! 1. An offset changes atomically: it is written to the inactive slot, and one byte activates it.
//! 2. The library is renamed into place only when complete, and its name contains its source's
//!    hash.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use crate::lock;

const SOURCE: &str = include_str!("../shim/wallclock.c");
const COMPILER: &str = "cc";
/// The environment variable that gives the library the path of the offset file.
const VARIABLE: &str = "QUORUMLOCK_WALLCLOCK";

/// The offset of a server's wall clock from the host's. It saturates at about 292 years.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Shift {
    /// No offset.
    #[default]
    None,
    /// Ahead of the host.
    Ahead(Duration),
    /// Behind the host.
    Behind(Duration),
}

impl Shift {
    fn nanos(self) -> i64 {
        let whole = |by: Duration| i64::try_from(by.as_nanos()).unwrap_or(i64::MAX);
        match self {
            Self::None => 0,
            Self::Ahead(by) => whole(by),
            Self::Behind(by) => -whole(by),
        }
    }
}

/// The file that one server's offset is in, and the library that reads it.
#[derive(Debug)]
pub(crate) struct WallClock {
    path: PathBuf,
    file: File,
    /// The change counter, whose parity selects the active slot.
    changes: Mutex<u8>,
    library: PathBuf,
}

impl WallClock {
    /// Creates the offset file in the server's directory, and builds the library if needed.
    pub(crate) fn set_up(folder: &Path) -> Result<Self, String> {
        let path = folder.join("wallclock");
        let context = |error: io::Error| format!("{}: {error}", path.display());
        let file = File::create(&path).map_err(context)?;
        // The library maps 24 bytes: slots at 0 and 8, the change counter at 16, and padding.
        file.write_all_at(&[0; 24], 0).map_err(context)?;
        let program = std::env::current_exe().ok();
        let library = library(program.as_deref().and_then(Path::parent), folder)?;
        Ok(Self {
            path,
            file,
            changes: Mutex::new(0),
            library,
        })
    }

    /// Configures the command to preload the library.
    pub(crate) fn preload(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library);
        command.env(VARIABLE, &self.path);
    }

    /// Whether the process has mapped the offset file, which shows that preloading worked.
    pub(crate) fn is_read_by(&self, pid: u32) -> bool {
        let maps = fs::read_to_string(format!("/proc/{pid}/maps")).unwrap_or_default();
        let path = fs::canonicalize(&self.path).unwrap_or_else(|_| self.path.clone());
        maps.lines()
            .any(|line| line.ends_with(&*path.to_string_lossy()))
    }

    /// Sets the offset for the server's next clock reading.
    pub(crate) fn shift(&self, shift: Shift) -> io::Result<()> {
        let mut changes = lock(&self.changes);
        let next = changes.wrapping_add(1);
        let slot = if next.is_multiple_of(2) { 0 } else { 8 };
        self.file.write_all_at(&shift.nanos().to_ne_bytes(), slot)?;
        self.file.write_all_at(&[next], 16)?;
        *changes = next;
        Ok(())
    }
}

/// Builds the library next to the current executable, where execution is known to be allowed.
///
/// Falls back to the server's directory if that location is not writable.
fn library(beside: Option<&Path>, folder: &Path) -> Result<PathBuf, String> {
    let writable = beside.filter(|beside| tempfile::tempfile_in(beside).is_ok());
    let library = build(COMPILER, writable.unwrap_or(folder))?;
    let shown = library.to_string_lossy();
    // The loader would split such a path and only log a warning.
    if shown.contains([':', ' ', char::REPLACEMENT_CHARACTER]) {
        return Err(format!(
            "{shown}: LD_PRELOAD needs a UTF-8 path without spaces or colons"
        ));
    }
    Ok(library)
}

/// Compiles the library unless it exists. Safe to call from concurrent threads and processes.
fn build(compiler: &str, folder: &Path) -> Result<PathBuf, String> {
    /// Avoids one compilation per server when a fleet starts.
    static BUILD_LOCK: Mutex<()> = Mutex::new(());
    let _guard = lock(&BUILD_LOCK);
    let hash = sha1_smol::Sha1::from(SOURCE).digest().to_string();
    let library = folder.join(format!("quorumlock-wallclock-{hash}.so"));
    if library.is_file() {
        return Ok(library);
    }
    let context = |error: io::Error| format!("{}: {error}", folder.display());
    let draft = tempfile::NamedTempFile::new_in(folder)
        .map_err(context)?
        .into_temp_path();
    compile(compiler, &draft)?;
    draft
        .persist(&library)
        .map_err(|error| context(error.error))?;
    Ok(library)
}

fn compile(compiler: &str, into: &Path) -> Result<(), String> {
    let context = |error: io::Error| format!("running the C compiler `{compiler}`: {error}");
    let mut running = Command::new(compiler)
        .args(["-O2", "-fPIC", "-shared", "-x", "c", "-", "-o"])
        .arg(into)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(context)?;
    // If the compiler exits early, its stderr explains more than the write error.
    let written = running
        .stdin
        .take()
        .map(|mut input| input.write_all(SOURCE.as_bytes()));
    let done = running.wait_with_output().map_err(context)?;
    if done.status.success() && matches!(written, Some(Ok(()))) {
        return Ok(());
    }
    Err(format!(
        "the C compiler `{compiler}` failed with {}: {}",
        done.status,
        String::from_utf8_lossy(&done.stderr)
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    fn names(folder: &Path) -> Vec<String> {
        let entries = fs::read_dir(folder).unwrap();
        let name = |entry: io::Result<fs::DirEntry>| entry.unwrap().file_name().into_string();
        entries.map(|entry| name(entry).unwrap()).collect()
    }

    #[test]
    fn many_builds_at_once_leave_one_library() {
        let folder = tempfile::tempdir().unwrap();
        let built: Vec<_> = thread::scope(|scope| {
            let threads: Vec<_> = (0..4)
                .map(|_| scope.spawn(|| build(COMPILER, folder.path()).unwrap()))
                .collect();
            threads.into_iter().map(|one| one.join().unwrap()).collect()
        });
        assert!(built.iter().all(|path| *path == built[0]));
        assert_eq!(names(folder.path()).len(), 1);
        assert!(fs::read(&built[0]).unwrap().starts_with(b"\x7fELF"));
        // A cached library needs no compiler.
        assert_eq!(build("no-such-compiler", folder.path()).unwrap(), built[0]);
    }

    #[test]
    fn a_compiler_that_fails_leaves_nothing_and_is_named() {
        let folder = tempfile::tempdir().unwrap();
        for compiler in ["no-such-compiler", "false"] {
            let error = build(compiler, folder.path()).unwrap_err();
            assert!(error.contains(compiler), "{error}");
        }
        assert_eq!(names(folder.path()), [""; 0]);
    }

    #[test]
    fn the_library_is_where_it_can_be_written_and_loaded() {
        let folder = tempfile::tempdir().unwrap();
        let beside = tempfile::tempdir().unwrap();
        let in_folder = |found: PathBuf| found.parent() == Some(folder.path());
        assert!(!in_folder(
            library(Some(beside.path()), folder.path()).unwrap()
        ));
        let nowhere = Path::new("/no/such/folder");
        assert!(in_folder(library(Some(nowhere), folder.path()).unwrap()));
        for name in ["a b", "a:b"] {
            let odd = folder.path().join(name);
            fs::create_dir(&odd).unwrap();
            let error = library(None, &odd).unwrap_err();
            assert!(error.contains(name), "{error}");
        }
    }

    #[test]
    fn a_shift_never_wraps_around() {
        assert_eq!(Shift::None.nanos(), 0);
        assert_eq!(Shift::Ahead(Duration::from_micros(1)).nanos(), 1_000);
        assert_eq!(
            Shift::Behind(Duration::from_secs(1)).nanos(),
            -1_000_000_000
        );
        assert_eq!(Shift::Ahead(Duration::MAX).nanos(), i64::MAX);
        assert_eq!(Shift::Behind(Duration::MAX).nanos(), -i64::MAX);
    }

    #[test]
    fn each_shift_is_written_to_the_inactive_slot() {
        let folder = tempfile::tempdir().unwrap();
        let clock = WallClock::set_up(folder.path()).unwrap();
        for count in 1..=600_u64 {
            let before = fs::read(&clock.path).unwrap();
            clock
                .shift(Shift::Ahead(Duration::from_nanos(count)))
                .unwrap();
            let after = fs::read(&clock.path).unwrap();
            let slot = |bytes: &[u8], of: u8| {
                let from = usize::from(of % 2) * 8;
                u64::from_ne_bytes(bytes[from..from + 8].try_into().unwrap())
            };
            assert_eq!(after.len(), 24);
            assert_eq!(after[16], before[16].wrapping_add(1));
            assert_eq!(slot(&after, after[16]), count);
            assert_eq!(slot(&after, before[16]), slot(&before, before[16]));
        }
    }
}
