//! Log events for a wait that may never succeed, and for the connection limit (feature `tracing`).

use crate::pool::{LIMIT, hold, small_server};
use crate::support::{between_polls, completes, secs};
use crate::{locks, ms};
use quorumlock::postgres::{Key, Locks};
use std::fmt::{Debug, Write};
use std::sync::{Arc, Mutex};
use tracing::field::Field;
use tracing::{Event, Level, Subscriber, subscriber};
use tracing_subscriber::Registry;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

/// All warnings, one a line.
#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<String>>);

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() == Level::WARN {
            let mut text = self.0.lock().unwrap();
            event.record(&mut |_: &Field, value: &dyn Debug| {
                writeln!(text, "{value:?}").unwrap();
            });
        }
    }
}

/// A name collides with a number that another session has locked.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_long_wait_for_a_lock_of_another_name_is_warned_of_once() {
    let warnings = Warnings::default();
    let collector = Registry::default().with(warnings.clone());
    let _default = subscriber::set_default(collector);
    let (_database, locks) = locks().await;
    let number = Key::from("job").number().unwrap();
    let _holder = locks.lock(number).acquire().await.unwrap();
    let waits = locks.lock("job").ttl(ms(300)).wait(ms(2_500));
    waits.acquire().await.unwrap_err();
    let reported = warnings.0.lock().unwrap().clone();
    assert_eq!(
        reported.matches("has the same number").count(),
        1,
        "{reported}"
    );
}

#[tokio::test]
#[ignore = "needs postgres"]
async fn requests_that_cannot_wait_exceed_the_limit_with_one_warning() {
    let warnings = Warnings::default();
    let _default = subscriber::set_default(Registry::default().with(warnings.clone()));
    let count = || warnings.0.lock().unwrap().matches("limit of 16").count();
    let (_server, locks) = small_server().await;
    let _guards = hold(&locks, LIMIT).await;
    assert_eq!(count(), 0);
    let waits = locks.lock("b").wait(ms(1_500)).acquire();
    let _more = tokio::try_join!(locks.lock("a").try_acquire(), waits).unwrap();
    assert_eq!(count(), 1);
}

/// The reader waits on the server behind another handle's writer, and locally behind its own handle's.
#[tokio::test]
#[ignore = "needs postgres"]
async fn a_second_read_lock_behind_a_writer_is_explained() {
    const ADVICE: &str = "reuse its guard";
    let warnings = Warnings::default();
    let _default = subscriber::set_default(Registry::default().with(warnings.clone()));
    let (database, locks) = locks().await;
    let others = Locks::connect(database.url()).await.unwrap();
    let is_advised = async |name, first: &Locks, writer: &Locks| {
        let _first = first.lock(name).shared().acquire().await.unwrap();
        tokio::spawn(writer.lock(name).acquire());
        let second = locks.lock(name).shared();
        completes(async {
            while second.clone().try_acquire().await.is_ok() {
                between_polls().await;
            }
        })
        .await;
        let error = second.wait(secs(7)).acquire().await.unwrap_err();
        let warnings = warnings.0.lock().unwrap();
        let is_advice = |line: &&str| line.contains(name) && line.contains(ADVICE);
        let count = warnings.lines().filter(is_advice).count();
        (error.to_string().contains(ADVICE), count)
    };
    let advised = tokio::join!(
        is_advised("remote", &locks, &others),
        is_advised("local", &locks, &locks),
        is_advised("unnested", &others, &others),
    );
    assert_eq!(advised, ((true, 1), (true, 1), (false, 0)));
}
