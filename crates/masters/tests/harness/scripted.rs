//! The scripted master: default behaviour and injected faults.

use std::assert_matches;
use std::time::Duration;

use quorumlock_masters::{
    CommandError, ConnectFault, Fault, FaultRule, Reply, ScriptedMaster, Server, Stopwatch, Wire,
    eventually,
};

const SOON: Duration = Duration::from_secs(10);
const MS_100: Duration = Duration::from_millis(100);
const DELETE: &str =
    "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end";
const EXTEND: &str =
    "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('pexpire',KEYS[1],ARGV[2]) end";

fn wire(master: &ScriptedMaster, timeout: Duration) -> Wire {
    Wire::connect(master.address(), timeout).unwrap()
}

fn error_text(answer: Result<Reply, CommandError>) -> String {
    match answer.unwrap_err() {
        CommandError::Server(text) => text,
        CommandError::Io(error) => error.to_string(),
    }
}

/// A scripted master and a real server give the same replies to the same commands.
#[test]
fn it_answers_as_a_real_master() {
    let (server, master) = (Server::start(), ScriptedMaster::start());
    let mut real = Wire::connect(server.address(), SOON).unwrap();
    let mut scripted = wire(&master, SOON);
    let commands: &[&[&str]] = &[
        &["PING"],
        &["PING", "x"],
        &["ECHO", "x"],
        &["SET", "k", "a", "NX", "PX", "60000"],
        &["SET", "k", "b", "NX", "PX", "60000"],
        &["GET", "k"],
        &["GET", "none"],
        &["PTTL", "none"],
        &["TYPE", "k"],
        &["TYPE", "none"],
        &["EXISTS", "k", "none"],
        &["SET", "k", "c", "XX", "GET", "PX", "60000"],
        &["SET", "k", "c", "PX", "0"],
        &["SET", "k", "c", "PX", "x"],
        &["SET", "k"],
        &["SET", "k", "c", "IFEQ", "b"],
        &["DELIFEQ", "k", "c"],
        &["EVAL", DELETE, "1", "k", "b"],
        &["EVAL", EXTEND, "1", "k", "c", "90000"],
        &["EVAL", DELETE, "1", "k", "c"],
        &["EVAL", DELETE, "1", "k", "c"],
        &["SCRIPT", "LOAD", DELETE],
        &["EVALSHA", "ffff", "1", "k", "b"],
        &["INCR", "n"],
        &["INCR", "n"],
        &["SET", "n", "x"],
        &["INCR", "n"],
        &["DEL", "n", "k"],
        &["DBSIZE"],
        &["PEXPIRE", "none", "5"],
        &["PUBLISH", "c", "m"],
        &["PUBSUB", "CHANNELS"],
        &["CLIENT", "SETNAME", "x"],
        &["SELECT", "0"],
    ];
    for command in commands {
        let show = |answer: Result<Reply, CommandError>| match answer {
            Ok(reply) => reply.text(),
            Err(error) => error
                .to_string()
                .split(" command")
                .next()
                .unwrap_or_default()
                .to_owned(),
        };
        assert_eq!(
            show(scripted.call(command)),
            show(real.call(command)),
            "{command:?}"
        );
    }
    assert_eq!(master.commands().len(), commands.len());
}

#[test]
fn scripts_run_as_written_and_see_the_changed_info() {
    let master = ScriptedMaster::start();
    master.set_info("run_id", "abc");
    let script =
        "redis.call('SET', KEYS[1], redis.call('INFO'):match('run_id:(%w+)'), 'PX', ARGV[1])";
    wire(&master, SOON)
        .call(&["EVAL", script, "1", "k", "90000"])
        .unwrap();
    assert_eq!(master.server().get("k").unwrap(), b"abc");
    assert!(master.server().pttl("k").unwrap() <= Duration::from_secs(90));
}

#[test]
fn hello_speaks_resp3_and_info_can_be_changed() {
    let master = ScriptedMaster::start();
    master.set_info("run_id", "abc");
    master.set_info("role", "slave");
    master.set_info("master_host", "10.0.0.9");
    let mut wire = wire(&master, SOON);
    assert_matches!(wire.call(&["HELLO", "3", "AUTH", "u", "p"]).unwrap(), Reply::Map(pairs) if pairs.contains(&(Reply::bulk("proto"), Reply::Int(3))));
    wire.send(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n").unwrap();
    assert_eq!(wire.receive().unwrap(), Reply::Nil);
    let info = wire.call(&["INFO"]).unwrap().text();
    assert!(
        info.contains("run_id:abc\r\n")
            && info.contains("role:slave\r\n")
            && info.contains("master_host:10.0.0.9\r\n")
    );
    assert!(
        !wire
            .call(&["INFO", "replication"])
            .unwrap()
            .text()
            .contains("run_id:")
    );
    assert!(error_text(wire.call(&["HELLO", "4"])).starts_with("NOPROTO"));
}

#[test]
fn native_deletes_when_offered() {
    let master = ScriptedMaster::start();
    let mut wire = wire(&master, SOON);
    master.offer_delifeq(true);
    master.offer_delex(true);
    assert_matches!(wire.call(&["COMMAND", "INFO", "delifeq"]).unwrap(), Reply::Array(items) if items[0] != Reply::Nil);
    for (command, answer) in [
        (["DELIFEQ", "k", "x"].as_slice(), 0),
        (&["DELIFEQ", "k", "v"], 1),
        (&["DELEX", "k", "IFEQ", "v"], 1),
    ] {
        master.server().command(&["SET", "k", "v"]).unwrap();
        assert_eq!(
            wire.call(command).unwrap(),
            Reply::Int(answer),
            "{command:?}"
        );
    }

    master.server().command(&["RPUSH", "list", "v"]).unwrap();
    assert!(error_text(wire.call(&["DELIFEQ", "list", "v"])).starts_with("WRONGTYPE"));
    assert!(error_text(wire.call(&["DELEX", "list", "IFEQ", "v"])).starts_with("ERR Key should"));
}

#[test]
fn error_rules_trigger_as_configured_and_prevent_execution() {
    let master = ScriptedMaster::start();
    let mut wire = wire(&master, SOON);
    let busy = master.rule(FaultRule::on("set", Fault::error("BUSY Redis is busy")).times(2));
    let answers: Vec<_> = ["a", "b", "c", "d"]
        .iter()
        .map(|key| wire.call(&["SET", key, "v"]).is_ok())
        .collect();
    assert_eq!(answers, [false, false, true, true]);
    assert_eq!(master.server().keys(), [b"c", b"d"]);
    assert_eq!(master.times_triggered(busy), 2);
    master.rule(FaultRule::on("EVAL", Fault::error("NOPERM no")).containing("pexpire"));
    assert!(error_text(wire.call(&["EVAL", EXTEND, "1", "c", "v", "9"])).starts_with("NOPERM"));
    assert_eq!(
        wire.call(&["EVAL", DELETE, "1", "c", "v"]).unwrap(),
        Reply::Int(1)
    );
    master.rule(FaultRule::any(Fault::error(
        "LOADING Redis is loading the dataset in memory",
    )));
    assert!(error_text(wire.call(&["PING"])).starts_with("LOADING"));
    master.lift_all();
    assert!(wire.call(&["PING"]).is_ok());
    assert!(wire.call(&["EVAL", EXTEND, "1", "d", "v", "9"]).is_ok());
}

#[test]
fn each_fault_affects_the_reply_the_key_and_the_connection() {
    // The fault, whether its rule runs the command first, and whether the key then exists.
    for (fault, after_effect, is_executed) in [
        (Fault::error("OOM no"), true, true),
        (Fault::Garbage(b"hello\r\n".to_vec()), false, false),
        (Fault::Answer(Reply::Nil), false, false),
        (Fault::HalfThenSilence, false, true),
        (Fault::HalfThenCut, false, true),
        (Fault::Silence, false, false),
        (Fault::Silence, true, true),
        (Fault::Cut, false, false),
        (Fault::Cut, true, true),
    ] {
        let master = ScriptedMaster::start();
        let rule = FaultRule::on("SET", fault.clone()).times(1);
        master.rule(if after_effect {
            rule.after_effect()
        } else {
            rule
        });
        let mut wire = wire(&master, MS_100);
        let answer = wire.call(&["SET", "k", "v"]);
        assert!(
            !matches!(&answer, Ok(reply) if *reply == Reply::ok()),
            "{fault:?}: {answer:?}"
        );
        assert_eq!(
            master.exists("k"),
            is_executed,
            "{fault:?} after effect: {after_effect}"
        );
        let quiet = matches!(fault, Fault::HalfThenSilence | Fault::Silence);
        let closed = matches!(fault, Fault::HalfThenCut | Fault::Cut);
        assert_eq!(wire.call(&["PING"]).is_err(), quiet || closed, "{fault:?}");
        assert!(
            eventually(SOON, || (master.connections() == 0) == closed),
            "{fault:?}"
        );
        assert_eq!(
            master.commands_of("ping").len(),
            usize::from(!closed),
            "{fault:?}"
        );
    }
}

#[test]
fn a_delay_comes_before_or_after_the_effect() {
    let master = ScriptedMaster::start();
    for (key, after_effect) in [("before", false), ("after", true)] {
        let rule = FaultRule::on("SET", Fault::Delay(MS_100 * 3)).times(1);
        master.rule(if after_effect {
            rule.after_effect()
        } else {
            rule
        });
        let mut wire = wire(&master, SOON);
        let watch = Stopwatch::start();
        wire.send(&Reply::Array(["SET", key, "v"].iter().map(Reply::bulk).collect()).encode(false))
            .unwrap();
        assert!(
            master
                .wait_for(SOON, |request| request.mentions(key))
                .is_some()
        );
        assert!(eventually(SOON, || master.exists(key)));
        assert!(after_effect || watch.elapsed() >= MS_100 * 3);
        assert_eq!(wire.receive().unwrap(), Reply::ok());
        assert!(watch.elapsed() >= MS_100 * 3);
    }
    // The effect does not wait for the delay, however long that is.
    master.rule(FaultRule::on("SET", Fault::Delay(SOON * 10)).after_effect());
    let set = Reply::Array(["SET", "early", "v"].iter().map(Reply::bulk).collect());
    let mut wire = wire(&master, SOON);
    wire.send(&set.encode(false)).unwrap();
    assert!(eventually(SOON, || master.exists("early")));
}

#[test]
fn connections_can_be_closed_silent_or_garbage() {
    let master = ScriptedMaster::start();
    for (fault, expected) in [
        (ConnectFault::Close, ""),
        (ConnectFault::Silence, ""),
        (
            ConnectFault::Garbage(b"SSH-2.0-x\r\n".to_vec()),
            "invalid RESP",
        ),
    ] {
        master.on_connect(Some(fault.clone()));
        let error = wire(&master, MS_100).call(&["PING"]).unwrap_err();
        assert_matches!(&error, CommandError::Io(error) if error.to_string().contains(expected), "{fault:?}: {error}");
    }
    master.lift_all();
    let mut good = wire(&master, SOON);
    good.call(&["PING"]).unwrap();
    master.cut_all();
    assert!(good.call(&["PING"]).is_err());
}

#[test]
fn messages_reach_subscribers() {
    let master = ScriptedMaster::start();
    let (mut subscriber, mut publisher) = (wire(&master, SOON), wire(&master, SOON));
    subscriber.call(&["SUBSCRIBE", "free"]).unwrap();
    assert_eq!(
        publisher.call(&["PUBLISH", "free", "now"]).unwrap(),
        Reply::Int(1)
    );
    assert_eq!(subscriber.receive().unwrap().text(), "message free now");
    subscriber.call(&["UNSUBSCRIBE"]).unwrap();
    assert_eq!(
        publisher.call(&["PUBLISH", "free", "now"]).unwrap(),
        Reply::Int(0)
    );
}

#[test]
fn a_message_is_not_taken_for_the_reply_that_a_fault_replaces() {
    let master = ScriptedMaster::start();
    let mut wire = wire(&master, SOON);
    wire.call(&["HELLO", "3"]).unwrap();
    wire.call(&["SUBSCRIBE", "free"]).unwrap();

    // The server sends the message while the master awaits the reply to a blocked command.
    master.rule(FaultRule::on("BLPOP", Fault::error("ERR no")).after_effect());
    wire.send(b"*3\r\n$5\r\nBLPOP\r\n$1\r\nk\r\n$1\r\n0\r\n")
        .unwrap();
    assert!(
        master
            .wait_for(SOON, |sent| sent.name() == "BLPOP")
            .is_some()
    );
    master
        .server()
        .command(&["PUBLISH", "free", "now"])
        .unwrap();
    master.server().command(&["RPUSH", "k", "v"]).unwrap();

    assert_eq!(wire.receive().unwrap().text(), "message free now");
    assert_eq!(wire.receive().unwrap(), Reply::Error("ERR no".into()));
    assert_eq!(wire.call(&["PING"]).unwrap().text(), "PONG");
}
