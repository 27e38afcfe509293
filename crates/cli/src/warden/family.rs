//! Processes: who descends from whom, and how all of them are ended.
//!
//! On Linux every descendant is found, also one that left the process group or the session, because orphans come back to
//! the subreaper. Elsewhere only the process group is in reach.

use std::io;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use rustix::process::{Pid, Signal, kill_process_group};

/// The socket that the parent gave as standard input, as a descriptor that no child inherits.
pub(super) fn socket_on_stdin() -> io::Result<UnixStream> {
    Ok(UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?))
}

/// Asks the kernel for this signal when the parent dies, where there is such a thing.
pub(super) fn die_with_parent(signal: Signal) {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::set_parent_process_death_signal(Some(signal)) {
        debug_assert!(false, "PR_SET_PDEATHSIG: {error}");
    }
    #[cfg(not(target_os = "linux"))]
    let _ = signal;
}

/// Makes orphaned descendants children of this process, where there is such a thing.
pub(super) fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::set_child_subreaper(Some(rustix::process::getpid())) {
        debug_assert!(false, "PR_SET_CHILD_SUBREAPER: {error}");
    }
}

/// Gives the process a name that `ps` and `pgrep` show, instead of that of the link in /proc.
pub(super) fn be_called(name: &std::ffi::CStr) {
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_name(name);
    #[cfg(not(target_os = "linux"))]
    let _ = name;
}

/// Whose processes are meant: everything that COMMAND started.
#[cfg_attr(
    not(target_os = "linux"),
    expect(dead_code, reason = "only the group is in reach there")
)]
#[derive(Clone, Copy, Debug)]
pub(super) struct Family {
    /// COMMAND's process group; `None` once its number may have been given to somebody else.
    pub(super) group: Option<Pid>,
    /// The process to which orphans come back.
    pub(super) ancestor: Pid,
    /// Leaves out descendants that are older, in clock ticks since the host started; zero leaves out none.
    pub(super) born_since: u64,
}

impl Family {
    /// Sends a signal to the process group, and to every descendant that left it.
    ///
    /// An error means that nobody is left there, or that it belongs to another user: out of reach, as `--help` says.
    pub(super) fn signal(&self, signal: Signal) {
        if let Some(group) = self.group {
            let _ = kill_process_group(group, signal);
        }
        #[cfg(target_os = "linux")]
        linux::signal_outsiders(self, signal);
    }

    /// Kills whoever outlived a first KILL: born while it was sent, and perhaps forking faster than we look.
    ///
    /// Everybody is stopped before anybody is killed: who is stopped has no more children, nor leaves room for others'.
    pub(super) fn kill_survivors(&self) {
        #[cfg(target_os = "linux")]
        linux::stop_all(self);
        self.signal(Signal::KILL);
    }

    /// Whether anybody is left, zombies aside.
    pub(super) fn lives(&self) -> bool {
        #[cfg(target_os = "linux")]
        return linux::anybody(self);
        #[cfg(not(target_os = "linux"))]
        self.group
            .is_some_and(|group| rustix::process::test_kill_process_group(group).is_ok())
    }
}

/// When the process was started, in clock ticks since the host started; zero if that cannot be found out.
pub(super) fn birth(pid: Pid) -> u64 {
    #[cfg(target_os = "linux")]
    return linux::Process::read(pid.as_raw_nonzero().get()).map_or(0, |process| process.start);
    #[cfg(not(target_os = "linux"))]
    {
        let _ = pid;
        0
    }
}

#[cfg(target_os = "linux")]
mod linux {
    //! The descendants of a process, from /proc.

    use std::collections::BTreeMap;

    use rustix::process::{Pid, PidfdFlags, Signal, kill_process, pidfd_open, pidfd_send_signal};

    use super::Family;

    /// How often we look for members that were born since the last look. There is no end of them if they belong to
    /// another user, and cannot be stopped.
    const LOOKS: usize = 200;

    /// What /proc says of a process.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub(super) struct Process {
        dead: bool,
        parent: i32,
        group: i32,
        pub(super) start: u64,
    }

    impl Process {
        pub(super) fn read(pid: i32) -> Option<Self> {
            Self::parse(&std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
        }

        /// Reads a line as `proc_pid_stat(5)` describes it; the name, in brackets, may hold anything.
        pub(super) fn parse(stat: &str) -> Option<Self> {
            let (_, after_name) = stat.rsplit_once(')')?;
            let field = |number: usize| after_name.split_whitespace().nth(number.checked_sub(3)?);
            Some(Process {
                dead: matches!(field(3)?, "Z" | "X"),
                parent: field(4)?.parse().ok()?,
                group: field(5)?.parse().ok()?,
                start: field(22)?.parse().ok()?,
            })
        }
    }

    pub(super) fn anybody(family: &Family) -> bool {
        !members(family).is_empty()
    }

    pub(super) fn signal_outsiders(family: &Family, signal: Signal) {
        let group = family.group.map_or(0, |group| group.as_raw_nonzero().get());
        for (raw, seen) in members(family) {
            if seen.group != group {
                signal_one(raw, &seen, signal);
            }
        }
    }

    /// Stops every member, until a look finds none that is new.
    ///
    /// One that is dead counts as new too: before it died it may have had a child, which that look was too early for. Who
    /// is known is not read again, so that a look takes less time than a process needs to start the next.
    pub(super) fn stop_all(family: &Family) {
        let mut all = BTreeMap::new();
        for _ in 0..LOOKS {
            let mut new = meet(&mut all);
            new.retain(|(_, process)| is_of(family, process, &all));
            if new.is_empty() {
                return;
            }
            for (raw, seen) in new.iter().filter(|(_, process)| !process.dead) {
                signal_one(*raw, seen, Signal::STOP);
            }
        }
    }

    fn signal_one(raw: i32, seen: &Process, signal: Signal) {
        let Some(pid) = Pid::from_raw(raw) else {
            return;
        };
        // The descriptor names one process for good; that it is still the one that was seen is checked after opening.
        let handle = pidfd_open(pid, PidfdFlags::empty());
        if Process::read(raw).is_none_or(|now| now.start != seen.start) {
            return;
        }
        let _ = match handle {
            Ok(handle) => pidfd_send_signal(handle, signal),
            // A kernel or a sandbox without process descriptors.
            Err(_) => kill_process(pid, signal),
        };
    }

    fn members(family: &Family) -> Vec<(i32, Process)> {
        let mut all = BTreeMap::new();
        let mut members = meet(&mut all);
        members.retain(|(_, process)| !process.dead && is_of(family, process, &all));
        members
    }

    /// Whether it is one of the family's, dead or alive.
    fn is_of(family: &Family, process: &Process, all: &BTreeMap<i32, Process>) -> bool {
        let ancestor = family.ancestor.as_raw_nonzero().get();
        process.start >= family.born_since && descends(process, ancestor, family.born_since, all)
    }

    /// Whether it descends from this process, by way of none that is older than that.
    fn descends(
        process: &Process,
        ancestor: i32,
        born_since: u64,
        all: &BTreeMap<i32, Process>,
    ) -> bool {
        let mut parent = process.parent;
        // A bound, since /proc is read while it changes and might seem to hold a circle.
        for _ in 0..all.len() {
            if parent == ancestor {
                return true;
            }
            match all.get(&parent) {
                Some(next) if next.start >= born_since => parent = next.parent,
                Some(_) | None => return false,
            }
        }
        false
    }

    /// Reads whoever is not among `all` yet, adds them there, and says who they are.
    fn meet(all: &mut BTreeMap<i32, Process>) -> Vec<(i32, Process)> {
        let Ok(entries) = std::fs::read_dir("/proc") else {
            return Vec::new();
        };
        let new: Vec<(i32, Process)> = entries
            .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
            .filter(|pid| !all.contains_key(pid))
            .filter_map(|pid| Some((pid, Process::read(pid)?)))
            .collect();
        all.extend(new.iter().copied());
        new
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn a_name_may_hold_brackets_and_blanks() {
            let line =
                "77 (a ) 1 (b)) S 12 34 34 0 -1 4194560 1 2 3 4 5 6 7 8 20 0 1 0 987654 1000 200";
            assert_eq!(
                Process::parse(line),
                Some(Process {
                    dead: false,
                    parent: 12,
                    group: 34,
                    start: 987_654
                })
            );
            assert_eq!(Process::parse("77 (x"), None);
        }

        #[test]
        fn this_process_descends_from_its_parent() {
            let parent = i32::try_from(std::os::unix::process::parent_id()).unwrap();
            let me = i32::try_from(std::process::id()).unwrap();
            let mut all = BTreeMap::new();
            meet(&mut all);
            assert!(descends(&all[&me], parent, 0, &all));
            assert!(!descends(&all[&parent], me, 0, &all));
        }

        #[test]
        fn what_an_older_child_of_the_ancestor_started_is_not_meant() {
            let process = |parent, start| Process {
                dead: false,
                parent,
                group: 1,
                start,
            };
            // 1 started 2 long ago and 3 now; each has a young child.
            let all = [(2, process(1, 10)), (3, process(1, 100))];
            let all = BTreeMap::from(all);
            assert!(!descends(&process(2, 101), 1, 100, &all));
            assert!(descends(&process(3, 101), 1, 100, &all));
            assert!(descends(&process(2, 101), 1, 0, &all));
        }
    }
}
