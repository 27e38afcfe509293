//! A master whose ACL forbids `INFO`, so that only its loaded scripts identify its process.

use crate::master::{Front, Memory};
use crate::quorum::stable_hash;
use std::sync::{Arc, Weak};

const FORBIDDEN: &str = "-NOPERM this user has no permissions to run the 'info' command\r\n";

/// It stores no script. A hash begins with the `run_id` of the process that has loaded it.
pub(super) struct WithoutInfo<F> {
    server: Weak<Memory>,
    others: F,
}

impl<F: Front + 'static> WithoutInfo<F> {
    /// `others` answers the remaining commands.
    pub(super) fn install(server: &Arc<Memory>, others: F) {
        let weak = Arc::downgrade(server);
        server.put_behind(Arc::new(Self {
            server: weak,
            others,
        }));
    }
}

pub(super) fn is_loaded(server: &Memory, hash: &[u8]) -> bool {
    hash.starts_with(server.run_id().as_str().as_bytes())
}

impl<F: Front> Front for WithoutInfo<F> {
    fn answer(
        &self,
        session: u64,
        words: &[Vec<u8>],
        run: &dyn Fn() -> Vec<u8>,
    ) -> Option<Vec<u8>> {
        let server = self.server.upgrade()?;
        let reply = match Vec::from_iter(words.iter().map(Vec::as_slice))[..] {
            [b"INFO", ..] => FORBIDDEN.to_owned(),
            [b"SCRIPT", b"LOAD", text] => {
                let hash = format!("{}{:x}", server.run_id(), stable_hash(text));
                format!("${}\r\n{hash}\r\n", hash.len())
            }
            [b"SCRIPT", b"EXISTS", hash] => {
                format!("*1\r\n:{}\r\n", u8::from(is_loaded(&server, hash)))
            }
            _ => return self.others.answer(session, words, run),
        };
        Some(reply.into_bytes())
    }
}
