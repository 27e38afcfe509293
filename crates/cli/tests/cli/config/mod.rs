//! Configuration as users write it, from the command line to the masters.

mod connections;
mod environment;
mod groups;
mod input;
mod output;
mod periods;

use std::path::Path;

use crate::support::Said;

/// Runs a script in `folder`, with the command on the PATH and no variables but `QUORUMLOCK_MASTERS` and `URL`.
fn shell(folder: impl AsRef<Path>, masters: &str, script: &str) -> Said {
    let bin = Path::new(env!("CARGO_BIN_EXE_quorumlock"))
        .parent()
        .unwrap();
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
    let mut command = crate::support::program("bash");
    command.current_dir(folder).env_clear();
    command.envs([
        ("PATH", &*path),
        ("QUORUMLOCK_MASTERS", masters),
        ("URL", masters),
    ]);
    crate::support::output(command, ["-c", script])
}

#[track_caller]
fn assert_says(said: &Said, status: i32, part: &str) {
    assert!(
        said.expect(status).err.contains(part),
        "no {part:?} in {said:?}"
    );
}
