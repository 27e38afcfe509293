//! An application's own features of rustls and redis-rs, which no build of this workspace has.

use super::{certificates, localhost};
use quorumlock_masters::Server;
use std::process::Command;

const PROGRAM: &str = r#"
fn main() {
    let url = std::env::args().nth(1).unwrap();
    let redlock = quorumlock::blocking::Redlock::connect([url]).unwrap();
    match redlock.lock("a").while_held(|_| ()) {
        Ok(()) => println!("locked"),
        Err(error) => println!("{error}"),
    }
}
"#;

#[test]
#[ignore = "long"]
fn the_manuals_provider_and_the_features_of_redis_rs_take_effect() {
    let root = env!("CARGO_MANIFEST_DIR");
    let project = tempfile::tempdir().unwrap();
    let target = format!("{root}/target/applications");
    let cargo = |line: &str, more: &[&str]| {
        let mut command = Command::new(env!("CARGO"));
        command.args(line.split(' ')).args(more);
        command.env("CARGO_TARGET_DIR", &target);
        let output = command.current_dir(&project).output().unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{line}: {said}");
        assert!(!said.contains("deprecated"), "{line}: {said}");
    };

    let (files, _) = certificates(project.path());
    let server = Server::builder().tls(files.clone()).start().unwrap();
    let lock = |url: String| {
        let mut program = Command::new(format!("{target}/debug/tls-application"));
        let output = program.arg(url).env("SSL_CERT_FILE", &files.ca).output();
        String::from_utf8(output.unwrap().stdout).unwrap()
    };

    let add_provider = "add rustls@0.23";
    let manual = include_str!("../../../docs/configuration.md");
    assert!(manual.contains(&format!("`cargo {add_provider}`")));
    cargo("init --vcs none --name tls-application", &[]);
    std::fs::write(project.path().join("src/main.rs"), PROGRAM).unwrap();
    cargo("add -F tls --path", &[root]);
    cargo(add_provider, &[]);
    cargo("build", &[]);
    assert_eq!(lock(localhost(&server)), "locked\n");

    // The certificate does not name the server's address.
    cargo(
        "add redis@1 --no-default-features -F tls-rustls-insecure",
        &[],
    );
    cargo("build", &[]);
    let by_address = localhost(&server).replace("localhost", "127.0.0.1");
    assert!(lock(by_address.clone()).contains("not valid for name"));
    assert_eq!(lock(by_address + "/#insecure"), "locked\n");

    // The compiled-in authorities replace the system's.
    cargo("add redis -F tls-rustls-webpki-roots", &[]);
    cargo("build", &[]);
    assert!(lock(localhost(&server)).contains("unknown authority"));
}
