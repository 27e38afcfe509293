//! A master whose ACL forbids `INFO`, so that only its loaded scripts identify its process.

use crate::master::Front;

const FORBIDDEN: &str = "-NOPERM this user has no permissions to run the 'info' command\r\n";

/// The inner front answers the other commands.
pub(super) struct WithoutInfo<F>(pub(super) F);

impl<F: Front> Front for WithoutInfo<F> {
    fn answer(
        &self,
        session: u64,
        words: &[Vec<u8>],
        run: &dyn Fn() -> Vec<u8>,
    ) -> Option<Vec<u8>> {
        match words[0] == b"INFO" {
            true => Some(FORBIDDEN.into()),
            false => self.0.answer(session, words, run),
        }
    }
}
