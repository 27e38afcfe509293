//! The hand-over baseline: the same commands through redis-rs, with no lock logic.
//!
//! A waiter subscribes, sleeps until a quorum has published the release, and sends all its SETs at
//! once, on one thread. It has no validity check, rollback or error handling.

use crate::masters::{Masters, client};
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, PushKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;

const DELETE: &str = "if redis.call('GET',KEYS[1])==ARGV[1] then \
    local n=redis.call('DEL',KEYS[1]) \
    redis.pcall('PUBLISH','raw:free:'..KEYS[1],ARGV[1]) \
    return n end return 0";

/// A baseline client.
pub(crate) struct Raw {
    masters: Masters,
    /// Kept open, so that each published release adds a permit to the semaphore.
    _subscribers: Vec<MultiplexedConnection>,
    notifications: Arc<Semaphore>,
}

impl Raw {
    pub(crate) async fn connect(urls: &[String]) -> Self {
        let notifications = Arc::new(Semaphore::new(0));
        let mut subscribers = Vec::new();
        for url in urls {
            let permits = Arc::clone(&notifications);
            let config = AsyncConnectionConfig::new()
                .set_response_timeout(None)
                .set_push_sender(move |push: redis::PushInfo| {
                    if push.kind == PushKind::Message {
                        permits.add_permits(1);
                    }
                    Ok::<(), ()>(())
                });
            let client = client(url);
            let open = client.get_multiplexed_async_connection_with_config(&config);
            let mut subscriber = open.await.unwrap();
            subscriber.subscribe("raw:free:one").await.unwrap();
            subscribers.push(subscriber);
        }
        Self {
            masters: Masters::connect(urls).await,
            _subscribers: subscribers,
            notifications,
        }
    }

    pub(crate) async fn acquire(&self, token: &str) {
        loop {
            // Discard earlier notifications.
            self.notifications.forget_permits(usize::MAX >> 4);
            let mut cmd = redis::cmd("SET");
            cmd.arg("one").arg(token).arg("NX").arg("PX").arg(30_000);
            if self.masters.ask(cmd).await {
                return;
            }
            let quorum = u32::try_from(self.masters.quorum).unwrap();
            // The timeout retries after a split vote.
            let notifications = self.notifications.acquire_many(quorum);
            drop(tokio::time::timeout(Duration::from_secs(1), notifications).await);
        }
    }

    pub(crate) async fn release(&self, token: &str) {
        let mut cmd = redis::cmd("EVAL");
        cmd.arg(DELETE).arg(1).arg("one").arg(token);
        self.masters.ask(cmd).await;
    }
}
