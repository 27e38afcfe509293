//! Trait bounds of public types and futures, and typical usage. Most checks happen at compile time.

use crate::fixture::SHORTLY;
use crate::support::secs;
use quorumlock::guarded::{Proof, Refused};
use quorumlock::{
    Answer, BadInput, Builder, Error, Fault, Fence, Guard, Held, KeyState, Lock, Loss,
    MasterAddress, MasterAnswer, MasterStatus, Owner, Parts, PendingCleanup, Redlock, Released,
    RunError, Stale, Status, Verdict,
};
use quorumlock_masters::{Fleet, Stopwatch};
use std::cell::RefCell;
use std::error::Error as StdError;
use std::fmt;
use std::rc::Rc;
use tokio::task::LocalSet;

fn is_shared<T: 'static + Send + Sync + fmt::Debug>() {}

#[test]
fn all_that_users_touch_is_static_send_and_sync() {
    is_shared::<Redlock>();
    is_shared::<Builder>();
    is_shared::<Lock>();
    is_shared::<Guard>();
    is_shared::<Held>();
    is_shared::<Owner>();
    is_shared::<Parts>();
    is_shared::<MasterAddress>();
    is_shared::<Released>();
    is_shared::<PendingCleanup>();
    is_shared::<(Status, MasterStatus, KeyState, Verdict)>();
    is_shared::<(Error, MasterAnswer, Answer, Fault, Loss, BadInput)>();
    is_shared::<RunError<u8>>();
    is_shared::<(Fence, Stale, Proof, Refused)>();
}

/// Releases had these auto traits, which a trait object in a private field would remove.
#[test]
fn settings_are_unwind_safe() {
    fn is_unwind_safe<T: std::panic::UnwindSafe + std::panic::RefUnwindSafe>() {}
    is_unwind_safe::<(Builder, MasterAddress)>();
    #[cfg(feature = "testing")]
    is_unwind_safe::<quorumlock::InMemory>();
}

#[test]
fn handles_requests_and_views_are_cheap_to_clone() {
    fn is_clone<T: Clone>() {}
    is_clone::<(Redlock, Builder, Lock, Held, Parts, Proof, Owner)>();
    is_clone::<(Error, RunError<u8>)>();
}

fn is_error<E: StdError + 'static + Send + Sync>(_: &E) {}

#[test]
fn every_error_fits_into_a_box() {
    let error = Redlock::builder().build().unwrap_err();
    is_error(&error);
    is_error(&RunError::<u8>::NotAcquired(error));
    is_error(&BadInput::EmptyResource);
}

/// Requires that a future can be spawned: it borrows nothing and can move between threads.
fn is_spawnable<F: Future + Send + 'static>(_: F) {}

fn is_send<F: Future + Send>(_: F) {}

#[test]
fn futures_of_a_handle_and_a_request_can_move_between_threads() {
    let redlock = Redlock::builder()
        .master("redis://127.0.0.1:1")
        .build()
        .unwrap();
    let lock = || redlock.lock("a");
    is_spawnable(Redlock::connect(["redis://10.0.0.1", "redis://10.0.0.2"]));
    is_spawnable(Redlock::builder().connect());
    is_spawnable(lock().acquire());
    is_spawnable(lock().try_acquire());
    is_spawnable(redlock.owner().lock("a").acquire());
    is_spawnable(
        redlock
            .owner()
            .lock("a")
            .run(|held| async move { held.is_held() }),
    );
    is_spawnable(lock().run(|held| async move { held.is_held() }));
    is_spawnable(lock().try_run(|held| async move { work(held).await }));
    is_send(redlock.adopt(Parts::new("a", "token")));
    is_send(redlock.lock_all(["a", "b"]).fenced().acquire());
    is_send(redlock.release_all(["a", "b"], "token"));
    is_send(redlock.status_all(["a", "b"]));
    is_send(redlock.raise_fence("a", Fence::FIRST));
    is_send(redlock.release("a", "token"));
    is_send(redlock.force_release("a"));
    is_send(redlock.status("a"));
    is_send(redlock.close(SHORTLY));
}

/// Never run: it is enough that a guard's futures are Send.
async fn use_guard(guard: Guard) -> Result<(), Error> {
    is_send(guard.lost());
    is_send(guard.extend(SHORTLY));
    is_send(guard.release());
    let held = guard.held();
    is_send(held.lost());
    is_send(held.changed());
    is_spawnable(async move { held.lost().await });
    guard.release().await.map(drop)
}

async fn work(held: Held) -> Result<u8, Failure> {
    held.is_held().then_some(1).ok_or(Failure)
}

#[derive(Debug)]
struct Failure;

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the work's own error")
    }
}

impl StdError for Failure {}

impl<T> From<RunError<T>> for Failure {
    fn from(_: RunError<T>) -> Self {
        Self
    }
}

/// The work borrows local variables and holds values that are not `Send`.
#[tokio::test]
async fn work_needs_neither_send_nor_static() {
    let fleet = Fleet::start(1);
    let redlock = Redlock::connect(fleet.urls()).await.unwrap();
    let notes = Rc::new(RefCell::new(Vec::new()));
    let mut counted = 0;
    let local = LocalSet::new();
    let length = local
        .run_until(async {
            let (lock, other) = (redlock.lock("a"), redlock.lock("b"));
            let run = lock.run(|held| {
                let notes = Rc::clone(&notes);
                let counted = &mut counted;
                async move {
                    *counted += 1;
                    let inner = Rc::clone(&notes);
                    let noting = tokio::task::spawn_local(async move {
                        inner.borrow_mut().push("noted");
                    });
                    noting.await.unwrap();
                    assert!(held.is_held());
                    // A result that cannot leave this thread either.
                    notes
                }
            });
            let notes: Rc<RefCell<Vec<&str>>> = run.await.unwrap();
            let tried = other.try_run(|held| {
                let notes = Rc::clone(&notes);
                async move {
                    notes.borrow_mut().push("tried");
                    work(held).await
                }
            });
            assert_eq!(tried.await.unwrap(), 1);
            notes.borrow().len()
        })
        .await;
    assert_eq!((length, counted), (2, 1));
    assert_eq!(*notes.borrow(), ["noted", "tried"]);
    fleet.assert_no_key("a", SHORTLY);
    fleet.assert_no_key("b", SHORTLY);
}

#[derive(Debug, PartialEq)]
struct Receipt(u64);

async fn charge(held: Held) -> Result<Receipt, Failure> {
    work(held).await.map(|amount| Receipt(u64::from(amount)))
}

/// Typical application code, which must compile and run.
#[expect(
    clippy::redundant_closure,
    reason = "written as a reader of the documentation would"
)]
async fn as_users_write_it(
    masters: [String; 3],
) -> Result<Receipt, Box<dyn StdError + Send + Sync>> {
    let redlock = Redlock::connect(masters).await?;

    // the usual way: run the work under the lock
    let receipt = redlock
        .lock("payment:4821")
        .wait(secs(5))
        .run(|held| charge(held))
        .await??;

    // With an explicit guard.
    let guard = redlock.lock("payment:4821").ttl(secs(30)).acquire().await?;
    guard.release().await?;

    // Transfer the lock to another holder.
    let guard = redlock.lock("payment:4821").acquire().await?;
    let parts = guard.into_parts();
    use_guard(redlock.adopt(parts).await?).await?;
    Ok(receipt)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_samples_of_the_design_work() {
    let fleet = Fleet::start(3);
    let masters = [fleet[0].url(), fleet[1].url(), fleet[2].url()];
    let watch = Stopwatch::start();
    let receipt = tokio::spawn(as_users_write_it(masters)).await.unwrap();
    assert_eq!(receipt.unwrap(), Receipt(1));
    assert!(watch.elapsed() < secs(5), "no step of it waits for a TTL");
    fleet.assert_no_key("payment:4821", SHORTLY);
}
