//! The pub/sub connection to one master, which carries release notifications.
//!
//! A notification is only a hint (rule R11 in `VERIFICATION.md`): it may be lost, and anyone may
//! send one. It needs RESP3.

use super::open::config;
use super::transport::Connection;
use crate::master::{CHANNEL_PREFIX, Endpoint, Fault, FaultKind, Key, ask, channel};
use crate::quorum::stable_hash;
use redis::{PushInfo, PushKind, Value};
use std::time::Duration;

/// An event on a pub/sub connection.
#[derive(Debug)]
pub(crate) enum Push {
    Subscribed(Key),
    /// With a hash of the released token, which is the same on all masters.
    Released(Key, u64),
    Closed,
}

/// A pub/sub connection. Dropping it closes the socket.
pub(crate) struct Subscriber {
    connection: Connection,
    timeout: Duration,
}

impl Subscriber {
    /// Connects, and passes every event to `on_push`.
    pub(crate) async fn connect(
        endpoint: &Endpoint,
        timeout: Duration,
        on_push: impl Fn(Push) + Send + Sync + 'static,
    ) -> Result<Self, Fault> {
        let config = config(timeout).set_push_sender(move |push: PushInfo| {
            if let Some(push) = parse_push(push) {
                on_push(push);
            }
            Ok::<(), ()>(())
        });
        let mut connection = endpoint.open_subscriber(&config, timeout).await?;
        connection
            .send_packed_command(&crate::master::commands::holder::set_client_name())
            .await?;
        Ok(Self {
            connection,
            timeout,
        })
    }

    /// Subscribes to the releases of `key`, or unsubscribes.
    pub(crate) async fn set_subscribed(&self, key: &[u8], subscribed: bool) -> Result<(), Fault> {
        let cmd = ask(&[
            if subscribed {
                b"SUBSCRIBE"
            } else {
                b"UNSUBSCRIBE"
            },
            &channel(key),
        ]);
        let mut connection = self.connection.clone();
        match tokio::time::timeout(self.timeout, connection.send_packed_command(&cmd)).await {
            // A forbidden UNSUBSCRIBE only costs unread messages.
            Ok(Ok(_)) if !subscribed => Ok(()),
            Ok(reply) => reply
                .and_then(Value::extract_error)
                .map(drop)
                .map_err(Fault::from_redis),
            Err(_) => Err(Fault::new(FaultKind::Timeout)),
        }
    }
}

pub(crate) fn parse_push(push: PushInfo) -> Option<Push> {
    let mut data = push.data.into_iter();
    match push.kind {
        PushKind::Disconnection => Some(Push::Closed),
        PushKind::Subscribe => Some(Push::Subscribed(key_of(&data.next()?)?)),
        PushKind::Message => {
            let key = key_of(&data.next()?)?;
            match data.next()? {
                Value::BulkString(token) => Some(Push::Released(key, stable_hash(&token))),
                _ => None,
            }
        }
        _ => None,
    }
}

fn key_of(channel: &Value) -> Option<Key> {
    match channel {
        Value::BulkString(bytes) => bytes.strip_prefix(CHANNEL_PREFIX).map(Key::from),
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
        match parse_push(message(&channel(b"a\xff:"))) {
            Some(Push::Released(key, release)) => {
                assert_eq!(&*key, b"a\xff:");
                assert_eq!(release, stable_hash(b"token"));
            }
            other => panic!("{other:?}"),
        }
        assert!(parse_push(message(b"another:channel")).is_none());
    }

    #[test]
    fn malformed_pushes_are_ignored() {
        for kind in [PushKind::Message, PushKind::Subscribe, PushKind::Invalidate] {
            let push = PushInfo {
                kind,
                data: Vec::new(),
            };
            assert!(parse_push(push).is_none());
        }
    }
}
