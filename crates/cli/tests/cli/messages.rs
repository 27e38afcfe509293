//! Error messages name the cause and the remedy.

use std::io::Write as _;
use std::time::Duration;

use crate::support::{WAIT_LIMIT, bare, default_timeouts, on, on_urls, output, run, steal, words};
use quorumlock_masters::{Cluster, Fleet, Server, eventually};

#[test]
fn an_invalid_url_is_reported_with_its_part_and_line() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("masters");
    std::fs::write(
        &file,
        "# ours\nredis://127.0.0.1:1\n\nredis://127.0.0.1:99999\n",
    )
    .unwrap();
    let file = file.to_str().unwrap();
    let said = output(bare(), ["status", "k", "--masters-file", file]);
    assert!(
        said.expect(2).err.contains("its port is not a number"),
        "{said:?}"
    );
    let place = format!("(line 4 of {file})");
    assert!(said.err.contains(&place), "{said:?}");
    let twice = folder.path().join("twice");
    std::fs::write(&twice, "redis://127.0.0.1:1\nredis://127.0.0.1:1/2\n").unwrap();
    let said = output(
        bare(),
        ["status", "k", "--masters-file", twice.to_str().unwrap()],
    );
    assert!(
        said.expect(2).err.contains("master 1 is line 1 of"),
        "{said:?}"
    );
    assert!(said.err.contains("master 2 is line 2 of"), "{said:?}");
}

#[cfg(not(feature = "tls"))]
#[test]
fn a_tls_url_reports_the_missing_feature() {
    let said = output(
        on_urls(&["rediss://127.0.0.1:1".to_owned()]),
        words("status k"),
    );
    assert!(
        said.expect(2).err.contains("without its feature 'tls'"),
        "{said:?}"
    );
    assert!(!said.err.contains("not a URL"), "{said:?}");
}

#[cfg(not(feature = "study"))]
#[test]
fn study_reports_the_missing_feature() {
    for line in ["study", "study --help", "study run flush --seed 2"] {
        let said = output(bare(), words(line));
        let is_clear = said.expect(2).err.contains("without its feature 'study'");
        assert!(is_clear, "{line}: {said:?}");
    }
}

#[test]
fn a_missing_password_is_distinguished_from_a_missing_permission() {
    let server = Server::builder().password("s3cret").start().unwrap();
    let port = server.port();
    let said = output(
        on_urls(&[server.url().replace(":s3cret@", "")]),
        words("acquire k --ttl 9s --wait 9s"),
    );
    assert!(
        said.expect(69).err.contains("no password was given"),
        "{said:?}"
    );
    let rights = [
        "ACL", "SETUSER", "u", "on", ">pw", "~*", "&*", "+@all", "-select",
    ];
    server.command(&rights).unwrap();
    let url = format!("redis://u:pw@127.0.0.1:{port}/2");
    let said = output(on_urls(&[url]), words("acquire k --ttl 9s --wait 9s"));
    assert!(
        said.expect(69).err.contains("permission denied"),
        "{said:?}"
    );
    assert!(said.err.contains("'select'"), "{said:?}");
    assert!(!said.err.contains("no password was given"), "{said:?}");
}

#[test]
fn status_reports_a_key_without_expiry_on_a_majority() {
    let fleet = Fleet::start(3);
    output(on(&fleet), words("masters admit")).expect(0);
    let verdict = || {
        let said = output(on(&fleet), words("status k"));
        said.expect(0).out.lines().next().unwrap().to_owned()
    };
    fleet[0].command(&["SET", "k", "for ever"]).unwrap();
    assert_eq!(verdict(), "k: free");
    fleet[1].command(&["SET", "k", "for ever"]).unwrap();
    assert!(verdict().starts_with("k: not a lock"), "{}", verdict());
    let json = output(on(&fleet), words("status k --json")).json();
    assert_eq!(json["resources"][0]["verdict"], "not_a_lock");
}

/// Standard error is a full pipe, as when a log collector hangs.
#[test]
fn a_wait_times_out_although_stderr_is_blocked() {
    let fleet = Fleet::start(3);
    steal(&fleet, "k", Duration::from_secs(50));
    let (reader, writer) = std::io::pipe().unwrap();
    let mut full = writer.try_clone().unwrap();
    let filling = std::thread::spawn(move || full.write_all(&[b'x'; 1 << 20]));
    let mut command = on(&fleet);
    command.args(run("k --wait 6s", &["true"]));
    let mut child = command.stderr(writer).spawn().unwrap();
    let mut status = None;
    let ended = eventually(WAIT_LIMIT, || {
        status = child.try_wait().unwrap();
        status.is_some()
    });
    if !ended {
        child.kill().unwrap();
        child.wait().unwrap();
    }
    drop(reader);
    assert!(filling.join().unwrap().is_err());
    assert_eq!(status.and_then(|status| status.code()), Some(75));
}

#[test]
fn missing_dashes_before_the_command_get_a_hint() {
    let fleet = Fleet::start(1);
    for line in ["run nightly ./backup.sh --all", "run nightly"] {
        let said = output(on(&fleet), words(line));
        assert!(
            said.expect(2).err.contains("put -- before COMMAND"),
            "{said:?}"
        );
    }
}

#[test]
fn a_forced_release_says_whether_there_was_a_lock() {
    let fleet = Fleet::start(3);
    output(on(&fleet), words("masters admit")).expect(0);
    let said = output(on(&fleet), words("release k --force"));
    assert!(said.expect(0).err.contains("was not locked"), "{said:?}");
    let json = output(on(&fleet), words("release k --force --json"));
    assert_eq!(json.expect(0).json()["released"], false);
    output(on(&fleet), words("acquire k --ttl 1m")).expect(0);
    let json = output(on(&fleet), words("release k --force --json"));
    assert_eq!(json.expect(0).json()["released"], true);
}

#[test]
fn a_refused_extension_reports_a_missing_key_consistently() {
    let fleet = Fleet::start(1);
    let said = output(on(&fleet), words("extend k --token t --ttl 9s"));
    let all = &said.expect(76).err;
    assert!(
        all.contains("missing on 1 and held by another client on 0"),
        "{all}"
    );
    assert!(all.contains("): not held with this token"), "{all}");
    assert!(!all.contains("denied"), "{all}");
}

#[test]
fn permits_are_found_although_slot_0_is_free() {
    let fleet = Fleet::start(1);
    let ask = |line| output(on(&fleet), words(line));
    for _ in 0..3 {
        ask("acquire gpu --permits 3 --ttl 1m").expect(0);
    }
    for start in ["removed the lock of", "slot 0 of \"gpu\" was free"] {
        let said = ask("release gpu --force");
        assert!(
            said.expect(0).err.starts_with(start) && said.err.contains("--slot 1, --slot 2"),
            "{said:?}"
        );
    }
    for line in [
        "status --matching gpu",
        "status --matching g*u",
        "status --matching g*",
    ] {
        let said = ask(line);
        assert_eq!(
            said.expect(0).out.matches("gpu#slot:").count(),
            2,
            "{said:?}"
        );
    }
}

#[test]
fn status_does_not_let_a_dead_pid_pass_for_a_crash() {
    let fleet = Fleet::start(1);
    output(on(&fleet), words("acquire k --ttl 1m")).expect(0);
    let said = output(on(&fleet), words("status k"));
    assert!(said.expect(0).out.contains("outlives its pid"), "{said:?}");
}

#[test]
fn a_cluster_url_with_a_database_is_told_about_the_database() {
    let cluster = Cluster::start(0);
    let url = cluster.url().replace('?', "/2?");
    let said = output(
        default_timeouts::on_urls(&[url]),
        run("k -n --prefix {a} --timeout 20s", &["true"]),
    );
    assert!(
        said.expect(69).err.contains("no such database") && !said.err.contains("use redis+cluster"),
        "{said:?}"
    );
}

#[test]
fn usage_errors_escape_line_breaks() {
    for line in [
        "a\nb",
        "run k --ttl a\nb -- true",
        "run k --a\nb",
        "release k a\nb --force",
        "run k --once-per a\nb -- true",
        "run k --ttl 1s --permits 2\n -- true",
    ] {
        let said = output(bare(), line.split(' '));
        assert!(
            said.expect(2).err.contains(r"\n") && !said.err.contains("a\nb"),
            "{said:?}"
        );
    }
}
