//! Tracing spans and events over a lock's lifecycle.

use crate::subscriber::LoggedEvent;
use crate::{SOON, connect, flush_events, ms, secs, watch};
use quorumlock::Loss;
use quorumlock_masters::{Fleet, eventually};
use tracing::{Instrument, Level, info_span};

fn field<'a>(event: &'a LoggedEvent, name: &str) -> &'a str {
    event
        .fields
        .get(name)
        .unwrap_or_else(|| panic!("no {name} in {event:?}"))
}

fn messages(events: &[LoggedEvent]) -> Vec<&str> {
    events.iter().map(|event| event.message.as_str()).collect()
}

fn number(event: &LoggedEvent, name: &str) -> u64 {
    field(event, name).parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_emits_lifecycle_events() {
    let watch = watch().await;
    let fleet = Fleet::start(3);
    let redlock = connect(&fleet).await;
    // The TTL caps an attempt's timeout, and the first attempt must succeed.
    let acquiring = redlock.lock("life").ttl(secs(9)).fenced().acquire();
    let guard = acquiring.instrument(info_span!("request")).await.unwrap();
    let extended = |event: &LoggedEvent| event.message == "extended";
    assert!(eventually(SOON, || watch
        .captured
        .on("life")
        .iter()
        .any(extended)));
    guard.release().await.unwrap();
    flush_events(&redlock).await;

    let spans = watch.captured.spans_on("life");
    let [span] = spans.as_slice() else {
        panic!("{spans:?}");
    };
    assert!(span.closed, "{span:?}");
    assert_eq!(
        (span.name.as_str(), span.parent.as_deref()),
        ("acquire", Some("request"))
    );
    let check = |name: &str, value: &str| assert_eq!(span.fields[name], value, "{span:?}");
    check("masters", "3");
    check("quorum", "2");
    check("ttl_ms", "9000");
    check("fenced", "true");
    check("attempts", "1");
    check("outcome", "acquired");

    let events = watch.captured.on("life");
    let captured = messages(&events);
    assert_eq!(captured[..3], ["attempt", "held", "extended"]);
    assert_eq!(captured[captured.len() - 2..], ["hold ended", "released"]);
    let attempt = &events[0];
    assert_eq!(attempt.within.as_deref(), Some("acquire"));
    assert_eq!(field(attempt, "attempt"), "1");
    assert_eq!(field(attempt, "outcome"), "granted");
    assert!(number(attempt, "granted") >= 2, "{attempt:?}");
    assert_eq!(
        (number(attempt, "denied"), number(attempt, "failed")),
        (0, 0)
    );
    let validity = number(attempt, "validity_ms");
    assert!((1..9000).contains(&validity), "{attempt:?}");
    // The events and the span share one ID.
    for event in &events[1..] {
        assert_eq!(field(event, "lock"), span.fields["lock"], "{event:?}");
        assert_eq!(event.level, Level::DEBUG, "{event:?}");
    }
    assert_eq!(field(&events[2], "by"), "watchdog");
    assert_eq!(field(events.last().unwrap(), "answer"), "was_ours");
    for event in &events {
        assert_eq!(event.thread, "quorumlock-events", "{event:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusal_event_has_votes_and_master_faults() {
    let watch = watch().await;
    let fleet = Fleet::start(3);
    let other = connect(&fleet).await;
    let holder = other.lock("taken").ttl(secs(20)).acquire().await.unwrap();
    fleet.assert_key_on_all("taken", SOON);
    fleet[2].kill();
    let redlock = quorumlock::Redlock::connect(fleet.urls()).await.unwrap();
    let error = redlock.lock("taken").wait(ms(500)).acquire().await;
    assert!(error.unwrap_err().is_wait_timeout());
    flush_events(&redlock).await;

    let events = watch.captured.on("taken");
    let refused: Vec<&LoggedEvent> = events
        .iter()
        .filter(|event| event.message == "attempt" && field(event, "outcome") == "refused")
        .collect();
    let first = refused.first().unwrap();
    // With one master down, the first denial decides.
    assert!((1..=2).contains(&number(first, "denied")), "{first:?}");
    assert_eq!(number(first, "failed"), 1, "{first:?}");
    let reason = field(first, "reason");
    let dead = format!("master 3 ({}) failed: ", fleet[2].address());
    assert!(reason.starts_with(&dead), "{reason}");
    let span = watch.captured.spans_on("taken").pop().unwrap();
    assert_eq!(span.fields["outcome"], "gave_up");
    assert!(span.closed && !span.fields.contains_key("lock"), "{span:?}");
    let over = events
        .iter()
        .find(|event| event.message == "not acquired")
        .unwrap();
    assert_eq!(field(over, "attempts"), span.fields["attempts"]);
    // The last try comes before the end of the wait, not after it.
    assert!(number(over, "waited_ms") >= 10, "{over:?}");
    holder.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_acquisition_closes_its_span() {
    let watch = watch().await;
    let fleet = Fleet::start(3);
    let redlock = connect(&fleet).await;
    let holder = redlock.lock("dropped").acquire().await.unwrap();
    let waiting = redlock.lock("dropped").acquire();
    assert!(tokio::time::timeout(ms(50), waiting).await.is_err());
    holder.release().await.unwrap();
    flush_events(&redlock).await;
    let spans = watch.captured.spans_on("dropped");
    assert_eq!(spans.len(), 2);
    assert!(spans.iter().all(|span| span.closed), "{spans:?}");
    assert_eq!(spans[1].fields["outcome"], "dropped");
    assert_eq!(redlock.stats().not_acquired, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loss_is_a_warning_with_its_reason() {
    let watch = watch().await;
    let fleet = Fleet::start(3);
    let redlock = connect(&fleet).await;
    let expiring = redlock.lock("expiring").ttl(ms(200)).without_watchdog();
    let guard = expiring.acquire().await.unwrap();
    assert_eq!(guard.lost().await, Loss::Expired);
    drop(guard);

    let stolen = redlock.lock("stolen").ttl(secs(1)).acquire().await.unwrap();
    for server in fleet.iter() {
        server.command(&["SET", "stolen", "another"]).unwrap();
    }
    stolen.lost().await;
    drop(stolen);
    flush_events(&redlock).await;

    let lost = |resource| {
        let events = watch.captured.on(resource);
        let lost = |event: &&LoggedEvent| event.message == "lost";
        assert_eq!(events.iter().filter(lost).count(), 1, "{events:?}");
        let ended = events.iter().any(|event| event.message == "hold ended");
        assert!(
            !ended,
            "a lost hold must not also be reported as ended: {events:?}"
        );
        events.into_iter().find(|event| lost(&event)).unwrap()
    };
    let (expiring, stolen) = (lost("expiring"), lost("stolen"));
    assert_eq!((expiring.level, stolen.level), (Level::WARN, Level::WARN));
    assert_eq!(field(&expiring, "reason"), "its lease expired");
    assert!(number(&expiring, "late_ms") < 1_000, "{expiring:?}");
    assert!(number(&expiring, "held_ms") >= 100, "{expiring:?}");
    let reason = field(&stolen, "reason");
    assert!(reason.contains("key missing on 0"), "{reason}");
    assert!(!stolen.fields.contains_key("late_ms"), "{stolen:?}");
    assert_eq!(redlock.stats().lost, 2);
}

/// A task that waits for its own lock may hang for ever, so it gets a warning (R19).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_behind_its_own_handle_is_a_warning_after_a_ttl() {
    const TTL: u64 = 100;
    let watch = watch().await;
    let fleet = Fleet::start(3);
    let redlock = connect(&fleet).await;
    let guard = redlock.lock("own").acquire().await.unwrap();
    for ttl in [secs(30), ms(TTL)] {
        let again = redlock.lock("own").ttl(ttl).wait(ms(TTL * 3));
        assert!(again.acquire().await.unwrap_err().held_by_this_handle());
    }
    guard.release().await.unwrap();
    flush_events(&redlock).await;

    let mut events = watch.captured.on("own");
    events.retain(|event| event.level == Level::WARN);
    let [warning] = events.as_slice() else {
        panic!("one wait was longer than its TTL: {events:?}");
    };
    assert!(warning.message.contains("the same handle"), "{warning:?}");
    assert_eq!(warning.within.as_deref(), Some("acquire"));
    assert!(number(warning, "waited_ms") >= TTL, "{warning:?}");
}
