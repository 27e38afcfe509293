//! Log events for a wait that may never succeed (feature `tracing`).

use crate::{locks, ms};
use quorumlock::postgres::Key;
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
