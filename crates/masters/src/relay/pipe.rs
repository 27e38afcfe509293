//! One direction of a connection: a reader and a writer with an unbounded queue between them.
//!
//! A delay is applied when bytes arrive, and a hold when they are due to be written.

use std::sync::atomic::{AtomicBool, Ordering};

use rustix::net::Shutdown;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::accept::Open;
use super::rules::{Close, Direction, Rule, Rules, Shared};
use crate::clock::timer_now;
use crate::lock;
use crate::resp::CommandParser;

enum Part {
    Bytes(Vec<u8>),
    End,
}

/// Forwards bytes until EOF and until the queue is drained.
///
/// An error means that the whole connection must be closed in the given way.
pub(super) async fn pipe(
    id: u64,
    from: &TcpStream,
    to: &TcpStream,
    direction: Direction,
    shared: &Shared,
    rules: watch::Receiver<Rules>,
    open: Option<Open>,
) -> Result<(), Close> {
    let (queue, queued) = mpsc::unbounded_channel();
    // Set once bytes were dropped, after which this direction delivers nothing.
    let lost = AtomicBool::new(false);
    let reader = async {
        read(id, from, direction, shared, &rules, queue, &lost).await;
        drop(open);
        Ok(())
    };
    let writer = write(id, to, direction, shared, rules.clone(), queued, &lost);
    tokio::try_join!(reader, writer).map(|_| ())
}

async fn read(
    id: u64,
    from: &TcpStream,
    direction: Direction,
    shared: &Shared,
    rules: &watch::Receiver<Rules>,
    queue: mpsc::UnboundedSender<(Instant, Part)>,
    lost: &AtomicBool,
) {
    let mut parser = CommandParser::default();
    let mut buffer = vec![0; 64 * 1024];
    // A request that takes several reads lags only once.
    let mut drained = true;
    loop {
        if drained && direction == Direction::Requests && !rules.borrow().lag.is_zero() {
            drop(from.peek(&mut [0]).await);
            let lag = rules.borrow().lag;
            tokio::time::sleep(lag).await;
        }
        let count = match from
            .ready(Interest::READABLE)
            .await
            .and_then(|_| from.try_read(&mut buffer))
        {
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => continue,
            Err(_) => 0,
            Ok(count) => count,
        };
        drained = count < buffer.len();
        let bytes = buffer.get(..count).unwrap_or_default();
        if direction == Direction::Requests {
            for args in parser.push(bytes) {
                lock(&shared.log).note(id, args);
            }
        } else {
            let at = lock(&shared.log).elapsed();
            lock(&shared.answers).record_received(id, bytes, at);
        }
        let rule = rules.borrow().of(direction);
        let arrived = timer_now();
        let due = if let Rule::Delay(time) = rule {
            arrived + time
        } else {
            arrived
        };
        if rule == Rule::Drop {
            lost.store(true, Ordering::Relaxed);
        }
        let part = if count == 0 {
            Part::End
        } else {
            Part::Bytes(bytes.to_vec())
        };
        if !lost.load(Ordering::Relaxed) && queue.send((due, part)).is_err() {
            return;
        }
        if count == 0 {
            return;
        }
    }
}

async fn write(
    id: u64,
    to: &TcpStream,
    direction: Direction,
    shared: &Shared,
    mut rules: watch::Receiver<Rules>,
    mut queue: mpsc::UnboundedReceiver<(Instant, Part)>,
    lost: &AtomicBool,
) -> Result<(), Close> {
    let mut broken = false;
    while let Some((due, part)) = queue.recv().await {
        tokio::time::sleep_until(due).await;
        let Ok(rule) = rules
            .wait_for(|rules| !rules.is_held(id, direction))
            .await
            .map(|rules| rules.of(direction))
        else {
            return Err(Close::Finish);
        };
        if rule == Rule::Drop {
            lost.store(true, Ordering::Relaxed);
        }
        // Keep draining, because a closed receiver must not stop the other direction.
        if broken || lost.load(Ordering::Relaxed) {
            continue;
        }
        broken = match part {
            Part::End => shut(to),
            Part::Bytes(bytes) => {
                let (sent, cut) = if direction == Direction::Answers {
                    within_budget(shared, &bytes)
                } else {
                    (bytes.as_slice(), false)
                };
                let failed = write_all(to, sent).await;
                if direction == Direction::Answers && !failed {
                    let at = lock(&shared.log).elapsed();
                    lock(&shared.answers).record_forwarded(id, sent.len(), at);
                }
                if cut {
                    return Err(Close::Finish);
                }
                failed
            }
        };
    }
    Ok(())
}

/// Returns the bytes that fit the reply budget, and whether to close the connection after them.
fn within_budget<'a>(shared: &Shared, bytes: &'a [u8]) -> (&'a [u8], bool) {
    let mut budget = lock(&shared.answer_budget);
    match *budget {
        None => (bytes, false),
        Some(left) if bytes.len() < left => {
            *budget = Some(left - bytes.len());
            (bytes, false)
        }
        Some(left) => {
            *budget = None;
            (bytes.get(..left).unwrap_or(bytes), true)
        }
    }
}

/// Writes all bytes. Returns `true` if the peer is gone.
async fn write_all(to: &TcpStream, mut bytes: &[u8]) -> bool {
    while !bytes.is_empty() {
        match to
            .ready(Interest::WRITABLE)
            .await
            .and_then(|_| to.try_write(bytes))
        {
            Ok(count) => bytes = bytes.get(count..).unwrap_or_default(),
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => {}
            Err(_) => return true,
        }
    }
    false
}

/// Forwards EOF. Returns `true` if the peer is gone.
fn shut(to: &TcpStream) -> bool {
    rustix::net::shutdown(to, Shutdown::Write).is_err()
}
