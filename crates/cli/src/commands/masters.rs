//! `quorumlock masters`: throwaway masters on this machine.

use std::path::{Path, PathBuf};

use quorumlock_masters::local::{self, LocalError, LocalMaster, Role, Started};
use serde_json::{Value, json};

use crate::args::Masters;
use crate::client::settings;
use crate::output::failure::Failure;
use crate::output::names;
use crate::output::render::Answer;
use crate::sys::exit::Exit;

/// Default number of masters; tolerates two failures.
const COUNT: usize = 5;

/// The servers of a Sentinel group; empty for independent masters.
type Servers = [(Role, LocalMaster)];

pub(crate) fn masters(action: &Masters) -> Result<Answer, Failure> {
    match action {
        Masters::Start {
            count,
            sentinel,
            dir,
        } => start(*count, *sentinel, dir.as_deref()).map_err(Failure::for_eval),
        Masters::Stop { dir } => stop(dir.as_deref()),
        Masters::Status { dir } => status(dir.as_deref()),
        Masters::Maintain(_) => Err(Failure::usage("this subcommand needs masters to talk to")),
    }
}

/// Standard output carries only the shell code for `eval`.
fn start(count: Option<u16>, sentinel: bool, dir: Option<&Path>) -> Result<Answer, Failure> {
    let wanted = count.map(usize::from);
    let started = if sentinel {
        local::start_sentinel(dir)
    } else {
        local::start(wanted.unwrap_or(COUNT), dir)
    };
    let started = started.map_err(local_failure)?;
    let servers = local::group_servers(dir).map_err(local_failure)?;
    let mut headline = headline(&started, &servers);
    let ignored = match wanted {
        Some(wanted) if wanted != started.masters.len() || !servers.is_empty() => {
            Some(format!("--count {wanted}"))
        }
        _ => (sentinel && servers.is_empty()).then(|| "--sentinel".to_owned()),
    };
    if let Some(option) = ignored {
        headline.push_str(&format!(
            "; {option} is ignored while they run: use `quorumlock masters stop` first, or another --dir"
        ));
    }
    Ok(Answer {
        text: format!("{}{}", export(&started.masters), unset_file()),
        note: format!("{headline}\n{}", table(&started.masters, &servers)),
        json: Some(to_json(&started.masters, &servers, started.dir)),
        ..Answer::only(Exit::Done)
    })
}

fn headline(started: &Started, servers: &Servers) -> String {
    let what = describe(&started.masters, servers);
    let dir = names::show_path(&started.dir);
    let revived = started.revived.len();
    let (was, it) = if revived == 1 {
        ("was", "it")
    } else {
        ("were", "them")
    };
    match revived {
        _ if started.fresh => format!("{what} started in {dir}"),
        0 => format!("{what} already running in {dir}; nothing was started"),
        _ if !servers.is_empty() => {
            format!("{what} in {dir}: {revived} had died and {was} restarted")
        }
        _ => format!(
            "{what} in {dir}: {revived} had died and {was} restarted empty; \
             clients quarantine {it} for 60s"
        ),
    }
}

fn describe(masters: &[LocalMaster], servers: &Servers) -> String {
    match (masters.len(), servers.len()) {
        (1, 0) => "1 master".to_owned(),
        (count, 0) => format!("{count} masters"),
        (_, count) => format!("a Sentinel group of {count} servers"),
    }
}

fn stop(dir: Option<&Path>) -> Result<Answer, Failure> {
    let servers = local::group_servers(dir).map_err(local_failure)?;
    let stopped = local::stop(dir).map_err(local_failure)?;
    let text = match stopped.len() {
        0 => "no masters were running".to_owned(),
        _ => format!("{} stopped", describe(&stopped, &servers)),
    };
    // Keep standard output empty, in case it is passed to `eval`.
    Ok(Answer {
        text: String::new(),
        note: text,
        json: Some(to_json(&stopped, &servers, folder_or_default(dir))),
        ..Answer::only(Exit::Done)
    })
}

fn status(dir: Option<&Path>) -> Result<Answer, Failure> {
    let masters = local::status(dir).map_err(local_failure)?;
    let servers = local::group_servers(dir).map_err(local_failure)?;
    let text = if masters.is_empty() {
        format!(
            "no masters were started in {}",
            names::show_path(&folder_or_default(dir))
        )
    } else {
        format!("{}\n{}", table(&masters, &servers), export(&masters))
    };
    Ok(Answer {
        text,
        note: String::new(),
        json: Some(to_json(&masters, &servers, folder_or_default(dir))),
        ..Answer::only(Exit::Done)
    })
}

fn local_failure(error: LocalError) -> Failure {
    Failure::new("masters", Exit::Other, error.to_string())
}

fn folder_or_default(dir: Option<&Path>) -> PathBuf {
    dir.map_or_else(local::default_dir, Path::to_owned)
}

/// Shell code that sets the list of masters. Dead ones stay, since a shorter list changes the quorum.
fn export(masters: &[LocalMaster]) -> String {
    let urls: Vec<&str> = masters.iter().map(|master| master.url.as_str()).collect();
    let urls = urls.join(",");
    // An unquoted `?` is a pattern to the shell.
    let quote = if urls.contains('?') { "'" } else { "" };
    format!("export QUORUMLOCK_MASTERS={quote}{urls}{quote}")
}

/// Shell code that unsets `QUORUMLOCK_MASTERS_FILE` if it is set, since it conflicts with the export.
fn unset_file() -> &'static str {
    match settings::variable("QUORUMLOCK_MASTERS_FILE") {
        Some(_) => "\nunset QUORUMLOCK_MASTERS_FILE",
        None => "",
    }
}

fn table(masters: &[LocalMaster], servers: &Servers) -> String {
    let line = |name: String, server: &LocalMaster| {
        format!(
            "  {name}  {}  {}  pid {}",
            server.url,
            state(server),
            server.pid
        )
    };
    let lines: Vec<String> = if servers.is_empty() {
        let numbered = (1_usize..).zip(masters);
        numbered
            .map(|(number, master)| line(number.to_string(), master))
            .collect()
    } else {
        let named = |(role, server): &(Role, _)| line(format!("{:8}", role_name(*role)), server);
        servers.iter().map(named).collect()
    };
    lines.join("\n")
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Primary => "primary",
        Role::Replica => "replica",
        Role::Sentinel => "sentinel",
        _ => "unknown",
    }
}

fn state(master: &LocalMaster) -> &'static str {
    match (master.alive, master.answering) {
        (true, true) => "running",
        (true, false) => "silent",
        (false, _) => "dead",
    }
}

fn to_json(masters: &[LocalMaster], servers: &Servers, dir: PathBuf) -> Value {
    let server = |(role, server): &(Role, LocalMaster)| json!({"role": role_name(*role), "url": server.url, "pid": server.pid, "state": state(server)});
    let master = |(index, master): (usize, &LocalMaster)| {
        let mut entry =
            json!({"index": index, "url": master.url, "pid": master.pid, "state": state(master)});
        if !servers.is_empty() {
            entry["servers"] = servers.iter().map(server).collect();
        }
        entry
    };
    json!({
        "masters": masters.iter().enumerate().map(master).collect::<Vec<_>>(),
        "dir": dir.to_string_lossy(),
    })
}
