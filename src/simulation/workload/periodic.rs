//! One call of a periodic job, and the checks of its result.

use super::super::checks::{self, Check};
use super::super::history::{Hold, Request};
use super::super::plan::{FOREVER, Job, Millis};
use super::super::time::{now, span};
use super::Task;
use crate::lock::{Period, RunError};
use crate::master::period_record_of;
use crate::quorum::quorum_of;
use std::cell::Cell;
use std::mem::DropGuard;
use std::ops::Range;
use std::time::{Duration, SystemTime};

type Key = (Job, SystemTime);

impl<'a> Task<'a> {
    pub(super) async fn run_periodic(self, request: &Request) {
        let (history, at_most_once) = (&self.world.history, request.job == Job::AtMostOnce);
        let mut period = Period::current(span(self.world.plan.period), Duration::ZERO).unwrap();
        let key = (request.job, period.start());
        // An at-most-once job is recorded before it runs, and any other job afterwards.
        let may_record = || *history.borrow_mut().recorders.entry(key).or_default() += 1;
        if at_most_once {
            period = period.at_most_once();
            may_record();
        }
        let (asked, repeats, finishing) = (now(), Cell::new(false), Cell::new(None));
        let (was_recorded, began) = (self.is_on_a_quorum(request, key), Cell::new(0));
        let valid_until = Cell::new(0);
        let (demand, call) = (
            Cell::new(Some(self.demand(request).1)),
            Cell::new(Some(self.call(request))),
        );
        let work = async |held| {
            drop((demand.take(), call.take()));
            repeats.set(was_recorded || history.borrow().periods.contains(&key));
            began.set(now());
            if at_most_once && !history.borrow_mut().periods.insert(key) {
                self.fail_repeated(request, key);
            }
            self.hold(request, &held, Some(asked), self.work()).await;
            may_record();
            valid_until.set(checks::valid_until(&held).unwrap_or(0));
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
                let protected = began.get()..if run.record_error.is_none() {
                    valid_until.get()
                } else {
                    0
                };
                self.check_overtaken(request, key, protected, run.may_repeat);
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
        DropGuard::new((), move |()| {
            self.world.history.borrow_mut().end_validity(index)
        })
    }

    fn is_on_a_quorum(self, request: &Request, (_, start): Key) -> bool {
        let key = period_record_of(format!("{}{}", self.world.tag(), request.names[0]).as_bytes());
        let start = start
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap()
            .as_millis();
        let has_it = |master: &&usize| {
            let record = self.world.servers[self.world.server_index(**master)].string(&key);
            // A placeholder is negative.
            record.is_some_and(|(text, _)| {
                str::from_utf8(&text).unwrap().parse::<i128>().unwrap() >= start.cast_signed()
            })
        };
        request.list.iter().filter(has_it).count() >= quorum_of(request.list.len())
    }

    /// A job that is recorded keeps its lock until then. So no other run begins within its validity,
    /// whichever call returns first.
    fn check_overtaken(
        self,
        request: &Request,
        key: Key,
        protected: Range<Millis>,
        is_flagged: bool,
    ) {
        let clashes = |(other, theirs, flagged): &(Key, Range<Millis>, bool)| {
            *other == key
                && (protected.contains(&theirs.start) && !flagged
                    || theirs.contains(&protected.start) && !is_flagged)
        };
        let history = &self.world.history;
        let first = history
            .borrow()
            .runs
            .iter()
            .find(|run| clashes(run))
            .map(|run| run.1.start.min(protected.start));
        if first.is_some_and(|first| !checks::may_overlap(&history.borrow(), first)) {
            self.fail_repeated(request, key);
        }
        history.borrow_mut().runs.push((key, protected, is_flagged));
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
