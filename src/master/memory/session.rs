//! Serves one connection of an in-memory master.
//!
//! The task ends with the runtime that connected. It holds the master weakly, so that waiting on a
//! hung master does not keep it alive.

use super::{Memory, Next, Stream};
use std::sync::{Arc, Weak};
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::sync::mpsc::UnboundedReceiver;

/// Serves a connection until either side ends it, or the future is dropped.
pub(super) async fn serve(
    memory: Weak<Memory>,
    id: u64,
    stream: impl Stream,
    mut answers: UnboundedReceiver<Vec<u8>>,
    recovered: Arc<Notify>,
) {
    let mut session = Session {
        memory,
        id,
        recovered,
    };

    let (reader, mut writer) = tokio::io::split(stream);
    // Replies are buffered without limit, so that a long pipeline cannot deadlock.
    let writing = async {
        while let Some(bytes) = answers.recv().await {
            if writer.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };

    tokio::select! {
        biased;
        () = session.read(reader) => {}
        () = writing => {}
    }
}

struct Session {
    memory: Weak<Memory>,
    id: u64,
    recovered: Arc<Notify>,
}

impl Session {
    async fn read(&mut self, mut reader: impl AsyncRead + Unpin) {
        let mut decoder = Default::default();
        while let Ok(request) = redis::parse_redis_value_async(&mut decoder, &mut reader).await
            && let Ok(words) = redis::from_redis_value::<Vec<Vec<u8>>>(request)
            && self.execute(&words).await
        {}
    }

    /// Executes a request once the master is not hung. Returns `false` if the connection has ended.
    async fn execute(&mut self, words: &[Vec<u8>]) -> bool {
        loop {
            let Some(memory) = self.memory.upgrade() else {
                return false;
            };
            match memory.handle(self.id, words) {
                Next::Read => return true,
                Next::Close => return false,
                Next::Wait => drop(memory),
            }
            self.recovered.notified().await;
        }
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if let Some(memory) = self.memory.upgrade() {
            memory.forget(self.id);
        }
    }
}
