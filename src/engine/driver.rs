//! The engine's main loop. It feeds requests and time to the [`Client`], and wakes the sockets.
//!
//! Only this loop lets operations advance. One turn queues the same requests for every master
//! before any socket writes, so that the masters get the same batch and can share its encoding.

use super::client::{Client, Event};
use super::shared::{Core, LockFactory, Message};
use super::tasks::{TaskContext, Tasks};
use crate::master::Endpoint;
use crate::quorum::Moment;
use crate::sys::clock;
use std::cell::{RefCell, RefMut};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::rc::Rc;
use std::sync::{Arc, mpsc};
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::oneshot;
use tokio::task::{spawn_local, yield_now};
use tokio::time::sleep;

/// How long the engine keeps trying after the last handle is dropped: enough to reconnect once and
/// be answered.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the engine until it is stopped. Drop the returned sender once the sockets are closed: the
/// last handle's `drop` waits for that.
pub(super) async fn serve(
    core: Arc<Core>,
    endpoints: Vec<Endpoint>,
    requests: UnboundedReceiver<Message>,
) -> Option<mpsc::Sender<()>> {
    let locks = LockFactory::new(&core);
    let client = Client::new(
        &core.settings,
        &core.advisory,
        &core.telemetry,
        locks,
        clock::now(),
    );
    let client = Rc::new(RefCell::new(client));
    let engine = TaskContext::new(core, endpoints, Rc::clone(&client));
    let tasks = Tasks::start(&engine);

    let (stop, stopping) = oneshot::channel();
    let driver = Driver {
        client,
        engine,
        tasks: Rc::clone(&tasks),
        stop: Some(stop),
    };
    // A task of its own, because waking a runtime's main future costs a system call.
    let driver = spawn_local(driver.run(requests));

    // The driver keeps running during the drain, which needs it to send the deletes.
    let mut stopped = stopping.await.ok();
    let deadline = clock::now().plus(DRAIN_TIMEOUT);
    tasks.admission.handle_stop();
    let _left_to_expire = tasks.drain(DRAIN_TIMEOUT).await;

    // A replaced socket usually never answers, so dropping the last handle does not wait for it.
    if tasks.has_retired_sockets() {
        drop(stopped.take());
        tasks.drain_retired_sockets(deadline).await;
    }

    driver.abort();
    stopped
}

struct Driver {
    client: Rc<RefCell<Client>>,
    engine: Rc<TaskContext>,
    tasks: Rc<Tasks>,
    stop: Option<oneshot::Sender<mpsc::Sender<()>>>,
}

impl Driver {
    async fn run(mut self, mut channel: UnboundedReceiver<Message>) {
        let engine = Rc::clone(&self.engine);
        let mut requests = Vec::new();
        // The timer is only ever brought forward. One that fires early costs just an idle turn.
        let mut timer = pin!(sleep(Duration::ZERO));
        let mut armed = Moment::MAX;
        // When the previous turn began, if it was a busy one.
        let mut busy_since = None;

        loop {
            let now = clock::now();
            if let Some(since) = busy_since {
                self.client().handle_lag(now.since(since), now);
            }
            let per_turn = self.client().requests_per_turn(now);

            let due = self.client().poll_timeout(now);
            if due <= now {
                // After a stall of this thread, the replies may be waiting in the sockets.
                yield_now().await;
                engine.changed.notify();
            } else if due < armed {
                timer.set(sleep(now.until(due)));
                armed = due;
            }

            tokio::select! {
                biased;
                () = &mut timer, if armed != Moment::MAX => armed = Moment::MAX,
                1.. = channel.recv_many(&mut requests, per_turn) => {}
                () = engine.changed.notified() => {}
            }

            // This turn covers every change so far. A second notification would cause an idle one.
            engine.changed.take();

            // Under load the channel is always ready, so yield to let the sockets write.
            let busy = requests.len() > 1;
            let began = clock::now();
            self.turn(&mut requests, began, (due <= now).then_some(now));
            busy_since = busy.then_some(began);
            if busy {
                yield_now().await;
            }
        }
    }

    /// Handles `requests`, the replies that have arrived, and the deadlines up to `expired`.
    fn turn(&mut self, requests: &mut Vec<Message>, now: Moment, expired: Option<Moment>) {
        let engine = Rc::clone(&self.engine);
        let guarded = |step: &mut dyn FnMut()| {
            if catch_unwind(AssertUnwindSafe(step)).is_err() {
                engine.handle_panic();
            }
        };

        if !requests.is_empty() && self.client().handle_use(now) {
            self.tasks.handle_end_of_idleness();
        }

        let mut requests = requests.drain(..);
        // After a panic, continue with the next request.
        while requests.len() > 0 {
            guarded(&mut || {
                for request in &mut requests {
                    self.handle(request, now);
                }
            });
        }
        guarded(&mut || {
            engine.review_external_locks(now);

            // Replies go before deadlines, so that those that arrived in time count.
            self.client().advance(now);
            if let Some(expired) = expired {
                self.client().handle_time(expired);
                self.client().advance(now);
            }

            // The braces end the borrow of the client before the loop's body, which needs it too.
            while let Some(event) = { self.client().poll_event() } {
                match event {
                    Event::Recheck(master) => self.tasks.admission.recheck_admission(master),
                    Event::Restore(acquire) => self.tasks.restore(acquire, now),
                    Event::RollCall(clock) => engine.publish_roll_calls(clock),
                    Event::DeniedExtension(denial) => self.tasks.review_extension(denial),
                    Event::DeniedRelease(lock, at, report, caller) => {
                        self.tasks.review_release(lock, at, report, caller);
                    }
                }
            }
        });

        while let Some(master) = { self.client().poll_wake() } {
            engine.sockets[master].notify();
        }
        engine.progress.notify_waiters();
    }

    fn handle(&mut self, message: Message, now: Moment) {
        let subscriptions = &self.tasks.subscriptions;
        match message {
            Message::Client(request) => self.client().handle_request(request, now),
            Message::Subscribe(keys, mailbox) => subscriptions.add(&keys, &mailbox),
            Message::Unsubscribe(keys, mailbox, linger) => {
                subscriptions.unsubscribe(keys, &mailbox, linger)
            }
            Message::Query(query) => self.tasks.answer(query),
            #[cfg(feature = "testing")]
            Message::Reconnect(master, running) => self.engine.reconnect(master, running),
            #[cfg(test)]
            Message::Run(job) => job(),
            #[cfg(test)]
            Message::Spawn(task) => self.engine.spawn(async move |_| task()),
            Message::Stop(stopped) => drop(self.stop.take().map(|stop| stop.send(stopped))),
        }
    }

    fn client(&self) -> RefMut<'_, Client> {
        self.client.borrow_mut()
    }
}
