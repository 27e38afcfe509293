//! One connection of a scripted master: logs each command, then executes it or applies a fault.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::answer::answer;
use super::fault::{ConnectFault, Fault};
use super::state::{Peer, State};
use super::upstream::Upstream;
use crate::clock::pause;
use crate::lock;
use crate::resp::CommandParser;

/// The write timeout, so that a client that does not read cannot block others for long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

struct Session {
    id: u64,
    socket: TcpStream,
    writer: Arc<Mutex<TcpStream>>,
    state: Arc<Mutex<State>>,
    /// Commands are logged but neither executed nor answered.
    silent: bool,
}

/// Whether the connection stays open.
#[derive(PartialEq, Eq)]
enum Next {
    Go,
    Close,
}

/// Serves the client on a new thread. Returns the socket if setup fails.
pub(super) fn start(
    client: TcpStream,
    server: SocketAddr,
    state: Arc<Mutex<State>>,
) -> Result<(), TcpStream> {
    let ready = client
        .set_nodelay(true)
        .and_then(|()| client.set_write_timeout(Some(WRITE_TIMEOUT)));
    let (Ok(()), Ok(writer), Ok(socket)) = (ready, client.try_clone(), client.try_clone()) else {
        return Err(client);
    };
    let writer = Arc::new(Mutex::new(writer));
    let Ok(upstream) = Upstream::connect(server, Arc::clone(&writer)) else {
        return Err(client);
    };
    let mut known = lock(&state);
    known.last_connection += 1;
    let id = known.last_connection;
    let peer = Peer {
        socket,
        upstream,
        resp3: false,
    };
    known.connections.insert(id, peer);
    let fault = known.on_connect.clone();
    drop(known);
    let mut session = Session {
        id,
        socket: client,
        writer,
        state,
        silent: fault.is_some(),
    };
    let name = format!("scripted-connection-{id}");
    let run = move || {
        session.greet(fault);
        session.serve();
    };
    // If spawning fails, the session is dropped, which closes the connection.
    drop(std::thread::Builder::new().name(name).spawn(run));
    Ok(())
}

impl Session {
    fn greet(&self, fault: Option<ConnectFault>) {
        match fault {
            None | Some(ConnectFault::Silence) => {}
            Some(ConnectFault::Close) => drop(self.socket.shutdown(Shutdown::Both)),
            Some(ConnectFault::Garbage(bytes)) => {
                self.send(&bytes);
            }
        }
    }

    fn serve(&mut self) {
        let mut parser = CommandParser::default();
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(count) = self.socket.read(&mut buffer) {
            if count == 0 {
                return;
            }
            for command in parser.push(buffer.get(..count).unwrap_or_default()) {
                lock(&self.state).journal.note(self.id, command.clone());
                if !self.silent && self.handle(&command) == Next::Close {
                    return;
                }
            }
        }
    }

    fn handle(&mut self, args: &[Vec<u8>]) -> Next {
        let name = args
            .first()
            .map(|name| String::from_utf8_lossy(name).to_ascii_uppercase())
            .unwrap_or_default();
        let fault = lock(&self.state).fault_for(&name, args);
        let Some((fault, after_effect)) = fault else {
            let answer = self.execute(&name, args);
            return self.send(&answer);
        };
        let half = matches!(fault, Fault::HalfThenSilence | Fault::HalfThenCut);
        let answer = if after_effect || half {
            self.execute(&name, args)
        } else {
            Vec::new()
        };
        let first_half = answer.get(..answer.len() / 2).unwrap_or_default();
        match fault {
            Fault::Error(text) => self.send(format!("-{text}\r\n").as_bytes()),
            Fault::Answer(reply) => self.send(&reply.encode(self.is_resp3())),
            Fault::Garbage(bytes) => self.send(&bytes),
            Fault::HalfThenSilence => {
                self.silent = true;
                self.send(first_half)
            }
            Fault::HalfThenCut => {
                self.send(first_half);
                Next::Close
            }
            Fault::Silence => {
                self.silent = true;
                Next::Go
            }
            Fault::Cut => Next::Close,
            Fault::Delay(time) => {
                pause(time);
                let answer = if after_effect {
                    answer
                } else {
                    self.execute(&name, args)
                };
                self.send(&answer)
            }
        }
    }

    /// Executes a command normally and returns the encoded reply.
    ///
    /// Like a real server, it executes nothing for a connection that has been closed.
    fn execute(&self, name: &str, args: &[Vec<u8>]) -> Vec<u8> {
        let mut state = lock(&self.state);
        if !state.connections.contains_key(&self.id) {
            return Vec::new();
        }
        let replies = answer(&mut state, self.id, name, args);
        let resp3 = state
            .connections
            .get(&self.id)
            .is_some_and(|peer| peer.resp3);
        replies
            .iter()
            .flat_map(|reply| reply.encode(resp3))
            .collect()
    }

    fn is_resp3(&self) -> bool {
        lock(&self.state)
            .connections
            .get(&self.id)
            .is_some_and(|peer| peer.resp3)
    }

    fn send(&self, bytes: &[u8]) -> Next {
        if lock(&self.writer).write_all(bytes).is_ok() {
            Next::Go
        } else {
            Next::Close
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        drop(self.socket.shutdown(Shutdown::Both));
        lock(&self.state).connections.remove(&self.id);
    }
}
