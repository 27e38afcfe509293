//! Starts, identifies and stops the server processes of one state directory.

use std::ffi::OsString;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use procfs_core::FromRead;
use procfs_core::process::Stat;
use rustix::process::{Pid, Signal, kill_process};

use super::LocalMaster;
use super::error::LocalError;
use super::group;
use super::state::{Identity, Record, State};
use crate::clock::{eventually, poll};
use crate::ports::free_port;
use crate::resp::Reply;
use crate::start::tail;
use crate::wire::Wire;

const START_TIMEOUT: Duration = Duration::from_secs(20);
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// Older Redis versions lack commands that locks need. Every Valkey version has them.
const MIN_VERSION: (u32, u32) = (6, 0);

/// Rejects a server binary that is too old. An unknown version is accepted.
pub(super) fn refuse_old(program: &Path) -> Result<(), LocalError> {
    let printed = Command::new(program)
        .arg("--version")
        .stdin(Stdio::null())
        .output()
        .map_err(LocalError::io(program))?;
    let printed = String::from_utf8_lossy(&printed.stdout);
    let version = printed.strip_prefix("Redis server v=").unwrap_or_default();
    let version = version.split(' ').next().unwrap_or_default();
    let mut parts = version.split('.').map_while(|part| part.parse().ok());
    match (parts.next(), parts.next()) {
        (Some(major), Some(minor)) if (major, minor) < MIN_VERSION => Err(LocalError::TooOld {
            program: program.to_owned(),
            version: version.to_owned(),
        }),
        _ => Ok(()),
    }
}

/// Starts `count` servers, saving the state before and after each. Rolls back on error.
pub(super) fn start(dir: &Path, mut state: State, count: usize) -> Result<State, LocalError> {
    state.write(dir)?;
    let mut started = (0..count).try_for_each(|_| start_one(dir, &mut state));
    started = started.and_then(|()| match state.is_group() {
        true => group::prepare(&state),
        false => (state.masters.iter()).try_for_each(|master| declare_new(master.port)),
    });
    if let Err(error) = started {
        end(dir, &state)?;
        state.remove(dir)?;
        return Err(error);
    }
    Ok(state)
}

/// Tells clients by a blank marker that the server was never used, so that it needs no roll call.
///
/// A real marker would also fix the maximum TTL, which is left to the first client.
fn declare_new(port: u16) -> Result<(), LocalError> {
    let written = ask(port, &["SET", "quorumlock:member", ""]);
    written.map(drop).ok_or_else(|| LocalError::NotReady {
        port,
        log: "it refused a write".to_owned(),
    })
}

fn start_one(dir: &Path, state: &mut State) -> Result<(), LocalError> {
    // Another program can take the port before the server binds it, so try several.
    for last_try in (0..20).rev().map(|left| left == 0) {
        let port = free_port().ok_or_else(|| LocalError::NotReady {
            port: 0,
            log: "no free port".to_owned(),
        })?;
        let record = Record {
            port,
            process: None,
        };
        let home = record.home(dir);
        fs::create_dir_all(&home).map_err(LocalError::io(&home))?;
        state.masters.push(record);
        state.write(dir)?;
        let log = match launch(state, state.masters.len() - 1, &home)? {
            Ok(process) => {
                if let Some(record) = state.masters.last_mut() {
                    record.process = Some(process);
                }
                return state.write(dir);
            }
            Err(log) => log,
        };
        if last_try || !log.contains("Address already in use") {
            return Err(LocalError::NotReady {
                port,
                log: tail(&log),
            });
        }
        state.masters.pop();
        fs::remove_dir_all(&home).map_err(LocalError::io(&home))?;
    }
    Ok(())
}

/// Restarts the servers on `ports`. An error leaves the others running.
pub(super) fn revive(dir: &Path, state: &mut State, ports: &[u16]) -> Result<(), LocalError> {
    for index in 0..state.masters.len() {
        let record = &mut state.masters[index];
        if !ports.contains(&record.port) {
            continue;
        }
        let (port, home) = (record.port, record.home(dir));
        record.process = None;
        state.write(dir)?;
        fs::create_dir_all(&home).map_err(LocalError::io(&home))?;
        // Truncate the log, so that old errors are not attributed to this start.
        let log = home.join("log");
        fs::write(&log, "").map_err(LocalError::io(&log))?;
        let process = launch(state, index, &home)?.map_err(|log| LocalError::NotReady {
            port,
            log: tail(&log),
        })?;
        state.masters[index].process = Some(process);
        state.write(dir)?;
    }
    Ok(())
}

/// Starts one server as a daemon. The inner error is its log.
fn launch(
    state: &State,
    index: usize,
    home: &Path,
) -> Result<Result<Identity, String>, LocalError> {
    let (program, port) = (&state.program, state.masters[index].port);
    let log = home.join("log");
    let mut args: Vec<OsString> = [
        "--daemonize",
        "yes",
        "--bind",
        "127.0.0.1",
        "--save",
        "",
        "--appendonly",
        "no",
    ]
    .map(Into::into)
    .into();
    args.extend([
        "--port".into(),
        port.to_string().into(),
        "--dir".into(),
        home.into(),
        "--logfile".into(),
        (&log).into(),
    ]);
    args.extend(["--pidfile".into(), home.join("pid").into()]);
    let mut command = Command::new(program);
    if state.is_group() {
        command.args(group::arguments(state, index, home)?);
    }
    command
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let began = command.status().map_err(LocalError::io(program))?;
    let text = || fs::read_to_string(&log).unwrap_or_default();
    if !began.success() {
        return Ok(Err(format!(
            "{} failed with {began}\n{}",
            program.display(),
            text()
        )));
    }
    // `Some(None)` ends the wait early, because the port is taken.
    let up = poll(START_TIMEOUT, || match recognise(port, home) {
        Some(process) => Some(Some(process)),
        None => text().contains("Address already in use").then_some(None),
    });
    Ok(up.flatten().ok_or_else(text))
}

/// Identifies the server on `port`, provided that its working directory is `home`.
fn recognise(port: u16, home: &Path) -> Option<Identity> {
    let mut wire = Wire::connect(address(port), PROBE_TIMEOUT).ok()?;
    let info = wire.call(&["INFO", "server"]).ok()?.text();
    let field = |name| info.lines().find_map(|line| line.strip_prefix(name));
    let is_ours = match wire.call(&["CONFIG", "GET", "dir"]) {
        Ok(Reply::Array(dir)) => Path::new(&dir.get(1)?.text()) == home,
        // A Sentinel has no CONFIG.
        _ => Path::new(field("config_file:")?).parent() == Some(home),
    };
    if !is_ours {
        return None;
    }
    let pid: u32 = field("process_id:")?.parse().ok()?;
    Some(Identity {
        pid,
        started: start_time(pid)?,
    })
}

/// A server's reply as text, or `None` if it does not answer or reports an error.
pub(super) fn ask(port: u16, command: &[&str]) -> Option<String> {
    let mut wire = Wire::connect(address(port), PROBE_TIMEOUT).ok()?;
    Some(wire.call(command).ok()?.text())
}

/// The current status of every recorded server.
pub(super) fn statuses(dir: &Path, state: &State) -> Vec<LocalMaster> {
    state
        .masters
        .iter()
        .map(|record| status_of(dir, state, record))
        .collect()
}

fn status_of(dir: &Path, state: &State, record: &Record) -> LocalMaster {
    let process = record
        .process
        .clone()
        .or_else(|| recognise(record.port, &record.home(dir)));
    let alive = process.as_ref().is_some_and(is_alive);
    let answering = alive && ask(record.port, &["PING"]).is_some();
    LocalMaster {
        port: record.port,
        pid: process.map(|process| process.pid).unwrap_or_default(),
        url: format!("redis://{}", address(record.port)),
        program: state.program.clone(),
        alive,
        answering,
    }
}

/// Stops every recorded process whose PID has not been reused.
pub(super) fn end(dir: &Path, state: &State) -> Result<(), LocalError> {
    let found = state.masters.iter().filter_map(|record| {
        record
            .process
            .clone()
            .or_else(|| recognise(record.port, &record.home(dir)))
    });
    let processes: Vec<_> = found.filter(is_alive).collect();
    for process in &processes {
        signal(process, Signal::TERM);
    }
    for process in &processes {
        if !eventually(STOP_TIMEOUT, || !is_alive(process)) {
            signal(process, Signal::KILL);
        }
        if !eventually(STOP_TIMEOUT, || !is_alive(process)) {
            return Err(LocalError::Stubborn { pid: process.pid });
        }
    }
    Ok(())
}

fn signal(process: &Identity, signal: Signal) {
    if let Some(pid) = i32::try_from(process.pid).ok().and_then(Pid::from_raw)
        && is_alive(process)
    {
        // This fails only if the process has already exited.
        let _ended_meanwhile = kill_process(pid, signal);
    }
}

fn is_alive(process: &Identity) -> bool {
    start_time(process.pid).as_ref() == Some(&process.started)
}

fn address(port: u16) -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, port))
}

/// A live process's start time: boot ID and field 22 of `/proc/PID/stat`, or else from `ps`.
fn start_time(pid: u32) -> Option<String> {
    if !cfg!(target_os = "linux") {
        let printed = Command::new("ps")
            .args(["-o", "lstart=", "-p", &pid.to_string()])
            .stdin(Stdio::null())
            .output()
            .ok()?;
        return Some(String::from_utf8_lossy(&printed.stdout).trim().to_owned())
            .filter(|text| !text.is_empty());
    }

    let stat = Stat::from_file(format!("/proc/{pid}/stat")).ok()?;
    if matches!(stat.state, 'Z' | 'X') {
        return None;
    }

    // The start time is in clock ticks since boot.
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    Some(format!("{}/{}", boot.trim(), stat.starttime))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_time_identifies_one_process() {
        let own = start_time(std::process::id()).unwrap();
        assert_eq!(start_time(std::process::id()).unwrap(), own);
        assert_eq!(start_time(u32::MAX), None);
        let reused_pid = Identity {
            pid: std::process::id(),
            started: "another boot/1".to_owned(),
        };
        assert!(!is_alive(&reused_pid));
        signal(&reused_pid, Signal::KILL);
    }
}
