//! The same steps on masters in the process: `cargo test --features testing conformance::memory`.

use super::fixture::Fixture;
use super::{SIZES, steps};
use quorumlock::redis::{RedisResult, Value};
use quorumlock_masters::Reply;

#[tokio::test]
#[ignore = "slow"]
async fn conformance_of_masters_in_memory() {
    for size in SIZES {
        steps::run(&Fixture::in_memory("", size).await).await;
    }
}

/// The same with a key prefix, on a multi-threaded runtime.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn conformance_of_masters_in_memory_with_a_prefix_and_threads() {
    steps::run(&Fixture::in_memory("locks:", 3).await).await;
}

/// Converts an in-memory master's reply to the type that the steps get from a real connection.
pub(crate) fn reply(answer: RedisResult<Value>) -> Reply {
    match answer {
        Ok(value) => reply_of(value),
        Err(error) => Reply::Error(error.to_string()),
    }
}

fn reply_of(value: Value) -> Reply {
    match value {
        Value::Nil => Reply::Nil,
        Value::Okay => Reply::ok(),
        Value::Int(number) => Reply::Int(number),
        Value::BulkString(bytes) => Reply::Bulk(bytes),
        Value::SimpleString(text) => Reply::Simple(text),
        Value::Array(values) => Reply::Array(values.into_iter().map(reply_of).collect()),
        other => panic!("an in-process master answers {other:?}"),
    }
}
