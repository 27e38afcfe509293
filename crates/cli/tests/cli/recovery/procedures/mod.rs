//! The manual's procedures as printed, under the shipped ACL, while two teams keep locking.

#[cfg(feature = "tls")]
mod certificates;
mod forced_release;
mod full_masters;
mod incomplete_repairs;
mod list;
mod second_team;
mod shared_records;
mod small_masters;
mod workload;

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorumlock_masters::{Fleet, Server, ServerBuilder};
use serde_json::Value;

use super::Shell;
use crate::published::rights::published;

/// Long enough that a busy machine loses no lock.
const MAX_TTL: Duration = Duration::from_secs(4);

/// A server with the shipped users, and a copy of the service's user for the prefix `billing:`.
fn server() -> ServerBuilder {
    let billing = published("quorumlock").into_iter();
    Server::builder()
        .persistent()
        .args(["--user", "operator"])
        .args(published("operator"))
        .args(["--user", "quorumlock"])
        .args(published("quorumlock"))
        .args(["--user", "billing"])
        .args(billing.map(|rule| rule.replace("locks:", "billing:")))
}

fn start(count: usize) -> Fleet {
    Fleet::with(count, |_| server()).unwrap()
}

/// The shell of a user with the shipped password.
fn login(urls: &[String], user: &str, prefix: &'static str) -> Shell {
    let urls = urls.iter();
    let urls = urls.map(|url| url.replacen("//", &format!("//{user}:change-me@"), 1));
    let shell = Shell::new(urls.collect()).with("MAX_TTL", "4s");
    shell.with("PREFIX", prefix)
}

fn operator(urls: &[String]) -> Shell {
    login(urls, "operator", "locks:")
}

fn teams(urls: &[String]) -> [Shell; 2] {
    [
        login(urls, "quorumlock", "locks:"),
        login(urls, "billing", "billing:"),
    ]
}

/// The text under a heading of the manual.
fn section(page: &str, heading: &str) -> String {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let text = fs::read_to_string(docs.join(page)).unwrap();
    let (_, rest) = text.split_once(&format!("# {heading}\n")).unwrap();
    rest.split("\n#").next().unwrap().to_owned()
}

/// The arguments of each command that is printed under that heading, in order.
fn printed<const N: usize>(page: &str, heading: &str) -> [String; N] {
    let text = section(page, heading);
    let spans = text.split(['`', '\n']);
    let commands = spans.filter_map(|span| span.strip_prefix("quorumlock "));
    let commands = Vec::from_iter(commands.map(str::to_owned));
    commands.try_into().unwrap()
}

/// What `doctor` reports for this check, other than that all is well.
fn findings(shell: &Shell, check: &str) -> Vec<Value> {
    let report = shell.run("doctor --json").json();
    let all = report["findings"].as_array().unwrap().iter();
    let wanted = all.filter(|finding| finding["check"] == check && finding["level"] != "ok");
    wanted.cloned().collect()
}

/// The remedy of the first such finding.
#[track_caller]
fn remedy(shell: &Shell, check: &str) -> String {
    let findings = findings(shell, check);
    assert!(!findings.is_empty(), "doctor has no finding for {check}");
    findings[0]["mend"].as_str().unwrap().to_owned()
}
