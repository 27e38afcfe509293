//! The code that runs in the caller's task. It reaches the engine thread only by messages.

mod acquire;
mod release;
mod shards;
mod subscriptions;
mod wait;

pub(crate) use subscriptions::Subscription;
pub(crate) use wait::{Acquisition, OnRefusal, Room, Slots};
