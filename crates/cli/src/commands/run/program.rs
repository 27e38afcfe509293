//! Looks up COMMAND as a shell would, before acquiring, so that a typo fails without waiting.
//! Explains why a file that was found could not be executed.

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, access};

use super::warden::Program;
use crate::output::names;

/// Used where PATH is not set.
const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// Why COMMAND cannot be run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Missing {
    NotFound,
    NotExecutable,
}

/// Finds the file that COMMAND names.
pub(super) fn find(argv: &[OsString], path: Option<&OsStr>) -> Result<Program, Missing> {
    let name = argv
        .first()
        .filter(|name| !name.is_empty())
        .ok_or(Missing::NotFound)?;
    let found = |path: PathBuf| Program {
        path: path.into_os_string(),
        argv: argv.to_vec(),
    };
    if name.as_bytes().contains(&b'/') {
        return check_executable(Path::new(name)).map(|()| found(PathBuf::from(name)));
    }
    let mut missing = Missing::NotFound;
    for folder in std::env::split_paths(path.unwrap_or(OsStr::new(DEFAULT_PATH))) {
        // An empty entry means the current folder, and must not turn into a search of PATH by exec.
        let candidate = if folder.as_os_str().is_empty() {
            Path::new(".").join(name)
        } else {
            folder.join(name)
        };
        match check_executable(&candidate) {
            Ok(()) => return Ok(found(candidate)),
            Err(Missing::NotExecutable) => missing = Missing::NotExecutable,
            Err(Missing::NotFound) => {}
        }
    }
    Err(missing)
}

fn check_executable(path: &Path) -> Result<(), Missing> {
    match std::fs::metadata(path) {
        Ok(metadata) if metadata.is_file() && access(path, Access::EXEC_OK).is_ok() => Ok(()),
        Ok(_) => Err(Missing::NotExecutable),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Err(Missing::NotExecutable),
        Err(_) => Err(Missing::NotFound),
    }
}

/// The cause of a failed exec, where the system's error is about another file than COMMAND.
pub(super) fn explain(program: &Program, error: &io::Error) -> Option<String> {
    let path = Path::new(&program.path);
    check_executable(path).ok()?;
    let name = names::show_path(path);
    let line = shebang(path).unwrap_or_default();
    let mut words = line.split(|byte| b" \t".contains(byte));
    if let Some(interpreter) = words.find(|word| !word.is_empty())
        && let Err(missing) = check_executable(Path::new(OsStr::from_bytes(interpreter)))
    {
        if interpreter.ends_with(b"\r") {
            return explain_crlf(program);
        }
        let fault = match missing {
            Missing::NotFound => "was not found",
            Missing::NotExecutable => "is not executable",
        };
        let interpreter = names::show(interpreter);
        return Some(format!(
            "the interpreter \"{interpreter}\" of \"{name}\" {fault}"
        ));
    }
    (error.kind() == ErrorKind::NotFound).then(|| {
        format!(
            "\"{name}\" exists, but a dynamic loader or interpreter that it needs was not found"
        )
    })
}

/// Says so if the `#!` line of COMMAND ends with a carriage return.
pub(super) fn explain_crlf(program: &Program) -> Option<String> {
    let path = Path::new(&program.path);
    let name = names::show_path(path);
    shebang(path)?.ends_with(b"\r").then(|| format!("the #! line of \"{name}\" has a Windows line end (CRLF); convert the file, for example with dos2unix"))
}

/// What follows `#!` on a script's first line.
fn shebang(path: &Path) -> Option<Vec<u8>> {
    /// Linux reads 256 bytes of the line, and other systems a little more.
    const LIMIT: u64 = 4096;
    let (file, mut start) = (std::fs::File::open(path).ok()?, Vec::new());
    file.take(LIMIT).read_to_end(&mut start).ok()?;
    let line = start.split(|byte| *byte == b'\n').next()?;
    Some(line.strip_prefix(b"#!")?.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(name: &str, path: &str, expected: Result<&str, Missing>) {
        let found = find(&[OsString::from(name)], Some(OsStr::new(path)));
        assert_eq!(
            found.map(|program| program.path),
            expected.map(OsString::from),
            "{name} in {path}"
        );
    }

    #[test]
    fn commands_are_found_as_a_shell_finds_them() {
        check("sh", "/nowhere:/bin", Ok("/bin/sh"));
        check("/bin/sh", "", Ok("/bin/sh"));
        check("sh", "/nowhere", Err(Missing::NotFound));
        check("", "/bin", Err(Missing::NotFound));
        check("/etc", "", Err(Missing::NotExecutable));
        check("/etc/passwd", "", Err(Missing::NotExecutable));
        check("passwd", "/etc", Err(Missing::NotExecutable));
        check("/bin/sh/x", "", Err(Missing::NotFound));
    }
}
