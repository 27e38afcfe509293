//! Starting, inspecting, pausing, killing and restarting real servers.

use std::assert_matches;
use std::process::{Command, Stdio};
use std::time::Duration;

use quorumlock_masters::{
    ClientProcess, CommandError, Flavour, Fleet, Reply, Server, StartError, Stopwatch, eventually,
    say,
};

const SOON: Duration = Duration::from_secs(10);

fn alive(pid: u32) -> bool {
    let state = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    !state.is_empty() && !state.contains(") Z ")
}

#[test]
fn a_server_answers_and_leaves_nothing() {
    let server = Server::start();
    let key: &[u8] = b"\x00\xff\r\n {tag}";
    assert!(server.url().starts_with("redis://127.0.0.1:"));
    assert_eq!(
        server
            .command(&[b"SET".as_slice(), key, b"v\x00", b"PX", b"60000"])
            .unwrap(),
        Reply::ok()
    );
    assert_eq!(server.get(key).unwrap(), b"v\x00");
    assert!(server.exists(key) && !server.exists("other"));
    assert!(server.pttl(key).unwrap() > Duration::from_secs(50));
    assert_eq!(server.pttl("other"), None);
    assert_eq!(server.keys(), [key]);
    assert!(server.log().contains("Ready to accept"));
    assert_matches!(server.command(&["NOSUCH"]), Err(CommandError::Server(text)) if text.starts_with("ERR unknown"));
    let (pid, folder) = (server.pid(), server.folder().to_owned());
    assert!(alive(pid) && folder.is_dir());
    drop(server);
    assert!(!alive(pid) && !folder.exists());
}

#[test]
fn a_paused_server_is_silent_and_comes_back() {
    let server = Server::start();
    server.pause();
    assert!(server.is_running());
    let mut wire =
        quorumlock_masters::Wire::connect(server.address(), Duration::from_millis(100)).unwrap();
    assert_matches!(wire.call(&["PING"]), Err(CommandError::Io(_)));
    server.resume();
    assert_eq!(server.command(&["PING"]).unwrap().text(), "PONG");
    server.pause();
    server.kill();
    assert!(!server.is_running());
}

#[test]
fn a_restart_keeps_the_port_and_forgets_unless_persistent() {
    for (builder, kept) in [
        (Server::builder(), false),
        (
            Server::builder()
                .persistent()
                .args(["--appendfsync", "always"]),
            true,
        ),
    ] {
        let server = builder.start().unwrap();
        let (port, pid) = (server.port(), server.pid());
        server.command(&["SET", "k", "v"]).unwrap();
        server.kill();
        server.kill();
        assert!(server.command(&["PING"]).is_err());
        server.restart();
        assert_eq!(server.port(), port);
        assert_ne!(server.pid(), pid);
        assert_eq!(server.exists("k"), kept);
        server.shutdown();
        assert!(!server.is_running());
    }
}

#[test]
fn settings_reach_the_server() {
    let server = Server::builder()
        .password("s3cret")
        .args(["--maxmemory", "1mb"])
        .unix_socket()
        .start()
        .unwrap();
    assert!(server.url().contains(":s3cret@"));
    assert!(
        server
            .command(&["CONFIG", "GET", "maxmemory"])
            .unwrap()
            .text()
            .contains("1048576")
    );
    assert!(server.socket().unwrap().exists());
    let mut wire = quorumlock_masters::Wire::connect(server.address(), SOON).unwrap();
    assert_matches!(wire.call(&["GET", "k"]), Err(CommandError::Server(text)) if text.starts_with("NOAUTH"));
}

#[test]
fn a_server_that_cannot_start_says_why() {
    let error = Server::builder()
        .args(["--no-such-setting", "1"])
        .start()
        .unwrap_err();
    assert_matches!(&error, StartError::NotReady(log) if log.contains("no-such-setting"), "{error}");
    let taken = Server::start();
    let error = Server::builder().port(taken.port()).start().unwrap_err();
    assert_matches!(error, StartError::PortTaken(port) if port == taken.port(), "{error}");
    let error = Server::builder()
        .flavour(Flavour::Path("/no/such/server".into()))
        .start()
        .unwrap_err();
    assert_matches!(error, StartError::NoProgram(_), "{error}");
}

fn assert_starts(flavour: Flavour, version: &str) {
    let server = Server::builder().flavour(flavour).start().unwrap();
    let info = server.command(&["INFO", "server"]).unwrap().text();
    assert!(info.contains(version), "{info}");
    server.pause();
    server.kill();
    assert!(!server.is_running());
}

#[test]
fn starts_the_installed_server() {
    assert_starts(Flavour::Redis, "redis_version:");
}

#[test]
#[ignore = "needs redis-8"]
fn starts_redis_8() {
    assert_starts(Flavour::Redis8, "redis_version:8.");
}

#[test]
#[ignore = "needs valkey-9"]
fn starts_valkey_9() {
    assert_starts(Flavour::Valkey9, "valkey_version:9.");
}

/// `QUORUMLOCK_TEST_SERVER` applies to a whole process, so each case runs this test in a child.
#[test]
fn a_variable_says_which_server_is_meant() {
    const CLIENT: &str = "QUORUMLOCK_TEST_SAYS_ITS_SERVER";
    if std::env::var_os(CLIENT).is_some() {
        match Server::builder().start() {
            Ok(server) => {
                let info = server.command(&["INFO", "server"]).unwrap().text();
                info.lines().for_each(say);
            }
            Err(error) => say(&error.to_string()),
        }
        return;
    }
    let check = |name: &str, expected: &str| {
        let variables = [("QUORUMLOCK_TEST_SERVER", name), (CLIENT, "1")];
        let own = "servers::a_variable_says_which_server_is_meant";
        let mut client = ClientProcess::start(own, &variables);
        let output: String = std::iter::from_fn(|| client.line()).collect();
        assert!(output.contains(expected), "{name}: {output}");
    };
    check("/no/such/server", "no server program");
    check("", "redis_version:");
    if Flavour::Redis8.available().is_some() {
        check("redis-8", "redis_version:8.");
    }
    if Flavour::Valkey9.available().is_some() {
        check("valkey-9", "valkey_version:9.");
    }
}

#[test]
fn a_monitor_has_seen_all_that_ran_before() {
    let server = Server::start();
    let monitor = server.monitor().unwrap();
    for round in 0..100 {
        server.command(&["SET", "k", &round.to_string()]).unwrap();
    }
    assert_eq!(monitor.lines_of("set").len(), 100);
    monitor.clear();
    assert!(monitor.lines().is_empty());
    server.command(&["GET", "k"]).unwrap();
    assert_eq!(monitor.stop().len(), 1);
}

#[test]
fn a_fleet_knows_who_has_a_key() {
    let fleet = Fleet::start(5);
    let mut urls = fleet.urls();
    urls.sort();
    urls.dedup();
    assert_eq!(urls.len(), 5);
    fleet.assert_no_key("k", Duration::ZERO);
    fleet[1].command(&["SET", "k", "v"]).unwrap();
    fleet[3].command(&["SET", "k", "v"]).unwrap();
    fleet[4].kill();
    assert_eq!(fleet.holders("k"), [1, 3]);
    assert_eq!(fleet.total_keys(), 2);
    fleet[1].command(&["PEXPIRE", "k", "100"]).unwrap();
    let refused = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        fleet.assert_no_key("k", Duration::from_millis(200))
    }));
    let output = *refused.unwrap_err().downcast::<String>().unwrap();
    assert!(
        output.contains("server 3") && !output.contains("server 1"),
        "{output}"
    );
    fleet[3].kill();
    fleet.assert_no_key("k", Duration::from_secs(1));
}

#[test]
fn a_killed_test_process_leaves_no_server() {
    // The test starts itself as the process to kill.
    if std::env::var_os("QUORUMLOCK_TEST_CHILD").is_some() {
        let server = Server::start();
        std::fs::write(
            std::env::var_os("QUORUMLOCK_TEST_CHILD").unwrap(),
            server.pid().to_string(),
        )
        .unwrap();
        server.pause();
        assert!(!eventually(Duration::from_secs(60), || false));
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("pid");
    let mut child = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "servers::a_killed_test_process_leaves_no_server"])
        .env("QUORUMLOCK_TEST_CHILD", &file)
        .env("TMPDIR", folder.path())
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let mut pid = None;
    assert!(eventually(SOON, || {
        pid = std::fs::read_to_string(&file)
            .ok()
            .and_then(|text| text.parse().ok());
        pid.is_some()
    }));
    assert!(alive(pid.unwrap()));
    let watch = Stopwatch::start();
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(
        eventually(SOON, || !alive(pid.unwrap())),
        "alive after {:?}",
        watch.elapsed()
    );
    let left = || std::fs::read_dir(folder.path()).unwrap().count();
    assert!(eventually(SOON, || left() == 1), "only the file is left");
}

#[test]
fn the_fork_of_a_snapshot_ends_with_its_server() {
    let server = Server::start();
    for line in [
        "CONFIG SET rdb-key-save-delay 60000000",
        "SET a 1",
        "BGSAVE",
    ] {
        server.command(&Vec::from_iter(line.split(' '))).unwrap();
    }
    let log = server.log();
    let (_, rest) = log.split_once("saving started by pid ").unwrap();
    let fork = rest.lines().next().unwrap().parse().unwrap();
    assert!(alive(fork));
    drop(server);
    assert!(eventually(SOON, || !alive(fork)));
}
