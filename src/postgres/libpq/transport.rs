//! Sockets to the server, and the choice among several hosts or addresses.
//!
//! `Config::connect` hides its socket, so sockets are opened here and passed to `connect_raw`.
//! The descriptor is needed for [`Guard::socket`](crate::postgres::Guard::socket), and the local address for
//! detecting proxies.

use super::tls::close_notify::CloseNotify;
use crate::master::{Fault, FaultKind};
use crate::postgres::fault::{from_io, from_postgres};
use crate::sys::blocking::resolve;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesUnordered, StreamExt, poll_fn};
use redis::io::tcp::socket2::{self, SockRef, TcpKeepalive};
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_postgres::config::Host;
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};
use tokio_postgres::{AsyncMessage, CancelToken, Client, Config};
use tokio_util::either::Either;

/// How long one candidate has before the next is tried in parallel (RFC 8305).
const HEAD_START: Duration = Duration::from_millis(250);

#[cfg(unix)]
type LocalStream = tokio::net::UnixStream;
#[cfg(not(unix))]
type LocalStream = TcpStream;

/// The socket of a connection to PostgreSQL, as passed to a [TLS connector](crate::postgres::Builder::tls).
#[derive(Debug)]
pub struct Socket(Either<TcpStream, LocalStream>);

impl Socket {
    pub(crate) fn duplicate(&self) -> io::Result<socket2::Socket> {
        match &self.0 {
            Either::Left(stream) => SockRef::from(stream).try_clone(),
            Either::Right(stream) => SockRef::from(stream).try_clone(),
        }
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

/// One entry of the host list.
#[derive(Clone)]
pub(crate) struct Target {
    /// The name for messages, certificates and the password file.
    pub(crate) name: String,
    pub(crate) port: u16,
    /// Where to connect; differs from `name` when `hostaddr` is given.
    host: Host,
}

impl Target {
    pub(crate) fn all(config: &Config) -> Vec<Self> {
        let ports = config.get_ports();
        let target = |index: usize| {
            let host = config.get_hosts().get(index).cloned();
            let address = config
                .get_hostaddrs()
                .get(index)
                .map(|ip| Host::Tcp(ip.to_string()));
            Some(Self {
                name: match host.as_ref().or(address.as_ref())? {
                    Host::Tcp(name) => name.clone(),
                    #[cfg(unix)]
                    Host::Unix(path) => path.display().to_string(),
                },
                port: ports.get(index).or(ports.first()).copied().unwrap_or(5432),
                host: address.or(host)?,
            })
        };
        (0..).map_while(target).collect()
    }

    pub(in crate::postgres) fn is_tcp(&self) -> bool {
        matches!(self.host, Host::Tcp(_))
    }

    pub(crate) async fn open(&self, config: &Config) -> Result<Socket, Fault> {
        Ok(Socket(match &self.host {
            Host::Tcp(host) => {
                let addresses = resolve(host, self.port).await.map_err(from_io)?;
                let connect = |to| async move { TcpStream::connect(to).await.map_err(from_io) };
                let stream = first_success(addresses.into_iter().map(connect).collect()).await?;
                set_options(&stream, config).map_err(from_io)?;
                Either::Left(stream)
            }
            #[cfg(unix)]
            Host::Unix(directory) => {
                let path = directory.join(format!(".s.PGSQL.{}", self.port));
                Either::Right(LocalStream::connect(path).await.map_err(from_io)?)
            }
        }))
    }
}

fn set_options(stream: &TcpStream, config: &Config) -> io::Result<()> {
    let socket = SockRef::from(stream);
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(config.get_tcp_user_timeout().copied())?;
    if config.get_keepalives() {
        let mut keepalive = TcpKeepalive::new().with_time(config.get_keepalives_idle());
        if let Some(interval) = config.get_keepalives_interval() {
            keepalive = keepalive.with_interval(interval);
        }
        #[cfg(unix)]
        if let Some(retries) = config.get_keepalives_retries() {
            keepalive = keepalive.with_retries(retries);
        }
        socket.set_tcp_keepalive(&keepalive)?;
    }
    stream.set_nodelay(true)
}

/// Starts the candidates in order, each after the previous one failed or had its head start.
pub(in crate::postgres) async fn first_success<T>(
    candidates: Vec<impl Future<Output = Result<T, Fault>>>,
) -> Result<T, Fault> {
    let (mut waiting, mut running) = (candidates.into_iter(), FuturesUnordered::new());
    let mut failure = None;
    loop {
        running.extend(waiting.next());
        match timeout(HEAD_START, running.next()).await {
            Ok(Some(Ok(success))) => return Ok(success),
            // Finding a standby does not explain why the primary failed.
            Ok(Some(Err(fault))) if failure.is_none() || fault.kind() != FaultKind::Replica => {
                failure = Some(fault);
            }
            Ok(None) => return Err(failure.unwrap_or(Fault::new(FaultKind::NotConnected))),
            Ok(Some(Err(_))) | Err(_) => {}
        }
    }
}

/// A connection whose login has succeeded.
pub(crate) struct Connection {
    /// Performs its I/O until it ends, and yields the server's notices.
    pub(crate) messages: BoxStream<'static, Result<AsyncMessage, tokio_postgres::Error>>,
    /// Present if a built-in connector has encrypted it.
    pub(crate) close_notify: Option<CloseNotify>,
}

impl Connection {
    pub(super) fn new<S, T>(mut connection: tokio_postgres::Connection<S, T>) -> Self
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        Self {
            messages: poll_fn(move |cx| connection.poll_message(cx)).boxed(),
            close_notify: None,
        }
    }
}

pub(super) type Pending<'a, T> = BoxFuture<'a, Result<T, Fault>>;

/// An object-safe [`MakeTlsConnect`], so that handles are not generic over the TLS library.
pub(crate) trait Handshake: Send + Sync {
    fn start<'a>(
        &'a self,
        config: Config,
        socket: Socket,
        host: &'a str,
    ) -> Pending<'a, (Client, Connection)>;
    fn cancel<'a>(&'a self, token: CancelToken, socket: Socket, host: &'a str) -> Pending<'a, ()>;
}

impl<T> Handshake for T
where
    T: MakeTlsConnect<Socket> + Clone + Send + Sync + 'static,
    T::Stream: Send + 'static,
    T::TlsConnect: Send + 'static,
    <T::TlsConnect as TlsConnect<Socket>>::Future: Send,
{
    fn start<'a>(
        &'a self,
        config: Config,
        socket: Socket,
        host: &'a str,
    ) -> Pending<'a, (Client, Connection)> {
        Box::pin(async move {
            let started = config.connect_raw(socket, tls_for(self, host)?).await;
            let (client, connection) = started.map_err(from_postgres)?;
            Ok((client, Connection::new(connection)))
        })
    }

    fn cancel<'a>(&'a self, token: CancelToken, socket: Socket, host: &'a str) -> Pending<'a, ()> {
        Box::pin(async move {
            let sent = token.cancel_query_raw(socket, tls_for(self, host)?).await;
            sent.map_err(from_postgres)
        })
    }
}

fn tls_for<T: MakeTlsConnect<Socket> + Clone>(tls: &T, host: &str) -> Result<T::TlsConnect, Fault> {
    let connector = tls.clone().make_tls_connect(host);
    connector.map_err(|error| from_io(io::Error::other(error)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use FaultKind::{Replica, Unreachable};
    use tokio::time::sleep;

    /// Each candidate takes so many milliseconds, then yields its index or fails.
    async fn check(
        candidates: &[(u64, Option<FaultKind>)],
        expected: Result<usize, FaultKind>,
        limit_ms: u64,
    ) {
        let candidates = candidates.iter().copied().enumerate();
        let found = first_success(
            candidates
                .map(|(number, (takes, fault))| async move {
                    sleep(Duration::from_millis(takes)).await;
                    fault.map_or(Ok(number), |kind| Err(Fault::new(kind)))
                })
                .collect(),
        );
        let found = timeout(Duration::from_millis(limit_ms + 1), found)
            .await
            .unwrap();
        assert_eq!(found.map_err(|fault| fault.kind()), expected);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_candidate_delays_the_next_only_by_its_head_start() {
        const SILENT: u64 = 3_600_000;
        check(&[(200, None), (0, None)], Ok(0), 200).await;
        check(&[(SILENT, None), (10, None)], Ok(1), 260).await;
        check(&[(SILENT, None), (SILENT, None), (10, None)], Ok(2), 510).await;
        check(&[(300, None), (SILENT, None)], Ok(0), 300).await;
        check(&[(5, Some(Unreachable)), (10, None)], Ok(1), 15).await;
        check(&[(5, Some(Replica))], Err(Replica), 5).await;
        check(&[], Err(FaultKind::NotConnected), 0).await;
        let both_fail = [(5, Some(Unreachable)), (5, Some(Replica))];
        check(&both_fail, Err(Unreachable), 10).await;
        let both_fail = [(5, Some(Replica)), (5, Some(Unreachable))];
        check(&both_fail, Err(Unreachable), 10).await;
    }
}
