//! A proxy in front of one node's cluster bus, which can cut a node off in both directions.
//!
//! A [`Relay`](crate::Relay) would cut only incoming links, because a node's outgoing links go to the
//! other nodes' proxies. This proxy reads the sender's ID from the first message of each link, and
//! closes the link if either end is isolated.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

use crate::lock;

/// The field `sender` of `clusterMsg` in Redis's `cluster.h`.
const SENDER: Range<usize> = 40..80;

/// The IDs of the nodes that are cut off.
pub(super) type Isolated = Arc<Mutex<Vec<String>>>;

/// Stops accepting links when dropped. A link ends with its node.
#[derive(Debug)]
pub(super) struct BusProxy {
    pub(super) port: u16,
    ended: Arc<AtomicBool>,
}

impl BusProxy {
    /// Forwards to the node `id`, whose bus listens on `target`.
    pub(super) fn start(
        listener: TcpListener,
        target: u16,
        id: String,
        isolated: Isolated,
    ) -> io::Result<Self> {
        let port = listener.local_addr()?.port();
        let ended = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&ended);
        thread::Builder::new().spawn(move || {
            let links = listener.incoming().flatten();
            for link in links.take_while(|_| !seen.load(Ordering::SeqCst)) {
                let (id, isolated) = (id.clone(), Arc::clone(&isolated));
                thread::spawn(move || forward(&link, target, &id, &isolated));
            }
        })?;
        Ok(Self { port, ended })
    }
}

impl Drop for BusProxy {
    fn drop(&mut self) {
        self.ended.store(true, Ordering::SeqCst);
        // Unblock the accepting thread.
        drop(TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)));
    }
}

fn forward(mut from: &TcpStream, target: u16, id: &str, isolated: &Isolated) -> io::Result<()> {
    let mut header = [0; SENDER.end];
    from.read_exact(&mut header)?;
    let is_cut = || {
        let is_an_end = |node: &String| node == id || node.as_bytes() == &header[SENDER];
        lock(isolated).iter().any(is_an_end)
    };
    if is_cut() {
        return Ok(());
    }
    let mut to = &TcpStream::connect((Ipv4Addr::LOCALHOST, target))?;
    from.set_nodelay(true)?;
    to.set_nodelay(true)?;
    to.write_all(&header)?;
    thread::scope(|scope| {
        scope.spawn(|| copy(to, from, is_cut));
        copy(from, to, is_cut);
    });
    Ok(())
}

/// Copies until either side closes or the link is cut, then closes both.
fn copy(mut from: &TcpStream, mut to: &TcpStream, is_cut: impl Fn() -> bool) {
    let mut buffer = [0; 8192];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        if is_cut() || to.write_all(&buffer[..count]).is_err() {
            break;
        }
    }
    drop((from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both)));
}
