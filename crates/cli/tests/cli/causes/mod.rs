//! `run`, `status` and `doctor` say what was observed on a group, and about which server.

mod agreement;
mod doctor;
mod remedies;
mod restricted;
mod unconfirmed;
mod unknown;

use quorumlock_masters::{Group, Server, eventually};

use crate::support::{Said, WAIT_LIMIT, default_timeouts, output, words};

/// Options under which a busy machine causes no timeouts, and no quarantine ends.
const PATIENT: &str = "--timeout 20s --connect-timeout 20s --max-ttl 10m";
/// For commands that wait out their timeouts.
const WAITING: &str = "--connect-timeout 2s --max-ttl 10m";

fn ask(url: &str, options: &str, line: &str) -> Said {
    let mut command = default_timeouts::on_urls(&[url.to_owned()]);
    command.args(words(options));
    output(command, words(line))
}

fn tell(server: &Server, line: &str) {
    server.command(&words(line)).unwrap();
}

/// Restarts a replica without its snapshot, so that it needs a full synchronization.
fn restart_empty(group: &Group, index: usize) {
    group[index].kill();
    std::fs::remove_file(group[index].folder().join("dump.rdb")).unwrap();
    group[index].restart();
    // The permissions of replicas and Sentinels are not stored.
    group.heal(index);
}

#[track_caller]
fn await_replication(server: &Server, is_ready: impl Fn(&str) -> bool) {
    let info = || server.command(&["INFO", "replication"]).unwrap().text();
    assert!(eventually(WAIT_LIMIT, || is_ready(&info())), "{}", info());
}
