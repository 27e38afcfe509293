//! The warden process: starts COMMAND, enforces its deadline and waits for its process tree.

use std::ffi::OsString;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::time::Duration;

use nix::sys::signal::{SIGCHLD, SigSet};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpid, getppid, setpgid, setsid, wait,
};

use super::signal_listener::SignalListener;
use super::tree::{self, ProcessTree};
use super::wire::{self, Message, Wire};
use super::{KILL_MARGIN, NAME, Options, Program, is_abandoned_warden, launcher, signal};
use crate::sys::clock::{self, Instant};
use crate::sys::exit::Exit;
use crate::sys::process::{ancestors, group_of};
use crate::sys::signals::{ENDING, Signals, is_ending};

/// Initial and maximum backoff for repeating KILL, which can miss a process that is being forked.
const KILL_BACKOFF: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(1));

/// How often to look for leftover processes where their exit sends no SIGCHLD.
const ORPHAN_POLL: Duration = Duration::from_millis(10);

/// The reason code of [`Message::Ending`].
#[derive(Clone, Copy, Debug)]
enum Reason {
    DeadlineReached = 0,
    Requested = 1,
    CommandEnded = 2,
}

#[derive(Debug)]
struct Warden {
    wire: Wire,
    /// False once `quorumlock` is gone.
    connected: bool,
    /// The PID of `quorumlock run`, the parent.
    owner: i32,
    grace: Duration,
    signal_child: bool,
    /// Present until it has been reaped.
    listener: Option<SignalListener>,
    deadline: Instant,
    /// The launcher's socket, and the user's standard input until it is passed on.
    launcher: Launcher,
    /// The launcher's last reported state.
    launch_state: LaunchState,
    command: Pid,
    command_ended: bool,
    /// The process group in which COMMAND started; `None` if it is outside this PID namespace.
    first_group: Option<Pid>,
    /// When processes were found to have outlived COMMAND.
    leftovers_since: Option<Instant>,
    /// How long sending TERM took. It grows with the job's process count, and KILL starts as much earlier.
    scan_time: Duration,
    /// When TERM was sent.
    ending_since: Option<Instant>,
    /// TERM was caused by the deadline or the parent's death.
    timed_out: bool,
    /// After the first KILL: the time of the next one, and the current backoff.
    killing: Option<(Instant, Duration)>,
}

#[derive(Debug)]
enum Launcher {
    Waiting(UnixStream, OwnedFd),
    Started(Wire),
    Done,
}

#[derive(Clone, Copy, Debug)]
enum LaunchState {
    Pending,
    /// The launcher missed its start deadline and is waiting for a later one.
    Late,
    Executing,
    /// The system refused to execute COMMAND, for this errno.
    Refused(i32),
}

/// Entry point of the warden process.
pub(super) fn main(arguments: &[OsString]) -> Exit {
    let [owner, options, path, argv @ ..] = arguments else {
        return Exit::Other;
    };
    let (Some(owner), Some(options)) = (
        owner.to_str().and_then(|owner| owner.parse().ok()),
        options.to_str().and_then(Options::from_argument),
    ) else {
        return Exit::Other;
    };
    let program = Program {
        path: path.clone(),
        argv: argv.to_vec(),
    };
    tree::set_process_name(NAME);
    tree::adopt_orphans();
    let started = tree::socket_on_stdin().and_then(|socket| {
        // A PostgreSQL lock stays held while its socket is open: until the process tree has exited.
        let (first, stdin, session_socket) = wire::receive_with_fds(&socket)?;
        let timed_out = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(supervise(owner, options, &program, socket, first, stdin))?;
        if let Some(session_socket) = session_socket.filter(|_| timed_out) {
            // A suspended parent's copy of the socket would hold the lock indefinitely. The
            // connection may already be closed.
            let _ = rustix::net::shutdown(&session_socket, rustix::net::Shutdown::Both);
        }
        Ok(())
    });
    match started {
        Ok(()) => Exit::Done,
        Err(_) => Exit::Other,
    }
}

/// Supervises COMMAND until its process tree exits. Returns whether it timed out.
async fn supervise(
    owner: i32,
    options: Options,
    program: &Program,
    socket: UnixStream,
    first: Message,
    stdin: OwnedFd,
) -> std::io::Result<bool> {
    // Signals sent by `pkill -f` or to a whole service reach the warden too. A stopped warden would
    // keep the lock when COMMAND has long ended.
    let mut signals = Signals::of(&[&[Signal::CHILD, Signal::TSTP], ENDING].concat())?;
    // Detects the parent's death even if another process keeps the socket open. Linux also sends this
    // signal while the parent's threads exit one by one, so it must be none that COMMAND would get.
    tree::set_parent_death_signal(Signal::CHILD);
    let mut wire = Wire::new(socket)?;
    let Message::Deadline(deadline) = first else {
        return Err(std::io::Error::other("no deadline"));
    };
    let (ours, theirs) = UnixStream::pair()?;
    let command = {
        let mut launcher = launcher::command(getpid(), owner, program);
        if !options.shares_group {
            launcher.process_group(0);
        }
        Pid::from_child(&launcher.stdin(OwnedFd::from(theirs)).spawn()?)
    };
    let first_group = if options.shares_group {
        setsid()?;
        group_of(command)
    } else {
        Some(command)
    };
    let listener = options
        .reports_signals
        .then(|| SignalListener::start(command, Some(command)));
    let listener = listener.transpose()?;
    // The caller may have blocked it. Only now, so that COMMAND inherits the caller's mask.
    SigSet::from(SIGCHLD).thread_unblock()?;
    wire.send(Message::Ready(command.as_raw_nonzero().get()));
    let mut monitor = Warden {
        wire,
        connected: true,
        owner,
        grace: options.grace,
        signal_child: options.signal_child,
        listener,
        deadline,
        launcher: Launcher::Waiting(ours, stdin),
        launch_state: LaunchState::Pending,
        command,
        command_ended: false,
        first_group,
        leftovers_since: None,
        scan_time: Duration::ZERO,
        ending_since: None,
        timed_out: false,
        killing: None,
    };
    monitor.supervise(&mut signals).await;
    // Include the time, because the parent may read this much later.
    monitor.wire.send(Message::Over(Instant::now()));
    monitor.wire.drain().await;
    Ok(monitor.timed_out)
}

impl Launcher {
    /// The started launcher's next message; `None` after its exec or exit.
    ///
    /// # Cancel safety
    /// Cancel safe.
    async fn next(&mut self) -> Option<Message> {
        match self {
            Launcher::Started(wire) => wire.next().await,
            Launcher::Waiting(..) | Launcher::Done => std::future::pending().await,
        }
    }
}

impl Warden {
    /// Runs until the process tree has exited.
    async fn supervise(&mut self, signals: &mut Signals) {
        while self.reap().await {
            let mut next = self.next_timeout();
            if !cfg!(target_os = "linux") && self.command_ended {
                next = next.min(Instant::now().after(ORPHAN_POLL));
            }
            tokio::select! {
                biased;
                message = self.wire.next(), if self.connected => self.handle_messages(vec![message]),
                message = self.launcher.next() => self.handle_launcher(message),
                number = signals.next() => self.handle_signal(number),
                () = clock::until(next) => self.handle_timeout(),
            }
        }
    }

    /// Handles these messages and all that are waiting. Deadlines go first: after a stall, the known
    /// one is out of date.
    fn handle_messages(&mut self, mut messages: Vec<Option<Message>>) {
        while self.connected
            && messages.last() != Some(&None)
            && let Some(message) = self.wire.try_next()
        {
            messages.push(message);
        }
        messages.sort_by_key(|message| !matches!(message, Some(Message::Deadline(_))));
        for message in messages {
            self.handle_message(message);
        }
    }

    fn handle_message(&mut self, message: Option<Message>) {
        match message {
            Some(Message::Deadline(deadline)) => {
                self.deadline = self.deadline.max(deadline);
                self.retry_start();
            }
            Some(Message::Go) => self.go(),
            Some(Message::LeaveSession) => {
                // The leader of a group cannot start a session.
                let _ = setpgid(None, getppid().and_then(group_of)).and_then(|()| setsid());
            }
            Some(Message::Forward(number)) => self.forward(number),
            Some(Message::ForwardIfMoved(number)) => {
                if let Some(signal) = signal(number) {
                    self.signal_own_group(signal);
                }
            }
            Some(Message::End) => self.end(Reason::Requested),
            // The parent sends nothing else.
            Some(_) => {}
            None => {
                self.connected = false;
                self.end(Reason::DeadlineReached);
            }
        }
    }

    /// Lets the launcher execute COMMAND.
    fn go(&mut self) {
        let Launcher::Waiting(socket, stdin) =
            std::mem::replace(&mut self.launcher, Launcher::Done)
        else {
            return;
        };
        // A dead launcher is detected when it is reaped.
        let start = Message::Start(self.latest_start());
        if wire::send_with_fd(&socket, start, stdin).is_ok()
            && let Ok(wire) = Wire::new(socket)
        {
            self.launcher = Launcher::Started(wire);
        }
    }

    /// COMMAND must not start later than this.
    fn latest_start(&self) -> Instant {
        self.deadline.before(self.grace)
    }

    /// Lets a delayed launcher proceed if the lock has been extended since.
    fn retry_start(&mut self) {
        let latest = self.latest_start();
        if let (LaunchState::Late, Launcher::Started(wire)) =
            (self.launch_state, &mut self.launcher)
            && !latest.has_passed()
        {
            wire.send(Message::Start(latest));
            self.launch_state = LaunchState::Pending;
        }
    }

    fn handle_launcher(&mut self, message: Option<Message>) {
        match message {
            Some(Message::Starting) => self.launch_state = LaunchState::Executing,
            Some(Message::TooLate) => {
                self.launch_state = LaunchState::Late;
                self.retry_start();
            }
            Some(Message::NotExecuted(errno)) => self.launch_state = LaunchState::Refused(errno),
            // The launcher sends nothing else.
            Some(_) => {}
            None => self.launcher = Launcher::Done,
        }
    }

    fn handle_signal(&mut self, number: i32) {
        self.handle_messages(Vec::new());

        if !self.owner_lives() {
            self.end(Reason::DeadlineReached);
        } else if is_ending(number) {
            self.forward(number);
        }
    }

    /// A dying process closes its socket before its children get another parent.
    fn owner_lives(&self) -> bool {
        self.connected
            && getppid().is_some_and(|parent| parent.as_raw_nonzero().get() == self.owner)
    }

    /// Whether COMMAND's processes are stopped while they get a terminating signal.
    ///
    /// A group of their own needs no such help. A shared one may be orphaned once this or an enclosing
    /// `run` is dead, and if a member is stopped at that moment, the kernel sends HUP to all of them.
    fn stops_to_signal(&self) -> bool {
        self.shares_group() && self.owner_lives() && !ancestors().any(is_abandoned_warden)
    }

    /// Signals COMMAND's group. With `--signal-child`, only suspending and resuming go beyond COMMAND.
    fn forward(&mut self, number: i32) {
        let Some(signal) = signal(number) else {
            return;
        };
        if is_ending(number) {
            self.wire.send(Message::Signaled(number));
        }
        let terminates = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT].contains(&signal);
        if terminates && self.leftovers_since.is_some() && !self.signal_child {
            self.report_leftovers();
        }
        if !self.signal_child || [Signal::TSTP, Signal::CONT].contains(&signal) {
            self.signal_own_group(signal);
            let is_shared = |group| group == self.first_group;
            if self.stops_to_signal() && is_ending(number) {
                // The lock may be lost meanwhile, so the wait must be short beside the grace period.
                let fork_timeout = self.grace / 4;
                self.tree()
                    .signal_atomically(&[signal], fork_timeout, is_shared);
            } else if self.shares_group() {
                // The CONT that ends an atomic delivery would cancel a TSTP.
                self.tree().signal_each(&[signal], is_shared);
            }
        } else if !self.command_ended {
            let _ = rustix::process::kill_process(self.command, signal);
        }
    }

    fn shares_group(&self) -> bool {
        self.first_group != Some(self.command)
    }

    /// Signals the process group that COMMAND leads or led, if there is one.
    fn signal_own_group(&self, signal: Signal) {
        let tree = self.tree();
        if tree.group.is_some() {
            tree.signal_group(signal);
        } else {
            tree.signal_each(&[signal], |group| group == Some(self.command));
        }
    }

    /// Sends TERM, once. Stopped processes are continued: they could not see it otherwise.
    fn end(&mut self, why: Reason) {
        if self.ending_since.is_some() {
            return;
        }
        let began = Instant::now();
        self.ending_since = Some(began);
        self.timed_out = matches!(why, Reason::DeadlineReached);
        self.wire.send(Message::Ending(why as i32));
        if self.leftovers_since.is_some() {
            self.report_leftovers();
        }
        let (tree, signals) = (self.tree(), [Signal::TERM, Signal::CONT]);
        for signal in signals {
            tree.signal_group(signal);
        }
        let is_outside = |group| tree.group.is_none() || group != tree.group;
        if self.stops_to_signal() {
            // Waiting for a slow fork would use up the job's grace period, and KILL finds the child anyway.
            tree.signal_atomically(&signals, Duration::ZERO, is_outside);
        } else {
            tree.signal_each(&signals, is_outside);
        }
        self.scan_time = Instant::now().since(began);
    }

    fn report_leftovers(&mut self) {
        self.wire.send(Message::Leftovers);
        for leftover in self.tree().list() {
            self.wire.send(Message::Leftover(leftover.pid));
            for part in leftover.name.chunks(8) {
                let padded = std::array::from_fn(|at| part.get(at).copied().unwrap_or(0));
                self.wire.send(Message::Name(padded));
            }
        }
    }

    /// When TERM is due, and why.
    fn term_due(&self) -> (Instant, Reason) {
        let latest = latest_term(self.deadline, self.grace);
        match self.leftovers_since.map(|since| since.after(self.grace)) {
            Some(due) if due < latest => (due, Reason::CommandEnded),
            Some(_) | None => (latest, Reason::DeadlineReached),
        }
    }

    /// When the next TERM or KILL is due.
    fn next_timeout(&self) -> Instant {
        match (self.ending_since, self.killing) {
            (None, _) => self.term_due().0,
            (Some(since), None) => {
                kill_due(since, self.grace, self.deadline.before(self.scan_time))
            }
            // An absolute time, so that other events cannot postpone it.
            (Some(_), Some((again, _))) => again,
        }
    }

    fn handle_timeout(&mut self) {
        self.handle_messages(Vec::new());
        if !self.next_timeout().has_passed() {
            return;
        }
        if self.ending_since.is_none() {
            self.end(self.term_due().1);
            return;
        }
        self.tree().kill();
        let pause = match self.killing {
            None => KILL_BACKOFF.0,
            Some((_, pause)) => pause.saturating_mul(2).min(KILL_BACKOFF.1),
        };
        self.killing = Some((Instant::now().after(pause), pause));
    }

    /// Reaps children. Returns whether any process remains.
    async fn reap(&mut self) -> bool {
        loop {
            match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED | WaitOptions::CONTINUED) {
                Ok(Some((pid, status))) if pid == self.command => {
                    self.command_changed(status).await
                }
                Ok(Some((pid, status))) => self.other_changed(pid, status),
                Err(Errno::INTR) => {}
                Ok(None) => break,
                Err(_) => return self.has_orphans(),
            }
        }
        match &mut self.listener {
            _ if !self.command_ended => {}
            // The listener must exit first, or it would report the TERM for leftover processes.
            Some(listener) => listener.dismiss(),
            None => self.await_leftovers(),
        }
        true
    }

    /// Starts the grace period of the processes that have outlived COMMAND.
    fn await_leftovers(&mut self) {
        if self.leftovers_since.is_none() {
            self.leftovers_since = Some(Instant::now());
            self.wire.send(Message::Outlived);
        }
    }

    fn other_changed(&mut self, pid: Pid, status: WaitStatus) {
        let has_ended = status.exited() || status.signaled();
        let ended = (self.listener).take_if(|listener| listener.pid == pid && has_ended);
        if let Some(number) = ended.and(SignalListener::seen(status)) {
            self.wire.send(Message::Signaled(number));
        }
    }

    /// Whether processes remain although the warden has no children.
    ///
    /// On Linux none can, because orphans are reparented to the warden.
    fn has_orphans(&mut self) -> bool {
        let left = !cfg!(target_os = "linux") && self.tree().is_alive();
        if left {
            self.await_leftovers();
        }
        left
    }

    async fn command_changed(&mut self, status: WaitStatus) {
        if let Some(number) = status.stopping_signal() {
            self.wire.send(Message::Stopped(number));
        } else if status.continued() {
            self.wire.send(Message::Continued);
        } else {
            self.command_ended = true;
            // Drain the launcher's remaining messages.
            while matches!(self.launcher, Launcher::Started(_)) {
                let message = self.launcher.next().await;
                self.handle_launcher(message);
            }
            let end = status.terminating_signal().map(Message::Killed);
            let end = end.unwrap_or(Message::Exited(status.exit_status().unwrap_or_default()));
            match self.launch_state {
                LaunchState::Refused(errno) => self.wire.send(Message::NotExecuted(errno)),
                LaunchState::Executing => self.wire.send(end),
                LaunchState::Pending | LaunchState::Late => {
                    self.wire.send(Message::NotStarted);
                    self.wire.send(end);
                }
            }
        }
    }

    fn tree(&self) -> ProcessTree {
        // Once COMMAND is reaped, its group id can be reused as soon as the group is empty.
        let is_ours = !self.command_ended || has_child_in(self.command);
        ProcessTree {
            group: is_ours.then_some(self.command),
            ancestor: getpid(),
            min_start_time: 0,
            until: Some(self.deadline.before(KILL_MARGIN)),
        }
    }
}

fn latest_term(deadline: Instant, grace: Duration) -> Instant {
    deadline.before(grace.max(KILL_MARGIN))
}

fn kill_due(term: Instant, grace: Duration, deadline: Instant) -> Instant {
    term.after(grace).min(deadline.before(KILL_MARGIN))
}

/// Whether a child of this process is in `group`, whose id it reserves until it is reaped.
#[cfg(target_os = "linux")]
fn has_child_in(group: Pid) -> bool {
    use rustix::process::{WaitId, WaitIdOptions, waitid};
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    waitid(WaitId::Pgid(Some(group)), peek).is_ok()
}

/// Orphans are not adopted here, and only their group can reach them, so this is assumed.
#[cfg(not(target_os = "linux"))]
fn has_child_in(_: Pid) -> bool {
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kill_precedes_the_deadline_whenever_term_was_sent() {
        let ms = Duration::from_millis;
        let at = |time| Instant::default().after(ms(time));
        let deadline = at(8000);
        assert_eq!(latest_term(deadline, ms(2000)), at(6000));
        assert_eq!(latest_term(deadline, ms(0)), at(7960));
        for (term, grace, kill) in [
            (1000, 2000, 3000),
            (1000, 0, 1000),
            (6000, 2000, 7960),
            (7990, 0, 7960),
        ] {
            assert_eq!(kill_due(at(term), ms(grace), deadline), at(kill));
        }
    }
}
