//! Faults of one kind can need different remedies. Those for certificates are tested with TLS.

use std::io::{Read, Write};
use std::net::TcpListener;

use quorumlock_masters::Server;

use super::{PATIENT, ask};

#[track_caller]
fn assert_remedy(url: &str, remedy: &str) {
    let report = ask(url, PATIENT, "doctor --json").json();
    let mut findings = report["findings"].as_array().unwrap().iter();
    let finding = findings.find(|it| it["check"] == "reachable").unwrap();
    assert!(
        finding["mend"].as_str().unwrap().starts_with(remedy),
        "{finding}"
    );
}

#[test]
fn a_missing_password_and_a_missing_hash_tag_get_their_remedies() {
    let server = Server::builder().password("s3cret").start().unwrap();
    let address = server.address();
    for (url, remedy) in [
        ("redis://HOST", "Put valid credentials"),
        (
            "redis+sentinel://HOST/locks?replicas=2",
            "Put the Sentinels'",
        ),
        ("redis+cluster://HOST?replicas=2", "Give every client"),
    ] {
        assert_remedy(&url.replace("HOST", &address.to_string()), remedy);
    }
}

/// A real server is in protected mode only for clients on other hosts.
#[test]
fn protected_mode_gets_its_remedy_also_on_a_sentinel() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            // To close with an unread request would reset the connection.
            drop(stream.read(&mut [0; 4096]));
            drop(stream.write_all(b"-DENIED Redis is running in protected mode. More.\r\n"));
        }
    });

    assert_remedy(&format!("redis://{address}"), "Set a password");
    let sentinel = format!("redis+sentinel://{address}/locks?replicas=2");
    assert_remedy(&sentinel, "Set a password");
}
