//! One client's own connection to the real server.

use std::io::{self, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::lock;
use crate::resp::{Reply, encode_command};
use crate::wire::Wire;

pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// The argument of the PING that marks the end of a command's replies.
const BARRIER: &str = "scripted-master-barrier";

#[derive(Debug)]
pub(super) struct Upstream {
    socket: TcpStream,
    replies: Receiver<Reply>,
}

impl Upstream {
    /// Connects, and starts a thread that passes published messages straight to `client`.
    pub(super) fn connect(server: SocketAddr, client: Arc<Mutex<TcpStream>>) -> io::Result<Self> {
        let mut wire = Wire::connect(server, TIMEOUT)?;
        wire.clear_read_timeout()?;
        let (socket, (sender, replies)) = (wire.socket()?, channel());
        std::thread::Builder::new().spawn(move || {
            while let Ok(reply) = wire.receive() {
                if is_message(&reply) {
                    let resp3 = matches!(reply, Reply::Push(_));
                    drop(lock(&client).write_all(&reply.encode(resp3)));
                } else {
                    drop(sender.send(reply));
                }
            }
        })?;
        Ok(Self { socket, replies })
    }

    /// Returns the command's replies: one per channel for subscriptions, none if the server is gone.
    pub(super) fn call(&mut self, name: &str, args: &[Vec<u8>]) -> Vec<Reply> {
        drop(self.socket.write_all(&encode_command(args)));
        let replies = std::iter::from_fn(|| self.replies.recv_timeout(TIMEOUT).ok());
        if !name.ends_with("SUBSCRIBE") {
            return replies.take(1).collect();
        }
        drop(self.socket.write_all(&encode_command(&["PING", BARRIER])));
        replies
            .take_while(|reply| !reply.text().ends_with(BARRIER))
            .collect()
    }
}

impl Drop for Upstream {
    fn drop(&mut self) {
        drop(self.socket.shutdown(Shutdown::Both));
    }
}

fn is_message(reply: &Reply) -> bool {
    let (Reply::Push(items) | Reply::Array(items)) = reply else {
        return false;
    };
    matches!(
        (items.first().and_then(Reply::as_bytes), items.len()),
        (Some(b"message"), 3) | (Some(b"pmessage"), 4)
    )
}
