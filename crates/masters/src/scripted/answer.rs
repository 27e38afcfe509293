//! Produces the normal reply to a command, when no fault applies.
//!
//! Most commands go to the real server. The handshake, INFO, the script cache, DELIFEQ and DELEX are
//! emulated here, so that a test can choose the server's identity and features.

use super::state::State;
use super::store::Store;
use crate::resp::Reply;

const DELEX_WRONG_TYPE: &str = "ERR Key should be of string type if conditions are specified";

/// Returns the command's replies; only subscriptions have several.
pub(super) fn answer(
    state: &mut State,
    connection: u64,
    name: &str,
    args: &[Vec<u8>],
) -> Vec<Reply> {
    let word = |index| String::from_utf8_lossy(arg(args, index)).to_ascii_lowercase();
    let key = arg(args, 1);
    let reply = match name {
        "HELLO" => hello(state, connection, args),
        "CLIENT" if word(1) == "id" => Reply::Int(connection.cast_signed()),
        "AUTH" | "SELECT" | "CLIENT" | "QUIT" | "RESET" | "READONLY" => Reply::ok(),
        "INFO" => Reply::bulk(state.info_text(&word(1))),
        "COMMAND" if word(1) == "info" => Reply::Array(
            args.iter()
                .skip(2)
                .map(|name| command_info(state, name))
                .collect(),
        ),
        "SCRIPT" => state.scripts.manage(args),
        "EVAL" | "EVALSHA" => {
            let info = state.info_text("all");
            state.scripts.run(&mut state.store, &info, name, args)
        }
        "DELIFEQ" if state.delifeq => delete_if(&mut state.store, key, arg(args, 2)),
        "DELEX" if state.delex && word(2) == "ifeq" => {
            match delete_if(&mut state.store, key, arg(args, 3)) {
                Reply::Error(_) => Reply::Error(DELEX_WRONG_TYPE.to_owned()),
                reply => reply,
            }
        }
        "DELEX" if state.delex => Reply::Int(state.store.del(key).into()),
        "DELIFEQ" | "DELEX" => Reply::Error(format!("ERR unknown command '{name}'")),
        _ => {
            let peer = state.connections.get_mut(&connection);
            return peer.map_or_else(Vec::new, |peer| peer.upstream.call(name, args));
        }
    };
    vec![reply]
}

fn delete_if(store: &mut Store, key: &[u8], token: &[u8]) -> Reply {
    match store.get(key) {
        Ok(value) => Reply::Int((value.as_deref() == Some(token) && store.del(key)).into()),
        Err(text) => Reply::Error(text.to_owned()),
    }
}

fn hello(state: &mut State, connection: u64, args: &[Vec<u8>]) -> Reply {
    let resp3 = match arg(args, 1) {
        b"3" => true,
        b"2" => false,
        b"" => state
            .connections
            .get(&connection)
            .is_some_and(|peer| peer.resp3),
        _ => return Reply::Error("NOPROTO unsupported protocol version".to_owned()),
    };
    if let Some(peer) = state.connections.get_mut(&connection) {
        peer.resp3 = resp3;
        // Without the credentials.
        peer.upstream.call("HELLO", args.get(..2).unwrap_or(args));
    }
    let version = state.info_field("redis_version");
    let role = if state.info_field("role") == "slave" {
        "replica"
    } else {
        "master"
    };
    let id = i64::try_from(connection).unwrap_or(i64::MAX);
    let fields = [
        ("server", Reply::bulk("redis")),
        ("version", Reply::bulk(version)),
        ("proto", Reply::Int(if resp3 { 3 } else { 2 })),
        ("id", Reply::Int(id)),
        ("mode", Reply::bulk("standalone")),
        ("role", Reply::bulk(role)),
        ("modules", Reply::Array(Vec::new())),
    ];
    Reply::Map(
        fields
            .into_iter()
            .map(|(field, value)| (Reply::bulk(field), value))
            .collect(),
    )
}

fn command_info(state: &State, name: &[u8]) -> Reply {
    let known = match name.to_ascii_uppercase().as_slice() {
        b"DELIFEQ" => state.delifeq,
        b"DELEX" => state.delex,
        _ => true,
    };
    if !known {
        return Reply::Nil;
    }
    // The fields are: name, arity, flags, first key, last key and key step.
    let lists = || Reply::Array(Vec::new());
    Reply::Array(vec![
        Reply::bulk(name.to_ascii_lowercase()),
        Reply::Int(-1),
        lists(),
        Reply::Int(1),
        Reply::Int(1),
        Reply::Int(1),
    ])
}

fn arg(args: &[Vec<u8>], index: usize) -> &[u8] {
    args.get(index).map(Vec::as_slice).unwrap_or_default()
}
