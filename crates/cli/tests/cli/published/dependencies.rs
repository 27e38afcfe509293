//! No dependency needs a newer Rust than our MSRV.

use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;

/// A tool's output, when run in this package's directory.
fn stdout_of(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).output().unwrap();
    let why = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {args:?}: {why}");
    String::from_utf8(output.stdout).unwrap()
}

/// `1.100` equals `1.100.0`. A package without an MSRV accepts any version.
fn version(package: &Value) -> Vec<u32> {
    let text = package["rust_version"].as_str().unwrap_or("0");
    let mut parts: Vec<u32> = text.split('.').map(|part| part.parse().unwrap()).collect();
    parts.resize(3, 0);
    parts
}

#[test]
fn no_dependency_asks_for_a_newer_rust_than_we_do() {
    let versions = stdout_of("rustc", &["--version", "--verbose"]);
    let host = versions
        .lines()
        .find_map(|line| line.strip_prefix("host: "));
    let args = [
        "metadata",
        "--format-version",
        "1",
        "--locked",
        "--all-features",
    ];
    let args = [&args[..], &["--filter-platform", host.unwrap()]].concat();
    let metadata: Value = serde_json::from_str(&stdout_of(env!("CARGO"), &args)).unwrap();
    let ids = |value: &Value| -> Vec<String> {
        let ids = value.as_array().unwrap().iter();
        ids.map(|id| id.as_str().unwrap().to_owned()).collect()
    };
    let members = ids(&metadata["workspace_members"]);
    let packages = metadata["packages"].as_array().unwrap();
    let package = |id: &str| packages.iter().find(|package| package["id"] == id).unwrap();
    let ours = version(package(&members[0]));
    assert!(ours > vec![1, 0, 0], "{ours:?}");

    let nodes = metadata["resolve"]["nodes"].as_array().unwrap();
    let (mut open, mut seen, mut newer) = (members, BTreeSet::new(), Vec::new());
    while let Some(id) = open.pop() {
        if !seen.insert(id.clone()) {
            continue;
        }
        if version(package(&id)) > ours {
            newer.push(id.clone());
        }
        let node = nodes.iter().find(|node| node["id"] == id.as_str()).unwrap();
        let is_built = |dependency: &&Value| {
            let kinds = dependency["dep_kinds"].as_array().unwrap();
            kinds.iter().any(|kind| kind["kind"] != "dev")
        };
        let built = node["deps"].as_array().unwrap().iter().filter(is_built);
        open.extend(built.map(|built| built["pkg"].as_str().unwrap().to_owned()));
    }
    assert!(seen.len() > 30, "only {} crates were looked at", seen.len());
    assert!(
        newer.is_empty(),
        "these ask for more than {ours:?}: {newer:#?}"
    );
}
