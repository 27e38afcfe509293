//! One connection of a scripted master: logs each command, then executes it or applies a fault.

use std::io::{self, Cursor, ErrorKind};
use std::sync::Mutex;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

use super::Script;
use super::fault::{ConnectFault, Fault};
use super::identity::Handling;
use crate::lock;
use crate::log::Request;
use crate::relay::{Connection, Protocol, Serving};
use crate::resp::{CommandParser, Reply};

struct Session<'a> {
    connection: Connection<'a>,
    script: &'a Mutex<Script>,
    /// What the server has sent, and the client has not got.
    received: Vec<u8>,
    is_resp3: bool,
    /// Commands are logged, but neither executed nor answered.
    is_silent: bool,
}

impl Protocol for Mutex<Script> {
    fn serve<'a>(&'a self, connection: Connection<'a>) -> Serving<'a> {
        let session = Session {
            connection,
            script: self,
            received: Vec::new(),
            is_resp3: false,
            is_silent: false,
        };
        Box::pin(async { drop(session.run().await) })
    }
}

impl Session<'_> {
    /// Any error closes the connection, which is also how a fault cuts it.
    async fn run(mut self) -> io::Result<()> {
        let fault = lock(self.script).on_connect.clone();
        self.is_silent = fault.is_some();
        match fault {
            None | Some(ConnectFault::Silence) => {}
            Some(ConnectFault::Close) => return Ok(()),
            Some(ConnectFault::Garbage(bytes)) => self.send(&bytes).await?,
        }

        let mut parser = CommandParser::default();
        let mut buffer = vec![0; 64 * 1024];
        loop {
            // Between commands, the server sends only to subscribers.
            while let Some((_, message)) = self.take_frame() {
                self.send(&message).await?;
            }

            let Connection { client, server, .. } = &mut self.connection;
            let count = tokio::select! {
                count = client.read(&mut buffer) => unless_closed(count?)?,
                count = server.read_buf(&mut self.received) => {
                    unless_closed(count?)?;
                    continue;
                }
            };
            for args in parser.push(&buffer[..count]) {
                let request = lock(self.connection.log)
                    .note(self.connection.id, args)
                    .clone();
                if !self.is_silent {
                    self.handle(&request).await?;
                }
            }
        }
    }

    async fn handle(&mut self, request: &Request) -> io::Result<()> {
        let triggered = (lock(self.script).rules.values_mut().rev())
            .find_map(|rule| rule.triggers(request).then(|| rule.clone()));
        let Some(rule) = triggered else {
            let reply = self.execute(request).await?;
            return self.send(&reply).await;
        };

        let needs_reply = matches!(rule.fault, Fault::HalfThenSilence | Fault::HalfThenCut);
        let mut reply = match rule.after_effect || needs_reply {
            true => self.execute(request).await?,
            false => Vec::new(),
        };

        match &rule.fault {
            Fault::Error(text) => reply = format!("-{text}\r\n").into_bytes(),
            Fault::Answer(answer) => reply = answer.encode(self.is_resp3),
            Fault::Garbage(bytes) => reply.clone_from(bytes),
            Fault::HalfThenSilence | Fault::HalfThenCut => reply.truncate(reply.len() / 2),
            Fault::Silence | Fault::Cut => reply.clear(),
            Fault::Delay(time) => {
                sleep(*time).await;
                if !rule.after_effect {
                    reply = self.execute(request).await?;
                }
            }
        }
        self.send(&reply).await?;

        self.is_silent = matches!(rule.fault, Fault::HalfThenSilence | Fault::Silence);
        match rule.fault {
            Fault::HalfThenCut | Fault::Cut => Err(ErrorKind::ConnectionAborted.into()),
            _ => Ok(()),
        }
    }

    /// Returns the command's normal reply. Published messages that precede it go straight to the client.
    async fn execute(&mut self, request: &Request) -> io::Result<Vec<u8>> {
        let handling = lock(self.script).identity.handle(request);
        match handling {
            Handling::Answer(reply) => return Ok(reply.encode(self.is_resp3)),
            Handling::Forward(command) => self.connection.server.write_all(&command).await?,
        }

        // A subscription has one reply for each channel.
        let name = request.name();
        let mut missing = match name.ends_with("SUBSCRIBE") {
            true => (request.args.len() - 1).max(1),
            false => 1,
        };
        let mut replies = Vec::new();
        while missing > 0 {
            match self.take_frame() {
                Some((frame, bytes)) if is_message(&frame) => self.send(&bytes).await?,
                Some((frame, bytes)) => {
                    if name == "HELLO" && !matches!(frame, Reply::Error(_)) {
                        self.is_resp3 = matches!(frame, Reply::Map(_));
                    }
                    replies.extend(bytes);
                    missing -= 1;
                }
                None => {
                    unless_closed(self.connection.server.read_buf(&mut self.received).await?)?;
                }
            }
        }
        Ok(replies)
    }

    /// The server's next reply or message with its bytes, once it is complete.
    fn take_frame(&mut self) -> Option<(Reply, Vec<u8>)> {
        let mut rest = Cursor::new(self.received.as_slice());
        let frame = Reply::read(&mut rest).ok()?;
        let length = usize::try_from(rest.position()).ok()?;
        Some((frame, self.received.drain(..length).collect()))
    }

    async fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.connection.client.write_all(bytes).await
    }
}

fn unless_closed(count: usize) -> io::Result<usize> {
    match count {
        0 => Err(ErrorKind::UnexpectedEof.into()),
        _ => Ok(count),
    }
}

fn is_message(frame: &Reply) -> bool {
    let (Reply::Push(items) | Reply::Array(items)) = frame else {
        return false;
    };
    matches!(
        (items.first().and_then(Reply::as_bytes), items.len()),
        (Some(b"message"), 3) | (Some(b"pmessage"), 4)
    )
}
