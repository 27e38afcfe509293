//! The clients' side of semaphores and periodic jobs. A reader needs nothing of its own.
//!
//! A semaphore has one key, a *slot*, for each permit; the client chooses which to lock. A periodic
//! job asks the masters whether its period is recorded as done, and records it after the work.

use super::super::environment::Environment;
use super::super::kinds::{Found, Query};
use super::super::master::INITIAL_WALL_CLOCK;
use super::super::message::{Call, Command};
use super::Client;
use super::holding::Work;
use crate::history::{Answer, EventKind, RequestKind, TokenId};
use crate::plan::{Flaw, LockModel, Period};
use crate::rules::Rules;
use crate::time::nanos;
use quorumlock::quorum::{
    Members, Moment, Occupancy, PeriodCheck, PeriodReply, PeriodVerdict, ServerTime, SlotSearch,
    SlotStep, period_start,
};
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

/// `Continue` with a result, or `Break` to wait for replies until the given time.
type Step<T = ()> = ControlFlow<Moment, T>;

#[derive(Default)]
pub(super) struct KindState {
    /// The index of the current job, and its search for a free slot.
    search: Option<(u8, SlotSearch)>,
    /// The attempt whose lock the periodic job runs under, and its progress.
    job: Option<(TokenId, Job)>,
    /// Numbers the rounds, so that stale replies are ignored.
    rounds: u16,
    round: Option<Round>,
}

#[derive(Clone, Copy)]
enum Job {
    /// Asking whether the period is done. With `writes`, the query also records it.
    Checking {
        check: PeriodCheck,
        writes: bool,
    },
    Running,
    Recording,
    Over,
}

/// One query to all masters.
struct Round {
    replies: Vec<Option<Found>>,
    /// The masters that were admitted when it was sent.
    admitted: Members,
    deadline: Moment,
}

impl KindState {
    pub(super) fn handle_found(&mut self, master: usize, call: Call, found: Found) {
        if let Some(round) = self.round.as_mut().filter(|_| call.round == self.rounds) {
            round.replies[master] = Some(found);
        }
    }
}

impl<R: Rules> Client<R> {
    /// Chooses the slot of a semaphore's next attempt.
    pub(super) fn choose_slot(&mut self, env: &mut Environment, now: Moment) -> Step {
        while let Some(kinds) = &mut env.kinds
            && let (Some(permits), None) = (env.model.permits, env.model.flaw)
        {
            self.kind.search.take_if(|(job, _)| *job != self.job);
            let guess = || {
                (
                    self.job,
                    SlotSearch::begin(usize::try_from(env.draws.below(permits as u64)).ok()),
                )
            };
            let (_, search) = self.kind.search.get_or_insert_with(guess);
            match search.poll() {
                SlotStep::Try(slot) => {
                    kinds.slots.insert(
                        TokenId {
                            client: self.me,
                            attempt: self.attempts + 1,
                        },
                        slot,
                    );
                    break;
                }
                SlotStep::Exhausted => *search = SlotSearch::begin(None),
                SlotStep::Survey => {
                    let round = self.query(env, Query::Slots, self.config.quorum(), now)?;
                    let slots: Vec<_> = (0..permits).map(|slot| round.occupancy(slot)).collect();
                    if let Some((_, search)) = &mut self.kind.search {
                        search.handle_survey(&slots, env.draws.any());
                    }
                }
            }
        }
        Continue(())
    }

    /// Checks the period before a periodic job's work, and records it afterwards.
    pub(super) fn step_period(
        &mut self,
        env: &mut Environment,
        token: TokenId,
        work: &mut Work,
        now: Moment,
    ) -> Step {
        let Some(period) = env.model.period else {
            return Continue(());
        };
        loop {
            let job = self
                .kind
                .job
                .filter(|(of, _)| *of == token)
                .map(|(_, job)| job);
            let (next, answer) = match (job, *work) {
                (None, Work::Begins) => {
                    self.kind.round = None;
                    let check = PeriodCheck::begin(period.at_most_once);
                    (
                        Job::Checking {
                            check,
                            writes: false,
                        },
                        None,
                    )
                }
                (Some(Job::Checking { mut check, writes }), Work::Begins) => {
                    let verdict =
                        check.handle_replies(&self.period_round(env, period, writes, now)?);
                    let next = match verdict {
                        None => Job::Checking {
                            check,
                            writes: true,
                        },
                        Some(PeriodVerdict::Due | PeriodVerdict::Unknown) => {
                            *work = Work::Until(self.work_ends(env));
                            Job::Running
                        }
                        Some(_) => {
                            *work = Work::Over { done: true };
                            Job::Over
                        }
                    };
                    let answer = verdict.map(|verdict| match verdict {
                        PeriodVerdict::Due => Answer::Accepted,
                        PeriodVerdict::Done => Answer::Again,
                        _ => Answer::Stale,
                    });
                    (next, answer)
                }
                (Some(Job::Running), Work::Over { done: true }) if !period.at_most_once => {
                    (Job::Recording, None)
                }
                (Some(Job::Recording), _) => {
                    let confirmed =
                        PeriodReply::is_quorum(&self.period_round(env, period, true, now)?);
                    (Job::Over, confirmed.then_some(Answer::Again))
                }
                _ => return Continue(()),
            };
            self.kind.job = Some((token, next));
            if let Some(answer) = answer {
                let job = self.job_id(env);
                env.record(EventKind::Looked { token, job, answer });
            }
        }
    }

    fn period_round(
        &mut self,
        env: &mut Environment,
        period: Period,
        writes: bool,
        now: Moment,
    ) -> Step<Vec<PeriodReply>> {
        let flaw = env.model.flaw;
        let start = self.period_start(&env.model, period.length);
        let round = self.query(
            env,
            Query::Period { start, writes },
            self.config.masters,
            now,
        )?;
        let replies = round
            .replies
            .iter()
            .enumerate()
            .map(|(master, found)| match found {
                Some(Found::Recorded) => PeriodReply::Recorded,
                Some(Found::NoRecord(_)) if !round.admitted.contains(master) => PeriodReply::Unsure,
                Some(Found::NoRecord(_)) if flaw == Some(Flaw::NoWitnesses) => {
                    PeriodReply::Unrecorded
                }
                Some(Found::NoRecord(marker)) => {
                    PeriodReply::without_record(*marker, start, self.quarantine)
                }
                Some(Found::Slots(_) | Found::Error) | None => PeriodReply::Failed,
            });
        Continue(replies.collect())
    }

    /// The period that this client's wall clock selects when it starts.
    fn period_start(&self, model: &LockModel, length: Duration) -> ServerTime {
        let millis = |span: Duration| nanos(span) / 1_000_000;
        let boundary = INITIAL_WALL_CLOCK / 1_000_000;
        let clock = (boundary + millis(self.plan.starts))
            .saturating_add_signed(model.clocks_ahead[usize::from(self.me)]);
        let offset = boundary % millis(length);
        if model.flaw == Some(Flaw::ExactBoundary) {
            return ServerTime::from_millis(clock - (clock - offset) % millis(length));
        }
        match period_start(
            Duration::from_millis(clock),
            length,
            Duration::from_millis(offset),
        ) {
            Ok(start) => start,
            Err(_) => unreachable!("the offset is less than the period"),
        }
    }

    /// Sends `query` unless it is in flight, and returns the round once it has `needed` replies or times out.
    fn query(
        &mut self,
        env: &mut Environment,
        query: Query,
        needed: usize,
        now: Moment,
    ) -> Step<Round> {
        let round = self.kind.round.take().unwrap_or_else(|| {
            self.kind.rounds = self.kind.rounds.wrapping_add(1);
            let token = TokenId {
                client: self.me,
                attempt: 0,
            };
            let call = Call {
                round: self.kind.rounds,
                ..Call::new(token, RequestKind::Count)
            };
            for master in 0..self.config.masters {
                self.send(env, master, call, Command::Query(query));
            }
            Round {
                replies: vec![None; self.config.masters],
                admitted: self.masters.votes(now),
                deadline: now.plus(self.timeout),
            }
        });
        if round.replies.iter().flatten().count() >= needed || now >= round.deadline {
            return Continue(round);
        }
        Break(self.kind.round.insert(round).deadline)
    }
}

impl Round {
    fn occupancy(&self, slot: usize) -> (Occupancy, Duration) {
        let holders = self.replies.iter().filter_map(|found| match found {
            Some(Found::Slots(slots)) => slots[slot],
            _ => None,
        });
        let (tokens, ttls): (Vec<_>, Vec<_>) = holders
            .map(|(token, ttl)| {
                (
                    u64::from(token.client) << 16 | u64::from(token.attempt),
                    ttl,
                )
            })
            .unzip();
        let unread = self.replies.iter().filter(|found| found.is_none()).count();
        (
            Occupancy::of(&tokens, unread, self.replies.len()),
            ttls.into_iter().max().unwrap_or_default(),
        )
    }
}
