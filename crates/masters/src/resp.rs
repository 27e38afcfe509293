//! RESP encoding and decoding of commands and replies.
//!
//! redis-rs does the decoding. It cannot encode replies, so that is done here.

use std::io::{self, BufRead, Read};

use redis::Value;

/// A RESP reply.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// No value.
    Nil,
    /// A status line such as `OK`.
    Simple(String),
    /// An error reply, with its code in front.
    Error(String),
    /// An integer.
    Int(i64),
    /// A bulk string.
    Bulk(Vec<u8>),
    /// An array.
    Array(Vec<Reply>),
    /// A map; in RESP2, a flat array.
    Map(Vec<(Reply, Reply)>),
    /// A push message (pub/sub); in RESP2, an array.
    Push(Vec<Reply>),
}

impl Reply {
    /// The status `OK`.
    #[must_use]
    pub fn ok() -> Self {
        Self::Simple("OK".to_owned())
    }

    /// Creates a bulk string.
    #[must_use]
    pub fn bulk(bytes: impl AsRef<[u8]>) -> Self {
        Self::Bulk(bytes.as_ref().to_vec())
    }

    /// The value of an integer reply.
    #[must_use]
    pub fn as_int(&self) -> Option<i64> {
        if let Self::Int(number) = self {
            Some(*number)
        } else {
            None
        }
    }

    /// The bytes of a bulk or status reply.
    #[must_use]
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match self {
            Self::Bulk(bytes) => Some(bytes),
            Self::Simple(text) => Some(text.as_bytes()),
            _ => None,
        }
    }

    /// The reply as readable text, for messages.
    #[must_use]
    pub fn text(&self) -> String {
        match self {
            Self::Nil => "nil".to_owned(),
            Self::Simple(text) | Self::Error(text) => text.clone(),
            Self::Int(number) => number.to_string(),
            Self::Bulk(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            Self::Array(items) | Self::Push(items) => {
                items.iter().map(Self::text).collect::<Vec<_>>().join(" ")
            }
            Self::Map(pairs) => pairs
                .iter()
                .map(|(key, value)| format!("{}={}", key.text(), value.text()))
                .collect::<Vec<_>>()
                .join(" "),
        }
    }

    /// Encodes the reply as RESP3 or RESP2.
    #[must_use]
    pub fn encode(&self, resp3: bool) -> Vec<u8> {
        let mut out = Vec::new();
        self.encode_into(&mut out, resp3);
        out
    }

    fn encode_into(&self, out: &mut Vec<u8>, resp3: bool) {
        match self {
            Self::Nil => out.extend_from_slice(if resp3 { b"_\r\n" } else { b"$-1\r\n" }),
            Self::Simple(text) => line(out, b'+', text),
            Self::Error(text) => line(out, b'-', text),
            Self::Int(number) => line(out, b':', &number.to_string()),
            Self::Bulk(bytes) => bulk(out, bytes),
            Self::Array(items) => list(out, b'*', items, resp3),
            Self::Push(items) => list(out, if resp3 { b'>' } else { b'*' }, items, resp3),
            Self::Map(pairs) => {
                let (sign, count) = if resp3 {
                    (b'%', pairs.len())
                } else {
                    (b'*', pairs.len() * 2)
                };
                line(out, sign, &count.to_string());
                for (key, value) in pairs {
                    key.encode_into(out, resp3);
                    value.encode_into(out, resp3);
                }
            }
        }
    }

    /// Reads one reply. A server error is returned as `Ok(Reply::Error(..))`.
    ///
    /// # Errors
    /// * the stream fails or ends before the reply does;
    /// * the bytes are not valid RESP (`InvalidData`).
    pub fn read(from: &mut impl BufRead) -> io::Result<Self> {
        let mut lines = Lines { from, error: None };
        match redis::Parser::new().parse_value(&mut lines) {
            Ok(value) => Ok(Self::from_value(value)),
            Err(error) => Err(lines.error.unwrap_or_else(|| {
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("invalid RESP: {}", error.to_string().escape_debug()),
                )
            })),
        }
    }

    fn from_value(value: Value) -> Self {
        let all = |values: Vec<Value>| values.into_iter().map(Self::from_value);
        let pair = |(key, value)| (Self::from_value(key), Self::from_value(value));
        match value {
            Value::Nil => Self::Nil,
            Value::Okay => Self::ok(),
            Value::SimpleString(text) => Self::Simple(text),
            Value::Int(number) => Self::Int(number),
            Value::BulkString(bytes) => Self::Bulk(bytes),
            Value::VerbatimString { format, text } => Self::bulk(format!("{format}:{text}")),
            Value::Array(items) | Value::Set(items) => Self::Array(all(items).collect()),
            Value::Map(pairs) => Self::Map(pairs.into_iter().map(pair).collect()),
            Value::Push { kind, data } => Self::Push(
                std::iter::once(Self::bulk(kind.to_string()))
                    .chain(all(data))
                    .collect(),
            ),
            Value::ServerError(error) => {
                let parts: Vec<_> = [error.code()].into_iter().chain(error.details()).collect();
                // A blob error may span lines, but errors are encoded as one line.
                Self::Error(parts.join(" ").replace("\r\n", " "))
            }
            other => Self::Error(format!("ERR unsupported RESP3 type: {other:?}")),
        }
    }
}

/// Feeds the parser a line at a time. Every value ends a line, so it never reads into the next one.
struct Lines<'a> {
    from: &'a mut dyn BufRead,
    /// Why the input ended; redis-rs does not give the original error back.
    error: Option<io::Error>,
}

impl Read for Lines<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let mut line = Vec::new();
        match (&mut self.from)
            .take(into.len() as u64)
            .read_until(b'\n', &mut line)
        {
            Ok(0) => self.error = Some(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => return line.as_slice().read(into),
            Err(error) => self.error = Some(error),
        }
        Ok(0)
    }
}

/// Encodes a command as an array of bulk strings.
pub(crate) fn encode_command<A: AsRef<[u8]>>(args: &[A]) -> Vec<u8> {
    let mut out = Vec::new();
    line(&mut out, b'*', &args.len().to_string());
    for arg in args {
        bulk(&mut out, arg.as_ref());
    }
    out
}

fn line(out: &mut Vec<u8>, sign: u8, text: &str) {
    out.push(sign);
    out.extend_from_slice(text.as_bytes());
    out.extend_from_slice(b"\r\n");
}

fn bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    line(out, b'$', &bytes.len().to_string());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

fn list(out: &mut Vec<u8>, sign: u8, items: &[Reply], resp3: bool) {
    line(out, sign, &items.len().to_string());
    for item in items {
        item.encode_into(out, resp3);
    }
}

/// An incremental parser that splits a byte stream into commands.
#[derive(Debug, Default)]
pub struct CommandParser {
    pending: Vec<u8>,
}

impl CommandParser {
    /// Appends bytes and returns the commands that they complete.
    pub fn push(&mut self, bytes: &[u8]) -> Vec<Vec<Vec<u8>>> {
        self.pending.extend_from_slice(bytes);
        // Every command ends with a newline. This avoids parsing a large one again for each chunk.
        if !bytes.contains(&b'\n') {
            return Vec::new();
        }
        let mut commands = Vec::new();
        let mut rest = self.pending.as_slice();
        while let Some((command, after)) = split_command(rest) {
            rest = after;
            if !command.is_empty() {
                commands.push(command);
            }
        }
        self.pending.drain(..self.pending.len() - rest.len());
        commands
    }
}

/// Splits off the first command, if it is complete. A malformed one has no arguments.
fn split_command(input: &[u8]) -> Option<(Vec<Vec<u8>>, &[u8])> {
    // Only complete lines, so that the end of a malformed command does not depend on packet sizes.
    let end = input.iter().rposition(|byte| *byte == b'\n')? + 1;
    let mut bytes = &input[..end];
    if *bytes.first()? != b'*' {
        // An inline command is a plain line, not RESP.
        let (line, rest) = input.split_at(bytes.iter().position(|byte| *byte == b'\n')? + 1);
        let words = line
            .split(u8::is_ascii_whitespace)
            .filter(|word| !word.is_empty());
        return Some((words.map(Vec::from).collect(), rest));
    }
    let args = match Reply::read(&mut bytes) {
        Ok(Reply::Array(args)) => args,
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return None,
        _ => Vec::new(),
    };
    let args = args.iter().filter_map(Reply::as_bytes).map(Vec::from);
    Some((args.collect(), &input[end - bytes.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(reply: &Reply, resp3: bool, wire: &[u8]) {
        assert_eq!(reply.encode(resp3), wire);
        let back = Reply::read(&mut io::Cursor::new(wire)).unwrap();
        assert_eq!(back.encode(resp3), wire);
    }

    #[test]
    fn replies_go_over_the_wire_and_back() {
        check(&Reply::ok(), false, b"+OK\r\n");
        check(&Reply::Nil, false, b"$-1\r\n");
        check(&Reply::Nil, true, b"_\r\n");
        check(
            &Reply::bulk([0, 255, 13, 10]),
            false,
            b"$4\r\n\x00\xff\r\n\r\n",
        );
        check(
            &Reply::Array(vec![Reply::Int(-2), Reply::Error("ERR no".into())]),
            true,
            b"*2\r\n:-2\r\n-ERR no\r\n",
        );
        check(
            &Reply::Map(vec![(Reply::bulk("a"), Reply::Int(1))]),
            true,
            b"%1\r\n$1\r\na\r\n:1\r\n",
        );
        check(
            &Reply::Map(vec![(Reply::bulk("a"), Reply::Int(1))]),
            false,
            b"*2\r\n$1\r\na\r\n:1\r\n",
        );
    }

    #[test]
    fn a_blob_error_becomes_one_line() {
        let reply = Reply::read(&mut b"!8\r\nERR a\r\nb\r\n".as_slice()).unwrap();
        check(&reply, true, b"-ERR a b\r\n");
    }

    #[test]
    fn garbage_and_half_answers_are_failures() {
        for bytes in [
            b"hello\r\n".as_slice(),
            b"$5\r\nab",
            b"*2\r\n:1\r\n",
            b"",
            b"+OK",
        ] {
            assert!(
                Reply::read(&mut io::Cursor::new(bytes)).is_err(),
                "{}",
                bytes.escape_ascii()
            );
        }
    }

    /// The peer need not be a Redis server, so announced lengths cannot be trusted.
    #[test]
    fn huge_lengths_and_deep_nesting_are_not_trusted() {
        let deep = b"*1\r\n".repeat(100_000);
        for bytes in [
            b"$9223372036854775807\r\nab".as_slice(),
            b"*9223372036854775807\r\n:1\r\n",
            b"%9223372036854775807\r\n:1\r\n",
            &deep,
        ] {
            assert!(Reply::read(&mut io::Cursor::new(bytes)).is_err());
        }
        let mut parser = CommandParser::default();
        let endless = b"*2\r\n$9223372036854775807\r\nab\r\n";
        assert!(parser.push(endless).is_empty());
    }

    #[test]
    fn commands_parse_the_same_for_any_chunk_size() {
        let odd: &[u8] = b"k\r\n \x00\xff";
        let mut stream = encode_command(&[b"SET".as_slice(), odd, b""]);
        stream.extend_from_slice(b"*5\r\nmalformed\r\nPING hello\r\n");
        stream.extend(encode_command(&["GET", "x"]));
        for cut in 1..stream.len() {
            let mut parser = CommandParser::default();
            let found: Vec<_> = stream
                .chunks(cut)
                .flat_map(|part| parser.push(part))
                .collect();
            let lengths: Vec<_> = found.iter().map(|command| command.len()).collect();
            assert_eq!(lengths, [3, 2, 2], "cut at {cut}");
            assert_eq!(found[0][1], odd);
        }
    }
}
