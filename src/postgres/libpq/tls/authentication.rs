//! Watches a login's stream, because the driver does not tell whether the server accepted the password.

use crate::sys::lock;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, TlsStream};

/// The protocol's `AuthenticationOk`. The text of an error cannot contain its null bytes.
const ACCEPTED: [u8; 9] = [b'R', 0, 0, 0, 8, 0, 0, 0, 0];

/// How far the authentication on one connection has come.
#[derive(Clone, Default)]
pub(super) struct Authentication(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// How many bytes of [`ACCEPTED`] have arrived.
    matched: usize,
}

impl Authentication {
    pub(super) fn watch<S>(&self, stream: S) -> Watched<S> {
        let state = Arc::clone(&self.0);
        Watched { stream, state }
    }

    pub(super) fn is_accepted(&self) -> bool {
        lock(&self.0).matched == ACCEPTED.len()
    }
}

impl State {
    fn handle_received(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.matched = match ACCEPTED.get(self.matched) {
                None => return,
                Some(expected) if expected == byte => self.matched + 1,
                Some(_) => usize::from(*byte == ACCEPTED[0]),
            };
        }
    }
}

pub(super) struct Watched<S> {
    stream: S,
    state: Arc<Mutex<State>>,
}

impl<S: TlsStream + Unpin> TlsStream for Watched<S> {
    fn channel_binding(&self) -> ChannelBinding {
        self.stream.channel_binding()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Watched<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let earlier = buf.filled().len();
        let poll = Pin::new(&mut self.stream).poll_read(cx, buf);
        lock(&self.state).handle_received(&buf.filled()[earlier..]);
        poll
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Watched<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
