//! Records the replies that pass through a relay and pairs them with their requests.
//!
//! On each connection the n-th reply belongs to the n-th request. Push messages and subscription
//! commands are skipped, so the pairing requires subscribers to use RESP3.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::time::Duration;

use crate::log::Request;
use crate::resp::Reply;

/// A request and its reply, as seen by the relay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exchange {
    /// What the client sent, and when it reached the relay.
    pub request: Request,
    /// The master's reply, if one has arrived.
    pub answer: Option<Answer>,
}

/// An answer that reached the relay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The decoded reply.
    pub reply: Reply,
    /// When its last byte came from the master, since the relay started.
    pub at: Duration,
    /// When its last byte was forwarded to the client, if it was.
    pub passed_on: Option<Duration>,
}

/// The replies of all connections. Recording is opt-in, because parsing takes time.
#[derive(Debug, Default)]
pub(super) struct Answers {
    pub(super) enabled: bool,
    connections: BTreeMap<u64, Stream>,
}

/// The answers of one connection.
#[derive(Debug, Default)]
struct Stream {
    /// The bytes of an incomplete reply.
    pending: Vec<u8>,
    /// The total length of the complete replies.
    length: usize,
    /// The number of bytes forwarded to the client.
    passed_on: usize,
    /// Each reply with its end offset in the stream.
    answers: Vec<(Answer, usize)>,
}

impl Answers {
    /// Records bytes received from the master.
    pub(super) fn record_received(&mut self, connection: u64, bytes: &[u8], at: Duration) {
        if !self.enabled {
            return;
        }
        let stream = self.connections.entry(connection).or_default();
        stream.pending.extend_from_slice(bytes);
        let mut rest = Cursor::new(stream.pending.as_slice());
        let mut used = 0;
        // Bytes that do not parse yet are an incomplete reply.
        while let Ok(reply) = Reply::read(&mut rest) {
            let end = usize::try_from(rest.position()).unwrap_or(usize::MAX);
            stream.length += end - used;
            used = end;
            if !matches!(reply, Reply::Push(_)) {
                let answer = Answer {
                    reply,
                    at,
                    passed_on: None,
                };
                stream.answers.push((answer, stream.length));
            }
        }
        stream.pending.drain(..used);
    }

    /// Records that `count` more bytes were forwarded to the client.
    pub(super) fn record_forwarded(&mut self, connection: u64, count: usize, at: Duration) {
        let Some(stream) = self.connections.get_mut(&connection) else {
            return;
        };
        stream.passed_on += count;
        let waiting = stream.answers.iter_mut().rev();
        let waiting = waiting.take_while(|(answer, _)| answer.passed_on.is_none());
        for (answer, end) in waiting {
            if *end <= stream.passed_on {
                answer.passed_on = Some(at);
            }
        }
    }

    /// Pairs each request with its reply.
    pub(super) fn pair(&self, requests: &[Request]) -> Vec<Exchange> {
        let mut next_reply: BTreeMap<u64, usize> = BTreeMap::new();
        let pair = |request: &Request| {
            let answer = is_answered(request).then(|| {
                let position = next_reply.entry(request.connection).or_default();
                *position += 1;
                let stream = self.connections.get(&request.connection)?;
                stream.answers.get(*position - 1)
            });
            Exchange {
                request: request.clone(),
                answer: answer.flatten().map(|(answer, _)| answer.clone()),
            }
        };
        requests.iter().map(pair).collect()
    }

    /// Drops completed exchanges, and everything from connections that are not in `live`.
    ///
    /// Each connection loses as many requests as replies, so the rest still pair up.
    pub(super) fn forget(&mut self, requests: &mut Vec<Request>, live: &BTreeSet<u64>) {
        self.connections.retain(|id, _| live.contains(id));
        let mut answered: BTreeMap<u64, usize> = BTreeMap::new();
        for (id, stream) in &mut self.connections {
            answered.insert(*id, stream.answers.len());
            stream.answers.clear();
        }
        requests.retain(|request| {
            let is_live = live.contains(&request.connection);
            let replies_left = answered.entry(request.connection).or_default();
            let is_pending = *replies_left == 0;
            *replies_left = replies_left.saturating_sub(usize::from(is_answered(request)));
            is_live && is_pending && is_answered(request)
        });
    }
}

/// Whether the request gets a regular reply rather than only push messages.
fn is_answered(request: &Request) -> bool {
    !request.name().ends_with("SUBSCRIBE")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(connection: u64, name: &str) -> Request {
        Request {
            seq: 0,
            connection,
            at: Duration::ZERO,
            args: vec![name.as_bytes().to_vec()],
        }
    }

    #[test]
    fn replies_pair_with_their_requests_for_any_chunk_size() {
        let wire = b"+OK\r\n>2\r\n$1\r\na\r\n:7\r\n:1\r\n$-1\r\n";
        let requests = ["SET", "SUBSCRIBE", "INCR", "GET"].map(|name| request(3, name));
        for cut in 1..wire.len() {
            let mut answers = Answers {
                enabled: true,
                ..Answers::default()
            };
            for part in wire.chunks(cut) {
                answers.record_received(3, part, Duration::ZERO);
            }
            let replies = |answers: &Answers| -> Vec<Option<Reply>> {
                let pairs = answers.pair(&requests).into_iter();
                pairs.map(|pair| Some(pair.answer?.reply)).collect()
            };
            let expected = [
                Some(Reply::ok()),
                None,
                Some(Reply::Int(1)),
                Some(Reply::Nil),
            ];
            assert_eq!(replies(&answers), expected, "cut at {cut}");
        }
    }

    #[test]
    fn an_answer_is_passed_on_with_its_last_byte() {
        let mut answers = Answers {
            enabled: true,
            ..Answers::default()
        };
        let at = Duration::from_millis;
        answers.record_received(1, b"+OK\r\n:1\r\n", at(5));
        let requests = [request(1, "SET"), request(1, "GET")];
        let passed_on = |answers: &Answers| -> Vec<Option<Duration>> {
            let pairs = answers.pair(&requests).into_iter();
            pairs
                .map(|pair| pair.answer.and_then(|answer| answer.passed_on))
                .collect()
        };
        answers.record_forwarded(1, 4, at(6));
        assert_eq!(passed_on(&answers), [None, None]);
        answers.record_forwarded(1, 1, at(7));
        assert_eq!(passed_on(&answers), [Some(at(7)), None]);
        answers.record_forwarded(1, 4, at(8));
        assert_eq!(passed_on(&answers), [Some(at(7)), Some(at(8))]);
    }

    #[test]
    fn pending_requests_still_pair_after_forget() {
        let mut answers = Answers {
            enabled: true,
            ..Answers::default()
        };
        let mut requests: Vec<Request> = [(1, "SET"), (2, "GET"), (1, "SUBSCRIBE"), (1, "INCR")]
            .map(|(connection, name)| request(connection, name))
            .into();
        answers.record_received(1, b"+OK\r\n", Duration::ZERO);
        answers.record_received(2, b":4\r\n", Duration::ZERO);
        answers.forget(&mut requests, &BTreeSet::from([1]));
        assert_eq!(requests, [request(1, "INCR")], "connection 2 is gone");
        answers.record_received(1, b":7\r\n", Duration::ZERO);
        let pairs = answers.pair(&requests);
        let reply = pairs[0].answer.as_ref().map(|answer| &answer.reply);
        assert_eq!(reply, Some(&Reply::Int(7)));
    }
}
