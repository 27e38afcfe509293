//! Supervises COMMAND: sends deadlines to the warden, forwards signals, and terminates it on loss.
//!
//! Invariants:
//! 1. COMMAND starts only while the lock is held and no terminating signal has arrived.
//! 2. The warden gets every new deadline, and none is later than the real end of the validity.
//! 3. Termination after a loss is never revoked.
//! 4. The exit status depends on when COMMAND ended, as recorded by the warden, because this
//!    process may be suspended or starved and learn of it much later. See [`Supervisor::judge`].
//! 5. If the warden fails to terminate COMMAND in time, this process kills it and takes over.

use std::ffi::OsStr;
use std::fmt;
use std::io;
use std::time::Duration;

use quorumlock::Loss;
use quorumlock::any::{Guard, Held};
use rustix::process::{Pid, Signal, kill_current_process_group};

use super::caller::Caller;
use super::group_signals::GroupSignals;
use super::grouping::Grouping;
use super::terminal::Terminal;
use super::warden::{End, Handle, Leftover, Options, Report, relay_typed};
use super::{MARGIN, Plan};
use crate::client::backend;
use crate::output::durations::show;
use crate::sys::clock::{self, Instant};
use crate::sys::process;
use crate::sys::signals::{Signals, is_ending, is_keyboard_signal, is_scaling, stop_this_process};

/// How long before the deadline this process takes over from the warden.
const TAKEOVER_MARGIN: Duration = Duration::from_millis(25);

/// How often to check which group is in the foreground, since no event reports a change.
const FOREGROUND_POLL: Duration = Duration::from_millis(250);

/// What a background group gets when a member uses the terminal.
const ACCESS: [Signal; 2] = [Signal::TTIN, Signal::TTOU];

/// The result of supervising COMMAND.
#[derive(Debug, Default)]
pub(super) struct Ending {
    /// Whether COMMAND was started.
    pub(super) started: bool,
    pub(super) end: Option<End>,
    /// The errno with which COMMAND could not be executed.
    pub(super) exec_errno: Option<i32>,
    /// Why the lock was lost.
    pub(super) loss: Option<String>,
    /// The last known deadline when COMMAND's process tree had exited.
    pub(super) valid_until: Instant,
    /// A signal that arrived before COMMAND started.
    pub(super) interrupted: Option<i32>,
    /// Why COMMAND may have stopped early, whatever it returned.
    pub(super) disturbance: Option<Disturbance>,
    pub(super) warden_died: bool,
    /// The keyboard signal that interrupted COMMAND while it had the terminal. This process group,
    /// including the calling script, has not received it.
    pub(super) keyboard_signal: Option<Signal>,
    /// The keyboard signal of which this process must die, so that a calling script ends.
    pub(super) typed: Option<i32>,
    /// What outlived COMMAND and was terminated.
    pub(super) leftovers: Option<Vec<Leftover>>,
}

/// An event after which exit status 0 does not prove that COMMAND has finished its work.
#[derive(Clone, Copy, Debug)]
pub(super) enum Disturbance {
    Signal(i32),
    Hangup,
    TerminalDenied,
    CallerDied,
    /// The warden died, so signals to COMMAND's process group may have gone unreported.
    Unsupervised,
}

impl fmt::Display for Disturbance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Signal(number) => write!(f, "COMMAND was asked to stop by signal {number}"),
            Self::Hangup => f.write_str("the terminal hung up"),
            Self::TerminalDenied => f.write_str("COMMAND could not use the terminal"),
            Self::CallerDied => f.write_str("the calling process died"),
            Self::Unsupervised => f.write_str("the lock-warden process was killed"),
        }
    }
}

struct Supervisor<'a> {
    caller: &'a Caller,
    held: Held,
    warden: Handle,
    grace: Duration,
    grouping: Grouping,
    /// A period is still to be recorded, and COMMAND is not known to have ended before any new disturbance.
    notes_disturbances: bool,
    next_poll: Instant,
    max_hold: Option<Duration>,
    began: Instant,
    /// The end of the validity, as the warden knows it.
    deadline: Instant,
    terminal: Terminal,
    /// COMMAND's PID, which is also its process group unless it shares ours.
    command: Option<Pid>,
    /// Absent for [`Grouping::Separate`], and once COMMAND's group is orphaned.
    group_signals: Option<GroupSignals>,
    /// COMMAND started in our process group while that had the terminal.
    started_in_foreground: bool,
    /// Why COMMAND could not be started.
    failure: Option<io::Error>,
    /// SIGTSTP arrived; this process stops once COMMAND has.
    stopping: bool,
    /// COMMAND is stopped.
    stopped: bool,
    /// A process of an interactive job has stopped for the terminal, and has not been continued.
    awaits_terminal: bool,
    /// The last forwarded terminating signal, which therefore did not come from COMMAND's terminal.
    forwarded: Option<i32>,
    /// TTIN or TTOU was forwarded since COMMAND last stopped on one.
    scaling_forwarded: bool,
    warden_killed: bool,
    /// TERM was sent because of the lock.
    term_sent: bool,
    /// COMMAND ended before any such TERM.
    ended_by_itself: bool,
    /// The PostgreSQL session ended, or the masters disproved ownership within the validity.
    loss_is_proved: bool,
    ending: Ending,
}

/// Runs COMMAND until its whole process tree has exited.
pub(super) async fn supervise<'a>(
    guard: &Guard,
    plan: &Plan,
    environment: impl IntoIterator<Item = (&'a str, Option<&'a OsStr>)>,
    signals: &mut Signals,
    caller: &Caller,
) -> io::Result<Ending> {
    let began = Instant::now();
    let grouping = Grouping::choose(plan.args.signal_child).await;
    let is_pending = plan.job.is_some_and(|job| job.is_pending());
    let options = Options {
        grace: plan.grace,
        signal_child: plan.args.signal_child,
        // Otherwise this process has the signal listener.
        reports_signals: is_pending && grouping == Grouping::Separate,
        shares_group: grouping == Grouping::Shared,
    };
    let held = guard.held();
    let deadline = deadline_of(&held);
    let mut supervisor = Supervisor {
        warden: Handle::start(
            &plan.program,
            options,
            deadline,
            backend::socket_of(guard)?,
            environment,
        )?,
        held,
        caller,
        grace: plan.grace,
        grouping,
        notes_disturbances: is_pending,
        next_poll: began,
        max_hold: plan.args.max_hold,
        began,
        deadline,
        terminal: Terminal::find(),
        command: None,
        group_signals: None,
        started_in_foreground: false,
        failure: None,
        stopping: false,
        stopped: false,
        awaits_terminal: false,
        forwarded: None,
        scaling_forwarded: false,
        warden_killed: false,
        term_sent: false,
        ended_by_itself: false,
        loss_is_proved: false,
        ending: Ending::default(),
    };
    while supervisor.step(signals).await {}
    supervisor.close_disturbances(signals).await;
    supervisor.finish()
}

/// The end of the validity. The clock is read first, so that a pause in between makes it earlier, not later.
fn deadline_of(held: &Held) -> Instant {
    Instant::now().after(held.remaining())
}

impl Supervisor<'_> {
    fn finish(mut self) -> io::Result<Ending> {
        let typed = self.group_signals.take().and_then(|group| group.typed);
        match self.grouping {
            Grouping::Separate => {}
            Grouping::Shared => self.ending.typed = typed,
            Grouping::Interactive => self.pass_on(typed.and_then(Signal::from_named_raw)),
        }
        self.terminal.take_back();
        if self.started_in_foreground || self.terminal.was_given() {
            self.terminal.reclaim();
        }
        self.ending.valid_until = self.deadline;
        self.ending.leftovers = self.warden.leftovers;
        match self.failure {
            Some(error) if self.ending.interrupted.is_none() => Err(error),
            Some(_) | None => Ok(self.ending),
        }
    }

    /// Passes on a key that only COMMAND's group has got. Status 0 says that COMMAND has dealt with it.
    fn pass_on(&mut self, key: Option<Signal>) {
        let Some(key) = key else {
            return;
        };
        relay_typed(key);
        if self.ending.end != Some(End::Status(0)) {
            self.ending.keyboard_signal = Some(key);
            self.ending.typed = Some(key.as_raw());
        }
    }

    /// Collects what may have disturbed COMMAND, which has ended. Later events concern only its leftovers.
    async fn close_disturbances(&mut self, signals: &mut Signals) {
        // A signal for the whole service may have ended COMMAND before this process read its own copy.
        for number in signals.pending().await {
            if is_ending(number) || self.ending.end.is_some() {
                self.handle_signal(number);
            }
        }
        if let Some(group) = &mut self.group_signals {
            group.update();
            if let Some(number) = group.foreign {
                self.disturb(Disturbance::Signal(number));
            }
        }
        if std::mem::take(&mut self.notes_disturbances) && self.caller.has_died() {
            self.ending.disturbance = Some(Disturbance::CallerDied);
        }
    }

    /// Handles one event. Returns false when supervision is over.
    async fn step(&mut self, signals: &mut Signals) -> bool {
        let term_at = self.deadline.before(self.grace).before(MARGIN);
        let (holding, deadline, held) =
            (self.ending.loss.is_none(), self.deadline, self.held.clone());
        let watched = self
            .command
            .filter(|_| self.grouping == Grouping::Shared && self.notes_disturbances);
        if let Some(command) = watched {
            self.terminal.observe(command);
        }
        let lacks_terminal = self.grouping == Grouping::Interactive
            && self.ending.started
            && !self.stopped
            && !self.terminal.is_given();
        tokio::select! {
            biased;
            report = self.warden.next() => return self.handle_report(report, signals).await,
            number = signals.next() => self.handle_signal(number),
            reason = held.lost(), if holding => {
                self.loss_is_proved = matches!(reason, Loss::NotOurs { .. } | Loss::SessionEnded);
                self.lose(match reason {
                    Loss::HeldTooLong => self.expiry_reason("the maximum hold time was reached"),
                    reason => reason.to_string(),
                });
            }
            () = held.changed(), if holding => self.send_deadline(),
            () = clock::until(term_at), if holding => {
                self.send_deadline();
                if self.deadline.before(self.grace).before(MARGIN).has_passed() {
                    self.lose(self.expiry_reason("it could not be extended in time"));
                }
            }
            () = clock::until(deadline.before(TAKEOVER_MARGIN)), if !holding && !self.warden_killed => {
                self.warden_killed = true;
                self.warden.kill();
            }
            () = clock::until(self.next_poll), if watched.is_some() || lacks_terminal => {
                self.next_poll = Instant::now().after(FOREGROUND_POLL);
                if lacks_terminal {
                    self.offer_terminal(false);
                }
            }
        }
        true
    }

    fn send_deadline(&mut self) {
        let deadline = deadline_of(&self.held);
        // After expiry, `deadline_of` returns the current time rather than the real deadline.
        if deadline > self.deadline && !deadline.has_passed() {
            self.deadline = deadline;
            self.warden.extend(deadline);
        }
    }

    /// Explains an expiry: `--max-hold` if that has passed, or else `otherwise`.
    fn expiry_reason(&self, otherwise: &str) -> String {
        match self.max_hold {
            Some(max_hold) if self.began.after(max_hold).has_passed() => {
                format!("the maximum hold time of {} was reached", show(max_hold))
            }
            Some(_) | None => otherwise.to_owned(),
        }
    }

    fn disturb(&mut self, why: Disturbance) {
        if self.notes_disturbances {
            self.ending.disturbance.get_or_insert(why);
        }
    }

    fn lose(&mut self, reason: String) {
        self.ending.loss = Some(reason);
        self.warden.end();
    }

    async fn handle_report(&mut self, report: Report, signals: &mut Signals) -> bool {
        match report {
            Report::Ready(command) => self.start_command(command),
            Report::Stopped(signal) => self.command_stopped(signal),
            Report::Signaled(number) => self.disturb(Disturbance::Signal(number)),
            Report::Continued => self.stopped = false,
            Report::DeadlineReached => {
                self.term_sent = true;
                let reason = self.expiry_reason("it was not extended in time");
                self.ending.loss.get_or_insert(reason);
            }
            Report::Requested => self.term_sent = true,
            Report::Ended(end) => {
                self.ending.end = Some(end);
                self.ending.keyboard_signal = self.keyboard_signal(end);
                self.ending.typed.take_if(|_| end == End::Status(0));
                self.ended_by_itself = !self.term_sent;
                // A reader of the terminal sees the end of its input before any SIGHUP.
                if self.terminal.has_hung_up() {
                    self.disturb(Disturbance::Hangup);
                }
                self.terminal.take_back();
            }
            Report::Outlived => self.close_disturbances(signals).await,
            Report::NotExecuted(errno) => self.ending.exec_errno = Some(errno),
            Report::NotStarted => self.ending.started = false,
            Report::Over(since) => {
                self.judge(since);
                return false;
            }
            Report::Vanished => {
                self.ending.warden_died = true;
                self.disturb(Disturbance::Unsupervised);
                self.ending.end = self.ending.end.or(self.warden.take_over().await);
                self.judge(Instant::now());
                return false;
            }
        }
        true
    }

    /// Decides whether the lock was lost before COMMAND's process tree exited at `over`.
    ///
    /// A later expiry does not count, unless the masters proved a loss. If COMMAND was sent TERM
    /// because of the lock, the loss stands: its work may be incomplete whatever it returned.
    fn judge(&mut self, over: Instant) {
        self.send_deadline();
        if !self.ending.started {
            return;
        }
        if over >= self.deadline {
            let reason = || "its lease expired before COMMAND exited".to_owned();
            self.ending.loss.get_or_insert_with(reason);
        } else if self.ended_by_itself && !self.loss_is_proved {
            self.ending.loss = None;
        }
    }

    fn start_command(&mut self, command: Pid) {
        self.command = Some(command);
        if self.grouping != Grouping::Separate {
            let own = (self.grouping == Grouping::Interactive).then_some(command);
            match GroupSignals::watch(command, own) {
                Ok(group) => self.group_signals = Some(group),
                Err(error) => self.failure = Some(error),
            }
        }
        if self.ending.loss.is_none() && !self.held.is_held() {
            self.ending.loss = Some("its lease expired".to_owned());
        }
        if self.ending.interrupted.is_some() || self.ending.loss.is_some() || self.failure.is_some()
        {
            self.warden.end();
            return;
        }
        if self.grouping == Grouping::Shared {
            self.terminal.observe(command);
            self.started_in_foreground = self.terminal.is_shared_foreground();
        } else {
            self.terminal.give_at_start(command);
        }
        self.ending.started = true;
        self.warden.go();
    }

    fn handle_signal(&mut self, number: i32) {
        let is = |signal: Signal| signal.as_raw() == number;
        if is(Signal::CONT) {
            self.resume();
        } else if is(Signal::TSTP) && self.ending.end.is_some() {
            // Stopped leftovers would use up their grace period.
            self.warden.forward(Signal::CONT.as_raw());
        } else if is(Signal::TSTP) {
            self.stopping = true;
            if self.grouping == Grouping::Shared {
                self.forward(number);
                self.stop_with_command();
            } else if self.stopped || self.command.is_none() {
                stop_this_process();
            } else {
                self.forward(number);
            }
        } else if self.ending.started {
            // The keyboard signals this group just after `fg`, and once COMMAND has ended.
            if self.grouping == Grouping::Interactive
                && is_keyboard_signal(number)
                && self.terminal.is_ours()
            {
                self.ending.typed.get_or_insert(number);
            }
            self.scaling_forwarded |= is_scaling(number);
            self.forward(number);
        } else if is_ending(number) {
            self.ending.interrupted = Some(number);
        }
    }

    /// Passes a signal on, unless COMMAND has got it as a member of this process group.
    fn forward(&mut self, number: i32) {
        if self.grouping == Grouping::Shared
            && self
                .group_signals
                .as_mut()
                .is_some_and(|group| group.got(number))
        {
            return self.warden.forward_if_moved(number);
        }
        if is_ending(number) {
            self.forwarded = Some(number);
            self.disturb(Disturbance::Signal(number));
        }
        self.warden.forward(number);
    }

    /// Obeys SIGTSTP in a shared group once COMMAND has; while it runs, it needs the lock extended.
    ///
    /// The shell does not wait for this process, and may have continued the group since the warden's report.
    fn stop_with_command(&mut self) {
        if self.stopping && self.is_command_stopped() {
            self.stopping = false;
            stop_this_process();
        }
    }

    fn is_command_stopped(&self) -> bool {
        // Field 3 is the state.
        self.command.is_some_and(process::is_stopped)
    }

    /// The signal that killed COMMAND, if it must have come from the keyboard.
    fn keyboard_signal(&mut self, end: End) -> Option<Signal> {
        let End::Signal(number) = end else {
            return None;
        };
        let only_command_got_it = self.terminal.is_given() && self.forwarded != Some(number);
        Signal::from_named_raw(number)
            .filter(|_| only_command_got_it && is_keyboard_signal(number))
            .filter(|key| self.grouping == Grouping::Separate || self.group_got(&[*key]))
    }

    fn resume(&mut self) {
        (self.stopping, self.awaits_terminal) = (false, false);
        // The lock may have expired during the suspension; the warden has enforced that.
        self.send_deadline();
        if let Some(group) = self.command.filter(|_| self.ending.started) {
            if self.grouping != Grouping::Shared {
                // These are out of date once the group continues.
                self.group_got(&[Signal::TSTP, Signal::STOP, Signal::TTIN, Signal::TTOU]);
            }
            if self.grouping != Grouping::Shared && self.ending.end.is_none() {
                self.terminal.give_again(group);
            }
            self.forward(Signal::CONT.as_raw());
        }
    }

    fn group_got(&mut self, signals: &[Signal]) -> bool {
        (self.group_signals.as_mut()).is_some_and(|group| group.take_any(signals))
    }

    /// Gives an interactive job the terminal, or else stops this group too if the job has asked for it.
    ///
    /// It is also polled: bash's `fg` does not signal a running job, and a process that stops for the
    /// terminal need not be COMMAND itself.
    fn offer_terminal(&mut self, command_asked: bool) {
        let asked = self.group_got(&ACCESS) || command_asked;
        self.awaits_terminal |= asked;
        let group = self
            .command
            .filter(|_| self.awaits_terminal || self.ending.end.is_none());
        if group.is_some_and(|group| self.terminal.give(group)) {
            // It may have asked just before the handover.
            if std::mem::take(&mut self.awaits_terminal) || self.group_got(&ACCESS) {
                self.warden.forward(Signal::CONT.as_raw());
            }
        } else if self.awaits_terminal && self.terminal.is_out_of_reach() {
            self.orphan_command();
        } else if asked {
            self.terminal.take_back();
            // An enclosing `run` takes this as a request. The kernel drops it for an orphaned group.
            let _ = kill_current_process_group(Signal::TTIN);
        }
    }

    /// Orphans COMMAND's group as this one is, so that its use of the terminal fails instead of stopping it.
    fn orphan_command(&mut self) {
        self.disturb(Disturbance::TerminalDenied);
        // No member may have a parent elsewhere in the session, as the signal listener has.
        (self.group_signals, self.awaits_terminal) = (None, false);
        self.terminal.take_back();
        self.warden.leave_session();
        self.warden.forward(Signal::CONT.as_raw());
    }

    /// Gives COMMAND the terminal if it stopped on terminal I/O; otherwise suspends the whole job.
    fn command_stopped(&mut self, signal: i32) {
        let is = |wanted: Signal| wanted.as_raw() == signal;
        let for_the_terminal = is_scaling(signal);
        let is_suspended = match self.grouping {
            Grouping::Shared => return self.stop_with_command(),
            Grouping::Separate => is(Signal::TSTP),
            // The report is out of date if the job has been continued since.
            Grouping::Interactive if !self.is_command_stopped() => return,
            Grouping::Interactive if for_the_terminal => return self.offer_terminal(true),
            // A nested `run` answers Ctrl-Z with STOP, and an editor may send that to its group.
            Grouping::Interactive => {
                self.group_got(&[Signal::TSTP])
                    || is(Signal::TSTP)
                    || self.group_got(&[Signal::STOP])
                        && self.terminal.is_given()
                        && self.terminal.can_stop()
            }
        };
        if !for_the_terminal && !is_suspended {
            return;
        }
        // A service that is still starting has no handler. If it does want the terminal, it stops again.
        let was_forwarded = for_the_terminal && std::mem::take(&mut self.scaling_forwarded);
        if was_forwarded
            || for_the_terminal && self.command.is_some_and(|group| self.terminal.give(group))
        {
            self.warden.forward(Signal::CONT.as_raw());
            return;
        }
        self.stopped = true;
        if self.stopping {
            self.terminal.take_back();
            stop_this_process();
        } else if self.terminal.can_stop() {
            self.terminal.take_back();
            // The rest of our job (`quorumlock run … | tee log`) stops too; we get the signal ourselves, and stop then.
            let _ = kill_current_process_group(Signal::TSTP);
        } else if is_suspended {
            // No shell could resume an orphaned job, so Ctrl-Z is ignored.
            self.warden.forward(Signal::CONT.as_raw());
        }
    }
}
