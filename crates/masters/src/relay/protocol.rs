//! Lets a relay hand its connections to code that interprets them, instead of forwarding bytes.
//!
//! The relay still accepts, counts and cuts them, and keeps the log. Its rules for bytes do not apply.

use std::fmt::Debug;
use std::pin::Pin;
use std::sync::Mutex;

use tokio::net::TcpStream;

use crate::log::RequestLog;

/// A client's connection, and the one that the relay has opened for it.
#[cfg_attr(
    not(feature = "testing"),
    expect(dead_code, reason = "only the scripted master has a protocol")
)]
pub(crate) struct Connection<'a> {
    pub(crate) id: u64,
    pub(crate) client: &'a mut TcpStream,
    pub(crate) server: &'a mut TcpStream,
    pub(crate) log: &'a Mutex<RequestLog>,
}

pub(crate) type Serving<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

pub(crate) trait Protocol: Debug + Send + Sync {
    /// The connection closes when the future ends. A cut drops the future.
    fn serve<'a>(&'a self, connection: Connection<'a>) -> Serving<'a>;
}
