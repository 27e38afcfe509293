//! One connection of an in-process master: reads requests, and sends what they and others cause.
//!
//! It lives in the runtime that connected, and ends with it, as a server's end would not. Nor does
//! it keep its master alive, for which it may wait: what nobody else can reach ends.

use super::{Memory, Next};
use std::sync::Weak;
use tokio::io::{AsyncRead, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;

/// Serves a connection until either side ends it, or the future is dropped.
pub(super) async fn serve(
    memory: Weak<Memory>,
    id: u64,
    stream: DuplexStream,
    mut answers: UnboundedReceiver<Vec<u8>>,
    awake: watch::Receiver<()>,
) {
    let mut session = Session { memory, id, awake };
    let (reader, mut writer) = tokio::io::split(stream);
    // Answers wait in memory, so that a client which sends much before it reads is read on.
    let writing = async {
        while let Some(bytes) = answers.recv().await {
            if writer.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        () = session.read(reader) => {}
        () = writing => {}
    }
}

struct Session {
    memory: Weak<Memory>,
    id: u64,
    /// Told when a master that hangs may do so no longer; ends with the master.
    awake: watch::Receiver<()>,
}

impl Session {
    async fn read(&mut self, mut reader: impl AsyncRead + Unpin) {
        let mut decoder = Default::default();
        while let Ok(request) = redis::parse_redis_value_async(&mut decoder, &mut reader).await
            && let Ok(words) = redis::from_redis_value::<Vec<Vec<u8>>>(request)
            && self.carry_out(&words).await
        {}
    }

    /// Has a request carried out, as soon as the master does not hang; `false` at the end.
    async fn carry_out(&mut self, words: &[Vec<u8>]) -> bool {
        loop {
            self.awake.mark_unchanged();
            let Some(memory) = self.memory.upgrade() else {
                return false;
            };
            match memory.handle(self.id, words) {
                Next::Read => return true,
                Next::Close => return false,
                Next::Wait => drop(memory),
            }
            if self.awake.changed().await.is_err() {
                return false;
            }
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
