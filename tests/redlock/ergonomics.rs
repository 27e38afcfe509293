//! What a new user writes first compiles, and what it prints is readable.

use crate::support::{completes, connect_all, patient, secs};
use axum::response::{IntoResponse, Response};
use quorumlock::config::MasterList;
use quorumlock::{Error, ErrorKind, Fault, FaultKind, Fence, Held, Loss, Redlock};
use quorumlock::{RunError, any, blocking, guarded};
use quorumlock_masters::{Fleet, eventually};
use std::future::pending;
use tokio::sync::oneshot;

/// What `thiserror` derives from `#[from]`.
#[derive(Debug)]
struct AppError(Error);

impl From<Error> for AppError {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

#[tokio::test]
async fn question_mark_converts_to_an_applications_error() {
    struct NoDebug;
    let fleet = Fleet::start(1);
    let redlock = connect_all(fleet.urls()).await;
    let own = async |name| Ok::<_, AppError>(redlock.lock(name).while_held(|_| async { 1 }).await?);
    assert_eq!(own("a").await.unwrap(), 1);
    assert!(own("").await.unwrap_err().0.is_bad_input());

    let plain = async |name| Ok::<_, Error>(redlock.lock(name).run(|_| async { 1 }).await?);
    assert!(plain("").await.unwrap_err().is_bad_input());

    // A response is not `Sync`.
    let respond = async |_: Held| anyhow::Ok("paid".into_response());
    let handler = async { redlock.lock("a").while_held(respond).await? };
    let response: Response = handler.await.unwrap();
    assert!(response.status().is_success());

    let NoDebug = redlock.lock("a").run(|_| async { NoDebug }).await.unwrap();
    redlock.close(secs(1)).await;
}

#[tokio::test]
async fn connect_takes_slices_lists_and_clients() {
    let fleet = Fleet::start(1);
    let url = fleet[0].url();
    let (slice, list): (&[&str], MasterList) = (&[&url], url.parse().unwrap());
    let client = redis::Client::open(&*url).unwrap();
    let handles = [
        Redlock::connect(slice).await,
        Redlock::connect(&list).await,
        Redlock::connect([&client]).await,
        Redlock::connect([client]).await,
    ];
    for redlock in handles {
        let lock = redlock.unwrap().lock("a");
        lock.while_held(|_| async {}).await.unwrap();
    }
    any::Locks::connect(&list).await.unwrap();
    blocking::Redlock::connect(&list).unwrap();
}

#[cfg(feature = "serde")]
#[test]
fn master_list_deserializes_without_losing_an_entry() {
    use serde_json::{from_value, json};
    let urls = ["redis://:s3cret@a", "redis://b"];
    for value in [json!(urls), json!(urls.join(","))] {
        assert_eq!(from_value::<MasterList>(value).unwrap().urls(), urls);
    }
    for (value, cause) in [
        (json!([]), "no masters"),
        (json!([urls[0], ""]), "master 2: the entry is empty"),
        (json!([urls[0], "#redis://b"]), "exactly one master"),
        (json!([urls.join(",")]), "exactly one master"),
        (json!([urls[0], "b:6379"]), "does not inherit"),
        (json!(["redis://:s3cret@a:port"]), "port"),
        (json!([urls[0], 7]), "sequence of strings"),
    ] {
        let error = from_value::<MasterList>(value).unwrap_err().to_string();
        assert!(
            error.contains(cause) && !error.contains("s3cret"),
            "{error}"
        );
    }
}

#[test]
fn small_types_convert_and_display() {
    assert_eq!(u64::from(Fence::FIRST), 1);
    assert_eq!(ErrorKind::GaveUp.to_string(), "wait timed out");
    assert_eq!(
        anyhow::Error::new(Loss::Expired).to_string(),
        "its lease expired"
    );
}

#[tokio::test]
async fn debug_shows_resource_names_as_text() {
    let fleet = Fleet::start(1);
    let redlock = connect_all(fleet.urls()).await;
    let lock = redlock.lock("café").fenced();
    let guard = lock.clone().acquire().await.unwrap();
    let refusal = lock.clone().try_acquire().await.unwrap_err();
    for text in [
        format!("{lock:?}"),
        format!("{:?}", patient().prefix("café")),
        format!(
            "{:?}",
            guarded::Refused::OtherResource {
                resource: "café".into()
            }
        ),
        #[cfg(feature = "postgres")]
        format!(
            "{:?}",
            quorumlock::postgres::barriers::Refused::OtherResource {
                resource: "café".into()
            }
        ),
        format!("{:?}", redlock.lock_all(["a", "café"])),
        format!("{:?}", redlock.election("café")),
        format!("{refusal:#?}"),
        format!("{guard:?}"),
        format!("{:?}", guard.held()),
        format!("{:?}", guard.proof()),
        format!("{:?}", guard.into_parts()),
    ] {
        assert!(text.contains("\"café\""), "{text}");
    }
    assert!(format!("{:?}", redlock.lock(b"\xff\n")).contains(r#"b"\xff\n""#));
}

#[tokio::test]
async fn the_source_chain_is_whole_and_only_redis_rs_repeats_a_cause() {
    let fleet = Fleet::start(3);
    let url =
        |server: &quorumlock_masters::Server| format!("redis://nobody:x@{}", server.address());
    let redlock = Redlock::connect(fleet.iter().map(url)).await.unwrap();
    let run = redlock.lock("a").run(|_| async {}).await.unwrap_err();
    let acquire = redlock.lock("a").acquire().await.unwrap_err();
    for report in [anyhow::Error::new(run), acquire.into()] {
        let own = report
            .chain()
            .take_while(|cause| !cause.is::<redis::RedisError>());
        let text: String = own.map(ToString::to_string).collect();
        assert_eq!(text.matches("WRONGPASS").count(), 1, "{text}");
        let fault = report.chain().find_map(|cause| cause.downcast_ref());
        assert_eq!(fault.map(Fault::kind), Some(FaultKind::Auth));
        let reply = report.chain().find_map(|cause| cause.downcast_ref());
        assert_eq!(reply.and_then(redis::RedisError::code), Some("WRONGPASS"));
        let found = report
            .chain()
            .find_map(|cause| cause.downcast_ref::<Error>());
        assert!(found.is_some_and(|error| error.is_unreachable() && error.failed() >= 2));
    }
}

fn steal(fleet: &Fleet) {
    fleet.assert_key_on_all("a", secs(5));
    for server in fleet.iter() {
        server.command(&["SET", "a", "other", "PX", "50"]).unwrap();
    }
}

#[tokio::test]
async fn a_loss_under_while_held_names_the_resource_and_the_answers() {
    let fleet = Fleet::start(3);
    let redlock = connect_all(fleet.urls()).await;
    let lock = redlock.lock("a").ttl(secs(2));
    let endless = async || {
        steal(&fleet);
        pending::<()>().await;
    };
    let threads = blocking::Redlock::from(redlock.clone());
    let emptied = || assert!(eventually(secs(5), || fleet.total_keys() == 0));
    let cancelled = lock.clone().while_held(|_| endless()).await;
    emptied();
    let on_release = any::Lock::from(lock)
        .while_held(|_| async { steal(&fleet) })
        .await;
    emptied();
    let blocked = threads.lock("a").while_held(|_| steal(&fleet));
    for (result, progress) in [
        (cancelled, "not finished"),
        (on_release, "had finished"),
        (blocked, "had finished"),
    ] {
        let error = result.unwrap_err();
        assert!(error.is_lost() && error.denied() >= 2, "{error}");
        let text = error.to_string();
        assert!(text.starts_with("the lock on \"a\" was lost"), "{text}");
        assert!(
            text.contains("not held with this token") && text.contains(progress),
            "{text}"
        );
    }
    let (loss, output) = (Some(Loss::Expired), None::<()>);
    assert_eq!(Error::from(RunError::Lost { loss, output }).loss(), loss);
}

#[tokio::test]
async fn a_subtask_sees_the_end_of_a_cancelled_or_lost_hold() {
    let fleet = Fleet::start(1);
    let locks = any::Locks::connect(fleet.urls()).await.unwrap();
    for is_lost in [false, true] {
        let (sender, subtask) = oneshot::channel();
        let handler = tokio::spawn(locks.lock("a").ttl(secs(2)).while_held(|held| {
            drop(sender.send(tokio::spawn(async move { held.ended().await })));
            pending::<()>()
        }));
        let subtask = subtask.await.unwrap();
        tokio::task::yield_now().await;
        assert!(!subtask.is_finished());
        match is_lost {
            true => steal(&fleet),
            false => handler.abort(),
        }
        assert_eq!(completes(subtask).await.unwrap().is_some(), is_lost);
    }
}
