//! The lines of the README and the guide add the library to a project that has old versions in its `Cargo.lock`.

use quorumlock_masters::Fleet;
use std::fs;
use std::path::Path;
use std::process::Command;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

const MANIFEST: &str = r#"
[package]
name = "old-project"
edition = "2021"

[workspace]

[dependencies]
redis = { version = "=0.27.6", default-features = false }
slab = "=0.4.9"
tokio = { version = "=1.40.0", features = ["macros", "rt-multi-thread"] }
"#;

/// Takes a lock, and reads its key through the project's own redis-rs.
const PROGRAM: &str = r#"
#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let url = std::env::args().nth(1).unwrap();
    let redlock = quorumlock::Redlock::connect([&url]).await?;
    let guard = redlock.lock("k").acquire().await?;

    let stored: String = redis::cmd("GET").arg("k").query(&mut redis::Client::open(url)?)?;
    assert_eq!(stored, guard.token());
    guard.release().await?;
    Ok(())
}
"#;

fn shell(project: &Path, line: &str) {
    let target = Path::new(env!("CARGO_TARGET_TMPDIR")).join("old-project");
    let output = Command::new("sh")
        .args(["-c", line])
        .current_dir(project)
        .env("CARGO_TARGET_DIR", target)
        .env("CARGO_PROFILE_DEV_DEBUG", "0")
        .env("ROOT", ROOT)
        .output()
        .unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{line}\n{said}");
}

/// Writes a project whose manifest allows newer versions than its lock file has.
fn create(project: &Path) {
    fs::create_dir(project.join("src")).unwrap();
    fs::write(project.join("src/main.rs"), PROGRAM).unwrap();
    fs::write(project.join("Cargo.toml"), MANIFEST).unwrap();
    shell(project, "cargo generate-lockfile");
    fs::write(project.join("Cargo.toml"), MANIFEST.replace("\"=", "\"")).unwrap();
}

fn line_of(page: &str, start: &str) -> String {
    let text = fs::read_to_string(Path::new(ROOT).join(page)).unwrap();
    let line = text.lines().find(|line| line.starts_with(start));
    line.unwrap().to_owned()
}

/// The git URL installs `HEAD`, without uncommitted changes.
#[test]
#[ignore = "long; needs git"]
fn the_manual_installs_by_path_and_by_git_url() {
    let fleet = Fleet::start(1);

    let by_path = line_of("README.md", "cargo add --path").replace("../quorumlock", r#""$ROOT""#);
    let by_url = line_of("docs/introduction.md", "cargo add --git");
    // The guide gives this remedy for a conflict with an old lock file.
    let by_url = by_url.replace("URL", r#""file://$ROOT""#) + " || cargo update";

    for line in [by_path, by_url] {
        let project = tempfile::tempdir().unwrap();
        create(project.path());

        shell(project.path(), &line);
        shell(project.path(), &format!("cargo run -- {}", fleet[0].url()));
    }
}
