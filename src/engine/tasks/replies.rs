//! Delivers the replies to a task's requests in their order of arrival.

use crate::engine::client::Responder;
use crate::engine::shared::until;
use crate::master::Fault;
use crate::quorum::Moment;
use futures_channel::mpsc::{UnboundedReceiver, unbounded};
use futures_util::{FutureExt, StreamExt};
use redis::Value;

/// A master, and its reply to one request.
type Reply = (usize, Result<Value, Fault>);

/// Dropping it withdraws the requests that are not yet written.
pub(super) struct Replies(UnboundedReceiver<Reply>);

impl Replies {
    pub(super) fn channel() -> (Responder, Self) {
        let (responder, replies) = unbounded();
        (responder, Self(replies))
    }

    /// Returns the next reply, or `None` if none is pending or `deadline` has passed.
    ///
    /// # Cancel safety
    /// Cancel safe.
    pub(super) async fn next(&mut self, deadline: Moment) -> Option<Reply> {
        if let Some(reply) = until(deadline, self.0.next()).await {
            return reply;
        }
        // After a stall of this thread the reply may be waiting in the socket.
        tokio::task::yield_now().await;
        self.0.next().now_or_never().flatten()
    }
}
