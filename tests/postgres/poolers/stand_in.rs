//! A pooler that repeats each client's startup options with `SET`.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

/// `AuthenticationOk` and `ReadyForQuery`.
const WELCOME: &[u8] = b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I";
/// A startup message for protocol 3.0.
const STARTUP: &[u8] = b"\0\0\0\x17\0\x03\0\0user\0postgres\0\0";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Mode {
    /// A client keeps its backend.
    Session,
    /// Each transaction gets the backend that was used last.
    LastUsed,
    /// Each transaction gets the next backend in turn.
    InTurn,
}

struct Pool {
    mode: Mode,
    idle: Mutex<VecDeque<TcpStream>>,
    available: Semaphore,
}

/// Starts a pooler with this many backends, and returns its URL.
pub(super) async fn start(server: SocketAddr, mode: Mode, backends: usize) -> String {
    let mut idle = VecDeque::new();
    for _ in 0..backends {
        let mut backend = TcpStream::connect(server).await.unwrap();
        exchange(&mut backend, STARTUP).await.unwrap();
        idle.push_back(backend);
    }
    let pool = Arc::new(Pool {
        mode,
        idle: idle.into(),
        available: Semaphore::new(backends),
    });

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(Arc::clone(&pool).serve(client));
        }
    });
    format!("postgres://postgres@{address}/postgres")
}

impl Pool {
    async fn serve(self: Arc<Self>, mut client: TcpStream) -> io::Result<()> {
        client.set_nodelay(true)?;
        let settings = set_statements(&read_body(&mut client).await?);
        client.write_all(WELCOME).await?;

        let mut kept = None;
        while let Ok(request) = read_until(&mut client, b"SQ").await {
            let mut backend = match kept.take() {
                Some(backend) => backend,
                None => self.take(&settings).await?,
            };
            let response = exchange(&mut backend, &request).await?;
            match self.mode {
                Mode::Session => kept = Some(backend),
                Mode::LastUsed | Mode::InTurn => self.give_back(backend),
            }
            client.write_all(&response).await.unwrap_or(());
        }

        if let Some(mut backend) = kept {
            exchange(&mut backend, &message(b'Q', b"DISCARD ALL\0")).await?;
            self.give_back(backend);
        }
        Ok(())
    }

    async fn take(&self, settings: &[u8]) -> io::Result<TcpStream> {
        self.available.acquire().await.unwrap().forget();
        let mut backend = self.idle.lock().unwrap().pop_front().unwrap();
        exchange(&mut backend, settings).await?;
        Ok(backend)
    }

    fn give_back(&self, backend: TcpStream) {
        let mut idle = self.idle.lock().unwrap();
        match self.mode {
            Mode::InTurn => idle.push_back(backend),
            Mode::Session | Mode::LastUsed => idle.push_front(backend),
        }
        self.available.add_permits(1);
    }
}

/// The query that applies each `-c name=value` of a startup message.
fn set_statements(startup: &[u8]) -> Vec<u8> {
    let startup = String::from_utf8_lossy(startup);
    let words = startup.split(['\0', ' ']);
    let settings = words.filter_map(|word| word.split_once('='));
    let statements = settings.map(|(name, value)| format!("SET {name} = '{value}';"));
    message(b'Q', (String::from_iter(statements) + "\0").as_bytes())
}

/// Sends a request, and reads the response up to `ReadyForQuery`.
async fn exchange(backend: &mut TcpStream, request: &[u8]) -> io::Result<Vec<u8>> {
    backend.write_all(request).await?;
    read_until(backend, b"Z").await
}

/// Reads messages up to the first that has one of these types.
async fn read_until(stream: &mut TcpStream, last: &[u8]) -> io::Result<Vec<u8>> {
    let mut messages = Vec::new();
    loop {
        let kind = stream.read_u8().await?;
        messages.extend(message(kind, &read_body(stream).await?));
        if last.contains(&kind) {
            return Ok(messages);
        }
    }
}

/// A message's length includes its own four bytes.
async fn read_body(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = usize::try_from(stream.read_u32().await?).unwrap();
    let mut body = vec![0; length - 4];
    stream.read_exact(&mut body).await?;
    Ok(body)
}

fn message(kind: u8, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + 4).unwrap();
    [&[kind][..], &length.to_be_bytes(), body].concat()
}
