//! Probes ACL permissions by running each command that locks use. Only scratch keys are modified.

use std::time::Duration;

use quorumlock::__private::layout;

use super::readings::{Permission, Purpose};
use super::scratch::{LIFETIME, remove};
use crate::client::direct::{Connection, Entry};

/// Returns the result of each probe. The caller must delete `key`.
pub(super) async fn try_all(
    entry: &Entry,
    conn: &mut Connection,
    key: &[u8],
    may_delete: bool,
    reply_timeout: Duration,
) -> Vec<Permission> {
    let mut tried = Vec::new();
    let counter = layout::counter_of(key);
    let note = layout::note_of(key);
    let channel = layout::channel(key);
    let queue = layout::queue_of(key);
    let holder = layout::holder_record_of(key);
    let marker = &entry.master.marker_key();
    let commands: [(&'static str, Purpose, &[&[u8]]); 18] = [
        (
            "SET",
            Purpose::Locks,
            &[b"SET", key, b"-", b"NX", b"PX", LIFETIME],
        ),
        ("GET", Purpose::Locks, &[b"GET", key]),
        ("PTTL", Purpose::Locks, &[b"PTTL", key]),
        ("PEXPIRE", Purpose::Locks, &[b"PEXPIRE", key, LIFETIME]),
        (
            "EVAL",
            Purpose::Locks,
            &[b"EVAL", b"return redis.call('GET',KEYS[1])", b"1", key],
        ),
        ("DEL", Purpose::Locks, &[b"DEL", key]),
        // Only newer servers have these two.
        ("DELIFEQ", Purpose::Releases, &[b"DELIFEQ", key, b"-"]),
        ("DELEX", Purpose::Releases, &[b"DELEX", key, b"IFEQ", b"-"]),
        (
            "SET",
            Purpose::Fences,
            &[b"SET", &counter, b"1", b"PX", LIFETIME],
        ),
        // Skipped if the SET failed, because INCR would create a key without an expiry.
        ("INCR", Purpose::Fences, &[b"INCR", &counter]),
        // NX with XX is a syntax error, but ACLs are checked first, so this probes without writing.
        ("SET", Purpose::Notes, &[b"SET", &note, b"-", b"NX", b"XX"]),
        ("SCAN", Purpose::Repairs, &[b"SCAN", b"0", b"COUNT", b"1"]),
        ("GET", Purpose::Restarts, &[b"GET", marker]),
        (
            "SET",
            Purpose::Restarts,
            &[b"SET", marker, b"-", b"NX", b"XX"],
        ),
        ("TIME", Purpose::Restarts, &[b"TIME"]),
        ("GET", Purpose::FairWaiting, &[b"GET", &queue]),
        ("GET", Purpose::Holders, &[b"GET", &holder]),
        ("PUBLISH", Purpose::WakeUps, &[b"PUBLISH", &channel, b""]),
    ];
    let mut previous_succeeded = true;
    for (command, purpose, words) in commands {
        if command == "INCR" && !previous_succeeded || command == "DEL" && !may_delete {
            continue;
        }
        let answer = conn.query(words).await.map(drop);
        previous_succeeded = answer.is_ok();
        tried.push(Permission {
            command,
            purpose,
            answer,
        });
    }
    remove(conn, &counter).await;
    tried.extend(try_records(conn, marker).await);
    tried.extend(try_roll(entry, conn, reply_timeout).await);
    let answer = entry.subscribe(&channel, reply_timeout).await;
    tried.push(Permission {
        command: "SUBSCRIBE",
        purpose: Purpose::WakeUps,
        answer,
    });
    tried
}

/// Reads each shared record. In a Cluster, their keys end with the hash tag of the `marker`'s.
async fn try_records(conn: &mut Connection, marker: &[u8]) -> Vec<Permission> {
    let tag = &marker[layout::MARKER_KEY.len()..];
    let mut tried = Vec::new();
    for name in layout::RECORD_KEYS {
        let key = [name.as_bytes(), tag].concat();
        tried.push(Permission {
            command: "GET",
            purpose: Purpose::Records,
            answer: conn.query(&[b"GET", &key]).await.map(drop),
        });
    }
    tried
}

/// No roll call counts the subscribers of the channel that this uses.
async fn try_roll(entry: &Entry, conn: &mut Connection, timeout: Duration) -> [Permission; 3] {
    let counted = conn.query(&[b"PUBSUB", b"NUMSUB"]).await.map(drop);
    let found = conn
        .query(&[b"SCRIPT", b"EXISTS", &[b'0'; 40]])
        .await
        .map(drop);
    let subscribed = entry.subscribe(b"quorumlock:roll:probe", timeout).await;

    let tried = [
        ("PUBSUB NUMSUB", counted),
        ("SCRIPT EXISTS", found),
        ("SUBSCRIBE", subscribed),
    ];
    tried.map(|(command, answer)| Permission {
        command,
        purpose: Purpose::RollCalls,
        answer,
    })
}
