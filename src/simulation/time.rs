//! Virtual time in milliseconds since the start of the history.

use super::plan::{FOREVER, Millis};
use crate::sys::simulated::START;
use crate::sys::{clock, random};
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::time::Duration;

pub(super) fn now() -> Millis {
    u64::try_from(clock::now().since(START).as_millis()).unwrap()
}

pub(super) fn span(millis: Millis) -> Duration {
    Duration::from_millis(millis)
}

pub(super) async fn sleep(millis: Millis) {
    match millis {
        FOREVER => std::future::pending().await,
        _ => tokio::time::sleep(span(millis)).await,
    }
}

pub(super) async fn sleep_until(moment: Millis) {
    match moment {
        FOREVER => std::future::pending().await,
        _ => sleep(moment.saturating_sub(now())).await,
    }
}

/// A random span from 1 ms to `longest`; [`FOREVER`] if `longest` is.
pub(super) fn up_to(longest: Millis) -> Millis {
    match longest {
        FOREVER => FOREVER,
        _ => 1 + random::draw() % longest,
    }
}

/// Runs `work`, unless `limit` completes first, which cancels it and returns `None`.
pub(super) async fn unless<T>(limit: impl Future, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        output = work => Some(output),
        _ = limit => None,
    }
}

/// Runs futures concurrently. Unlike `join_all`, it polls only those that were woken.
pub(super) async fn together(futures: impl IntoIterator<Item: Future<Output = ()>>) {
    FuturesUnordered::from_iter(futures).collect().await
}
