//! A connection to a master, and the sockets that are opened without redis-rs.

use crate::sys::blocking::resolve;
use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::io::AsyncDNSResolver;
use redis::io::tcp::socket2::SockRef;
use redis::{Cmd, ConnectionAddr, ConnectionInfo, Pipeline, RedisFuture, Value};
use std::io;
use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::AbortHandle;

/// A connection to a master. Dropping the last clone closes the socket, even with replies pending.
#[derive(Clone)]
pub(crate) struct Connection {
    inner: MultiplexedConnection,
    /// redis-rs stops only the tasks that it has spawned itself.
    _driver: Option<Arc<Driver>>,
    /// In that protocol, a subscribed socket takes no other commands.
    pub(super) is_resp2: bool,
}

struct Driver(AbortHandle);

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(feature = "tls")]
impl Connection {
    /// Spawns the future that performs the connection's I/O.
    pub(super) fn with_driver(
        inner: MultiplexedConnection,
        driver: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        let driver = Driver(tokio::spawn(driver).abort_handle());
        Self {
            inner,
            _driver: Some(Arc::new(driver)),
            is_resp2: false,
        }
    }
}

impl From<MultiplexedConnection> for Connection {
    fn from(inner: MultiplexedConnection) -> Self {
        Self {
            inner,
            _driver: None,
            is_resp2: false,
        }
    }
}

impl Deref for Connection {
    type Target = MultiplexedConnection;

    fn deref(&self) -> &MultiplexedConnection {
        &self.inner
    }
}

impl DerefMut for Connection {
    fn deref_mut(&mut self) -> &mut MultiplexedConnection {
        &mut self.inner
    }
}

impl ConnectionLike for Connection {
    fn req_packed_command<'a>(&'a mut self, cmd: &'a Cmd) -> RedisFuture<'a, Value> {
        self.inner.req_packed_command(cmd)
    }

    fn req_packed_commands<'a>(
        &'a mut self,
        pipeline: &'a Pipeline,
        offset: usize,
        count: usize,
    ) -> RedisFuture<'a, Vec<Value>> {
        self.inner.req_packed_commands(pipeline, offset, count)
    }

    fn get_db(&self) -> i64 {
        self.inner.get_db()
    }
}

/// Replaces redis-rs's lookups, which panic if no thread can be started.
pub(super) struct Resolver;

impl AsyncDNSResolver for Resolver {
    fn resolve<'a, 'b: 'a>(
        &'a self,
        host: &'b str,
        port: u16,
    ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
        Box::pin(async move { Ok(Box::new(resolve(host, port).await?.into_iter()) as Box<_>) })
    }
}

/// What a TCP port expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    Plaintext,
    Tls,
}

/// Sends bytes that are both a malformed TLS handshake and an unknown inline command, so that either
/// kind of port answers at once. A real `ClientHello` would leave Redis waiting for a line end.
pub(super) async fn probe_framing(info: &ConnectionInfo) -> Option<Framing> {
    // A TLS record header: type 0x16 (handshake), version 3.1, length 257. That length avoids a zero
    // byte, at which Redis would stop reading the line.
    let probe = [&[0x16, 3, 1, 1, 1][..], &[b'?'; 255], b"\r\n"].concat();
    let (mut stream, _) = connect_tcp(info).await.ok()?;
    stream.write_all(&probe).await.ok()?;
    let mut reply = [0; 7];
    stream.read_exact(&mut reply).await.ok()?;
    match &reply {
        // A TLS alert.
        [0x15, 3, ..] => Some(Framing::Tls),
        b"-ERR un" | b"-NOAUTH" | b"-DENIED" => Some(Framing::Plaintext),
        _ => None,
    }
}

/// Connects to any address of the host. Also returns the host's name.
pub(super) async fn connect_tcp(info: &ConnectionInfo) -> io::Result<(TcpStream, &str)> {
    connect_with(info, |socket, host| std::future::ready(Ok((socket, host)))).await
}

/// Connects as redis-rs does, to all addresses at once. The first to finish its `handshake` wins, since
/// an address may accept connections although nothing serves them.
pub(super) async fn connect_with<'a, T, F: Future<Output = io::Result<T>>>(
    info: &'a ConnectionInfo,
    handshake: impl Fn(TcpStream, &'a str) -> F,
) -> io::Result<T> {
    let (ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }) = info.addr()
    else {
        return Err(io::ErrorKind::Unsupported.into());
    };

    let handshake = &handshake;
    let attempt =
        |address| Box::pin(async move { handshake(open_socket(info, address).await?, host).await });
    let attempts = Vec::from_iter(resolve(host, *port).await?.into_iter().map(attempt));
    if attempts.is_empty() {
        return Err(io::Error::other("the host has no address"));
    }
    Ok(futures_util::future::select_ok(attempts).await?.0)
}

async fn open_socket(info: &ConnectionInfo, address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;

    let socket = SockRef::from(&stream);
    let settings = info.tcp_settings();
    if let Some(keepalive) = settings.keepalive() {
        socket.set_tcp_keepalive(keepalive)?;
    }
    #[cfg(any(target_os = "android", target_os = "linux"))]
    socket.set_tcp_user_timeout(settings.user_timeout())?;
    stream.set_nodelay(settings.nodelay())?;
    Ok(stream)
}
