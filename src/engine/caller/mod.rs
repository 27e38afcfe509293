//! The code that runs in the caller's task. It reaches the engine thread only by messages.

mod acquire;
mod release;
mod subscriptions;
mod ticket;
mod writer_mark;

pub(crate) use subscriptions::Subscription;
pub(crate) use ticket::Ticket;
pub(crate) use writer_mark::WriterMark;
