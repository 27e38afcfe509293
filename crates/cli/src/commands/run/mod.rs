//! `quorumlock run`: acquire, run COMMAND under the warden, release, return what COMMAND returned.
//!
//! Every path, a signal included, ends in a release (or rollback) and a close.

mod boundary;
mod caller;
mod group_signals;
mod grouping;
mod period;
mod program;
mod report;
mod supervise;
mod terminal;
pub(crate) mod warden;

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

use quorumlock::Released;
use quorumlock::any::{Guard, Lock, Locks};
use rustix::process::{Signal, kill_current_process_group};

use crate::args::Run;
use crate::client::settings::{self, Settings};
use crate::client::waiting::Waiting;
use crate::client::{backend, enclosing, session};
use crate::commands::acquire::MAY_REPEAT;
use crate::commands::label;
use crate::output::durations::show;
use crate::output::failure::Failure;
use crate::output::render;
use crate::sys::clock::Instant;
use crate::sys::exit::Exit;
use crate::sys::process;
use crate::sys::signals::Signals;
use caller::Caller;
use period::PeriodReport;
use program::Missing;
use report::{Outcome, Report, Target};
use supervise::Ending;
use warden::{End, Program};

pub(crate) use report::{report_of_unparsed, report_to, write};

/// Time allowed for delivering TERM, in addition to the grace period.
const MARGIN: Duration = Duration::from_millis(50);
/// Default TTL, capped by `--max-ttl`.
const TTL: Duration = Duration::from_secs(30);
/// Default grace period, capped at TTL/4.
const GRACE: Duration = Duration::from_secs(5);

/// A `run` whose input has been checked.
#[derive(Debug)]
struct Plan {
    resource: Vec<u8>,
    program: Program,
    ttl: Duration,
    grace: Duration,
    job: Option<PeriodReport>,
    args: Run,
}

/// Runs the subcommand, prints any errors, writes the report and returns the exit status.
pub(crate) async fn run(settings: &Settings, args: Run) -> Exit {
    let to = report_to(args.report.as_deref(), settings.json());
    if let Err(failure) = to.prepare() {
        return fail(report_to(None, settings.json()), &failure);
    }
    let result = match Plan::check(settings, args) {
        Ok(plan) => execute(settings, plan).await,
        Err(failure) => Err(failure),
    };
    match result {
        Ok(report) => {
            report
                .messages
                .iter()
                .for_each(|message| render::complain(message));
            write(to, &report.to_json());
            if let (Exit::Signal(_), Some(signal)) = (report.exit, report.keyboard_signal) {
                // Pass Ctrl-C on to the calling job. `main` re-raises it for this process.
                let _ = kill_current_process_group(signal);
            }
            report.exit
        }
        Err(failure) => fail(to, &failure),
    }
}

/// Prints what went wrong and writes the report, when COMMAND was not started.
pub(crate) fn fail(to: Target, failure: &Failure) -> Exit {
    let exit = render::failure(failure, false);
    write(to, &failure.to_json());
    exit
}

impl Plan {
    /// Validates the arguments before connecting.
    fn check(settings: &Settings, mut args: Run) -> Result<Self, Failure> {
        // `--conflict-exit 0` declares contention normal.
        args.wait.quiet |= args.conflict_exit == Some(0);
        label::check(args.label.as_deref())?;
        let resource = settings::resource(args.resource.name())?;
        let ttl = args
            .ttl
            .unwrap_or(settings.max_ttl().map_or(TTL, |longest| longest.min(TTL)));
        let grace = grace(ttl, args.grace)?;
        backend::check_redis_only(settings, "--permits", args.sharing.permits.is_some())?;
        let path = std::env::var_os("PATH");
        let program = program::find(&args.command, path.as_deref())
            .map_err(|missing| cannot_run(missing, args.command.first()))?;
        Ok(Plan {
            resource,
            program,
            ttl,
            grace,
            job: PeriodReport::of(&args.periodic)?,
            args,
        })
    }

    /// Builds the lock request.
    fn lock(&self, locks: &Locks) -> Lock {
        let mut lock = self
            .args
            .sharing
            .apply(locks.lock(&self.resource).ttl(self.ttl));
        // With PostgreSQL, the effective TTL and grace period are known only after acquiring.
        if matches!(locks, Locks::Redlock(_)) {
            lock = lock.min_validity(self.least_validity());
        }
        if let Some(label) = &self.args.label {
            lock = lock.label(label);
        }
        if self.args.fenced {
            lock = lock.fenced();
        }
        match self.args.max_hold {
            Some(longest) => lock.max_hold(longest),
            None => lock,
        }
    }

    /// Recomputes the grace period if the server capped the TTL.
    fn fit_to(&mut self, guard: &Guard) -> Result<(), Failure> {
        let ttl = backend::ttl_of(guard, self.ttl);
        if ttl < self.ttl {
            let why = " (the server's quorumlock.longest_ttl is less than --ttl)";
            self.grace = grace(ttl, self.args.grace).map_err(|failure| failure.adding(why))?;
            self.ttl = ttl;
        }
        Ok(())
    }

    /// The minimum validity needed to start COMMAND.
    fn least_validity(&self) -> Duration {
        self.grace.saturating_add(MARGIN)
    }
}

/// Chooses and validates the grace period. The first extension, at TTL/3, must come before TERM is
/// due.
fn grace(ttl: Duration, given: Option<Duration>) -> Result<Duration, Failure> {
    let grace = given.unwrap_or(GRACE.min(ttl / 4));
    if grace > ttl / 2 {
        return Err(Failure::bad_input(format!(
            "a grace period of {} is more than half of the TTL of {}, so COMMAND would be terminated before the lock could be extended; lower --grace or raise --ttl",
            show(grace),
            show(ttl)
        )));
    }
    // The validity left at the first extension: the TTL minus a third, and minus 1% for clock drift.
    let room = ttl.saturating_sub(ttl / 3).saturating_sub(ttl / 100);
    if grace.saturating_add(MARGIN) >= room {
        let or_less = match given {
            Some(_) => ", or a shorter --grace",
            None => "",
        };
        return Err(Failure::bad_input(format!(
            "a TTL of {} is too short: reserving {} to terminate COMMAND leaves no time to extend the lock; \
             use a longer --ttl{or_less}",
            show(ttl),
            show(grace.saturating_add(MARGIN))
        )));
    }
    Ok(grace)
}

fn cannot_run(missing: Missing, name: Option<&OsString>) -> Failure {
    let name = name
        .map(|name| crate::output::names::show(name.as_bytes()))
        .unwrap_or_default();
    match missing {
        Missing::NotFound => Failure::new(
            "not_found",
            Exit::NotFound,
            format!("\"{name}\" was not found; nothing was locked"),
        ),
        Missing::NotExecutable => Failure::new(
            "not_executable",
            Exit::NotExecutable,
            format!("\"{name}\" cannot be executed; nothing was locked"),
        ),
    }
}

async fn execute(settings: &Settings, mut plan: Plan) -> Result<Report, Failure> {
    session::check_ttl(settings, plan.ttl)?;
    let mut signals = Signals::all(plan.args.signal_child)
        .map_err(|error| Failure::system("cannot install signal handlers", &error))?;
    let waiting = Waiting::begin(plan.args.wait);
    let waiting = waiting.for_lock(settings, &plan.args.resource, plan.args.sharing.permits);
    let mut caller = Caller::watch(plan.args.until_eof)
        .map_err(|error| Failure::system("cannot start a thread", &error))?;
    let locks = tokio::select! {
        connected = backend::connect(settings, &waiting, plan.args.fenced) => connected?,
        why = cancelled(&mut signals, &mut caller, &waiting) => return Err(why),
    };
    let acquired = tokio::select! {
        acquired = acquire(&mut plan, &locks, &waiting) => acquired,
        why = cancelled(&mut signals, &mut caller, &waiting) => Err(mention_record(why, &plan, &locks)),
    };
    let labelled = plan.args.label.is_some() && acquired.is_ok();
    let result = match acquired {
        Ok(Some(guard)) => match plan.fit_to(&guard) {
            Ok(()) => {
                let began = waiting.began();
                hold(&guard, &plan, settings, &mut signals, &caller, began).await
            }
            Err(failure) => Err(failure),
        },
        Ok(None) => {
            let waited = Instant::now().since(waiting.began());
            let report = Report::new(&plan.resource, plan.job, waited);
            Ok(skipped(report, &plan))
        }
        Err(failure) => Err(failure.with_conflict_exit(plan.args.conflict_exit)),
    };
    session::close_any(&locks).await;
    if labelled && let Locks::Redlock(redlock) = &locks {
        label::warn_if_unrecorded(redlock);
    }
    name_forget(result, &plan)
}

/// Warns if a cancellation has interrupted the check of `--at-most-once`, which follows the acquisition.
/// Its write may have reached the server.
fn mention_record(cancellation: Failure, plan: &Plan, locks: &Locks) -> Failure {
    let is_at_most_once = plan.job.is_some_and(|job| job.at_most_once);
    if !is_at_most_once || locks.stats().acquired == 0 {
        return cancellation;
    }

    cancellation.adding(
        "\n  note: the job did not run, but its period may be recorded; check `quorumlock status`",
    )
}

/// Says how to repeat a job that `--at-most-once` has recorded and that did not succeed.
///
/// The record stays, because no exit status proves that a job has done nothing.
fn name_forget(result: Result<Report, Failure>, plan: &Plan) -> Result<Report, Failure> {
    if !plan.job.is_some_and(|job| job.was_recorded_in_advance()) {
        return result;
    }
    let hint = format!(
        "--at-most-once has recorded this attempt, so no host will run \"{}\" again in this period; if that is safe to repeat, use `quorumlock forget`",
        crate::output::names::show(&plan.resource)
    );
    let mut report = result.map_err(|failure| failure.adding(&format!("; {hint}")))?;
    if report.exit.code() != 0 {
        report.messages.push(hint);
    }
    Ok(report)
}

/// Acquires the lock and, with `--once-per`, checks the period. `None` means that the job has already
/// run in this period, and that another client holds the lock.
async fn acquire(
    plan: &mut Plan,
    locks: &Locks,
    waiting: &Waiting,
) -> Result<Option<Guard>, Failure> {
    let lock = plan.lock(locks);
    let Some(job) = &mut plan.job else {
        return Ok(Some(waiting.acquire(lock).await?));
    };
    let check = async |lock: Lock| lock.acquire_if_due(job.period).await;
    let checked = waiting.perform(lock.clone(), check).await?;
    let guard = job.begin(checked);

    if job.skipped {
        job.check_skip(&lock, &plan.resource, &plan.args.periodic)
            .await?;
    }
    job.store_start(&lock, guard.as_ref()).await;
    Ok(guard)
}

/// Waits for a signal or hangup that cancels the acquisition.
async fn cancelled(signals: &mut Signals, caller: &mut Caller, waiting: &Waiting) -> Failure {
    tokio::select! {
        number = signals.next_ending() => Failure::wait_ended(number, waiting.last().as_ref()),
        never = process::keep_reaping() => match never {},
        () = caller.gone() => Failure::new(
            "gave_up",
            Exit::NotAcquired,
            "stopped waiting: standard input was closed; nothing is held",
        ),
    }
}

/// Runs COMMAND while the guard holds, then releases.
async fn hold(
    guard: &Guard,
    plan: &Plan,
    settings: &Settings,
    signals: &mut Signals,
    caller: &Caller,
    began: Instant,
) -> Result<Report, Failure> {
    let acquired = Instant::now();
    let (grants, token) = (guard.grants(), guard.token().to_owned());
    let fence = guard.fence().map(|fence| fence.number());
    let mut job = plan.job;
    let ending = run_command(guard, plan, settings, signals, caller).await;
    if let (Some(job), Ok(ending)) = (job.as_mut().filter(|job| job.is_pending()), &ending) {
        job.finish(guard, ending).await;
    }
    let was_held = guard.is_held();
    let mut released = guard.release().await;
    // Replacing a silent connection can outlast one timeout, and exiting would abandon the deletes.
    if was_held && released.is_err() {
        released = guard.release().await;
    }
    let answered = Instant::now();
    let mut ending = ending.map_err(|error| Failure::system("cannot start COMMAND", &error))?;
    // Missing keys prove a loss only within the validity; afterwards they may simply have expired.
    let released_in_time = answered < ending.valid_until;
    let not_ours = matches!(&released, Ok(Released::NoLongerOurs));
    let last_answers = guard.held().last_answers();
    if let Some(loss) = &mut ending.loss {
        for master in last_answers
            .iter()
            .filter(|master| matches!(master.answer(), quorumlock::Answer::Failed(_)))
        {
            *loss += &format!("; {} {}", master.address(), master.answer());
        }
    }
    if ending.loss.is_none() && ending.started && released_in_time && not_ours {
        ending.loss = Some("the loss was detected on release".to_owned());
    }
    let mut report = Report {
        slot: guard.slot(),
        token: Some(token),
        fence,
        fence_may_repeat: guard.fence_may_repeat(),
        loss_may_be_late: guard.loss_may_be_late(),
        grants,
        held: answered.since(acquired),
        released: matches!(&released, Ok(Released::WasOurs)),
        lost: ending.loss.clone(),
        last_answers,
        keyboard_signal: ending.keyboard_signal,
        leftovers: ending.leftovers.take(),
        ..Report::new(guard.resource(), job, acquired.since(began))
    };
    if report.fence_may_repeat {
        report.messages.push(MAY_REPEAT.to_owned());
    }
    if let (Err(error), None) = (&released, &ending.loss) {
        report.messages.push(format!(
            "the release could not be confirmed, so the lock may remain until its TTL of {} expires: {error}",
            show(plan.ttl)
        ));
    }
    if job.is_some_and(|job| job.skipped) {
        return Ok(skipped(report, plan));
    }
    conclude(report, ending, plan)
}

/// Runs COMMAND unless its period is done.
async fn run_command(
    guard: &Guard,
    plan: &Plan,
    settings: &Settings,
    signals: &mut Signals,
    caller: &Caller,
) -> std::io::Result<Ending> {
    if plan.job.is_some_and(|job| job.skipped) {
        return Ok(Ending::default());
    }
    let fence = guard.fence().map(|fence| fence.to_string());
    let flag = if guard.fence_may_repeat() { "1" } else { "0" };
    let may_repeat = fence.as_ref().map(|_| flag);
    let slot = guard.slot().map(|slot| slot.to_string());
    let start = plan.job.map(|job| job.start().to_string());
    let enclosing = enclosing::with(settings, guard.resource());
    let environment = [
        (
            "QUORUMLOCK_RESOURCE",
            Some(OsStr::from_bytes(guard.resource())),
        ),
        ("QUORUMLOCK_TOKEN", Some(OsStr::new(guard.token()))),
        (enclosing::VARIABLE, Some(OsStr::new(&enclosing))),
        // `None` unsets a value inherited from an enclosing `run` on another resource.
        ("QUORUMLOCK_FENCE", fence.as_deref().map(OsStr::new)),
        ("QUORUMLOCK_FENCE_MAY_REPEAT", may_repeat.map(OsStr::new)),
        ("QUORUMLOCK_SLOT", slot.as_deref().map(OsStr::new)),
        ("QUORUMLOCK_PERIOD_START", start.as_deref().map(OsStr::new)),
    ];
    supervise::supervise(guard, plan, environment, signals, caller).await
}

fn skipped(mut report: Report, plan: &Plan) -> Report {
    (report.exit, report.outcome) = (Exit::Done, Outcome::Skipped);
    if !plan.args.wait.quiet {
        let name = crate::output::names::show(&plan.resource);
        // The record does not say how the job ended.
        let what = if plan.args.periodic.at_most_once {
            "was already attempted in this period, or a later period is recorded; --at-most-once does not record whether it succeeded"
        } else {
            "has already run in this period, or a later period is recorded"
        };
        let start = plan.job.and_then(|job| job.skipped_by);
        let start = start.map_or_else(|| "an unknown time".to_owned(), crate::output::dates::show);
        report.messages.push(format!(
            "skipped: \"{name}\" {what}. The recorded period starts at {start}"
        ));
    }
    report
}

fn not_executed(mut report: Report, errno: i32, program: &Program) -> Report {
    let error = std::io::Error::from_raw_os_error(errno);
    report.exit = match error.kind() {
        std::io::ErrorKind::NotFound => Exit::NotFound,
        _ => Exit::NotExecutable,
    };
    let cause = program::explain(program, &error).unwrap_or_else(|| error.to_string());
    report
        .messages
        .push(format!("COMMAND could not be executed: {cause}"));
    report
}

/// Fills in the report's outcome, exit status and messages.
fn conclude(mut report: Report, ending: Ending, plan: &Plan) -> Result<Report, Failure> {
    let name = crate::output::names::show(&plan.resource);
    if let Some(errno) = ending.exec_errno {
        return Ok(not_executed(report, errno, &plan.program));
    }
    if !ending.started {
        return match (ending.interrupted, ending.loss, ending.end) {
            (Some(number), _, _) | (None, None, Some(End::Signal(number))) => {
                Err(Failure::wait_ended(number, None))
            }
            (None, Some(loss), _) => {
                report.exit = Exit::Lost;
                report.messages.push(format!(
                    "the lock on \"{name}\" was lost before COMMAND was started: {loss}"
                ));
                Ok(report)
            }
            (None, None, _) => Err(Failure::new(
                "system",
                Exit::Other,
                "COMMAND was not started",
            )),
        };
    }
    let end = ending.end.unwrap_or(End::Signal(Signal::KILL.as_raw()));
    report.outcome = match end {
        End::Status(status) => Outcome::Exited(status),
        End::Signal(number) => Outcome::Signaled(number),
    };
    // A shell that got Ctrl-C ends its script only if its child dies of it.
    report.exit = match ending.typed.map_or(end, End::Signal) {
        _ if ending.loss.is_some() => Exit::Lost,
        End::Status(status) => Exit::Status(status),
        End::Signal(number) => Exit::Signal(number),
    };
    report
        .messages
        .extend(report.leftovers.as_deref().map(report::describe_leftovers));
    // With `#!/usr/bin/env`, it is env that fails to find the interpreter.
    if end == End::Status(Exit::NotFound.code()) {
        report.messages.extend(program::explain_crlf(&plan.program));
    }
    if ending.warden_died && ending.loss.is_none() {
        report
            .messages
            .push("the lock-warden process was killed, which also killed COMMAND".to_owned());
    }
    if let Some(loss) = ending.loss {
        let after = match end {
            End::Status(status) => format!("exited with status {status}"),
            End::Signal(number) => format!("was killed by signal {number}"),
        };
        report.messages.push(format!(
            "the lock on \"{name}\" was lost while COMMAND ran: {loss}. COMMAND {after}"
        ));
    }
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(ttl_ms: u64, given_ms: Option<u64>, expected: Result<u64, &str>) {
        let got = grace(
            Duration::from_millis(ttl_ms),
            given_ms.map(Duration::from_millis),
        );
        match (got, expected) {
            (Ok(got), Ok(ms)) => {
                assert_eq!(got, Duration::from_millis(ms), "{ttl_ms}, {given_ms:?}")
            }
            (Err(failure), Err(part)) => {
                assert_eq!(failure.exit, Exit::BadInput);
                assert!(failure.message.contains(part), "{}", failure.message);
            }
            (got, _) => panic!("{ttl_ms}, {given_ms:?}: {got:?}"),
        }
    }

    #[test]
    fn the_grace_is_the_smaller_of_five_seconds_and_a_quarter_of_the_ttl() {
        check(30_000, None, Ok(5_000));
        check(8_000, None, Ok(2_000));
        check(200, None, Ok(50));
        check(30_000, Some(15_000), Ok(15_000));
        check(30_000, Some(0), Ok(0));
        check(30_000, Some(15_001), Err("more than half"));
        check(300, Some(150), Err("too short"));
        check(100, None, Err("too short"));
        check(0, None, Err("too short"));
    }

    #[test]
    fn the_documented_survivable_outage_matches_the_defaults() {
        use quorumlock::quorum::{Drift, Lease, MAX_TTL};
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/configuration.md");
        let page = std::fs::read_to_string(page).unwrap();
        for ttl in [5, 10, 30, 60] {
            let ttl = Duration::from_secs(ttl);
            let lease = Lease::new(ttl, Drift::default(), MAX_TTL).unwrap();
            // From the scheduled extension until TERM.
            let before = ttl / 3 + grace(ttl, None).unwrap() + MARGIN;
            let survived = lease.max_validity().saturating_sub(before);
            let row = format!("| {} s |", ttl.as_secs());
            let row = page.lines().find(|line| line.starts_with(&row)).unwrap();
            let cell = format!("| {:.1} s |", survived.as_secs_f64());
            assert!(row.ends_with(&cell), "{row} does not end with {cell}");
        }
    }
}
