//! Wake-ups on one master: a key's channel, telling of a release there, listening for it (R11).
//!
//! A message is a hint that may be lost or come from anybody; no lock is granted on its strength.
//! It needs the newer protocol (RESP3); where that is missing nobody is woken.

use super::connect::config;
use super::link::State;
use super::{Endpoint, Fault, FaultKind, Key, Keys, Lane, Tell, Undo, ask, publish};
use crate::quorum::number_of;
use redis::aio::MultiplexedConnection;
use redis::{Cmd, PushInfo, PushKind, Value};
use std::future::{Future, poll_fn};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

/// What stands before a key to name its channel.
const CHANNEL: &[u8] = b"quorumlock:free:";

/// The channel on which a release of this key is told.
pub(crate) fn channel(key: &[u8]) -> Vec<u8> {
    [CHANNEL, key].concat()
}

impl Lane {
    /// Tells those who wait of a delete that was just queued, where it does not do so itself.
    ///
    /// Nobody waits for the answer, and a lane without room goes without: a message is a hint.
    pub(crate) fn tell(&self, undo: &Undo, news: impl FnOnce(&Key) -> Arc<Cmd>) {
        if undo.tell == Tell::Waiters && self.has_room(1) {
            tell_on(&self.read(), undo, news);
        }
    }
}

/// The same on a connection that is known to have room.
pub(super) fn tell_on(state: &State, undo: &Undo, news: impl FnOnce(&Key) -> Arc<Cmd>) {
    // A script tells by itself; several keys are always deleted by one.
    if let Keys::One(key) = &undo.keys
        && undo.tell == Tell::Waiters
        && state.deletes_natively()
    {
        // A connection that ends here is noticed by the delete before it.
        drop(state.queue(Waker::noop(), |_| news(key)));
    }
}

/// What is told of an undo that goes to one master alone.
pub(super) fn news_of(undo: &Undo) -> impl FnOnce(&Key) -> Arc<Cmd> {
    |key| Arc::new(publish(key, &undo.token))
}

/// What came on a connection that listens.
#[derive(Debug)]
pub(crate) enum Heard {
    /// The subscription to this key's channel is confirmed.
    Confirmed(Key),
    /// This key was released.
    Released(Key, Release),
    /// The connection has ended.
    Ended,
}

/// What is told of a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Release {
    /// The number of the released lock's token: the same on all masters.
    pub(crate) name: u64,
    /// Nobody else was told by this master.
    pub(crate) alone: bool,
}

/// A connection that listens.
pub(crate) struct Ear {
    connection: MultiplexedConnection,
    timeout: Duration,
}

impl Ear {
    /// Asks to be told of releases of these keys, in one round trip.
    pub(crate) async fn subscribe(&self, keys: &[Key]) -> Result<(), Fault> {
        let ask = |key| Box::pin(self.send(b"SUBSCRIBE", key));
        let mut open: Vec<_> = keys.iter().map(|key| ask(key)).collect();
        poll_fn(|cx| {
            let mut place = 0;
            while let Some(asked) = open.get_mut(place) {
                match asked.as_mut().poll(cx) {
                    Poll::Pending => place += 1,
                    Poll::Ready(Ok(())) => drop(open.remove(place)),
                    Poll::Ready(Err(fault)) => return Poll::Ready(Err(fault)),
                }
            }
            if open.is_empty() {
                Poll::Ready(Ok(()))
            } else {
                Poll::Pending
            }
        })
        .await
    }

    /// Asks to be told no longer.
    pub(crate) async fn unsubscribe(&self, key: &[u8]) -> Result<(), Fault> {
        self.send(b"UNSUBSCRIBE", key).await
    }

    async fn send(&self, word: &[u8], key: &[u8]) -> Result<(), Fault> {
        let cmd = ask(&[word, &channel(key)]);
        let mut connection = self.connection.clone();
        let sent = connection.send_packed_command(&cmd);
        match tokio::time::timeout(self.timeout, sent).await {
            Ok(answer) => answer
                .and_then(Value::extract_error)
                .map(|_| ())
                .map_err(Fault::from_redis),
            Err(_) => Err(Fault::new(FaultKind::Timeout)),
        }
    }
}

/// Makes a connection that listens, and calls `hear` with whatever comes on it.
///
/// # Cancel safety
/// Dropping the future, or the ear, closes the connection.
pub(crate) async fn listen(
    endpoint: &Endpoint,
    timeout: Duration,
    hear: impl Fn(Heard) + Send + Sync + 'static,
) -> Result<Ear, Fault> {
    let config = config(timeout).set_push_sender(move |push: PushInfo| {
        if let Some(heard) = understand(push) {
            hear(heard);
        }
        Ok::<(), ()>(())
    });
    let connection = endpoint.open_subscriber(&config, timeout).await?;
    Ok(Ear {
        connection,
        timeout,
    })
}

pub(crate) fn understand(push: PushInfo) -> Option<Heard> {
    let mut data = push.data.into_iter();
    match push.kind {
        PushKind::Disconnection => Some(Heard::Ended),
        PushKind::Subscribe => Some(Heard::Confirmed(key_of(&data.next()?)?)),
        PushKind::Message => {
            let key = key_of(&data.next()?)?;
            match data.next()? {
                // One without content only counts who hears it.
                Value::BulkString(payload) if !payload.is_empty() => {
                    let token = payload.strip_suffix(b"!");
                    let alone = token.is_some();
                    let name = number_of(token.unwrap_or(&payload));
                    Some(Heard::Released(key, Release { name, alone }))
                }
                _ => None,
            }
        }
        _ => None,
    }
}

fn key_of(channel: &Value) -> Option<Key> {
    match channel {
        Value::BulkString(bytes) => bytes.strip_prefix(CHANNEL).map(Key::from),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bulk(text: &[u8]) -> Value {
        Value::BulkString(text.to_vec())
    }

    #[test]
    fn a_message_names_its_key_and_its_release() {
        let message = |channel: &[u8]| PushInfo {
            kind: PushKind::Message,
            data: vec![bulk(channel), bulk(b"token")],
        };
        match understand(message(&channel(b"a\xff:"))) {
            Some(Heard::Released(key, release)) => {
                assert_eq!(&*key, b"a\xff:");
                assert_eq!(release.name, number_of(b"token"));
                assert!(!release.alone);
            }
            other => panic!("{other:?}"),
        }
        assert!(understand(message(b"another:channel")).is_none());
        let mut other = message(&channel(b"a"));
        other.data[1] = bulk(b"token!");
        match understand(other.clone()) {
            Some(Heard::Released(_, release)) => {
                let name = number_of(b"token");
                assert_eq!(release, Release { name, alone: true });
            }
            other => panic!("{other:?}"),
        }
        other.data[1] = bulk(b"");
        assert!(understand(other).is_none());
    }

    #[test]
    fn odd_pushes_are_left_alone() {
        for kind in [PushKind::Message, PushKind::Subscribe, PushKind::Invalidate] {
            let push = PushInfo {
                kind,
                data: Vec::new(),
            };
            assert!(understand(push).is_none());
        }
    }
}
