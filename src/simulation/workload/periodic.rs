//! One call of a periodic job, and the checks of its result.

use super::super::checks::{self, Check};
use super::super::history::{Hold, OnDrop, Request};
use super::super::plan::{FOREVER, Job};
use super::super::time::now;
use super::Task;
use crate::lock::{Period, RunError};
use std::cell::Cell;
use std::time::{Duration, SystemTime};

const PERIOD: Duration = Duration::from_secs(2);

type Key = (Job, SystemTime);

impl<'a> Task<'a> {
    pub(super) async fn run_periodic(self, request: &Request) {
        let (history, at_most_once) = (&self.world.history, request.job == Job::AtMostOnce);
        let mut period = Period::current(PERIOD, Duration::ZERO).unwrap();
        let key = (request.job, period.start());
        // An at-most-once job is recorded before it runs, and any other job afterwards.
        let may_record = || *history.borrow_mut().recorders.entry(key).or_default() += 1;
        if at_most_once {
            period = period.at_most_once();
            may_record();
        }
        let (asked, repeats, finishing) = (now(), Cell::new(false), Cell::new(None));
        let (demand, call) = (
            Cell::new(Some(self.demand(request))),
            Cell::new(Some(self.call(request))),
        );
        let work = async |held| {
            drop((demand.take(), call.take()));
            repeats.set(history.borrow().periods.contains(&key));
            if at_most_once && !history.borrow_mut().periods.insert(key) {
                self.fail_repeated(request, key);
            }
            self.hold(request, &held, Some(asked), self.work()).await;
            may_record();
            finishing.set(Some(self.hold_without_work(request)));
            Ok::<(), RunError<()>>(())
        };
        let lock = self.limited(self.redlock.lock(&request.names[0]));
        let result = Box::pin(lock.run_once(period, work)).await;
        let was_refused = matches!(&result, Err(RunError::NotAcquired(error)) if error.is_held() || error.is_wait_timeout());
        if at_most_once && (was_refused || matches!(result, Ok(None))) {
            *history.borrow_mut().recorders.get_mut(&key).unwrap() -= 1;
        }
        match result {
            Ok(Some(run)) => {
                if repeats.get()
                    && !run.may_repeat
                    && !checks::may_overlap(&history.borrow(), asked)
                {
                    self.fail_repeated(request, key);
                }
                checks::judge_record(self.world, request, asked, &run);
                history
                    .borrow_mut()
                    .periods
                    .extend(run.record_error.is_none().then_some(key));
            }
            Ok(None) => self.check_skipped(request, key),
            Err(RunError::NotAcquired(error)) if !error.is_lost() => {
                call.take().unwrap().fail(error)
            }
            Err(_) => {}
        }
        if !was_refused && finishing.take().is_none() {
            drop(self.hold_without_work(request));
        }
    }

    /// Records that the job has its lock while it reads or writes its record, until the result is
    /// dropped. The liveness and cleanup checks need that.
    fn hold_without_work(self, request: &Request) -> impl Drop + use<'a> {
        let holds = &mut self.world.history.borrow_mut().holds;
        let (index, request) = (holds.len(), request.clone());
        holds.push(Hold {
            request,
            from: now(),
            until: FOREVER,
        });
        OnDrop(move || self.world.history.borrow_mut().end_validity(index))
    }

    fn fail_repeated(self, request: &Request, key: Key) {
        let detail = format!("{request:?} ran again in {:?}", key.1);
        self.world.history.borrow_mut().fail(Check::Periods, detail);
    }

    /// A job is skipped only if another call may have recorded its period, or a later one.
    fn check_skipped(self, request: &Request, key: Key) {
        let history = &mut *self.world.history.borrow_mut();
        let mut later = history.recorders.range(key..);
        if !later.any(|((job, _), calls)| *job == key.0 && *calls > 0) {
            let detail = format!(
                "{request:?} was skipped in {:?}, in which it never ran",
                key.1
            );
            history.fail(Check::Periods, detail);
        }
    }
}
