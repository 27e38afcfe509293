//! Decodes the traffic that a relay captured between a client and a master.
//!
//! Commands are recognized by name and scripts by their text. Handshakes and subscriptions are
//! ignored.

use super::client::RESOURCE;
use super::clock::Timestamp;
use crate::history::{Effect, RequestKind};
use quorumlock::quorum::MARKER_KEY;
use quorumlock_masters::{Exchange, Relay, Reply, Request};
use std::time::Duration;

/// A captured request and its reply.
#[derive(Clone, Debug)]
pub(super) struct Captured {
    pub(super) client: u8,
    pub(super) master: u8,
    pub(super) request: LockRequest,
    /// When the request reached the relay.
    pub(super) sent: Timestamp,
    /// When the reply reached the relay, and its meaning.
    pub(super) done: Option<(Timestamp, Effect)>,
    /// When the reply was forwarded to the client.
    pub(super) heard: Option<Timestamp>,
}

/// A decoded request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct LockRequest {
    /// On the wire, recreating a key looks like `Set` and a rollback like `Release`.
    pub(super) kind: RequestKind,
    /// The owner token; `None` for an unconditional command.
    pub(super) token: Option<String>,
    pub(super) ttl: Option<Duration>,
}

/// The lock requests that passed through a relay, in order.
pub(super) fn exchanges(client: u8, master: u8, relay: &Relay) -> Vec<Captured> {
    let began = Timestamp::now().minus(relay.elapsed());
    let all = Vec::from_iter(relay.exchanges().into_iter().flat_map(unbatch));

    let capture = |(index, Exchange { request, answer }): (usize, &Exchange)| {
        let decoded = decode(request)?;
        let done = answer.as_ref().and_then(|answer| {
            let effect = match (decoded.kind, effect_of(&decoded, &answer.reply)?) {
                (RequestKind::Set, Effect::Yes) if fails_check(&all[index..]) => Effect::Unmarked,
                (_, effect) => effect,
            };
            Some((began.plus(answer.at), effect))
        });
        let heard = answer.as_ref().and_then(|answer| answer.passed_on);
        Some(Captured {
            client,
            master,
            request: decoded,
            sent: began.plus(request.at),
            done,
            heard: heard.map(|heard| began.plus(heard)),
        })
    };
    all.iter().enumerate().filter_map(capture).collect()
}

/// Whether the read of the marker that follows the first of these exchanges finds no member.
fn fails_check(exchanges: &[Exchange]) -> bool {
    let [grant, next, ..] = exchanges else {
        return false;
    };
    let is_check = next.request.connection == grant.request.connection
        && next.request.name() == "GET"
        && next.request.mentions(MARKER_KEY);

    let is_member = |reply: &Reply| {
        reply
            .as_bytes()
            .is_some_and(|text| text.starts_with(b"member"))
    };
    is_check
        && next
            .answer
            .as_ref()
            .is_some_and(|answer| !is_member(&answer.reply))
}

/// Splits a batch of calls of one script into one exchange per call.
fn unbatch(exchange: Exchange) -> Vec<Exchange> {
    let words = &exchange.request.args;
    let number = |word: Option<&Vec<u8>>| str::from_utf8(word?).ok()?.parse::<usize>().ok();
    let is_batch = exchange.request.mentions("pcall(resume)");
    let from_end = |places| number(words.iter().nth_back(places));
    let (true, Some(keys), Some(own), Some(count @ 1..)) =
        (is_batch, number(words.get(2)), from_end(1), from_end(0))
    else {
        return vec![exchange];
    };

    // EVAL script numkeys key… each call's own arguments, then the common ones. Each copy drops
    // those of the other calls, so that `decode` finds its own.
    let first = 3 + keys;
    let single = |index: usize| {
        let mut single = exchange.clone();
        let own_arguments = words[first + index * own..][..own].to_vec();
        (single.request.args).splice(first..first + count * own, own_arguments);
        if let Some(answer) = &mut single.answer
            && let Reply::Array(replies) = &answer.reply
        {
            answer.reply = replies[index].clone();
        }
        single
    };
    (0..count).map(single).collect()
}

impl Captured {
    /// Whether this is a SET that was denied.
    pub(super) fn is_denied(&self) -> bool {
        self.request.kind == RequestKind::Set && matches!(self.done, Some((_, Effect::Foreign)))
    }

    /// Whether this is a SET that was granted.
    pub(super) fn is_granted(&self) -> bool {
        self.request.kind == RequestKind::Set && matches!(self.done, Some((_, Effect::Yes)))
    }
}

/// Decodes a lock request. Returns `None` for others, such as those for the waiters' queue.
fn decode(request: &Request) -> Option<LockRequest> {
    let word = |index: usize| {
        let word = request.args.get(index)?;
        Some(String::from_utf8_lossy(word).into_owned())
    };
    let ttl = |index: usize| Some(Duration::from_millis(word(index)?.parse().ok()?));
    let decoded = |kind, token, ttl| Some(LockRequest { kind, token, ttl });
    match request.name().as_str() {
        "EVAL"
            if request.mentions("quorumlock:queue:") || request.mentions("quorumlock:holder:") =>
        {
            None
        }
        "SET" if request.mentions("quorumlock:repair") || request.mentions("quorumlock:cause") => {
            None
        }
        "SET" => decoded(RequestKind::Set, word(2), ttl(5)),
        "SETNX" => decoded(RequestKind::Set, word(2), None),
        "EVAL" if word(1)?.starts_with("-- preflight") => None,
        "PEXPIRE" if word(1)? == RESOURCE => decoded(RequestKind::Expire, None, ttl(2)),
        "DEL" => decoded(RequestKind::Release, None, None),
        "DELIFEQ" => decoded(RequestKind::Release, word(2), None),
        "DELEX" => decoded(RequestKind::Release, word(3), None),
        "EVAL" => {
            // EVAL script numkeys key… token ttl
            let arguments = 3 + word(2)?.parse::<usize>().ok()?;
            let kind = match word(3)? == MARKER_KEY {
                true => RequestKind::Admit,
                false => script_kind(&word(1)?)?,
            };
            let token = (kind != RequestKind::Admit)
                .then(|| word(arguments))
                .flatten();
            decoded(kind, token, ttl(arguments + 1))
        }
        _ => None,
    }
}

/// Classifies a script by fragments of its Lua text; the first match counts.
///
/// Returns `None` for one that only reads or writes counters.
fn script_kind(text: &str) -> Option<RequestKind> {
    let text = text.to_ascii_uppercase();
    let has = |word: &str| text.contains(word);
    let kinds = [
        (
            // A fenced acquisition. One of its scripts has no INCR, but has this error text.
            has("'INCR'") || has("THE FENCING COUNTER"),
            RequestKind::Set,
        ),
        // An acquisition that keeps the ledger.
        (has("'NX'") && has("'HGET'"), RequestKind::Set),
        (has("'PEXPIRE'"), RequestKind::Extend),
        (has("'DEL'"), RequestKind::Release),
        // It compares the owner token, but neither extends nor deletes.
        (has("~=ARGV[1]"), RequestKind::Raise),
    ];
    kinds
        .into_iter()
        .find_map(|(matches, kind)| matches.then_some(kind))
}

/// Interprets a reply, which does not reveal the key's owner.
fn effect_of(decoded: &LockRequest, reply: &Reply) -> Option<Effect> {
    let number = match reply {
        Reply::Error(text) if text.starts_with("OOM") => return Some(Effect::Full),
        Reply::Error(_) => return None,
        Reply::Nil => 0,
        _ => reply.as_int().unwrap_or(1),
    };
    Some(match (decoded.kind, number) {
        (RequestKind::Admit, _) => Effect::Yes,
        (_, 1..) => Effect::Yes,
        (RequestKind::Set | RequestKind::Extend, 0) | (RequestKind::Raise, _) => Effect::Foreign,
        (_, _) => Effect::Missing,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(words: &[&str]) -> Request {
        Request {
            seq: 0,
            connection: 1,
            at: Duration::ZERO,
            args: words.iter().map(|word| word.as_bytes().to_vec()).collect(),
        }
    }

    #[test]
    fn commands_are_known_by_their_words() {
        let check = |words: &[&str], kind, token: Option<&str>, ttl: Option<u64>| {
            let decoded = LockRequest {
                kind,
                token: token.map(str::to_owned),
                ttl: ttl.map(Duration::from_millis),
            };
            assert_eq!(decode(&request(words)), Some(decoded), "{words:?}");
        };
        check(
            &["SET", "k", "t", "NX", "PX", "900"],
            RequestKind::Set,
            Some("t"),
            Some(900),
        );
        check(&["SETNX", "k", "t"], RequestKind::Set, Some("t"), None);
        check(&["DEL", "k"], RequestKind::Release, None, None);
        check(
            &["DELEX", "k", "IFEQ", "t"],
            RequestKind::Release,
            Some("t"),
            None,
        );
        let fenced = "return redis.call('SET',KEYS[1],ARGV[1],'NX','PX',ARGV[2]) and redis.call('INCR',KEYS[2])";
        let fenced = ["EVAL", fenced, "2", "k", "c", "t", "900"];
        check(&fenced, RequestKind::Set, Some("t"), Some(900));
        let queue = [
            "EVAL",
            "redis.call('DEL',KEYS[1])",
            "1",
            "quorumlock:queue:k",
            "id",
        ];
        assert_eq!(decode(&request(&queue)), None);
        assert_eq!(decode(&request(&["HELLO", "3"])), None);
        assert_eq!(decode(&request(&["SUBSCRIBE", "quorumlock:free:k"])), None);
    }

    #[test]
    fn a_batch_counts_for_each_token() {
        let script = "redis.call('PEXPIRE',KEYS[1],ARGV[2]) pcall(resume)";
        let request = request(&["EVAL", script, "1", "k", "one", "two", "900", "0", "1", "2"]);
        let tokens = unbatch(Exchange {
            request,
            answer: None,
        })
        .into_iter()
        .map(|single| decode(&single.request).unwrap())
        .map(|call| (call.token.unwrap(), call.ttl.unwrap().as_millis()));
        assert!(tokens.eq([("one".to_owned(), 900), ("two".to_owned(), 900)]));
    }

    #[test]
    fn replies_are_mapped_to_effects() {
        let check = |words: &[&str], reply: Reply, expected| {
            let request = request(words);
            let decoded = decode(&request).expect("it belongs to a lock");
            assert_eq!(effect_of(&decoded, &reply), expected, "{words:?} {reply:?}");
        };
        let set = ["SET", "k", "t", "NX", "PX", "900"];
        check(&set, Reply::ok(), Some(Effect::Yes));
        check(&set, Reply::Nil, Some(Effect::Foreign));
        check(
            &set,
            Reply::Error("OOM command not allowed".to_owned()),
            Some(Effect::Full),
        );
        check(&set, Reply::Error("LOADING".to_owned()), None);
        check(&["SETNX", "k", "t"], Reply::Int(0), Some(Effect::Foreign));
        check(&["DEL", "k"], Reply::Int(1), Some(Effect::Yes));
        check(&["DEL", "k"], Reply::Int(0), Some(Effect::Missing));
    }
}
