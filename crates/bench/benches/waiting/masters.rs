//! A baseline quorum client: plain redis-rs with no lock logic.

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, Cmd, IntoConnectionInfo, RedisResult, Value};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;

type Answer = Pin<Box<dyn Future<Output = RedisResult<Value>> + Send>>;

/// One connection per master.
pub(crate) struct Masters {
    masters: Vec<MultiplexedConnection>,
    pub(crate) quorum: usize,
}

/// A client with RESP3 and `TCP_NODELAY`, like the library's connections.
pub(crate) fn client(url: &str) -> Client {
    let info = url.into_connection_info().unwrap();
    let tcp = info.tcp_settings().clone().set_nodelay(true);
    let redis = info.redis_settings().clone();
    let resp3 = redis.set_protocol(redis::ProtocolVersion::RESP3);
    Client::open(info.set_tcp_settings(tcp).set_redis_settings(resp3)).unwrap()
}

impl Masters {
    pub(crate) async fn connect(urls: &[String]) -> Self {
        let mut masters = Vec::new();
        for url in urls {
            let config = AsyncConnectionConfig::new().set_response_timeout(None);
            let client = client(url);
            let open = client.get_multiplexed_async_connection_with_config(&config);
            masters.push(open.await.unwrap());
        }
        Self {
            quorum: masters.len() / 2 + 1,
            masters,
        }
    }

    /// Sends to all masters, and returns once a quorum has agreed or no longer can.
    pub(crate) async fn ask(&self, cmd: Cmd) -> bool {
        let cmd = Arc::new(cmd);
        let ask = |mut master: MultiplexedConnection| {
            let cmd = Arc::clone(&cmd);
            Some(Box::pin(async move { master.send_packed_command(&cmd).await }) as Answer)
        };
        let mut open: Vec<_> = self.masters.iter().cloned().map(ask).collect();
        let (mut yes, mut no) = (0, 0);
        let granted = poll_fn(|cx| {
            for slot in &mut open {
                if let Some(answer) = slot
                    && let Poll::Ready(value) = answer.as_mut().poll(cx)
                {
                    *slot = None;
                    match value.unwrap() {
                        Value::Okay | Value::Int(1..) => yes += 1,
                        _ => no += 1,
                    }
                }
            }
            if yes >= self.quorum {
                Poll::Ready(true)
            } else if no > self.masters.len() - self.quorum {
                Poll::Ready(false)
            } else {
                Poll::Pending
            }
        });
        let granted = granted.await;
        tokio::spawn(async move {
            for answer in open.into_iter().flatten() {
                answer.await.unwrap();
            }
        });
        granted
    }
}
