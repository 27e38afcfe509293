//! `release --force` reports all that it deletes, in enough detail to restore data.

use std::fs::{self, File};
use std::io::{self, PipeReader};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorumlock_masters::{Fault, Fleet, ScriptedMaster, Server, eventually, pause};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::support::{
    Said, WAIT_LIMIT, default_timeouts, on, on_urls, output, without_terminal, words,
};

const CART: &str = r#"{"cart":[1,2]}"#;
const TOKEN: &str = "00112233445546778899aabbccddeeff";
const WARNING: &str = "may have been application data";

/// Gives redis-cli the command that was printed for this server.
fn undo(said: &Said, server: &Server) {
    assert!(said.err.contains(WARNING), "{said:?}");
    let address = format!("({})", server.address());
    let line = said.err.lines().find(|line| line.contains(&address));
    let (_, command) = line.unwrap().split_once(": ").unwrap();

    let input = server.folder().join("undo");
    fs::write(&input, command).unwrap();
    let mut cli = Command::new("redis-cli");
    cli.args(["-u", &server.url()])
        .stdin(File::open(input).unwrap());
    assert_eq!(cli.output().unwrap().stdout, b"OK\n", "{command}");
}

#[test]
fn the_text_restores_any_value_with_its_expiry() {
    let fleet = Fleet::start(3);
    let every_byte = Vec::from_iter(0..=u8::MAX);
    for value in [
        CART.as_bytes(),
        b"",
        "caf\u{e9} au lait".as_bytes(),
        b"it's $(id) \\",
        b"https://user:word@example.com",
        b"00112233-4455-4677-8899-aabbccddeeff",
        b"quorumlock:notes",
        &every_byte,
    ] {
        for server in &fleet[..2] {
            server
                .command(&[b"SET", &b"app:user:7"[..], value])
                .unwrap();
        }
        fleet[1].command(&words("EXPIRE app:user:7 900")).unwrap();

        let said = output(on(&fleet), words("release user:7 --force --prefix app:"));
        assert!(!said.expect(0).err.contains("the lock of"), "{said:?}");
        assert!(!said.err.contains(['$', '`']), "{said:?}");
        for server in &fleet[..2] {
            undo(&said, server);
            assert_eq!(server.get("app:user:7").unwrap(), value);
        }
        assert_eq!(fleet[0].pttl("app:user:7"), None);
        let left = fleet[1].pttl("app:user:7").unwrap();
        assert!((800..=900).contains(&left.as_secs()), "{left:?}");
    }
}

#[test]
fn the_json_has_each_value_with_its_expiry() {
    let fleet = Fleet::start(5);
    fleet[0].command(&["SET", "k", CART, "EX", "900"]).unwrap();
    fleet[1].command(&[&b"SET"[..], b"k", b"\xff"]).unwrap();
    fleet[2].command(&["SET", "k", TOKEN]).unwrap();
    fleet[3].command(&["SET", "k", TOKEN, "EX", "900"]).unwrap();

    let json = output(on(&fleet), words("release k --force --json"))
        .expect(0)
        .json();
    let removed = |master: usize| &json["masters"][master]["removed"];
    assert_eq!(removed(0)["value"], CART);
    assert!((800_000..=900_000).contains(&removed(0)["ttl_ms"].as_u64().unwrap()));
    assert_eq!(
        *removed(1),
        json!({"value_base64": "/w==", "ttl_ms": null, "may_be_data": true})
    );
    for (master, may_be_data) in [(0, true), (2, true), (3, false)] {
        assert_eq!(removed(master)["may_be_data"], may_be_data, "{json}");
    }
    assert!(removed(4).is_null(), "{json}");
}

#[test]
fn values_on_a_minority_are_reported_beside_the_lock() {
    let fleet = Fleet::start(5);
    fleet[0].command(&["SET", "k", TOKEN, "EX", "900"]).unwrap();
    fleet[1].command(&["SET", "k", CART]).unwrap();
    output(on(&fleet), words("acquire k --ttl 1m")).expect(0);

    let said = output(on(&fleet), words("release k --force"));
    assert!(
        said.expect(0).err.starts_with("removed the lock of pid"),
        "{said:?}"
    );
    assert!(
        said.err.contains(TOKEN) && said.err.contains(CART),
        "{said:?}"
    );
    assert_eq!(said.err.matches("SET").count(), 1, "{said:?}");
    undo(&said, &fleet[1]);
}

#[test]
fn our_own_locks_are_not_called_data() {
    let fleet = Fleet::start(3);
    for kind in ["", "--fenced", "--shared", "--permits 1"] {
        output(on(&fleet), words(&format!("acquire k --ttl 1m {kind}"))).expect(0);
        fleet[0].command(&words("DEL quorumlock:holder:k")).unwrap();

        let said = output(on(&fleet), words("release k --force"));
        assert!(
            said.expect(0).err.starts_with("removed the lock of"),
            "{said:?}"
        );
        for wrong in [WARNING, "keys of", "unnamed"] {
            assert!(!said.err.contains(wrong), "{said:?}");
        }
    }
}

#[test]
fn data_is_reported_although_no_quorum_answers() {
    let fleet = Fleet::start(3);
    let value = "https://user:word@example.com";
    fleet[0].command(&["SET", "k", value]).unwrap();
    fleet[1..].iter().for_each(Server::kill);

    let said = output(on(&fleet), words("release k --force"));
    undo(said.expect(69), &fleet[0]);
    let said = output(on(&fleet), words("release k --force --json"));
    let json = said.expect(69).json();
    assert_eq!(json["error"]["masters"][0]["removed"]["value"], value);
}

#[test]
fn data_is_reported_if_the_reply_is_lost_but_not_if_the_delete_is_refused() {
    for (fault, is_deleted) in [
        (Fault::HalfThenCut, true),
        (Fault::error("NOPERM no"), false),
    ] {
        let master = ScriptedMaster::start();
        master.with_store(|store| store.set(b"k", CART.as_bytes(), None));
        master.reply_to("DEL", fault);

        let said = output(on_urls(&[master.url()]), words("release k --force"));
        assert_eq!(master.exists("k"), !is_deleted, "{said:?}");
        for text in [CART, "delete unconfirmed"] {
            assert_eq!(said.expect(69).err.contains(text), is_deleted, "{said:?}");
        }
    }
}

/// Larger than a pipe's buffer.
fn large_value() -> String {
    "0123456789".repeat(20_000)
}

/// Deletes a large value from the first master. Nothing reads the command's standard error yet.
fn release_into_pipe(fleet: &Fleet, is_blocking: bool) -> (Child, PipeReader) {
    fleet[0].command(&["SET", "k", &large_value()]).unwrap();
    let (reader, writer) = io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&writer, !is_blocking).unwrap();

    let mut command = on(fleet);
    command.args(words("release k --force")).stderr(writer);
    let child = command.spawn().unwrap();
    assert!(eventually(WAIT_LIMIT, || !fleet[0].exists("k")));
    (child, reader)
}

#[test]
fn a_reader_that_pauses_gets_the_whole_value() {
    let cases = [(0, true, 0), (2, true, 69), (0, false, 0)];
    let started = cases.map(|(dead, is_blocking, code)| {
        let fleet = Fleet::start(1 + dead);
        fleet[1..].iter().for_each(Server::kill);
        (release_into_pipe(&fleet, is_blocking), code, fleet)
    });

    // Other messages wait for a second.
    pause(Duration::from_secs(3));
    for ((mut child, reader), code, _fleet) in started {
        let text = io::read_to_string(reader).unwrap();
        let command = format!("SET 'k' '{}' NX\n", large_value());
        assert!(text.contains(&command), "{} bytes", text.len());
        assert_eq!(child.wait().unwrap().code(), Some(code));
    }
}

#[test]
fn an_error_in_json_does_not_wait_for_a_reader_of_standard_error() {
    let fleet = Fleet::start(3);
    fleet[1..].iter().for_each(Server::kill);
    fleet[0].command(&["SET", "k", &large_value()]).unwrap();
    let (_unread, writer) = io::pipe().unwrap();

    let mut command = on(&fleet);
    command
        .args(words("release k --force --json"))
        .stderr(writer);
    let said = Said::from(command.output().unwrap());
    assert!(said.expect(69).out.contains(&large_value()));
}

#[test]
fn json_is_written_whole_into_a_non_blocking_pipe() {
    for (dead, code, masters) in [(0, 0, "/masters"), (2, 69, "/error/masters")] {
        let fleet = Fleet::start(1 + dead);
        fleet[1..].iter().for_each(Server::kill);
        fleet[0].command(&["SET", "k", &large_value()]).unwrap();

        let (reader, writer) = io::pipe().unwrap();
        rustix::io::ioctl_fionbio(&writer, true).unwrap();
        let mut child = (on(&fleet).args(words("release k --force --json")))
            .stdout(writer.try_clone().unwrap())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();

        let is_full = || {
            let mut pipe = [PollFd::new(&writer, PollFlags::OUT)];
            poll(&mut pipe, Some(&Timespec::default())) == Ok(0)
        };
        assert!(eventually(WAIT_LIMIT, is_full));
        drop(writer);

        let json: Value = serde_json::from_str(&io::read_to_string(reader).unwrap()).unwrap();
        assert!(json.pointer(masters).unwrap()[0]["removed"]["value"] == large_value());
        assert_eq!(child.wait().unwrap().code(), Some(code));
    }
}

#[test]
fn only_deleted_data_waits_for_a_full_non_blocking_pipe() {
    let fleet = Fleet::start(1);
    output(on(&fleet), words("acquire held --ttl 1m")).expect(0);

    let (_unread, mut writer) = io::pipe().unwrap();
    rustix::io::ioctl_fionbio(&writer, true).unwrap();
    while io::Write::write(&mut writer, b"x").is_ok() {}

    for line in [
        "acquire k --ttl 10s",
        "release absent --force --json",
        "release held --force --json",
    ] {
        let mut command = on(&fleet);
        command
            .args(words(line))
            .stdout(writer.try_clone().unwrap());
        Said::from(command.output().unwrap()).expect(1);
    }
}

#[test]
fn a_closed_pipe_or_a_signal_ends_the_wait_for_a_reader() {
    let fleet = Fleet::start(1);
    let (mut child, reader) = release_into_pipe(&fleet, true);
    drop(reader);
    assert_eq!(child.wait().unwrap().code(), Some(0));

    // A reader that never goes on does not make the command immune to signals.
    let (child, reader) = release_into_pipe(&fleet, true);
    let has_begun = || rustix::io::ioctl_fionread(&reader).unwrap() > 0;
    assert!(eventually(WAIT_LIMIT, has_begun));
    kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
    Said::from(child.wait_with_output().unwrap()).expect(143);
}

#[test]
fn nothing_is_deleted_unless_a_master_answers_the_first_read() {
    let masters = [(); 3].map(|()| ScriptedMaster::start());
    let urls = masters.each_ref().map(ScriptedMaster::url);
    let release = |options: &str| {
        let line = format!("release k --force --restarts off {options}");
        output(default_timeouts::on_urls(&urls), words(&line))
    };
    for master in &masters {
        master.with_store(|store| store.set(b"k", CART.as_bytes(), None));
        master.reply_to("GET", Fault::HalfThenSilence);
    }

    let said = release("--timeout 300ms");
    for text in ["nothing was deleted", "--timeout"] {
        assert!(said.expect(69).err.contains(text), "{said:?}");
    }
    let is_spared = |master: &ScriptedMaster| master.commands_of("DEL").is_empty();
    assert!(masters.iter().all(is_spared));

    // One answer is enough, even an error.
    masters.iter().for_each(ScriptedMaster::lift_all);
    masters[0].reply_to("PTTL", Fault::error("NOPERM no"));
    masters[1].reply_to("GET", Fault::Cut);
    masters[2].reply_to("GET", Fault::Cut);
    let said = release("--timeout 20s");
    assert!(said.expect(69).err.contains(CART), "{said:?}");
    assert!(!masters[0].exists("k"));
}

#[test]
fn a_master_whose_first_read_times_out_keeps_its_value_and_is_reported() {
    let (fleet, late) = (Fleet::start(2), ScriptedMaster::start());
    late.with_store(|store| store.set(b"k", CART.as_bytes(), None));
    late.reply_to("PTTL", Fault::HalfThenSilence);

    let urls = [fleet[0].url(), fleet[1].url(), late.url()];
    let release = |options: &str| {
        let line = format!("release k --force --restarts off --timeout 2s {options}");
        output(on_urls(&urls), words(&line))
    };
    let report = "timed out (its key is unknown, so it got no delete)";

    let said = release("");
    assert!(late.commands_of("DEL").is_empty() && late.exists("k"));
    let line = format!("master 3 ({}): {report}", late.address());
    assert!(said.expect(0).err.contains(&line), "{said:?}");
    assert!(!said.err.contains("was not locked"), "{said:?}");

    let json = release("--json").expect(0).json();
    assert_eq!(json["released"], false, "{json}");
    assert_eq!(json["masters"][2]["answer"], "failed", "{json}");
    assert_eq!(json["masters"][2]["detail"], report, "{json}");
}

#[test]
fn a_hung_minority_does_not_stop_the_release_of_a_lock() {
    let fleet = Fleet::start(3);
    output(on(&fleet), words("acquire k --ttl 1m")).expect(0);
    fleet.assert_key_on_all("k", WAIT_LIMIT);
    fleet[0].pause();

    let said = output(on(&fleet), words("release k --force --timeout 2s"));
    let text = &said.expect(0).err;
    assert!(text.starts_with("removed the lock of"), "{text}");
    assert!(text.contains("its key is unknown"), "{text}");

    output(on(&fleet), words("run k --no-wait --timeout 2s -- true")).expect(0);
}

const LIMIT: usize = 64 << 20;

/// Stores `size` zeros under `k`.
fn store_zeros(server: &Server, size: usize) {
    let last = (size - 1).to_string();
    server.command(&["SETRANGE", "k", &last, "\0"]).unwrap();
}

#[test]
fn a_value_above_the_limit_is_refused_and_nothing_is_deleted() {
    let fleet = Fleet::start(3);
    fleet[0].command(&["SET", "k", CART]).unwrap();
    store_zeros(&fleet[1], LIMIT + 1);
    fleet[1].command(&words("EXPIRE k 900")).unwrap();

    let said = output(on(&fleet), words("release k --force"));
    assert!(fleet[0].exists("k") && fleet[1].exists("k"));
    let cause = format!("master 2 ({}) has 67108865 bytes", fleet[1].address());
    for text in [&cause, "at most 64 MiB", "nothing was deleted"] {
        assert!(said.expect(1).err.contains(text), "{said:?}");
    }
    assert!(!said.err.contains("never expires"), "{said:?}");
}

/// A zero takes four bytes in the text, and six in JSON.
#[test]
#[ignore = "slow"]
fn a_value_at_the_limit_is_printed_with_little_memory() {
    let fleet = Fleet::start(1);
    for (option, bytes_per_zero) in [("", 4), ("--json", 6)] {
        store_zeros(&fleet[0], LIMIT);

        let script = format!("ulimit -d 450000; exec \"$0\" release k --force {option} 2>&1");
        let mut child = without_terminal(&fleet, "sh")
            .args(["-c", &script, env!("CARGO_BIN_EXE_quorumlock")])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let printed = io::copy(&mut child.stdout.take().unwrap(), &mut io::sink()).unwrap();

        assert_eq!(child.wait().unwrap().code(), Some(0), "{option}");
        assert_eq!(printed >> 20, 64 * bytes_per_zero, "{option}");
        assert!(!fleet[0].exists("k"));
    }
}

/// As with a large value, the reply takes long on any connection, although the master accepts new ones.
#[test]
fn a_longer_timeout_fetches_a_slow_value() {
    let master = ScriptedMaster::start();
    master.with_store(|store| store.set(b"k", large_value().as_bytes(), None));
    master.reply_to("PTTL", Fault::Delay(Duration::from_millis(1_500)));

    let said = output(on_urls(&[master.url()]), words("release k --force"));
    assert!(said.expect(0).err.contains(&large_value()));
    assert!(!master.exists("k"));
}

#[test]
fn a_refused_connection_is_not_blamed_on_a_large_value() {
    let fleet = Fleet::start(1);
    fleet[0].kill();

    let said = output(on(&fleet), words("release k --force"));
    let message = &said.expect(69).err;
    assert!(message.contains("nothing was deleted"), "{message}");
    assert!(!message.contains("large value"), "{message}");
}

#[test]
fn a_name_with_wildcards_gets_a_hint_unless_it_is_locked() {
    let fleet = Fleet::start(1);
    for name in ["user:7", "web[1]"] {
        output(on(&fleet), ["acquire", name, "--ttl", "1m"]).expect(0);
    }

    for (name, has_hint) in [
        ("user:*", true),
        ("user:?", true),
        ("user:8", false),
        ("web[1]", false),
    ] {
        let status = output(on(&fleet), ["status", name]);
        let release = output(on(&fleet), ["release", name, "--force"]);
        for text in [&status.expect(0).out, &release.expect(0).err] {
            assert_eq!(text.contains("status --matching"), has_hint, "{text}");
        }
    }
    assert!(fleet[0].exists("user:7"));
}
