//! Ends an encrypted connection with TLS's `close_notify`.
//!
//! A session is closed at once, by shutting its socket down. Without that alert, the server would log
//! "Connection reset by peer" for each one.
//!
//! Invariant: sending it never waits, and never happens in a forked child.

use crate::sys::{lock, process};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_postgres::tls::{ChannelBinding, TlsStream};

type Shared = Mutex<Pin<Box<dyn TlsStream + Send>>>;

/// The driver's side of the stream. Dropping it sends the alert too.
pub(super) struct Stream {
    shared: Arc<Shared>,
    process: u32,
}

/// The session's side of the stream.
pub(crate) struct CloseNotify(Weak<Shared>);

impl Stream {
    pub(super) fn new(stream: impl TlsStream + Send + 'static) -> Self {
        Self {
            shared: Arc::new(Mutex::new(Box::pin(stream))),
            process: process::id(),
        }
    }

    pub(super) fn close_notify(&self) -> CloseNotify {
        CloseNotify(Arc::downgrade(&self.shared))
    }
}

impl CloseNotify {
    pub(crate) fn send(&self) {
        if let Some(shared) = self.0.upgrade() {
            send(&shared);
        }
    }
}

/// Gives up if the socket is full or broken.
fn send(shared: &Shared) {
    let mut context = Context::from_waker(Waker::noop());
    drop(lock(shared).as_mut().poll_shutdown(&mut context));
}

impl Drop for Stream {
    fn drop(&mut self) {
        if self.process == process::id() {
            send(&self.shared);
        }
    }
}

impl TlsStream for Stream {
    fn channel_binding(&self) -> ChannelBinding {
        lock(&self.shared).channel_binding()
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        lock(&self.shared).as_mut().poll_read(cx, buf)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        lock(&self.shared).as_mut().poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        lock(&self.shared).as_mut().poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        lock(&self.shared).as_mut().poll_shutdown(cx)
    }
}
