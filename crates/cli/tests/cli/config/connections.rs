//! Certificates, slow connections, changing passwords, and servers that are not masters.

use std::time::Duration;

use quorumlock_masters::{Relay, Rule, Server, eventually};
use rustix::process::Signal;
use tempfile::tempdir;

use super::{assert_says, shell};
use crate::support::{JobOutput, Running, WAIT_LIMIT, bare, run, sentinel, words};

#[test]
fn the_connect_timeout_is_no_shorter_than_the_timeout() {
    let (server, folder) = (Server::start(), tempdir().unwrap());
    let relay = Relay::to(server.address());
    // A handshake takes two round trips.
    relay.answers(Rule::Delay(Duration::from_millis(600)));
    for (options, status) in [("", 69), ("--timeout 20s", 0), ("--connect-timeout 20s", 0)] {
        let script = format!("quorumlock run k -n --restarts off {options} -- true");
        shell(&folder, &relay.url(), &script).expect(status);
    }
}

#[test]
fn a_sentinel_is_named_and_ends_the_wait() {
    let folder = tempdir().unwrap();
    let server = sentinel(folder.path()).start().unwrap();
    for url in [server.url(), format!("{}/2", server.url())] {
        let said = shell(&folder, &url, "quorumlock run k --wait 30s --json -- true");
        assert_says(&said, 69, "it is a Sentinel");
        assert_eq!(said.report()["error"]["kind"], "unreachable");
    }
}

#[test]
fn a_holder_takes_a_new_password_from_the_masters_file() {
    let (server, folder) = (Server::start(), tempdir().unwrap());
    let file = folder.path().join("masters");
    // The server changes first, so the holder may be rejected before the file follows.
    let rotate = |password: &str| {
        let rule = format!(">{password}");
        server
            .command(&[
                "ACL", "SETUSER", "app", "reset", "on", &rule, "~*", "&*", "+@all",
            ])
            .unwrap();
        server.command(&["CLIENT", "KILL", "USER", "app"]).unwrap();
        std::fs::write(
            &file,
            format!("redis://app:{password}@{}", server.address()),
        )
        .unwrap();
    };
    rotate("first");
    let job_output = JobOutput::new(folder.path(), "witness");
    let mut command = bare();
    command.env("QUORUMLOCK_MASTERS_FILE", &file);
    let holder = Running::start(
        command,
        run(
            "k --ttl 5s --json",
            &job_output.script("echo held; sleep 6"),
        ),
    );
    job_output.expect("held");
    rotate("second");
    assert_eq!(holder.end().expect(0).report()["released"], true);
}

/// With `replicas=0` there is no return to the last known primary, which would hide a refused login.
#[test]
fn a_holder_takes_a_new_sentinel_password_from_the_masters_file() {
    let (server, folder) = (Server::start(), tempdir().unwrap());
    let sentinel = sentinel(folder.path()).start().unwrap();
    let tell = |server: &Server, line: &str| server.command(&words(line)).unwrap().text();
    let port = server.port();
    tell(&sentinel, &format!("SENTINEL MONITOR m 127.0.0.1 {port} 1"));
    let file = folder.path().join("masters");
    let rotate = |password: &str| {
        let login = format!("sentinel_username=app&sentinel_password={password}");
        let host = sentinel.address();
        std::fs::write(
            &file,
            format!("redis+sentinel://{host}/m?replicas=0&{login}"),
        )
        .unwrap();
        let rule = format!("ACL SETUSER app on resetpass >{password} +@all");
        tell(&sentinel, &rule);
        tell(&sentinel, "CLIENT KILL USER app");
    };
    rotate("first");
    let job_output = JobOutput::new(folder.path(), "witness");
    let mut command = bare();
    command.env("QUORUMLOCK_MASTERS_FILE", &file);
    let script = "trap 'exit 0' TERM; echo held; while :; do sleep 0.05; done";
    let options = "k --ttl 1m --timeout 10s --json";
    let holder = Running::start(command, run(options, &job_output.script(script)));
    job_output.expect("held");
    rotate("second");
    tell(&server, "CLIENT KILL USER default");
    let is_back = || tell(&server, "CLIENT LIST").contains("name=quorumlock");
    assert!(eventually(WAIT_LIMIT, is_back));
    holder.signal(Signal::TERM);
    assert_eq!(holder.end().expect(0).report()["released"], true);
}

#[cfg(feature = "tls")]
#[test]
fn certificates_work_or_get_a_remedy() {
    let folder = tempdir().unwrap();
    // `plain` is a CA certificate, and its error message advises the options that `server` has.
    let script = "set -e
        new() { openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=$1 -keyout $1.key -out $1.crt ${@:2}; }
        new server -addext basicConstraints=critical,CA:FALSE -addext subjectAltName=DNS:localhost
        new nameless -addext basicConstraints=critical,CA:FALSE
        new plain; new client; cat client.crt client.key >both.pem";
    shell(&folder, "", script).expect(0);
    let [server, plain, nameless] = ["server", "plain", "nameless"].map(|name| {
        let files = quorumlock_masters::TlsFiles {
            cert: folder.path().join(format!("{name}.crt")),
            key: folder.path().join(format!("{name}.key")),
            ca: folder.path().join("client.crt"),
        };
        Server::builder()
            .tls(files)
            .args(["--tls-auth-clients", "yes"])
            .start()
            .unwrap()
    });

    let doctor = "quorumlock doctor --json --tls-ca server.crt --timeout 20s";
    let said = shell(&folder, &server.tls_url().unwrap(), doctor);
    assert!(said.out.contains("Give a certificate that"), "{said:?}");

    for (master, options, status, message) in [
        (&server, "--tls-cert client.crt --tls-key client.key", 0, ""),
        (&server, "--tls-cert both.pem", 0, ""),
        (&server, "", 69, "client certificate"),
        (
            &server,
            "--tls-cert plain.crt --tls-key plain.key",
            69,
            "client certificate",
        ),
        (&server, "--tls-cert client.crt", 2, "needs both"),
        (
            &server,
            "--tls-cert client.crt --tls-key plain.key",
            2,
            "another certificate",
        ),
        (&server, "--tls-ca client.key", 2, "not a PEM certificate"),
        (&server, "--tls-ca client.crt", 69, "unknown authority"),
        (
            &server,
            "--masters ${URL/rediss/redis} -n",
            69,
            "a TLS port needs rediss://",
        ),
        (&plain, "--tls-ca plain.crt", 69, "CA:FALSE"),
        (&nameless, "--tls-ca nameless.crt", 69, "no subjectAltName"),
    ] {
        let script = format!(
            "QUORUMLOCK_TLS_CA=server.crt quorumlock run k --timeout 20s {options} -- true"
        );
        assert_says(
            &shell(&folder, &master.tls_url().unwrap(), &script),
            status,
            message,
        );
    }
}
